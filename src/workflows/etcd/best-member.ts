import { createHash } from 'node:crypto';
import { join } from 'node:path';
import type { ManagedNode } from '../../health/managed-node.ts';
import type { ConnectedCluster } from '../../operation/open-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { removeFiles } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { clusterIdOf } from '../backup/bucket.ts';
import { type Instance, originText } from '../backup/instances.ts';
import { objectsIn, readSnapshotFile } from './check-snapshot.ts';
import {
  noteFile,
  SNAPSHOT_FOLDERS,
  saveSnapshot,
  snapshotEnding,
  snapshotFile,
  timeInName,
  writeSnapshot,
} from './snapshot.ts';

/** A snapshot in the cluster directory. */
interface Saved {
  readonly file: string;
  readonly revision: number;
}

/**
 * Saves the data of the most up-to-date member of a cluster without a quorum as a snapshot. A member that was restarted without a
 * quorum serves no client, so its database is copied instead.
 * @param holders nodes with undamaged data
 * @throws BootstrapError if the data of one of them cannot be read: it may be the newest
 */
export async function saveBestMember(
  run: Run,
  opened: ConnectedCluster,
  holders: readonly string[],
  instance: Instance,
): Promise<Saved> {
  const { controlPlane, observer } = opened.connections;
  const { answering } = (await observer.cluster()).etcd;
  const saved: Saved[] = [];
  if (holders.some((name) => answering.has(name))) {
    const file = snapshotFile(opened);
    saved.push({ file, revision: (await saveSnapshot(run, opened, file)).revision });
  }
  for (const node of controlPlane.filter(({ name }) => holders.includes(name) && !answering.has(name)))
    saved.push(await run.step(`copying the database of ${node.name}`, () => copyDatabase(opened, node, instance)));
  const [best, ...others] = saved.toSorted((a, b) => b.revision - a.revision);
  if (!best) throw new Error('no node has etcd data');
  await removeSaved(others);
  return best;
}

/** By their names, they would count as newer than the snapshot that was preferred to them. */
export const removeSaved = (saved: readonly Saved[]) =>
  removeFiles(saved.flatMap(({ file }) => [file, noteFile(file)]));

/** A snapshot is a database, followed by its SHA-256. */
async function copyDatabase(
  { space, rendered }: ConnectedCluster,
  { name, node, agent }: ManagedNode,
  instance: Instance,
): Promise<Saved> {
  const origin = originText({ clusterId: clusterIdOf(rendered), instance });
  const file = join(
    space.dir,
    SNAPSHOT_FOLDERS[0],
    `${name}-${origin}-${timeInName(Date.now())}${snapshotEnding(space.dir)}`,
  );
  const { dataDir } = node.etcd;
  const expected = await agent.idleDatabase(dataDir);
  await writeSnapshot(space.dir, file, async (take) => {
    const hash = createHash('sha256');
    for await (const piece of agent.giveSnapshot(`${dataDir}/member/snap/db`)) {
      hash.update(piece);
      await take(piece);
    }
    const sum = hash.digest();
    if (sum.toString('hex') !== expected)
      throw new BootstrapError('refused', `its database has changed while it was copied`, {
        node: name,
        hint: 'run the same command again',
      });
    await take(sum);
  });
  try {
    const shown = `the database of ${name}`;
    return { file, revision: (await objectsIn(await readSnapshotFile(file, shown), shown)).revision };
  } catch (error) {
    await removeFiles([file]);
    throw error;
  }
}
