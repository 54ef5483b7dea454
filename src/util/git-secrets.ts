/** What git would do with a secret in a file, and whether the user has chosen that. All paths are absolute, and need not exist. */

import { dirname, join, relative } from 'node:path';
import { BootstrapError } from './errors.ts';
import { git, ignoredAmong, matchingRules, workTreeRoot } from './git.ts';
import { groupByKey, listed } from './text.ts';

/**
 * The names of the filters, such as git-crypt, that .gitattributes sets to encrypt these files.
 * @param paths relative to `dir`
 */
export async function secretFilters(dir: string, paths: readonly string[]): Promise<ReadonlyMap<string, string>> {
  // `cluster.yaml` is asked first, as an example of a file that is not secret
  const input = ['cluster.yaml', ...paths].map((path) => `${path}\0`).join('');
  const output = String((await git(dir, ['check-attr', '-z', '--stdin', 'filter'], input)) ?? '');
  const all = [...output.matchAll(/(.*?)\0filter\0(.*?)\0/gs)].map(([, path = '', name = '']) => [path, name] as const);
  // A filter counts as encryption if its name contains `crypt`, or is none of these: git's words for "no filter"; Git LFS, which
  // is often set for `*.key`, the files of Keynote; and the filter of `cluster.yaml`, which may only format all files.
  const notEncrypting = ['', 'unspecified', 'unset', 'set', 'lfs', all[0]?.[1]];
  return new Map(all.slice(1).filter(([, name]) => /crypt/.test(name) || !notEncrypting.includes(name)));
}

/** Git silently skips a filter that the configuration of the clone does not define. */
export async function isFilterInstalled(dir: string, filter: string): Promise<boolean> {
  const get = async (key: string) => String((await git(dir, ['config', `filter.${filter}.${key}`])) ?? '').trim();
  return Boolean((await get('clean')) || (await get('process')));
}

const byWorkTree = (paths: readonly string[]) =>
  [...groupByKey(paths.map((path) => [workTreeRoot(dirname(path)), path]))].flatMap(([root, files]) =>
    root === undefined ? [] : [{ root, names: files.map((file) => relative(root, file)) }],
  );

/** For each file with a filter, whether this clone has that filter. */
async function filtersInstalled(paths: readonly string[]): Promise<ReadonlyMap<string, boolean>> {
  const found = new Map<string, boolean>();
  for (const { root, names } of byWorkTree(paths)) {
    const filters = await secretFilters(root, names);
    for (const [filter, files] of groupByKey([...filters].map(([name, each]) => [each, name]))) {
      const isInstalled = await isFilterInstalled(root, filter);
      for (const name of files) found.set(join(root, name), isInstalled);
    }
  }
  return found;
}

/**
 * Call this before secrets are written to these files.
 * @throws BootstrapError `refused` if a filter should encrypt them, but this clone would commit them in plain text
 */
export async function rejectMissingFilter(paths: readonly string[]): Promise<void> {
  const unfiltered = [...(await filtersInstalled(paths))].flatMap(([path, isInstalled]) => (isInstalled ? [] : path));
  const ignored = await ignoredAmong(unfiltered);
  const staged = unfiltered.filter((path) => !ignored.has(path)).map((path) => relative('.', path));
  if (!staged.length) return;

  const message = `git would store ${listed(staged, 3)} in plain text, because this clone lacks the filter that .gitattributes sets`;
  throw new BootstrapError('refused', message, { hint: 'set it up first, for example with `git-crypt unlock`' });
}

/** Matches broad `!` lines of a .gitignore, such as `!*.yaml`. They do not show that the user wants to commit a secret. */
const BY_TYPE = /^!(?:\*\*\/)?\*(?:\/|\.\*|\.(?:ya?ml|json|conf|txt|hbs))?$/;

export interface GitState {
  readonly path: string;
  readonly isTracked: boolean;
  /** It is not tracked, and a rule ignores it. */
  readonly isIgnored: boolean;
  /**
   * How the user has chosen to commit the file: encrypted by a filter that this clone has (`filter`), or with a `!` line in a
   * .gitignore (`exception`). Undefined if there is no such choice.
   */
  readonly choice: 'filter' | 'exception' | undefined;
}

/** Files outside of a work tree are left out. */
export async function gitStates(paths: readonly string[]): Promise<readonly GitState[]> {
  const filters = await filtersInstalled(paths);
  const states: GitState[] = [];
  for (const { root, names } of byWorkTree(paths)) {
    const folders = [...new Set(names.map(dirname))];
    const tracked = new Set(String((await git(root, ['ls-files', '-z', '--', ...folders])) ?? '').split('\0'));
    // `./` keeps git from reading a colon at the start as a pattern
    const rules = await matchingRules(
      root,
      names.map((name) => `./${name}`),
      '--no-index',
    );
    const patterns = new Map(rules.map(({ path, pattern }) => [join(root, path), pattern]));

    for (const name of names) {
      const path = join(root, name);
      const pattern = patterns.get(path) ?? '';
      // if the file should be encrypted, a `!` line is no consent to commit it in plain text
      const isException = pattern.startsWith('!') && !BY_TYPE.test(pattern) && !filters.has(path);
      const isTracked = tracked.has(name);
      const isIgnored = !isTracked && /^[^!]/.test(pattern);
      const choice = isException ? 'exception' : undefined;
      states.push({ path, isTracked, isIgnored, choice: filters.get(path) ? 'filter' : choice });
    }
  }
  return states;
}
