import { basename, join, resolve } from 'node:path';
import type { ClusterDirectory } from '../../operation/cluster-directory.ts';
import { nodeNamed } from '../../operation/nodes.ts';
import { withCluster } from '../../operation/open-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { BootstrapError } from '../../util/errors.ts';
import { SNAPSHOT_FOLDERS, snapshotEnding, writeSnapshot } from '../etcd/snapshot.ts';
import { downloadSnapshot, isS3Url } from './bucket.ts';

/** Splits `NODE:/PATH`; undefined for a file or a URL. */
export function parseNodePath(source: string): { readonly node: string; readonly path: string } | undefined {
  const [, node, path] = /^([^/:]+):(\/[^/].*)$/.exec(source) ?? [];
  return node === undefined || path === undefined ? undefined : { node, path };
}

/** Copies a snapshot from a bucket or a node to the cluster directory. @param source as in `etcd snapshots`. @returns its path */
export async function fetchSnapshot(run: Run, { space, loaded }: ClusterDirectory, source: string): Promise<string> {
  if (isS3Url(source)) return downloadSnapshot(run, { space, loaded }, source);
  const place = parseNodePath(source);
  if (!place) return resolve(source);
  const machines = new Set([nodeNamed(loaded.cluster, place.node).name]);
  const name = basename(place.path).replace(/\.db$/, '') + snapshotEnding(space.dir);
  const file = join(space.dir, SNAPSHOT_FOLDERS[0], name);
  await withCluster(run, { space, loaded, machines, needed: machines }, async ({ connections }) => {
    const [holder] = connections.controlPlane;
    if (!holder) throw new BootstrapError('usage', `${place.node} is not a control-plane node`);
    const copy = async (take: (piece: Buffer) => Promise<void>) => {
      for await (const piece of holder.agent.giveSnapshot(place.path)) await take(piece);
    };
    await run.step(`copying the snapshot from ${place.node}`, () => writeSnapshot(space.dir, file, copy));
  });
  run.note(`copied ${source} to ${space.show(file)}`);
  return file;
}
