/** Finds the etcd snapshots of a cluster in all places that can have them, for `etcd snapshots` and for recoveries. */

import { statSync } from 'node:fs';
import type { ClusterDirectory, RenderedCluster } from '../../directory/cluster-directory.ts';
import { mayHaveMachines } from '../../directory/records/endpoints.ts';
import { snapshotsIn } from '../../directory/snapshot-files.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { AUTOMATIC_SNAPSHOTS } from '../../render/layout.ts';
import type { Connections } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { openSession } from '../../session/session.ts';
import { BootstrapError, ignoreBootstrapError } from '../../util/errors.ts';
import { clusterIdOf, listBackups } from './bucket.ts';
import { type Instance, originIn } from './instances.ts';
import { originOf, readNote, takenAt } from './snapshot.ts';

type Reading = Pick<Run, 'signal' | 'step'>;

export type ListedSnapshot = {
  /** ISO 8601; '' if unknown. */
  readonly time: string;
  readonly bytes: number;
  readonly place: 'directory' | 'node' | 'bucket';
  /** A file, `NODE:PATH` or `s3://…`. */
  readonly source: string;
  readonly instance: Instance;
};

/** The snapshots in the cluster directory, on the nodes and in the bucket, oldest first, and the places that could not be read. */
export async function listSnapshots(run: Reading, own: ClusterDirectory, connected?: Connections) {
  const { cluster } = own.config;
  const backup = cluster.etcd.kind === 'local' ? cluster.etcd.backup : undefined;

  const failures: BootstrapError[] = [];
  const recordFailure = (error: unknown) => {
    // a caller's timeout counts as a place that could not be read, whereas an interruption by the user is thrown
    if (run.signal.reason?.name === 'TimeoutError') failures.push(new BootstrapError('unreachable', 'timed out'));
    else if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;
    else failures.push(error);
    return [];
  };

  const directories = backup ? [backup.directory, AUTOMATIC_SNAPSHOTS] : [AUTOMATIC_SNAPSHOTS];
  const listOnNodes = async ({ controlPlane, unreachable }: Connections) => {
    if (backup) failures.push(...unreachable.values());
    const lists = await Promise.all(controlPlane.map((node) => listOnNode(node, directories).catch(recordFailure)));
    return lists.flat();
  };
  const listInNewSession = async () => {
    await using session = await openSession(run, own);
    return await listOnNodes(session.connections);
  };
  const connectAndList = async () => {
    if (connected) return listOnNodes(connected);
    if (backup) return listInNewSession();

    // without scheduled snapshots, the list must also work for users without SSH
    if (cluster.etcd.kind !== 'local' || !mayHaveMachines(own.workspace)) return [];
    return (await listInNewSession().catch(ignoreBootstrapError)) ?? [];
  };

  const local = listInDirectory(own);
  const [onNodes, inBucket] = await Promise.all([
    connectAndList(),
    backup?.s3 ? listInBucket(run, own).catch(recordFailure) : [],
  ]);
  const snapshots = [...local, ...onNodes, ...inBucket].sort((a, b) => a.time.localeCompare(b.time));
  return { snapshots, failures };
}

function listInDirectory({ workspace }: ClusterDirectory): readonly ListedSnapshot[] {
  return snapshotsIn(workspace.dir).map((file) => {
    const note = readNote(file);
    const time = note?.time ?? takenAt(file);
    const instance = originOf(file, note)?.instance ?? '';
    return { time, bytes: statSync(file).size, place: 'directory', source: workspace.show(file), instance };
  });
}

async function listOnNode(
  { name, agent }: ManagedNode,
  directories: readonly string[],
): Promise<readonly ListedSnapshot[]> {
  const files = await Promise.all(directories.map((directory) => agent.backups(directory)));
  return files.flat().map(({ path, bytes }) => {
    const instance = originIn(path)?.instance ?? '';
    return { time: takenAt(path), bytes, place: 'node', source: `${name}:${path}`, instance };
  });
}

async function listInBucket(run: Reading, own: ClusterDirectory): Promise<readonly ListedSnapshot[]> {
  const { backups } = await listBackups(run, own);
  return backups
    .filter(({ kind }) => kind === 'snapshots')
    .map(({ time, bytes, url, instance }) => ({ time, bytes, place: 'bucket', source: url, instance }));
}

/**
 * Like `listSnapshots`, without two kinds of files on the nodes: snapshots of other clusters that share the backup directory,
 * and snapshots that the node could not verify.
 */
export async function listOwnSnapshots(run: Reading, own: RenderedCluster, connected?: Connections) {
  const { snapshots, failures } = await listSnapshots(run, own, connected);

  const isOwn = ({ place, source, time }: ListedSnapshot): boolean => {
    if (place !== 'node') return true;

    const origin = originIn(source);
    const isOfOtherCluster = origin !== undefined && origin.clusterId !== clusterIdOf(own.rendered);
    // only the snapshots that a node has verified have a time in their names
    const isVerified = time !== '';
    return isVerified && !isOfOtherCluster;
  };
  return { snapshots: snapshots.filter(isOwn), failures };
}
