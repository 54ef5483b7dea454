import { readFileSync, writeFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { RULES } from '../../src/rules/rules.ts';

const PAGE = new URL('../../docs/reference/rules.md', import.meta.url);
const HEAD = '| Code | Kind | What it prevents | Ways that it blocks |\n|---|---|---|---|\n';

test('the table of rules is current; `UPDATE_GOLDEN=1 npm run vitest -- rules-page` regenerates it', () => {
  const rows = Object.entries(RULES).map(([code, { prevents, blocks, ...rest }]) => {
    const kind = Object.values(rest).some((each) => typeof each === 'function') ? 'change' : 'setting';
    return `| \`${code}\` | ${kind} | ${prevents} | ${blocks.join(', ')} |\n`;
  });
  const [before = '', rest = ''] = readFileSync(PAGE, 'utf8').split(HEAD);
  const page = before + HEAD + rows.join('') + rest.replace(/^(?:\|.*\n)*/, '');

  if (process.env['UPDATE_GOLDEN']) writeFileSync(PAGE, page);
  expect(readFileSync(PAGE, 'utf8')).toBe(page);
});
