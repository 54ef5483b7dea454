import { spawnSync } from 'node:child_process';
import { describe, expect, test } from 'vitest';
import { problemText } from '../../../src/kubernetes/problem.ts';
import { firstDocument } from '../../../src/kubernetes/yaml/data.ts';
import { readAddon } from '../../../src/render/cluster/addons.ts';
import { readPods } from '../../../src/render/static-pods/read-pods.ts';
import { BootstrapError, describeDiagnostic } from '../../../src/util/errors.ts';
import type { Json } from '../../../src/util/json.ts';
import { needTool } from '../../support/tools.ts';

const HEAD = 'apiVersion: example.com/v1\nkind: Sample\nmetadata: {name: sample}\n';

/** Texts, and the value of `v` that kubectl 1.34 reads. */
const SAMPLES: readonly (readonly [string, Json])[] = [
  ['v:\n  list: [\none,\n  two\n]', { list: ['one', 'two'] }],
  ['v: {\n"a": 1,\nb: [c\nd],\n}', { a: 1, b: ['c d'] }],
  ['v:\n- "a"# note\n- [b]# note\n- |# note\n  c\n', ['a', ['b'], 'c\n']],
  ["v:\n  a: \"one\ntwo\n\n  three\\\n four\"\n  b: 'it''s\nhere'", { a: 'one two\nthreefour', b: "it's here" }],
  ['v: "\\\'\\x41\\u00e9\\e"', "'Aé\x1b"],
  ['v: [yes, Off, n, ~, 0644, 0o17, 0x1F, 1_000, 1e3, .5]', [true, false, false, null, 420, 15, 31, 1000, 1000, 0.5]],
  ['v: [12:30, 2026-01-31, 1e999, 1.2.3, oN, =]', ['12:30', '2026-01-31', '1e999', '1.2.3', 'oN', '=']],
  ['v: [!!str 1, !!int "2", !own 3, !!binary aGk=, !!float 4]', ['1', 2, '3', 'hi', 4]],
  ['v: {on: a, 0x10: b, 1.10: c, 1e7: d}', { true: 'a', 16: 'b', '1.1': 'c', '1e+07': 'd' }],
  ['v: [a:b, c: d, {e:, f}]', ['a:b', { c: 'd' }, { 'e:': null, f: null }]],
  ['base: &b {a: 1, b: 1}\nv: {a: 2, <<: *b, b: 2}', { a: 1, b: 2 }],
  ['key: &k name\nv:\n  *k: 1\n  ? other\n  : 2', { name: 1, other: 2 }],
  ['v:\n- >\n  a\n  b\n\n   c\n- |+2\n    d\n\n- >-\n  e', ['a b\n\n c\n', '  d\n\n', 'e']],
  ['v:\t1\t# tabs\nv: 2', 2],
];

describe('YAML for Kubernetes', () => {
  test.each(SAMPLES)('has the values that Go reads: %j', (text, v) => {
    expect(firstDocument(text, true)).toMatchObject({ data: { v: v as unknown } });
    expect(addon(HEAD + text).objects[0]?.data['v']).toEqual(v);
  });

  test('has the same values for kubectl', { tags: ['slow'] }, () => {
    needTool('kubectl');
    const input = SAMPLES.map(([text]) => `${HEAD}${text}`.replace(/\n?$/, '\n')).join('---\n');
    const args = ['label', '--local', '-f', '-', '-o', 'json', 'a=b'];
    const { stdout } = spawnSync('kubectl', args, { input, encoding: 'utf8' });
    const objects = JSON.parse(`[${stdout.replaceAll('\n}\n{', '},{')}]`) as { v: Json }[];
    expect(objects.map(({ v }) => v)).toEqual(SAMPLES.map(([, v]) => v));
  });

  test.each([
    ['a: [b,\nc: d', 'the closing ] is missing at line 1, column 5'],
    ['a: "b', 'the closing " is missing at line 1, column 4'],
    ['a:\n\tb: 1', 'tab used as indentation at line 2, column 1'],
    ['a:\n    b: [1]\n  c: 2', 'the indentation does not match the lines above at line 3, column 3'],
    ['a: &a [*a]', 'no anchor before this alias (write a text that starts with "*" in quotes) at line 1, column 8'],
    ['a: 1\na: 2', 'the key "a" is not unique at line 2, column 1'],
  ])('is rejected with the place of the error: %j', (text, problem) => {
    const read = firstDocument(text, false);
    expect('problem' in read && problemText(read.problem)).toBe(`is not valid YAML: ${problem}`);
  });

  test('is not read after the first document by components', () => {
    expect(firstDocument('a: 1\n---\n[', false)).toEqual({ data: { a: 1 } });
  });
});

const addon = (text: string) => readAddon('a.yaml', 'addons/a.yaml', Buffer.from(text));

function addonError(text: string): string {
  try {
    addon(text);
    return '';
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return error.diagnostics.map(describeDiagnostic).join('\n');
  }
}

describe('an addon', () => {
  test('can use an anchor thousands of times', () => {
    const [object] = addon(`${HEAD}first: &shared {a: 1}\nv:\n${'- *shared\n'.repeat(3000)}`).objects;
    expect(object?.data['v']).toEqual(Array(3000).fill({ a: 1 }));
  });

  test.each([
    ['brackets', `${HEAD}v: ${'{a: '.repeat(20_000)}`],
    ['dashes', `${HEAD}v:\n${'- '.repeat(20_000)}a`],
    ['JSON', `{"v": ${'['.repeat(20_000)}${']'.repeat(20_000)}}`],
    ['aliases', `${HEAD}a: &a 1\n${`a: &a ${'['.repeat(600)}*a${']'.repeat(600)}\n`.repeat(2)}`],
  ])('is rejected if it is nested too deeply: %s', (_, text) => {
    expect(addonError(text)).toMatch(/^addons\/a\.yaml:\d+:\d+: is nested more than 1000 levels deep$/);
  });

  test('is rejected if aliases repeat a long text too often', () => {
    const text = `${HEAD}a: &a ${'x'.repeat(100_000)}\nv: [${'*a,'.repeat(400)}]`;
    expect(addonError(text)).toContain('its aliases add more than 32 MiB of text');
  });

  test('gets a warning for text that kubectl ignores', () => {
    const { warnings } = addon(`${HEAD.replace(/^(?=.)/gm, ' ')}v: 1`);
    expect(warnings.map(describeDiagnostic)).toEqual([
      expect.stringContaining('4:1: the rest of this document is ignored'),
    ]);
  });
});

test('a static pod is parsed as the kubelet parses it, and words such as off stay strings in string fields', () => {
  const text = `apiVersion: v1
kind: Pod
metadata: {name: old, name: web}
spec:
  hostNetwork: yes
  containers:
  - name: web
    image: "nginx"# note
    args: [
    --cache, off
    ]
`;
  const { pods, diagnostics } = readPods({ file: 'web.yaml', text });
  expect(diagnostics.map(describeDiagnostic)).toEqual(['web.yaml:3:23: duplicate key "name": the last one applies']);
  expect(pods[0]?.manifest).toMatchObject({
    metadata: { name: 'web' },
    spec: { hostNetwork: true, containers: [{ image: 'nginx', args: ['--cache', 'off'] }] },
  });
});
