import { statSync } from 'node:fs';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import type { ClusterDirectory, RenderedCluster } from '../../operation/cluster-directory.ts';
import type { Connections } from '../../operation/connections.ts';
import { withCluster } from '../../operation/open-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { BootstrapError } from '../../util/errors.ts';
import { clusterIdOf, listBackups } from './bucket.ts';
import { type Instance, originIn } from './instances.ts';
import { originOf, readNote, snapshotsIn, takenAt } from './snapshot.ts';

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
  const { space } = own;
  const { cluster } = own.loaded;
  const backup = cluster.etcd.kind === 'local' ? cluster.etcd.backup : undefined;

  const failures: BootstrapError[] = [];
  const failed = (error: unknown) => {
    if (run.signal.reason?.name === 'TimeoutError') failures.push(new BootstrapError('unreachable', 'timed out'));
    else if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;
    else failures.push(error);
    return [];
  };
  const local = snapshotsIn(space.dir).map((file): ListedSnapshot => {
    const note = readNote(file);
    const time = note?.time ?? takenAt(file);
    const instance = originOf(file, note)?.instance ?? '';
    return { time, bytes: statSync(file).size, place: 'directory', source: space.show(file), instance };
  });
  const onNode = async ({ name, agent }: ManagedNode, directory: string): Promise<readonly ListedSnapshot[]> => {
    const files = await agent.backups(directory).catch(failed);
    return files.map(({ path, bytes }) => {
      const instance = originIn(path)?.instance ?? '';
      return { time: takenAt(path), bytes, place: 'node', source: `${name}:${path}`, instance };
    });
  };
  const onConnected = async ({ controlPlane, unreachable }: Connections, directory: string) => {
    failures.push(...unreachable.values());
    return (await Promise.all(controlPlane.map((node) => onNode(node, directory)))).flat();
  };
  const onNodes = (directory: string) =>
    connected
      ? onConnected(connected, directory)
      : withCluster(run, own, ({ connections }) => onConnected(connections, directory));
  const inBucket = async () =>
    (await listBackups(run, own)).backups.flatMap(({ kind, time, bytes, url, instance }): readonly ListedSnapshot[] =>
      kind === 'snapshots' ? [{ time, bytes, place: 'bucket', source: url, instance }] : [],
    );
  const others = await Promise.all([
    backup ? onNodes(backup.directory) : [],
    backup?.s3 ? inBucket().catch(failed) : [],
  ]);
  return { snapshots: [...local, ...others.flat()].sort((a, b) => a.time.localeCompare(b.time)), failures };
}

/** Like `listSnapshots`, without those that other clusters keep in a shared directory, and those that nodes could not verify. */
export async function listOwnSnapshots(run: Reading, own: RenderedCluster, connected?: Connections) {
  const { snapshots, failures } = await listSnapshots(run, own, connected);
  const id = clusterIdOf(own.rendered);
  const isOwn = ({ place, source, time }: ListedSnapshot) =>
    place !== 'node' || (time !== '' && (originIn(source)?.clusterId ?? id) === id);
  return { snapshots: snapshots.filter(isOwn), failures };
}
