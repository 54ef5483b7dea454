/** The team's copies of the cluster directory. Part of the model test: see README.md. */

import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

/** A lost or damaged file. The team has a backup of it, but restores it only if a message names the file. */
interface Injury {
  readonly path: string;
  readonly original: string;
  /** Undefined if it was deleted. */
  readonly left: string | undefined;
}

/** A copy of the cluster directory, in a git clone. */
export interface Copy {
  readonly name: string;
  readonly dir: string;
  readonly injuries: Injury[];
}

/** Some files and folders of a copy, as they were at one time. */
export interface Backup {
  readonly entries: readonly string[];
  readonly files: ReadonlyMap<string, { readonly text: string; readonly mode: number }>;
  readonly injuries: readonly Injury[];
}

/** What the manual says to copy. */
export const SOURCES = ['cluster.yaml', 'pki'] as const;

export const readIn = ({ dir }: Pick<Copy, 'dir'>, path: string): string | undefined =>
  existsSync(join(dir, path)) ? readFileSync(join(dir, path), 'utf8') : undefined;

/** Everything but git's data, and the lock, which the next command takes over from a process that no longer exists. */
export const entriesOf = ({ dir }: Copy): readonly string[] =>
  readdirSync(dir).filter((name) => !/^\.git$|\.bootstrap\.lock/.test(name));

export function backUp({ dir, injuries }: Copy, entries: readonly string[]): Backup {
  const files = new Map<string, { text: string; mode: number }>();
  const visit = (path: string) => {
    const stat = statSync(join(dir, path), { throwIfNoEntry: false });
    if (stat?.isDirectory()) for (const name of readdirSync(join(dir, path)).sort()) visit(`${path}/${name}`);
    else if (stat) files.set(path, { text: readFileSync(join(dir, path), 'utf8'), mode: stat.mode & 0o777 });
  };
  for (const entry of entries) visit(entry);
  return { entries, files, injuries: [...injuries] };
}

/** Replaces these files and folders, and leaves the others. */
export function restore(copy: Copy, { entries, files, injuries }: Backup): void {
  for (const entry of entries) rmSync(join(copy.dir, entry), { recursive: true, force: true });
  for (const [path, { text, mode }] of files) write(copy, path, text, mode);
  copy.injuries.push(...injuries);
}

function write({ dir }: Copy, path: string, text: string, mode = 0o600): void {
  mkdirSync(dirname(join(dir, path)), { recursive: true, mode: 0o700 });
  writeFileSync(join(dir, path), text, { mode });
}

export const HARMS = {
  delete: () => undefined,
  empty: () => '',
  truncate: (text: string) => text.slice(0, text.length / 2),
} as const;

export function injure(copy: Copy, path: string, harm: keyof typeof HARMS): void {
  if (injuriesOf(copy).some((each) => each.path === path)) return;

  const original = readIn(copy, path) ?? '';
  const left = HARMS[harm](original);
  copy.injuries.push({ path, original, left });
  if (left === undefined) rmSync(join(copy.dir, path));
  else write(copy, path, left);
}

/** The files that are still lost or damaged, the latest first. */
export const injuriesOf = (copy: Copy): readonly Injury[] =>
  copy.injuries.filter(({ path, left }) => readIn(copy, path) === left).reverse();

export const heal = (copy: Copy, { path, original }: Injury): void => write(copy, path, original);
