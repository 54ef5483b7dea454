import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as fc from 'fast-check';
import { parse as parseToml } from 'smol-toml';
import { describe, expect, test } from 'vitest';
import { parse as parseYaml } from 'yaml';
import { flowValue } from '../../../src/util/yaml-emit.ts';
import { readWithPyYaml } from '../../output/user-data/python.ts';
import { emptyDir } from '../../support/cli.ts';
import { needTool, withSbin } from '../../support/tools.ts';
import { orError, templateFor } from './fill.ts';

// @module-tag slow: 10 s

/** Forms that insert `values.x` with the helper `H`, and how often the value is then in the text, with `+=` in between. */
const CONSTRUCTS: readonly (readonly [template: string, times?: number])[] = [
  ['{{H (default values.missing values.x)}}'],
  ['{{H (or false (and true values.x))}}'],
  ['{{H (lookup values "x")}}'],
  ['{{H (join values.twice "+=")}}', 2],
  ['{{#if (eq values.x values.twice.[0])}}{{H values.x}}{{/if}}'],
  ['{{#if (ne values.x values.x)}}"\'#{{else if (not false)}}{{H values.x}}{{/if}}'],
  ['{{#each values.twice as |item|}}{{#if @last}}{{H item}}{{/if}}{{/each}}'],
  ['{{#each values.twice as |H|}}{{#if @first}}{{H @root.values.x}}{{/if}}{{/each}}'],
  ['{{#each values.byKey}}{{H @key}}{{/each}}'],
  ['{{#with values.byKey~}} {{! note }}{{H ../values.x~}} {{/with}}'],
  ['{{> item values.twice.[1]}}'],
  ['{{> field name=values.x}}'],
  ['{{#> frame}}{{H values.x}}{{/frame}}'],
];

const PARTIALS = { item: '{{H this}}', field: '{{H name}}', frame: '{{> @partial-block}}' };

/** If one of these reached a shell, it would only print text, or create a file in an empty directory. */
const HOSTILE = [
  ...' \t\n\r"\'`\\%$#;{}[]()<>|*?&=,:@~!-é\u0085\u2028\ufeff\u001b',
  ...[': ', ' #', '\n- ', '\n---\n', '\nb: ', '", "', '\\"', '\\u0022', '"""', '\n[b]\n', '<<', '*b', '!!', '\\\n'],
  ...['$(echo b)', '; echo b', '${b}', '%H', '\nUser=b', '{{word clusterName}}', '{{> item}}', 'null', 'no', '1e3'],
];

const harmless = fc.constantFrom(...'ab1_.');
const VALUES = fc.oneof(
  fc.string({ unit: fc.oneof(fc.constantFrom(...HOSTILE), harmless), minLength: 1, maxLength: 6 }),
  // a single hostile part, so that no other one causes the rejection
  fc.tuple(harmless, fc.constantFrom(...HOSTILE), harmless).map((parts) => parts.join('')),
  fc.string({ unit: fc.constantFrom(...'ab1 .:@%=,[]-+'), minLength: 1, maxLength: 4 }),
);

const SEED = 1;
const VALUES_PER_CONSTRUCT = 24;

interface Sample {
  readonly value: string;
  readonly text: string;
}

/**
 * The results for all values that are not rejected.
 * @param frame a template with `«HELPER»` at the place of the value
 */
async function samplesOf(
  path: string,
  frame: string,
  partials: Readonly<Record<string, string>> = {},
): Promise<readonly Sample[]> {
  const [, helper = ''] = /«(\w+)»/.exec([frame, ...Object.values(partials)].join()) ?? [];
  const samples = CONSTRUCTS.map(async ([construct, times = 1], i) => {
    const complete = (text: string) => text.replace(/«\w+»/, () => construct).replace(/\bH\b/g, helper);
    const all = Object.entries({ ...PARTIALS, ...partials }).map(([name, text]) => [name, complete(text)]);
    const fill = templateFor(path, complete(frame), { partials: Object.fromEntries(all) });

    const seed = SEED + 100 * frame.length + i;
    const accepted = ['a1', ...(await fc.sample(VALUES, { seed, numRuns: VALUES_PER_CONSTRUCT }))].flatMap((x) => {
      const text = orError(() => fill(flowValue({ x, twice: [x, x], byKey: { [x]: 1 } })).text);
      return text.startsWith('error ') ? [] : { value: Array(times).fill(x).join('+='), text };
    });
    expect(accepted[0]?.value, `${construct} accepts a harmless value`).toMatch(/^a1/);
    return accepted;
  });
  return (await Promise.all(samples)).flat();
}

const textsOf = (samples: readonly Sample[]) => samples.map(({ text }) => text);

