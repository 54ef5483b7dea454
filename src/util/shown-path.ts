import { isAbsolute, relative, resolve } from 'node:path';
import { shellQuoted } from './posix-quote.ts';

/** The options that select a cluster. */
export interface ClusterSelection {
  readonly dir?: string | undefined;
  readonly file?: string | undefined;
  readonly profile?: readonly string[] | undefined;
}

/** A path for messages: relative to the current directory if that is short. */
export function shownPath(path: string): string {
  const short = relative(process.cwd(), path) || '.';
  const levelsUp = short.split('/').filter((part) => part === '..').length;
  return isAbsolute(short) || levelsUp > 2 ? path : short;
}

/** The options that select the cluster of a command line, for commands in messages: ` --dir prod`, or nothing. */
export function clusterFlagsOf({ dir = '.', file, profile = [] }: ClusterSelection): string {
  const flag = (name: string, path: string, usual: string) =>
    path === usual ? '' : ` ${name} ${shellQuoted(shownPath(path))}`;
  const ownFile = resolve(dir, 'cluster.yaml');
  const profiles = profile.length ? ` --profile ${shellQuoted(profile.join())}` : '';
  return flag('--dir', resolve(dir), process.cwd()) + flag('--file', resolve(file ?? ownFile), ownFile) + profiles;
}
