/**
 * Decides which etcd snapshots a reset deletes from a machine that has left the cluster. The only copy of some data
 * must never be deleted.
 */

import { basename } from 'node:path/posix';
import type { Cluster } from '../../config/cluster.ts';
import { type ManagedNode, readReachable } from '../../health/connect/managed-node.ts';
import { AUTOMATIC_SNAPSHOTS } from '../../render/layout.ts';
import { originIn, originText } from '../backup/instances.ts';
import { takenAt } from '../backup/snapshot.ts';

/** The etcd snapshots on a machine that has left its cluster, by their paths. */
export interface OldSnapshots {
  /** A remaining node has a newer one. */
  readonly superseded: readonly string[];
  readonly kept: readonly string[];
}

/**
 * This is searched even if it is not configured: it can have snapshots from before spec.etcd.backup was changed or removed.
 */
const DEFAULT_DIRECTORY = '/var/backups/etcd';

/** @param remaining the control-plane nodes of the cluster. One that does not respond counts as having no snapshot */
export async function findOldSnapshots(
  { etcd }: Cluster,
  machine: ManagedNode,
  remaining: readonly ManagedNode[],
): Promise<OldSnapshots> {
  const configured = (etcd.kind === 'local' && etcd.backup?.directory) || DEFAULT_DIRECTORY;
  const directories = [...new Set([configured, DEFAULT_DIRECTORY, AUTOMATIC_SNAPSHOTS])];
  const pathsOn = async ({ agent }: ManagedNode) => {
    const files = await Promise.all(directories.map((directory) => agent.backups(directory)));
    return files.flat().flatMap(({ path, bytes }) => (bytes ? [path] : []));
  };

  const own = await pathsOn(machine);
  const { found } = await readReachable(own.length ? remaining : [], pathsOn);
  return sortSnapshots(machine.name, own, found.flat());
}

/**
 * Decides which snapshots of a removed node may be deleted.
 * @param others the paths of the snapshots on the remaining nodes
 */
export function sortSnapshots(node: string, own: readonly string[], others: readonly string[]): OldSnapshots {
  const isSuperseded = (path: string) => {
    // a file that a remaining node has under the same path may be the same file, on a shared mount
    if (others.includes(path)) return false;

    const origin = originOf(path);
    // bootstrap starts the name of a snapshot with the node, or with `before`. A file with another name is a copy that a
    // user has put there, and is kept
    const isTakenHere = [node, 'before'].some((taker) => basename(path).startsWith(`${taker}-${origin}-`));
    // only a snapshot of the same origin counts: after a recovery or in a new cluster, later snapshots lack some of the
    // earlier data
    const isNewer = (other: string) => originOf(other) === origin && takenAt(other) > takenAt(path);
    return origin !== undefined && isTakenHere && others.some(isNewer);
  };
  return { superseded: own.filter(isSuperseded), kept: own.filter((path) => !isSuperseded(path)) };
}

/**
 * The part of the file name that identifies the etcd cluster that the data comes from. Undefined for a snapshot that was
 * not verified, and for other files.
 */
function originOf(path: string): string | undefined {
  const origin = originIn(path);
  return origin && originText(origin);
}