describe.each<readonly [string, (value: string) => unknown]>([
  ['a: «yaml»\nz: 1', (a) => ({ a, z: 1 })],
  ['a:\n  «yaml»: 1\nz: 1', (key) => ({ a: { [key]: 1 }, z: 1 })],
  ['a: [b, «yaml», c] # d', (value) => ({ a: ['b', value, 'c'] })],
  ['a: {b: «yaml», c: d}', (b) => ({ a: { b, c: 'd' } })],
  ['- "b \\\\ «yaml»\\""\n- c', (value) => [`b \\ ${value}"`, 'c']],
  ['a: 1 # «text»\nz: 1', () => ({ a: 1, z: 1 })],
  ['a: 1\n# «yaml»\nz: 1', () => ({ a: 1, z: 1 })],
  ['a:\n  {{> indented}}\nz: 1', (c) => ({ a: { b: [{ c }] }, z: 1 })],
])('in the YAML %j', (frame, expected) => {
  const partials = frame.includes('indented') ? { indented: 'b:\n- c: «yaml»\n' } : {};

  test.runIf(needTool('cloud-init'))('PyYAML and our parser read each value at its place', async () => {
    const samples = await samplesOf('/a.yaml', frame, partials);
    const data = samples.map(({ value }) => expected(value));
    expect(samples.length).toBeGreaterThan(CONSTRUCTS.length * VALUES_PER_CONSTRUCT * 0.5);
    expect(textsOf(samples).map((text) => parseYaml(text))).toEqual(data);
    expect(readWithPyYaml(textsOf(samples))).toEqual(data.map((value) => ({ value })));
  });
});

test.each<readonly [string, string, (text: string) => unknown, (value: string) => unknown]>([
  ['/a.json', '{"a": [«yaml», 1]}', JSON.parse, (value) => ({ a: [value, 1] })],
  ['/a.json', '{"a\\"": "b«yaml»", "c": 1}', JSON.parse, (value) => ({ 'a"': `b${value}`, c: 1 })],
  ['/a.toml', 'a = "«word»"\nz = 1', parseToml, (a) => ({ a, z: 1 })],
  ['/a.toml', 'a = ["b", "«text»"]\nz = 1', parseToml, (value) => ({ a: ['b', value], z: 1 })],
  ['/a.toml', '# «text»\nz = 1', parseToml, () => ({ z: 1 })],
  ['/etc/hosts', '::1 «word» b\n', (text) => text.replace(/#.*/, '').split(/\s/), (value) => ['::1', value, 'b', '']],
  ['/etc/motd', 'a\n«text».\nz', (text) => text.split(/[\n\r\u0085\u2028]/), (value) => ['a', `${value}.`, 'z']],
])('in %s, %j keeps its structure', async (path, frame, read, expected) => {
  const samples = await samplesOf(path, frame);
  expect(textsOf(samples).map((text) => read(text))).toEqual(samples.map(({ value }) => expected(value)));
});

test.each<readonly [string, (value: string) => string]>([
  ['printf "<%s>" «word» z', (value) => `<${value}><z>`],
  ['printf "<%s>" "a «text»" z', (value) => `<a ${value}><z>`],
  ['A="«text»"; printf "<%s>" "$A"', (value) => `<${value}>`],
  ['# «text»\nprintf z', () => 'z'],
  ['while read -r a; do printf "<%s>" "$a"; done <<END\n# «text» z\nEND', (value) => `<# ${value} z>`],
])('sh runs nothing else for %j', async (frame, expected) => {
  const samples = await samplesOf('/a.sh', frame);
  const input = textsOf(samples).join('\necho\n');
  const { stdout, stderr } = spawnSync('sh', { input, cwd: emptyDir(), encoding: 'utf8' });
  expect({ stderr, lines: stdout.split('\n') }).toEqual({
    stderr: '',
    lines: samples.map(({ value }) => expected(value)),
  });
});

test.runIf(needTool('systemd-analyze')).each<readonly [string, (value: string) => string]>([
  ['Environment=NAME=«word»', (value) => value],
  ['Environment="NAME=a «word»"', (value) => `a ${value}`],
  ['# «text»\nEnvironment=NAME=a', () => 'a'],
])('systemd sets only the expected variables for %j', async (frame, expected) => {
  const samples = await samplesOf('/a.service', frame);
  const lines = textsOf(samples).map((text, i) => text.replace('NAME', `A${i}`));
  const path = join(emptyDir(), 'a.service');
  writeFileSync(path, `[Unit]\nDefaultDependencies=no\n[Service]\nExecStart=/bin/true\n${lines.join('\n')}\n`);

  const env = { ...process.env, SYSTEMD_LOG_LEVEL: 'debug' };
  const { stdout, stderr } = spawnSync('systemd-analyze', ['verify', '--man=no', path], { env, encoding: 'utf8' });
  const variables = samples.map(({ value }, i) => `\t\tEnvironment: A${i}=${expected(value)}\n`);
  expect(stdout).toContain(variables.join(''));
  expect(stdout.match(/\tEnvironment: /g)).toHaveLength(samples.length);
  expect(stdout).not.toContain('\tUser: ');
  expect(stderr).not.toMatch(/a\.service:\d+:/);
});

test.runIf(needTool('haproxy'))('HAProxy reads each value as one argument', async () => {
  // this action rejects another argument
  const frames = ['  http-request set-header A «word»', '  http-request set-header A "a «text»"', '  # «text»'];
  const lines = textsOf((await Promise.all(frames.map((frame) => samplesOf('/haproxy.cfg', frame)))).flat());
  const path = join(emptyDir(), 'haproxy.cfg');
  writeFileSync(path, `frontend a\n  mode http\n  timeout client 1s\n  bind 127.0.0.1:9000\n${lines.join('\n')}\n`);

  const checked = spawnSync('haproxy', ['-c', '-f', path], { encoding: 'utf8', env: withSbin() });
  expect(checked).toMatchObject({ status: 0, stderr: '' });
});
