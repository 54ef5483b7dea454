import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { ignoreSecretFiles } from '../../src/operation/gitignore.ts';
import { temporaryDirectory } from '../support/pki-tools.ts';

test('snapshots with a date in their name need only one line in .gitignore', async () => {
  const dir = temporaryDirectory();
  for (const day of ['2026-12-21', '2026-12-22', '2027-01-01'])
    await ignoreSecretFiles(dir, join(dir, `backups/${day}.db`));
  const day = '[0-9][0-9][0-9][0-9]-[0-9][0-9]-[0-9][0-9]';
  expect(readFileSync(join(dir, '.gitignore'), 'utf8')).toBe(`/backups/${day}.db\n`);
});
