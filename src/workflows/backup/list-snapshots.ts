import { statSync } from 'node:fs';
import type { ManagedNode } from '../../health/managed-node.ts';
import type { ClusterDirectory } from '../../operation/cluster-directory.ts';
import { withCluster } from '../../operation/open-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { BootstrapError } from '../../util/errors.ts';
import { readNote, snapshotsIn, takenAt } from '../etcd/snapshot.ts';
import { listBackups } from './bucket.ts';

export type ListedSnapshot = {
  /** ISO 8601; '' if unknown. */
  readonly time: string;
  readonly bytes: number;
  readonly place: 'directory' | 'node' | 'bucket';
  /** A file, `NODE:PATH` or `s3://…`. */
  readonly source: string;
};

/** The snapshots in the cluster directory, on the nodes and in the bucket, oldest first, and the places that could not be read. */
export async function listSnapshots(run: Run, own: ClusterDirectory) {
  const { space } = own;
  const { cluster } = own.loaded;
  const backup = cluster.etcd.kind === 'local' ? cluster.etcd.backup : undefined;
  const failures: BootstrapError[] = [];
  const failed = (error: unknown) => {
    if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;
    failures.push(error);
    return [];
  };
  const local = snapshotsIn(space.dir).map((file): ListedSnapshot => {
    const time = readNote(file)?.time ?? takenAt(file);
    return { time, bytes: statSync(file).size, place: 'directory', source: space.show(file) };
  });
  const onNode = async ({ name, agent }: ManagedNode, directory: string): Promise<readonly ListedSnapshot[]> => {
    const files = await agent.backups(directory).catch(failed);
    return files.map(({ path, bytes }) => ({ time: takenAt(path), bytes, place: 'node', source: `${name}:${path}` }));
  };
  const onNodes = (directory: string) =>
    withCluster(run, own, async ({ connections: { controlPlane, unreachable } }) => {
      failures.push(...unreachable.values());
      return (await Promise.all(controlPlane.map((node) => onNode(node, directory)))).flat();
    });
  const inBucket = async () =>
    (await listBackups(run, own)).backups.flatMap(({ kind, time, bytes, url }): readonly ListedSnapshot[] =>
      kind === 'snapshots' ? [{ time, bytes, place: 'bucket', source: url }] : [],
    );
  const others = await Promise.all([
    backup ? onNodes(backup.directory) : [],
    backup?.s3 ? inBucket().catch(failed) : [],
  ]);
  return { snapshots: [...local, ...others.flat()].sort((a, b) => a.time.localeCompare(b.time)), failures };
}
