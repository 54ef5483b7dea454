/** Queries about the git repository that contains a directory. Without a repository, or without git, they find nothing. */

import { existsSync, realpathSync, statSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import { runProgram } from './run-program.ts';
import { groupByKey } from './text.ts';

/** Enough for the files of thousands of nodes. */
const MAX_BYTES = 256 * 1024 * 1024;

/** The variables that git sets for hooks would select another repository, or make any directory the top of the work tree. */
const WITHOUT_HOOK_VARIABLES = ['env', '-u', 'GIT_DIR', '-u', 'GIT_WORK_TREE', '-u', 'GIT_INDEX_FILE'];

/** The start of a git command that only reads the repository: it runs no program from the configuration, and a partial clone fetches nothing. */
export const readingGit = (root: string): readonly string[] => [
  ...WITHOUT_HOOK_VARIABLES,
  // older versions of git do not know the first variable; the second one forbids all transports
  ...['GIT_NO_LAZY_FETCH=1', 'GIT_ALLOW_PROTOCOL=', 'GIT_OPTIONAL_LOCKS=0'],
  ...['git', '-c', 'core.fsmonitor=', '-C', root],
];

/** The root of the git work tree that contains a path. Found without git, which may be missing, and whose configuration can start programs. */
export function workTreeRoot(dir: string): string | undefined {
  if (existsSync(join(dir, '.git'))) return dir;
  return dir === dirname(dir) ? undefined : workTreeRoot(dirname(dir));
}

/** Those of these absolute paths that git ignores: a rule matches them, and they are not tracked. They need not exist. */
export async function ignoredAmong(paths: readonly string[]): Promise<ReadonlySet<string>> {
  const ignored = new Set<string>();
  for (const [root, files] of groupByKey(paths.map((path) => [workTreeRoot(dirname(path)), path]))) {
    if (root === undefined) continue;

    // `./` keeps git from reading a colon at the start as a pattern
    const input = Buffer.from(files.map((file) => `./${relative(root, file)}\0`).join(''));
    const command = [...readingGit(root), 'check-ignore', '--stdin', '-z'];
    const { stdout } = await runProgram(command, { input, maxBytes: MAX_BYTES });
    for (const name of String(stdout).split('\0')) if (name) ignored.add(join(root, name));
  }
  return ignored;
}

/** @returns its output; undefined if it fails */
export async function git(dir: string, words: readonly string[], input = ''): Promise<Buffer | undefined> {
  if (!existsSync(dir) || !workTreeRoot(realpathSync(dir))) return undefined;
  const command = [...WITHOUT_HOOK_VARIABLES, 'git', '--literal-pathspecs', '-C', dir, ...words];
  const { status, stdout } = await runProgram(command, { input: Buffer.from(input), maxBytes: MAX_BYTES });
  return status === 0 ? stdout : undefined;
}

export interface IgnoringRule {
  readonly path: string;
  readonly pattern: string;
  /** The file with the rule: absolute, or relative to the top of the work tree. */
  readonly source: string;
  readonly line: string;
}

/** The rules that ignore these paths, which are relative to `dir`. Paths that git tracks or would stage are left out. */
export const ignoringRules = async (dir: string, paths: readonly string[]): Promise<readonly IgnoringRule[]> =>
  (await matchingRules(dir, paths)).filter(({ pattern }) => !pattern.startsWith('!'));

/** The last rule that matches each path, including `!` lines. */
export async function matchingRules(dir: string, paths: readonly string[], ...options: readonly string[]) {
  const input = Buffer.from(paths.map((path) => `${path}\0`).join(''));
  const command = [...readingGit(dir), 'check-ignore', '--stdin', '-z', '--verbose', ...options];
  const { stdout } = await runProgram(command, { input, maxBytes: MAX_BYTES });
  return [...String(stdout).matchAll(/(.*?)\0(.*?)\0(.*?)\0(.*?)\0/gs)].map(
    ([, source = '', line = '', pattern = '', path = '']): IgnoringRule => ({ source, line, pattern, path }),
  );
}

/** The files at or below a path that git tracks, even if they were deleted, as absolute paths. No ignore rule applies to them. */
export async function trackedFiles(path: string): Promise<readonly string[]> {
  let dir = path;
  while (!statSync(dir, { throwIfNoEntry: false })?.isDirectory()) dir = dirname(dir);

  const listing = await git(dir, ['ls-files', '-z', '--', relative(dir, path) || '.']);
  return String(listing ?? '')
    .split('\0')
    .flatMap((name) => (name ? join(dir, name) : []));
}

export interface WorkTree {
  readonly root: string;
  /** `.git/info/exclude`: ignore rules that no commit, checkout or stash changes. */
  readonly excludeFile: string;
}

export async function workTreeOf(dir: string): Promise<WorkTree | undefined> {
  const output = await git(dir, ['rev-parse', '--show-toplevel', '--git-path', 'info/exclude']);
  const [root, excludeFile, rest] = String(output ?? '').split('\n');
  // more lines come from a line break in a path, which no ignore rule can contain
  return root && excludeFile && !rest ? { root, excludeFile: resolve(realpathSync(dir), excludeFile) } : undefined;
}

/**
 * The texts of files as git last had them, even if a commit has deleted them since.
 * @param marker a file in `dir` that is deleted together with the others
 * @param files absolute paths below `dir`; those that git does not have are left out
 */
export async function lastVersions(
  dir: string,
  marker: string,
  files: readonly string[],
): Promise<ReadonlyMap<string, string>> {
  const deletion = String((await git(dir, ['log', '-1', '--format=%H', '--diff-filter=D', '--', marker])) ?? '').trim();
  // the first of these that has the marker is used: the index (''), HEAD, or the commit before the marker was deleted
  const revisions = ['', 'HEAD', ...(deletion ? [`${deletion}^`] : [])];
  const markers = await readBlobs(
    dir,
    revisions.map((revision) => `${revision}:./${marker}`),
  );
  const revision = revisions.find((_, i) => markers[i] !== undefined);
  if (revision === undefined) return new Map();

  const texts = await readBlobs(
    dir,
    files.map((file) => `${revision}:./${relative(dir, file)}`),
  );
  return new Map(files.flatMap((file, i) => (texts[i] === undefined ? [] : [[file, texts[i]] as const])));
}

/** For each name, git prints the line `HASH blob BYTES` and the content, or the line `NAME missing`. */
async function readBlobs(dir: string, names: readonly string[]): Promise<readonly (string | undefined)[]> {
  const output = (await git(dir, ['cat-file', '--batch'], `${names.join('\n')}\n`)) ?? Buffer.alloc(0);
  let offset = 0;
  return names.map(() => {
    const start = output.indexOf('\n', offset) + 1;
    const [, bytes] = /^[0-9a-f]+ \w+ (\d+)\n$/.exec(output.toString('utf8', offset, start)) ?? [];
    offset = bytes === undefined ? start : start + Number(bytes) + 1;
    return bytes === undefined ? undefined : output.toString('utf8', start, offset - 1);
  });
}
