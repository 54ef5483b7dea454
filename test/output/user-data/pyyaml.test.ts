import { isDeepStrictEqual } from 'node:util';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { toJson } from '../../../src/config/tree.ts';
import { readOwn } from '../../../src/output/user-data/merge/merge.ts';
import { BootstrapError, describeDiagnostic } from '../../../src/util/errors.ts';
import { needTool } from '../../support/tools.ts';
import { readWithPyYaml } from './python.ts';

const SEED = Number(process.env['PYYAML_SEED'] ?? 1);
const RUNS = Number(process.env['PYYAML_RUNS'] ?? 2000);

const BODIES = [
  'ssh_authorized_keys:\n  - ssh-ed25519 AAAA ann@example.com\npackages:\n- jq # for scripts\n',
  'runcmd:\n  - [curl, -o, /tmp/a, "https://a.example/?b"]\n  - echo \'a b\'\n',
  'write_files:\n- path: /a\n  permissions: 0644\n  defer: yes\n  content: |\n    all:\n    \tmake\n\nb: 1\n',
  'a: &base {b: 1, c: [d, e]}\nf:\n  <<: *base\n  g: !!str 1\n',
  '---\na: >-\n  folded\n  text\n\n   more\nb: |+2\n   kept\n\n...\n',
  "a: \"one\\ttwo\n  three\"\nb: 'it''s'\nc: plain\n  continued\n",
  '{a: [1,\n  2], "b": {c: d}}\n',
  'a: 2030-02-28\r\nb: [1:30, 1.5e+3, 0x1f, off, ~]\r\n? c\r\n: d\r\n',
  'a:\n  - - b\n    - c: |\n        d\n',
];
const PIECES = [
  ...'\t\t\n\n\r   :?-,[]{}#&*!|>\'"%@=\\_.019eé\x1b\x7f\x85\xa0\u2028\ufeff😀',
  ...['', ': ', '- ', '? ', ' #', '\n  ', '\\\n', '<<', '&base ', '*base', '---\n', '...\n', '%YAML 1.1\n'],
  ...['! ', '!!int ', '!!str ', '!!set ', '!!map ', '!!python/str ', 'yes', '0o7', '0b', '\\/', ' 25:00:00'],
];

/** A valid file with up to three typing errors. */
const mistyped = fc
  .tuple(
    fc.constantFrom(...BODIES),
    fc.array(fc.tuple(fc.nat(999), fc.constantFrom(0, 0, 1, 3), fc.constantFrom(...PIECES)), {
      minLength: 1,
      maxLength: 3,
    }),
  )
  .map(([body, edits]) => {
    const characters = [...body];
    for (const [place, removed, piece] of edits) characters.splice(place % (characters.length + 1), removed, piece);
    return characters.join('');
  });

function ourVerdict(body: string): { readonly value?: unknown; readonly error?: string } {
  try {
    const { config } = readOwn('own.yaml', Buffer.from(`#cloud-config\n${body}`));
    return { value: config && JSON.parse(JSON.stringify(toJson(config))) };
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return { error: error.diagnostics.map(describeDiagnostic).join('\n') || error.message };
  }
}

function verdictsOn(bodies: readonly string[]) {
  const theirs = readWithPyYaml(bodies.map((body) => `#cloud-config\n${body}`));
  return bodies.map((body, i) => ({ body, ours: ourVerdict(body), theirs: theirs[i] }));
}

describe.runIf(needTool('cloud-init'))('a merged cloud-config', { timeout: 600_000 }, () => {
  test('is accepted only if PyYAML reads the same data from it', async () => {
    const bodies = await fc.sample<string>(mistyped, { seed: SEED, numRuns: RUNS, plugins: [fc.unbiased()] });
    // cloud-init gets the text without these marks
    const verdicts = verdictsOn(bodies.map((body) => body.replace(/^\ufeff/gm, '')));
    const accepted = verdicts.filter(({ ours }) => !ours.error);
    const different = accepted.filter(({ ours, theirs }) => !isDeepStrictEqual(ours, theirs));
    expect(different.map((each) => JSON.stringify(each))).toEqual([]);

    // duplicate keys, for example, are rejected on purpose
    const valid = verdicts.filter(({ theirs }) => !theirs?.error);
    expect(accepted.length).toBeGreaterThan(0.75 * valid.length);
    expect(valid.length).toBeGreaterThan(RUNS / 4);
  });

  test('can use all usual forms of YAML', () => {
    for (const { body, ours, theirs } of verdictsOn(BODIES)) expect(ours, body).toEqual({ value: theirs?.value });
  });

  test('can have several merge keys in a map, and binary content', () => {
    const anchors = 'a: &a {x: 1, p: 1}\nb: &b {x: 2, q: 2}\nc: &c {x: 3, p: 3}\n';
    const bodies = [
      `${anchors}d:\n  <<: *a\n  <<: *b\n`,
      `${anchors}d:\n  <<: *c\n  q: 0\n  <<: [*b, *a]\n`,
      `${anchors}d: &d {<<: *b, <<: *a}\ne: {<<: *c, <<: *d}\n`,
      'write_files:\n- {path: /a, content: !!binary aGVsbG8K}\n',
      'write_files:\n- path: /a\n  content: !!binary |\n    aGVs\n    bG8=\n',
      'write_files:\n- path: /a\n  content: !!binary ""\n',
    ];
    for (const { body, ours, theirs } of verdictsOn(bodies)) expect(ours, body).toEqual({ value: theirs?.value });
  });

  test('is rejected if binary data is incomplete, or is used as a command or a path', () => {
    const bodies = [
      'write_files: [{path: /a, content: !!binary aGVsbG8}]',
      'write_files: [{path: !!binary L2E=}]',
      'runcmd: [!!binary bHM=]',
    ];
    for (const body of bodies) expect(ourVerdict(body).error, body).toContain('cloud-init cannot read this value');
  });

  test('is rejected with its line if only YAML 1.2 allows it', () => {
    const lines = [
      'b: jq\t# c',
      'b:\tc',
      '\t',
      'b: [http://c/?d]',
      'b: [::1]',
      'b: &a 2',
      'b: &c.d 2',
      'b: =',
      'b: 2030-02-30',
      'b: "\x1b"',
      'b: !!python/str c',
      ': b',
    ];
    for (const { body, ours, theirs } of verdictsOn(lines.map((line) => `a: &a 1\n${line}\n`))) {
      expect(theirs, body).toHaveProperty('error');
      expect(ours.error, body).toMatch(/^own\.yaml:3:\d+: cloud-init cannot read /);
    }
  });
});
