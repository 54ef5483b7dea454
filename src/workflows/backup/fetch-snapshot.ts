/** Copies etcd data from a bucket or a node to this machine, where it can be checked and restored. */

import { createHash } from 'node:crypto';
import { basename, join, resolve } from 'node:path';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { nodeNamed } from '../../directory/select-nodes.ts';
import { SNAPSHOT_FOLDERS } from '../../directory/snapshot-files.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { DamagedDatabase } from '../../health/etcd/data/bbolt.ts';
import { DATABASE, readDatabase } from '../../health/etcd/data/members.ts';
import { refreshAll } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { type ConnectedCluster, openSession } from '../../session/session.ts';
import { removeFiles } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { clusterIdOf, downloadSnapshot, isS3Url } from './bucket.ts';
import { instanceOn, originText } from './instances.ts';
import { snapshotEnding, timeInName, writeSnapshot } from './snapshot.ts';

/** Splits `NODE:/PATH`; undefined for a file or a URL. */
export function parseNodePath(source: string): { readonly node: string; readonly path: string } | undefined {
  const [, node, path] = /^([^/:]+):(\/[^/].*)$/.exec(source) ?? [];
  return node === undefined || path === undefined ? undefined : { node, path };
}

/**
 * Copies a snapshot from a bucket or a node to the cluster directory. The database of a member becomes a snapshot.
 * @param source `s3://…`, `NODE:/PATH`, or a local file, which is not copied
 * @returns its path
 */
export async function fetchSnapshot(
  run: Run,
  { workspace, config }: ClusterDirectory,
  source: string,
): Promise<string> {
  if (isS3Url(source)) return downloadSnapshot(run, { workspace, config }, source);
  const place = parseNodePath(source);
  if (!place) return resolve(source);

  const machines = new Set([nodeNamed(config.cluster, place.node).name]);
  await using session = await openSession(run, { workspace, config, machines, needed: machines });
  const [holder] = session.connections.controlPlane;
  if (!holder) throw new BootstrapError('usage', `${place.node} is not a control-plane node`);
  const copy = place.path.endsWith(DATABASE) ? copyDatabase : copySnapshot;
  const file = await run.step(`copying it from ${place.node}`, () => copy(session, holder, place.path));

  run.note(`copied ${source} to ${workspace.show(file)}`);
  return file;
}

const fileNamed = (dir: string, name: string): string => join(dir, SNAPSHOT_FOLDERS[0], name + snapshotEnding(dir));

async function copySnapshot({ workspace: { dir } }: ConnectedCluster, { agent }: ManagedNode, path: string) {
  const file = fileNamed(dir, basename(path).replace(/\.db$/, ''));
  await writeSnapshot(dir, file, async (take) => {
    for await (const piece of agent.giveSnapshot(path)) await take(piece);
  });
  return file;
}

/** Copies the database of a member as a snapshot, by appending its SHA-256 unless `readDatabase` already returns a snapshot. */
async function copyDatabase({ workspace, rendered, connections }: ConnectedCluster, node: ManagedNode, path: string) {
  const instance = (await instanceOn([node])) ?? '';
  const origin = originText({ clusterId: clusterIdOf(rendered), instance });
  const file = fileNamed(workspace.dir, `${node.name}-database-${origin}-${timeInName(Date.now())}`);

  await refreshAll(connections);
  try {
    await readDatabase(connections, node, path, (produce, isSnapshot) =>
      writeSnapshot(workspace.dir, file, async (take) => {
        const hash = createHash('sha256');
        await produce(async (piece) => {
          await take(piece);
          hash.update(piece);
        });
        if (!isSnapshot) await take(hash.digest());
      }),
    );
    return file;
  } catch (error) {
    await removeFiles([file]);
    if (!(error instanceof DamagedDatabase)) throw error;
    throw new BootstrapError('refused', `${path}: ${error.message}`, { node: node.name });
  }
}
