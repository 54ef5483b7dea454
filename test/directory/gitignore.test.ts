import { readFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { expect, test } from 'vitest';
import { ignoreSecretFiles, protectKeysFromCheckouts, warningsAboutGit } from '../../src/directory/git/gitignore.ts';
import { unlockKeys } from '../../src/pki/age/keys.ts';
import { temporaryDirectory } from '../support/pki-tools.ts';
import { repository } from '../support/repository.ts';

test('snapshots with a date in their name need only one line in .gitignore', async () => {
  const dir = temporaryDirectory();
  for (const day of ['2026-12-21', '2026-12-22', '2027-01-01'])
    await ignoreSecretFiles(dir, join(dir, `backups/${day}.db`));
  const day = '[0-9][0-9][0-9][0-9]-[0-9][0-9]-[0-9][0-9]';
  expect(readFileSync(join(dir, '.gitignore'), 'utf8')).toBe(`/backups/${day}.db\n`);
});

test.each([
  [
    'this clone lacks the filter',
    { '.gitattributes': 'pki/** filter=git-crypt\n', '.gitignore': '!/pki/\n', 'pki/sa.key': 'key' },
  ],
  ['git does not have pki/sa.key.age', { '.gitignore': '/pki/\n', 'pki/recipients.txt': '', 'pki/sa.key.age': 'key' }],
  [
    'git does not have pki/nodes/w1/kubelet.key.age',
    { '.gitignore': 'nodes/\n', 'pki/recipients.txt': '', 'pki/sa.key.age': '', 'pki/nodes/w1/kubelet.key.age': '' },
  ],
])('commands warn that %s', async (message, files) => {
  const { root: dir } = repository(files);
  const workspace = { dir, show: (path: string) => relative(dir, path) };
  const warnings = await warningsAboutGit(workspace, await protectKeysFromCheckouts(dir, true));
  expect(warnings).toMatchObject([{ message: expect.stringContaining(message) }]);
});

test('keys that git-crypt has locked are not used', async () => {
  const { root: dir } = repository({ 'pki/sa.key': '\0GITCRYPT\0ciphertext' });
  const unlocking = { show: String, identity: undefined, cache: new Map(), askPassphrase: () => Promise.reject() };
  await expect(unlockKeys(join(dir, 'pki'), unlocking)).rejects.toThrow('encrypted by git-crypt');
});
