import { existsSync, lstatSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { pathBelow } from '../../config/read/allowed-paths.ts';
import { wasRendered } from '../../output/files/nodes-directory.ts';
import { makeDirectory, writeFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { trackedFiles } from '../../util/git.ts';
import { count } from '../../util/text.ts';
import type { Workspace } from '../workspace.ts';

/** Prepares the directory that the user names with `--out` for files with unencrypted keys, so that git cannot stage them. */

type WorkspacePaths = Pick<Workspace, 'dir' | 'clusterFile' | 'show'>;

/** Folders of the cluster directory with files that belong in git, or that other commands manage. */
const RESERVED = ['pki', 'nodes', 'serve', 'snapshots', 'profiles', 'templates', 'addons', 'charts', 'files'];

const USE_ANOTHER = 'give --out a new directory that is only for these files';

/**
 * Prepares the directory of `--out` for files with unencrypted keys: git cannot stage anything in it. A new one gets mode 0700.
 * @param folder an absolute path
 * @throws BootstrapError `refused` if git would then ignore files of the user; see also {@link checkKeyDirectory}
 */
export async function prepareKeyDirectory(workspace: WorkspacePaths, folder: string): Promise<void> {
  await checkKeyDirectory(workspace, folder);
  await makeDirectory(folder, 0o700);

  // `*` also matches the .gitignore itself, so no git command replaces it. Git does not follow links to one
  const path = join(folder, '.gitignore');
  const rules = lstatSync(path, { throwIfNoEntry: false })?.isFile() ? readFileSync(path, 'utf8').trimEnd() : '';
  // the last matching rule takes precedence
  if (rules.split('\n').at(-1) === '*') return;

  if (hasFiles(folder) && !wasRendered(folder)) {
    const message = `--out ${workspace.show(folder)}: git must ignore a directory with unencrypted keys, but this one contains other files`;
    throw new BootstrapError('refused', message, { hint: USE_ANOTHER });
  }
  await writeFileAtomic(path, rules ? `${rules}\n*\n` : '*\n', 0o644);
}

/** Whether a directory contains more than a .gitignore. */
export const hasFiles = (folder: string): boolean =>
  existsSync(folder) && readdirSync(folder).some((name) => name !== '.gitignore');

/**
 * The checks of {@link prepareKeyDirectory}, for use before a command changes anything.
 * @throws BootstrapError `usage` if it is not a directory; `refused` if git tracks files in it, or must not ignore it
 */
export async function checkKeyDirectory(workspace: WorkspacePaths, folder: string): Promise<void> {
  const option = `--out ${workspace.show(folder)}`;
  if (!canBeDirectory(folder))
    throw new BootstrapError('usage', `${option}: is not a directory`, { hint: USE_ANOTHER });

  const use = otherUse(workspace, folder);
  if (use) {
    const message = `${option}: git must ignore a directory with unencrypted keys, but this one ${use}`;
    throw new BootstrapError('refused', message, { hint: USE_ANOTHER });
  }

  const tracked = await trackedFiles(folder);
  const [first] = tracked;
  if (first === undefined) return;
  const message = `${option}: would get unencrypted keys, but git tracks ${count(tracked.length, 'file')} in it, such as ${workspace.show(first)}`;
  throw new BootstrapError('refused', message, { hint: USE_ANOTHER });
}

const canBeDirectory = (path: string): boolean =>
  existsSync(path) ? statSync(path).isDirectory() : canBeDirectory(dirname(path));

/** What else the folder is used for, as the end of a sentence; undefined if git may ignore it entirely. */
function otherUse({ dir, clusterFile, show }: WorkspacePaths, folder: string): string | undefined {
  const contains = (outer: string, inner: string) => pathBelow(outer, inner) !== undefined;
  if (contains(folder, dir))
    return contains(dir, folder) ? 'is the cluster directory' : 'contains the cluster directory';
  if (contains(folder, clusterFile) || existsSync(join(folder, 'cluster.yaml'))) return 'contains a cluster file';
  if (existsSync(join(folder, '.git'))) return 'is a git repository';

  const reserved = RESERVED.map((name) => join(dir, name)).find((path) => contains(path, folder));
  return reserved && `belongs to ${show(reserved)}/`;
}
