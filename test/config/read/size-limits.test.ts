import { expect, test } from 'vitest';
import { parsePath } from '../../../src/config/merge/set-option.ts';
import { readYaml } from '../../../src/config/read/read-yaml.ts';
import { diagnosticsOf, file, THREE } from '../../support/spec.ts';

const messagesOf = (text: string) => readYaml({ file: 'a.yaml', text }).diagnostics.map(({ message }) => message);

test.each([
  ['aliases of a long text', `a: &a ${'x'.repeat(50_000)}\nb: [${'*a,'.repeat(400)}]`],
  ['aliases in several documents', `---\na: &a ${'x'.repeat(20_000)}\nb: [${'*a,'.repeat(300)}]\n`.repeat(3)],
  ['values below a long key', `? ${'x'.repeat(50_000)}\n: [${'1,'.repeat(400)}]`],
])('a small file that expands to a lot of text is rejected: %s', (_, text) => {
  expect(messagesOf(text)).toEqual([expect.stringContaining('more than 16 MiB of text')]);
});

test('each of many unknown keys is reported', () => {
  const keys = Array.from({ length: 2000 }, (_, i) => `unknown${i}: 1`);
  expect(diagnosticsOf(file([THREE, ...keys].join('\n')))).toHaveLength(2000);
});

test('a component with too many flags causes a single error', () => {
  const flags = Array.from({ length: 1001 }, (_, i) => `flag-${i}: 1`);
  expect(diagnosticsOf(file(`${THREE}\nscheduler: {extraArgs: {${flags.join(', ')}}}`))).toEqual([
    expect.stringContaining('spec.scheduler.extraArgs: has more than 1000 entries'),
  ]);
});

test('a duplicate key is reported once, even if aliases repeat it', () => {
  expect(messagesOf('a: &a {b: 1, "b": 2}\nc: *a')).toEqual(['duplicate key "b"']);
});

test('a path can refer to every node of a large cluster', () => {
  expect(parsePath('spec.nodes[12000]')).toEqual(['spec', 'nodes', 12_000]);
});
