import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { gunzipSync, gzipSync } from 'node:zlib';
import { readS3Object } from '../../clients/s3-client.ts';
import type { Cluster } from '../../config/cluster.ts';
import { commonDir, pathBelow } from '../../config/contents.ts';
import { writeGitignore } from '../../operation/gitignore.ts';
import type { Workspace } from '../../operation/load-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { encrypterFor } from '../../pki/age/age.ts';
import { OWN_IDENTITY, readOpened } from '../../pki/age/keys.ts';
import { makeDirectory, removeFiles, writeFileAtomic, writeFilesAtomic } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { packFiles, unpackFiles } from '../../util/tar.ts';
import { CLUSTER_FILE, filesBelow, isOwn, ownFiles } from '../apply/stored-directory.ts';
import { listBackups } from './bucket.ts';

/** Without the bundle, and far more than the charts and keys of any cluster. */
const MAX_BYTES = 256 * 2 ** 20;

/** The identity of users who have only a passphrase must be outside of the files that it decrypts. */
export const identityName = (clusterId: string): string => `directories/identity-${clusterId}.age`;

/** Everything in the cluster directory that cannot be generated again, encrypted. Files of `../common` become its own. */
export async function packDirectory(space: Workspace, cluster: Cluster, recipients: readonly string[]) {
  const common = commonDir(space.dir);
  const shared = common ? filesBelow(common, ['profiles', 'templates', 'addons']) : [];
  const all = [...shared, ...ownFiles(space, cluster, MAX_BYTES), ...filesBelow(space.dir, ['pki', 'charts'])];
  const tar = await packFiles([...new Map(all.map((file) => [file.path, file])).values()]);
  return Buffer.from(await (await encrypterFor(recipients)).encrypt(gzipSync(tar)));
}

/**
 * Restores the newest copy of the cluster directory from a bucket. The cluster file is written last, so an interrupted run resumes.
 * @throws BootstrapError `refused` if there is no copy, several clusters have one, or other files are in the way
 */
export async function downloadDirectory(run: Run, { dir, clusterFile, show }: Workspace, url: string): Promise<void> {
  const { bucket, prefix, backups, keys } = await listBackups(run, undefined, url);
  const newest = backups.find(({ kind }) => kind === 'directories');
  if (!newest)
    throw new BootstrapError('refused', `${url} has no copy of a cluster directory`, {
      hint: 'check the prefix, or run this command in a copy of the cluster directory',
    });
  if (backups.some(({ clusterId }) => clusterId !== newest.clusterId)) {
    const snapshots = backups.filter(({ kind }) => kind === 'snapshots').toReversed();
    const byCluster = new Map(snapshots.map((each) => [each.clusterId, each.url]));
    const lines = [`${url} has backups of several clusters. Their newest snapshots:`, ...byCluster.values()];
    throw new BootstrapError('refused', lines.join('\n  '), { hint: 'use one of them with --from' });
  }
  const [archive, identity] = [join(dir, 'directory.tar.gz.age'), join(dir, 'pki', OWN_IDENTITY)];
  const identityKey = `${prefix}/${identityName(newest.clusterId)}`;
  if (keys.includes(identityKey) && !existsSync(identity)) {
    await makeDirectory(dirname(identity), 0o700);
    await writeFileAtomic(identity, await readS3Object(bucket, identityKey, buffer), 0o600);
  }
  await writeFileAtomic(archive, await readS3Object(bucket, newest.key, buffer), 0o600);
  const packed = await buffer(readOpened(archive)).finally(() => removeFiles([archive]));
  const files = await unpackFiles(gunzipSync(packed, { maxOutputLength: 2 * MAX_BYTES }));
  const text = files.get(CLUSTER_FILE);
  const hint = 'delete it from the bucket, then run this command again to use the copy before it';
  if (!text) throw new BootstrapError('refused', `${newest.url} contains no ${CLUSTER_FILE}`, { hint });
  // everyone with the key of the nodes can upload an archive
  const restored = [...files]
    .filter(([name]) => (isOwn(name) || /^pki\/(?!.*\.\.)/.test(name)) && pathBelow(dir, join(dir, name)))
    .map(([name, content]) => ({ path: join(dir, name), content, mode: 0o600 }));
  const other = restored.find(({ path, content }) => existsSync(path) && !readFileSync(path).equals(content));
  if (other)
    throw new BootstrapError('refused', `${show(other.path)} differs from the file in ${newest.url}`, {
      hint: 'use an empty directory: --dir',
    });
  for (const { path } of restored) await makeDirectory(dirname(path), 0o700);
  await writeFilesAtomic(restored);
  await writeGitignore(dir);
  await writeFileAtomic(clusterFile, text, 0o644);
  run.note(`restored the cluster directory from ${newest.url}`);
}
