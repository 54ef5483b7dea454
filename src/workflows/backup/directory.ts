/**
 * Packs the cluster directory into an encrypted archive for the backup bucket, and restores it from there. A snapshot
 * can only be restored with the keys in that directory.
 */

import { existsSync, readFileSync } from 'node:fs';
import { dirname, join, normalize } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { gunzipSync, gzipSync } from 'node:zlib';
import { readS3Object } from '../../clients/s3-client.ts';
import type { Cluster } from '../../config/cluster.ts';
import { pathBelow } from '../../config/read/allowed-paths.ts';
import { writeGitignore } from '../../directory/git/gitignore.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { encrypterFor } from '../../pki/age/age.ts';
import { OWN_IDENTITY } from '../../pki/age/identities.ts';
import { type IdentitySource, readDecrypted } from '../../pki/age/stream.ts';
import type { Run } from '../../session/run.ts';
import { makeDirectory, removeFiles, writeFileAtomic, writeFilesAtomic } from '../../util/atomic-file.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';
import { packFiles, unpackFiles } from '../../util/tar.ts';
import { oneLine } from '../../util/text.ts';
import { type Backup, identityKeyOf, type Listing } from './bucket.ts';
import { backupFiles, CLUSTER_FILE, COMMON_FILES, isOwn } from './directory-files.ts';
import { isEarlier } from './instances.ts';

/** Larger files, such as the bundle, are left out. This is far more than the charts and keys of any cluster. */
const MAX_BYTES = 256 * 2 ** 20;

/** The entry of an archive that lists the files that were left out of it. */
const MISSING = '.missing';

/**
 * An encrypted copy of the cluster directory.
 * @returns also the files that it lacks, as text
 */
export async function packDirectory(workspace: Workspace, cluster: Cluster, recipients: readonly string[]) {
  const { files, missing: names } = backupFiles(workspace, cluster, MAX_BYTES);
  const missing = names.join(', ');
  const tar = await packFiles(missing ? [...files, { path: MISSING, content: Buffer.from(missing) }] : files);

  const encrypter = await encrypterFor(recipients);
  const archive = Buffer.from(await encrypter.encrypt(gzipSync(tar)));
  return { archive, missing };
}

/**
 * The newest copy of the cluster directory for a snapshot. Preferred is a copy from the same instance of the cluster, then one from
 * an earlier instance, which this one may have been restored from.
 * @param snapshot undefined if the bucket has none
 * @throws BootstrapError `refused` if the bucket has no copy
 */
export function directoryFor({ address, backups }: Listing, snapshot: Backup | undefined): Backup {
  const all = backups.filter(({ kind }) => kind === 'directories');
  const ofSameInstance = snapshot && all.find(({ instance }) => instance === snapshot.instance);
  const ofEarlierInstance = snapshot && all.find(({ instance }) => isEarlier(instance, snapshot.instance));
  const found = ofSameInstance ?? ofEarlierInstance ?? all[0];
  if (found) return found;

  throw new BootstrapError('refused', `${address} has no copy of a cluster directory`, {
    hint: 'check the prefix, or run this command in a copy of the cluster directory',
  });
}

/**
 * Restores a copy of the cluster directory from a bucket. The cluster file is written last, so an interrupted run resumes.
 * @returns the files that the copy lacks, as text
 * @throws BootstrapError `refused` if it is damaged, or it conflicts with existing files
 */
export async function downloadDirectory(
  run: Run,
  { dir, clusterFile, show, ageIdentities }: Workspace,
  listing: Listing,
  copy: Backup,
): Promise<string> {
  await downloadIdentity(dir, listing, copy);

  const archive = join(dir, 'directory.tar.gz.age');
  const download = () => readS3Object(listing.bucket, copy.key, buffer);
  const encrypted = await run.step('downloading the cluster directory', download);
  await writeFileAtomic(archive, encrypted, 0o600);

  const hint = 'delete it from the bucket, then run this command again to use the copy before it';
  const files = await unpack(archive, ageIdentities).catch((cause: unknown) => {
    if (!(cause instanceof BootstrapError))
      throw new BootstrapError('refused', `${copy.url} is damaged: ${errorText(cause)}`, { hint, cause });
    if (cause.file !== archive) throw cause;

    // the message must name the copy in the bucket, not the temporary file
    throw new BootstrapError(cause.code, cause.messageWithoutPlace, {
      file: copy.url,
      cause,
      ...(cause.hint && { hint: cause.hint }),
    });
  });
  const clusterFileContent = files.get(CLUSTER_FILE);
  if (!clusterFileContent) throw new BootstrapError('refused', `${copy.url} contains no ${CLUSTER_FILE}`, { hint });

  const restored = [...files].flatMap(([name, content]) => {
    const path = placeOf(dir, name);
    return path === undefined ? [] : [{ path, content, mode: 0o600 }];
  });
  const conflicting = restored.find(({ path, content }) => existsSync(path) && !readFileSync(path).equals(content));
  if (conflicting)
    throw new BootstrapError('refused', `${show(conflicting.path)} differs from the file in ${copy.url}`, {
      hint: 'use an empty directory in an empty folder: --dir NEW/cluster',
    });

  for (const { path } of restored) await makeDirectory(dirname(path), 0o700);
  await writeFilesAtomic(restored.filter(({ path }) => !existsSync(path)));
  await writeGitignore(dir);
  await writeFileAtomic(clusterFile, clusterFileContent, 0o644);
  return oneLine(files.get(MISSING)?.toString() ?? '', 1000);
}

/** Downloads the age identity that decrypts a copy, if the bucket has one and the directory has none. */
async function downloadIdentity(dir: string, { bucket, keys }: Listing, copy: Backup): Promise<void> {
  const file = join(dir, 'pki', OWN_IDENTITY);
  // earlier releases uploaded one identity for all copies of a cluster
  const legacyKey = `${dirname(copy.key)}/identity-${copy.clusterId}.age`;
  const key = [identityKeyOf(copy), legacyKey].find((each) => keys.includes(each));
  if (key === undefined || existsSync(file)) return;

  await makeDirectory(dirname(file), 0o700);
  await writeFileAtomic(file, await readS3Object(bucket, key, buffer), 0o600);
}

async function unpack(archive: string, identities: IdentitySource): Promise<ReadonlyMap<string, Buffer>> {
  const packed = await buffer(readDecrypted(archive, identities)).finally(() => removeFiles([archive]));
  return unpackFiles(gunzipSync(packed, { maxOutputLength: 2 * MAX_BYTES }));
}

/**
 * Where a file of an archive is restored; undefined if it is ignored. The names are not trusted, because anyone with the nodes'
 * login for the bucket can upload an archive.
 */
function placeOf(dir: string, name: string): string | undefined {
  if (normalize(name) !== name) return undefined;
  if (name.startsWith(COMMON_FILES))
    return placeInside(join(dirname(dir), 'common/files'), name.slice(COMMON_FILES.length));
  if (isOwn(name) || name.startsWith('pki/')) return placeInside(dir, name);
  return undefined;
}

function placeInside(folder: string, name: string): string | undefined {
  const path = join(folder, name);
  return pathBelow(folder, path) ? path : undefined;
}
