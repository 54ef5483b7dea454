import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { BootstrapError, warning } from '../util/errors.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import { listed } from '../util/text.ts';
import { isPattern } from './command-parts.ts';
import type { Io } from './io.ts';
import { reportDiagnostics } from './output/format.ts';

/** Expands the patterns of `--dir`, such as `clusters/prod-?`, to cluster directories. */

/**
 * Expands the values of `--dir`.
 * @param entries a directory counts only if it contains one of these, because `clusters/*` also matches `clusters/common`
 */
export function clusterDirs(given: readonly string[], entries: readonly string[]): readonly string[] {
  const found = given.flatMap((path) => {
    const paths = !isPattern(path) && existsSync(path) ? [path.replace(/(?<=.)\/+$/, '')] : expandPattern(path);
    if (!paths.length)
      throw new BootstrapError('usage', `--dir ${path}: directory not found`, {
        hint: 'to select a node, use --node',
      });
    return paths;
  });

  const dirs = [...new Set(found)].filter((dir) => entries.some((entry) => existsSync(join(dir, entry))));
  if (dirs.length) return dirs;
  throw new BootstrapError('usage', `--dir ${given.join(' ')}: no directory contains a cluster.yaml`);
}

/**
 * Warns of clusters one level below a pattern: `clusters/*` misses `clusters/prod/asia`, which a pipeline would silently skip.
 */
export function warnOfSkippedClusters(given: readonly string[], selected: readonly string[], io: Io): void {
  const isCluster = (dir: string) => existsSync(join(dir, 'cluster.yaml'));
  for (const pattern of given.filter(isPattern).map((each) => each.replace(/\/+$/, ''))) {
    const folders = expandPattern(pattern).filter((dir) => !isCluster(dir));
    const skipped = folders
      .flatMap((folder) => subfoldersOf(folder).map((name) => `${folder}/${name}`))
      .filter((dir) => isCluster(dir) && !selected.includes(dir));
    if (!skipped.length) continue;

    const hint = `to include them, add --dir ${shellQuoted(`${pattern}/*`)}`;
    reportDiagnostics([warning(`--dir ${pattern} does not select the clusters in ${listed(skipped, 6)}`, hint)], io);
  }
}

/** Empty if the folder cannot be listed: a pattern can also match folders of other users, and links to files. */
function subfoldersOf(folder: string): readonly string[] {
  try {
    return namesMatching('*', folder);
  } catch {
    return [];
  }
}

/** The paths that match a pattern, sorted. As in a shell, `*` and `?` match no slashes and no dot at the start. */
export function expandPattern(pattern: string): readonly string[] {
  // each path ends with a slash
  let found = [''];
  for (const part of pattern.split('/'))
    found = found.flatMap((parent) => namesMatching(part, parent || '.').map((name) => `${parent}${name}/`));
  return found.map((path) => path.slice(0, -1)).filter((path) => existsSync(path));
}

/** @param part of a pattern, without slashes */
function namesMatching(part: string, parent: string): readonly string[] {
  if (!/[*?]/.test(part)) return [part];
  return directoriesIn(parent).filter(nameMatcher(part));
}

/** @param part of a pattern, without slashes */
export function nameMatcher(part: string): (name: string) => boolean {
  const escaped = part.replaceAll(/[.+^${}()|[\]\\]/g, '\\$&');
  const name = new RegExp(`^(?!\\.)${escaped.replaceAll(/\*+/g, '.*').replaceAll('?', '.')}$`);
  return (each) => name.test(each);
}

function directoriesIn(path: string): readonly string[] {
  if (!existsSync(path)) return [];
  const entries = readdirSync(path, { withFileTypes: true });
  return entries
    .filter((entry) => entry.isDirectory() || entry.isSymbolicLink())
    .map(({ name }) => name)
    .sort();
}
