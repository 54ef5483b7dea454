import { existsSync, statSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { git, workTreeRoot } from '../../util/git.ts';
import { sha256 } from '../../util/sha256.ts';
import type { ClusterDirectory } from '../cluster-directory.ts';
import { inputPaths, optionalInputPaths } from '../load/input-digest.ts';

/**
 * Identifies the git version of the user's files, so that a command can notice that it runs from an older checkout than an earlier
 * command did.
 */

/** Which version of the user's files a command has run with. A type, so that it can be stored as JSON. */
export type Checkout = {
  /** Seconds since 1970: the time of the commit, or of the last edit if the files are not committed. */
  readonly time: number;
  /** The last commit that has changed these files; undefined without git. */
  readonly commit?: string;
  readonly isModified: boolean;
  /** These two identify the commit after a rebase or a squash: its author date, and a digest of the user's files in it. */
  readonly authored?: number;
  readonly files?: string;
};

/**
 * The folder of the git submodule that contains this file, unless that submodule also contains the cluster directory. Git must be
 * asked about the folder, because the commits of the outer repository record only the version of a submodule, not its files.
 */
function submoduleOf(path: string, clusterDir: string): string | undefined {
  const parent = dirname(path);
  if (!relative(parent, clusterDir).startsWith('..')) return undefined;
  return submoduleOf(parent, clusterDir) ?? (existsSync(join(parent, '.git')) ? parent : undefined);
}

/** Queries git about the cluster file, its profiles and templates, and the files that they refer to. */
function gitForInputs({ workspace, config }: ClusterDirectory) {
  const paths = inputPaths(workspace, config.cluster);
  const query = async (...words: readonly string[]) => (await git(workspace.dir, words))?.toString().trim();
  // a deleted profile, template or addon is a change too
  const root = workTreeRoot(workspace.dir) ?? workspace.dir;
  const optional = [join(workspace.dir, 'addons'), ...optionalInputPaths(workspace, config.cluster)].filter(
    (path) => !relative(root, path).startsWith('..'),
  );
  const inRepository = [...paths, ...optional].map((path) =>
    relative(workspace.dir, submoduleOf(path, workspace.dir) ?? path),
  );
  const queryInputs = (...words: readonly string[]) => query(...words, '--', ...inRepository);
  const digestOfInputs = async (commit: string) =>
    sha256((await queryInputs('ls-tree', '-r', commit)) ?? commit).slice(0, 10);
  return { paths, query, queryInputs, digestOfInputs };
}

const LOG = ['log', '--no-show-signature', '--format=%H %ct %at'];

function parseCommit(line: string) {
  const [commit = '', time, authored] = line.split(' ');
  return { commit, time: Number(time), authored: Number(authored) };
}

export async function readCheckout(directory: ClusterDirectory): Promise<Checkout> {
  const { paths, queryInputs, digestOfInputs } = gitForInputs(directory);
  const edited = Math.floor(Math.max(...paths.map((path) => statSync(path).mtimeMs)) / 1000);
  const line = await queryInputs(...LOG, '-1');
  if (!line) return { time: edited, isModified: true };

  const head = parseCommit(line);
  const isModified = (await queryInputs('--no-optional-locks', 'status', '--porcelain')) !== '';
  const time = isModified ? Math.max(edited, head.time) : head.time;
  return { ...head, time, isModified, files: await digestOfInputs(head.commit) };
}

/** The most commits that are compared with a missing one. */
const MAX_CANDIDATES = 50;

/**
 * Whether the history of this checkout contains the commit of another one, or what a rebase or a squash has made of it.
 * @returns undefined if git cannot tell, as in a shallow clone
 */
export async function containsCommit(directory: ClusterDirectory, other: Checkout): Promise<boolean | undefined> {
  const { query, queryInputs, digestOfInputs } = gitForInputs(directory);
  if (other.commit === undefined || !/^[0-9a-f]{40,64}$/.test(other.commit)) return undefined;
  if ((await query('merge-base', '--is-ancestor', other.commit, 'HEAD')) !== undefined) return true;

  const log = await queryInputs(...LOG, `-${MAX_CANDIDATES}`);
  const commits = (log ?? '').split('\n').filter(Boolean).map(parseCommit);
  // Search back only to the last commit before the other one was written. If the other commit has reverted a change, an older
  // commit has the same files, and would be mistaken for it.
  const lastBefore = commits.find(({ time }) => time < (other.authored ?? 0));
  for (const each of commits) {
    // a rebase keeps the author date, and sets a later commit date; a squash keeps only the files
    if (each.authored === other.authored && each.time > other.time) return true;
    if ((await digestOfInputs(each.commit)) === other.files) return true;
    if (each === lastBefore) break;
  }
  // not found: that is certain only if the clone has its complete history
  return (await query('rev-parse', '--is-shallow-repository')) === 'false' && log ? false : undefined;
}

/** Whether this checkout lacks the edits that another one had. If git cannot tell, the times decide. */
export async function isBehind(directory: ClusterDirectory, other: Checkout): Promise<boolean> {
  const contains = await containsCommit(directory, other);
  if (contains === false) return true;
  // uncommitted edits of the other checkout are in no commit, so for them only the times can tell
  if (contains && !other.isModified) return false;
  return (await readCheckout(directory)).time < other.time;
}
