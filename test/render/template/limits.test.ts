import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { BOOTSTRAP, emptyDir } from '../../support/cli.ts';
import { file } from '../../support/spec.ts';
import { fill } from './fill.ts';

// @module-tag slow: 8 s

/** Partials of which each includes the next one twice, so that the last one would be rendered a billion times. */
const doubling = (last: string, indent = '') => ({
  ...Object.fromEntries(Array.from({ length: 30 }, (_, i) => [`p${i}`, `${indent}{{> p${i + 1}}}\n`.repeat(2)])),
  p30: last,
});

const FLAGS = Array.from({ length: 20_000 }, (_, i) => `--a${i}=\n`).join('');

const EXCESSIVE: readonly (readonly [limit: string, partials: Readonly<Record<string, string>>])[] = [
  ['64 nested blocks and partials', { p0: '{{> p0}}{{> p0}}' }],
  ['64 nested blocks and partials', { p0: '{{#each @root.nodes}}{{> p1 a=this}}{{/each}}', p1: '{{> p0}}' }],
  ['200000 evaluated tags', doubling('')],
  ['1 MiB', doubling('a'.repeat(2000))],
  ['1 MiB', { p0: '{{> p1}}\n'.repeat(1000), p1: FLAGS }],
  ['1 MiB', { p0: `${' '.repeat(499)}{{> p1}}\n`, p1: 'a\n'.repeat(400_000) }],
];

test.each<(typeof EXCESSIVE)[number]>([
  ...EXCESSIVE,
  ['50 partials', { p0: '{{#*inline "a"}}{{/inline}}\n'.repeat(50) }],
  ['50 partials', Object.fromEntries(Array.from({ length: 51 }, (_, i) => [`p${i}`, `{{> p${i + 1}}}`]))],
  ['4000 tags', { p0: `{{> p1}}\n${'{{! a }}\n'.repeat(2000)}`, p1: '{{! a }}\n'.repeat(2000) }],
  ['1 MiB for a template with its partials', { p0: `{{> p1}}\n${'a\n'.repeat(300_000)}`, p1: 'a\n'.repeat(300_000) }],
  ['64 nested parentheses', { p0: `{{word ${'(not\n'.repeat(1000)}true${')'.repeat(1000)}}}` }],
])('partials are rejected beyond the limit of %s', (limit, partials) => {
  expect(fill('/a.conf', '{{> p0}}', '{}', { partials })).toContain(`limit of ${limit}`);
});

test('the program rejects them all within 128 MB of memory', () => {
  const dir = emptyDir();
  mkdirSync(join(dir, 'templates'));
  const files = EXCESSIVE.map(([, partials], i) => {
    const inline = Object.entries(partials).map(([name, text]) => `{{#*inline "${name}"}}\n${text}{{/inline}}\n`);
    writeFileSync(join(dir, `templates/${i}.hbs`), `${inline.join('')}{{> p0}}`);
    return `{path: /${i}, source: ${i}.hbs}`;
  });
  writeFileSync(join(dir, 'cluster.yaml'), file(`nodes: [{name: cp1, addresses: [192.0.2.11]}]\nfiles: [${files}]`));

  const args = ['--max-old-space-size=128', BOOTSTRAP, 'config', 'validate'];
  const { status, stderr } = spawnSync(process.execPath, args, { cwd: dir, encoding: 'utf8' });
  expect(stderr.match(/exceed the\s+limit/g)).toHaveLength(EXCESSIVE.length);
  expect(status).toBe(65);
});
