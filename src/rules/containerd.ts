import { parse } from 'smol-toml';
import { CONTAINERD_DIR } from '../render/layout.ts';
import { type Json, textAt } from '../util/json.ts';
import type { Rejection } from './rejection.ts';

/** The rule against moving containerd's directories while it runs containers. */

/** The settings that tell containerd where its containers are, with their defaults. */
const DIRECTORIES = [
  { key: 'root', path: ['root'], standard: '/var/lib/containerd' },
  { key: 'state', path: ['state'], standard: '/run/containerd' },
  { key: 'root_path', path: ['plugins', 'io.containerd.snapshotter.v1.overlayfs', 'root_path'], standard: '' },
] as const;

/** containerd's directories according to the files of a node: `own` is the user's setting, if any, and `standard` the default. */
export function containerdDirectories(contents: Iterable<readonly [path: string, content: Buffer]>) {
  const settings = [...contents]
    .filter(([path]) => path.startsWith(`${CONTAINERD_DIR}/`) && path.endsWith('-user.toml'))
    .map(([, content]) => parse(content.toString(), { integersAsBigInt: true }));
  return DIRECTORIES.map(({ key, path, standard }) => {
    const own = settings.map((each) => textAt(each as Json, ...path)).findLast(Boolean);
    return { key, standard, own };
  });
}

/** Describes how the directory setting `key` would change. Empty if both paths are the same directory. */
export function describeMove(key: string, before = '', after = ''): readonly string[] {
  const from = normalizePath(before);
  const to = normalizePath(after);
  if (from === to) return [];
  return [`${key} would change from ${from || 'its default'} to ${to || 'its default'}`];
}

/** /var/run is a link to /run. */
const normalizePath = (path: string): string => path.replace(/^\/var\/run\//, '/run/').replace(/\/+$/, '');

/** What a machine reports about its containerd. */
export interface RunningContainerd {
  readonly node: string;
  /** The desired files of the node. */
  readonly contents: Iterable<readonly [path: string, content: Buffer]>;
  /** `running`: what containerd uses now. `changed`: what bootstrap's files set. `machine`: the value without those files. */
  readonly directoryIn: (source: 'running' | 'changed' | 'machine', key: string) => string | undefined;
  readonly runsContainers: () => Promise<boolean>;
}

/**
 * Rejects new directories, with which containerd would lose track of its containers. They would keep running next to
 * new ones, also after a rollback.
 */
export async function lostContainers(containerd: RunningContainerd): Promise<readonly Rejection[]> {
  const { node, contents, directoryIn, runsContainers } = containerd;
  const desired = containerdDirectories(contents);
  const moves = desired.flatMap(({ key, own: fromClusterFile }) => {
    // a setting that is removed from the cluster file returns to the machine's own value
    if (fromClusterFile === undefined && directoryIn('changed', key) === undefined) return [];
    return describeMove(key, directoryIn('running', key), fromClusterFile ?? directoryIn('machine', key));
  });
  if (!moves.length) return [];

  if (!(await runsContainers())) return [];
  return moves.map((move) => ({ field: 'spec.containerd', message: `${node}: ${move}, while pods run there` }));
}
