import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { BOOTSTRAP } from '../support/cli.ts';

test('the built program contains only ASCII, so that V8 stores its source with one byte for each character', () => {
  // esbuild escapes other characters in strings, but not in regular expressions
  const source = readFileSync(join(BOOTSTRAP, '../main.cjs'), 'utf8');
  expect(source.match(/.{0,30}\P{ASCII}/u)?.[0]).toBeUndefined();
});
