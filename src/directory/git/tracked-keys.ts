import { existsSync } from 'node:fs';
import { basename, join, relative, resolve } from 'node:path';
import { isOmitted } from '../../node-files/secret-files.ts';
import { AGE_SUFFIX, RECIPIENTS } from '../../pki/store.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, type Diagnostic, warning } from '../../util/errors.ts';
import { git, trackedFiles } from '../../util/git.ts';
import { count } from '../../util/text.ts';
import { renderIfPossible } from '../cluster-directory.ts';
import type { CheckedCluster } from '../load/load-cluster.ts';
import type { Workspace } from '../workspace.ts';
import { trackedError } from './gitignore.ts';

/**
 * Handles the files that git tracks when the keys are decrypted. Ignore rules cannot protect them, because git applies none to
 * tracked files.
 */

/**
 * Call this before the keys are written unencrypted, when they are decrypted only in memory.
 * @throws BootstrapError `refused` if git tracks files that would get an unencrypted secret
 */
export async function rejectTrackedSecrets(workspace: Workspace, config: CheckedCluster | undefined): Promise<void> {
  const { dir, show } = workspace;
  const tracked = await trackedFiles(dir);
  if (!tracked.length) return;

  const rendered = config && (await renderIfPossible({ workspace, config }, { dryRun: true, renewBefore: 0 }));
  const secrets = new Set([join(dir, 'admin.conf'), join(dir, 'super-admin.conf')]);
  for (const { node, files } of rendered?.fileSets ?? [])
    for (const { path } of files.filter(isOmitted)) secrets.add(join(dir, 'nodes', node, path));

  const isDecrypted = (file: string) =>
    ['pki/', 'serve/', 'snapshots/'].some((folder) => file.startsWith(join(dir, folder))) &&
    existsSync(file + AGE_SUFFIX);
  const files = tracked.filter((file) => secrets.has(file) || isDecrypted(file)).map(show);
  if (files.length) throw trackedError(files);
}

/**
 * `pki decrypt` removes the encrypted keys, and a commit must not remove them from the branch. git does not notice the absence of a file
 * that is marked as unchanged; `git rm --cached` still removes it.
 */
export async function keepEncryptedKeysInGit({ dir }: Workspace): Promise<readonly Diagnostic[]> {
  const removed = (await trackedEncryptedFiles(dir)).filter((file) => !existsSync(file));
  if (!removed.length || (await markFiles(dir, '--assume-unchanged', removed))) return [];

  const message = `git shows ${count(removed.length, 'encrypted file')} as deleted: a commit now would remove them from the branch`;
  return [
    warning(
      message,
      `run ${suggest('bootstrap pki encrypt')} before you commit; it restores the files of unchanged keys`,
    ),
  ];
}

/**
 * Undoes {@link keepEncryptedKeysInGit}, so that git sees changes again.
 * @throws BootstrapError if git fails
 */
export async function watchEncryptedKeys(dir: string): Promise<void> {
  const listing = String((await git(dir, ['ls-files', '-z', '-v', '--', 'pki'])) ?? '');
  const marked = listing.split('\0').flatMap((line) => (line.startsWith('h ') ? line.slice(2) : []));
  if (!marked.length || (await markFiles(dir, '--no-assume-unchanged', marked))) return;
  throw new BootstrapError(
    'failed',
    'git does not notice changes of the keys in pki/, and its index cannot be changed',
    {
      hint: 'when no other git command runs, run this command again',
    },
  );
}

const trackedEncryptedFiles = async (dir: string): Promise<readonly string[]> =>
  (await trackedFiles(join(dir, 'pki'))).filter((file) => file.endsWith(AGE_SUFFIX) || basename(file) === RECIPIENTS);

const markFiles = async (dir: string, option: string, files: readonly string[]): Promise<boolean> =>
  (await git(
    dir,
    ['update-index', option, '-z', '--stdin'],
    files.map((file) => `${relative(dir, resolve(dir, file))}\0`).join(''),
  )) !== undefined;
