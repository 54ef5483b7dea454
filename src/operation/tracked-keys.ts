import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { AGE_SUFFIX } from '../pki/store.ts';
import { BootstrapError, type Diagnostic, warning } from '../util/errors.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import { count, listed } from '../util/text.ts';
import { renderIfPossible } from './cluster-directory.ts';
import { trackedFiles } from './git.ts';
import type { CheckedCluster, Workspace } from './load-cluster.ts';

/** What `pki decrypt` does to the files that git tracks. No ignore rule applies to them. */

/**
 * Call this when the keys are decrypted in memory.
 * @throws BootstrapError `refused` if git tracks files that would get an unencrypted secret
 */
export async function rejectTrackedSecrets(space: Workspace, loaded: CheckedCluster | undefined): Promise<void> {
  const { dir, show } = space;
  const tracked = await trackedFiles(dir);
  if (!tracked.length) return;

  const rendered = loaded && (await renderIfPossible({ space, loaded }, { dryRun: true, renewBefore: 0 }));
  const secrets = new Set([join(dir, 'admin.conf'), join(dir, 'super-admin.conf')]);
  for (const { node, files } of rendered?.fileSets ?? [])
    for (const { path, sensitive } of files) if (sensitive) secrets.add(join(dir, 'nodes', node, path));

  const isDecrypted = (file: string) =>
    ['pki/', 'serve/', 'snapshots/'].some((folder) => file.startsWith(join(dir, folder))) &&
    existsSync(file + AGE_SUFFIX);
  const files = tracked.filter((file) => secrets.has(file) || isDecrypted(file)).map(show);
  if (!files.length) return;

  throw new BootstrapError('refused', `git tracks files that would get unencrypted secrets: ${listed(files, 5)}`, {
    hint: `run \`git rm --cached -- ${files.map(shellQuoted).join(' ')}\`, commit, and run this command again`,
  });
}

/** The encrypted files cannot stay next to the decrypted ones: every release takes that for an interrupted run. */
export async function warnOfDeletedKeys({ dir }: Workspace): Promise<readonly Diagnostic[]> {
  const tracked = await trackedFiles(join(dir, 'pki'));
  const deleted = tracked.filter((file) => file.endsWith(AGE_SUFFIX) && !existsSync(file));
  if (!deleted.length) return [];

  const message = `git shows ${count(deleted.length, 'encrypted key')} as deleted: a commit now would remove them from the branch`;
  return [warning(message, 'run `bootstrap pki encrypt` before you commit; it restores the files of unchanged keys')];
}
