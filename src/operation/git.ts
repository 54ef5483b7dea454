import { existsSync, statSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import { runProgram } from '../machines/run-program.ts';

/** Queries about the git repository that contains a directory. Without a repository, or without git, they find nothing. */

/** Enough for the files of thousands of nodes. */
const MAX_BYTES = 256 * 1024 * 1024;

/** Saves starting git for directories that it cannot know. */
function isInWorkTree(dir: string): boolean {
  return existsSync(join(dir, '.git')) || (dir !== dirname(dir) && isInWorkTree(dirname(dir)));
}

async function git(dir: string, words: readonly string[]): Promise<string | undefined> {
  if (!isInWorkTree(resolve(dir))) return undefined;
  const command = ['git', '--literal-pathspecs', '-C', dir, ...words];
  const { status, stdout } = await runProgram(command, { maxBytes: MAX_BYTES });
  return status === 0 ? stdout.toString() : undefined;
}

/** The files at or below a path that git tracks, even if they were deleted, as absolute paths. No ignore rule applies to them. */
export async function trackedFiles(path: string): Promise<readonly string[]> {
  let dir = path;
  while (!statSync(dir, { throwIfNoEntry: false })?.isDirectory()) dir = dirname(dir);

  const listing = await git(dir, ['ls-files', '-z', '--', relative(dir, path) || '.']);
  return (listing ?? '').split('\0').flatMap((name) => (name ? join(dir, name) : []));
}
