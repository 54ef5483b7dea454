/**
 * Lists, downloads and prunes the backups in an S3 bucket: etcd snapshots, and encrypted copies of the cluster
 * directory. One bucket can have the backups of several "instances" of a cluster, which instances.ts explains.
 */

import { statSync } from 'node:fs';
import { basename, join } from 'node:path';
import { type Bucket, BucketDenied, deleteS3Object, listObjects, readS3Object } from '../../clients/s3-client.ts';
import { bucketUrl, type S3Settings, s3Of } from '../../config/cluster.ts';
import { readTextFile } from '../../config/read/read-file.ts';
import { FORMATS } from '../../config/schema/formats.ts';
import type { UploadBucket } from '../../config/sections/user-data.ts';
import { type ClusterDirectory, type RenderedCluster, renderInMemory } from '../../directory/cluster-directory.ts';
import { SNAPSHOT_FOLDERS } from '../../directory/snapshot-files.ts';
import type { Run } from '../../session/run.ts';
import { openSession } from '../../session/session.ts';
import { streamFileAtomic } from '../../util/atomic-file.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { SecretText } from '../../util/secret.ts';
import { bytesInWords, count, groupByKey } from '../../util/text.ts';
import {
  type BackupOrigin,
  beganEmpty,
  byInstance,
  choiceLines,
  type Instance,
  instanceOn,
  isEarlier,
  originIn,
} from './instances.ts';
import { makeFolderOf, takenAt } from './snapshot.ts';

export const isS3Url = (text = ''): boolean => text.startsWith('s3://');

/** A snapshot or a copy of the cluster directory in a bucket. */
export interface Backup extends BackupOrigin {
  readonly kind: 'snapshots' | 'directories';
  readonly key: string;
  readonly url: string;
  readonly bytes: number;
  /** ISO 8601. */
  readonly time: string;
}

/** The object next to a directory archive with the age identity that decrypts it, for users who have only a passphrase. */
export const identityKeyOf = ({ key }: Backup): string => key.replace(/tar\.gz\.age$/, 'identity.age');

export type Listing = Awaited<ReturnType<typeof listBackups>>;

/** Tells clusters with the same name and prefix apart. Nodes put it into the names of their snapshots (parts/backup.sh). */
export const clusterIdOf = ({ trust }: Pick<RenderedCluster['rendered'], 'trust'>): string =>
  trust.generations[0]?.id.slice(0, 8) ?? '';

const BACKUP_PATH = /^(snapshots|directories)\/[\w.-]+\.age$/;

/** `s3://BUCKET/PREFIX`, optionally followed by `/snapshots/FILE`. */
const ADDRESS = /^s3:\/\/([^/]+)\/(.+?)(?:\/snapshots\/([^/]+\.age)|\/)?$/;

/** @throws BootstrapError `usage` if it is invalid */
function parseAddress(address: string) {
  const [, name = '', prefix = '', file] = ADDRESS.exec(address) ?? [];
  const problem = FORMATS['bucket']?.(name) ?? FORMATS['bucket-prefix']?.(prefix);
  if (problem)
    throw new BootstrapError('usage', `${address} is not an address such as s3://BUCKET/PREFIX`, {
      hint: 'the prefix is the name of the cluster, unless spec.etcd.backup.s3 sets one',
    });
  return { name, prefix, file };
}

/**
 * Lists the backups below a prefix, newest first.
 * @param url `s3://BUCKET/PREFIX`, or the URL of a snapshot. Default: the place in the cluster file
 * @param directory undefined during a recovery, until the cluster file is downloaded
 * @returns `chosen`: the snapshot that the URL names, if any. `backups`: those of that snapshot's cluster, or else of the
 *   directory's cluster. They include all instances, that is, all clusters that were created or recovered from that directory
 */
export async function listBackups(
  run: Pick<Run, 'signal' | 'step'>,
  directory: ClusterDirectory | undefined,
  url?: string,
) {
  const local = directory && (await renderInMemory(directory));
  const s3 = local && s3Of(local.config.cluster);

  const address = url ?? `s3://${s3?.bucket}/${s3?.prefix}`;
  const { name, prefix, file } = parseAddress(address);

  const bucket = bucketFor(name, s3, local?.rendered.identities.bucket?.login, run.signal);
  const objects = await run.step(`listing s3://${name}/${prefix}`, () => listObjects(bucket, `${prefix}/`));
  const all = objects.flatMap(({ key, bytes }): readonly Backup[] => {
    const kind = BACKUP_PATH.exec(key.slice(prefix.length + 1))?.[1];
    if (kind !== 'snapshots' && kind !== 'directories') return [];
    const origin = originIn(key);
    if (!origin) return [];
    return [{ kind, key, url: `s3://${name}/${key}`, bytes, time: takenAt(key), ...origin }];
  });

  const chosen = all.find((each) => each.url === address);
  if (file && !chosen) throw new BootstrapError('usage', `${address} does not exist`);
  const id = chosen?.clusterId ?? (local && clusterIdOf(local.rendered));
  const backups = all
    .filter(({ clusterId }) => id === undefined || clusterId === id)
    .sort((a, b) => b.time.localeCompare(a.time));
  return { address, bucket, chosen, backups, keys: objects.map(({ key }) => key) };
}

/** The bucket with the login of the nodes. */
export function nodesBucket(s3: S3Settings, login: SecretText | undefined, signal: AbortSignal): Bucket {
  return bucketFor(s3.bucket, s3, login, signal, {});
}

/**
 * The AWS_* variables override the login of the nodes, which usually may only upload. For the region, the endpoint and the CA,
 * the cluster file takes precedence.
 */
export function bucketFor(
  name: string,
  s3: UploadBucket | undefined,
  nodeLogin: SecretText | undefined,
  signal: AbortSignal,
  variables = process.env,
): Bucket {
  const env = (key: string) => variables[`AWS_${key}`] || undefined;
  const id = env('ACCESS_KEY_ID');
  const secret = env('SECRET_ACCESS_KEY');
  const caFile = env('CA_BUNDLE');
  // `ID:SECRET`, split at the first colon
  const splitNodeLogin = () => nodeLogin?.reveal().split(/:(.*)/s) ?? [];
  const [accessKeyId, key] = id && secret ? [id, secret] : splitNodeLogin();
  if (!accessKeyId || !key)
    throw new BucketDenied('usage', `there is no key for the bucket ${name}`, {
      hint: 'set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and AWS_ENDPOINT_URL unless it is at AWS',
    });

  const settings = s3?.bucket === name ? s3 : undefined;
  const region = settings?.region ?? env('REGION') ?? env('DEFAULT_REGION') ?? 'us-east-1';
  const endpointFromEnv = env('ENDPOINT_URL_S3') ?? env('ENDPOINT_URL');
  const invalid = endpointFromEnv && FORMATS['s3-endpoint']?.(endpointFromEnv);
  if (invalid) throw new BootstrapError('usage', `AWS_ENDPOINT_URL ${invalid}`);
  const endpoint = settings?.endpoint ?? endpointFromEnv ?? `https://s3.${region}.amazonaws.com`;
  const ca = settings?.ca ?? (caFile && readTextFile(caFile, `AWS_CA_BUNDLE: ${caFile}`));
  const url = bucketUrl({ endpoint, bucket: name });

  return {
    url,
    region,
    ca,
    accessKeyId,
    secretAccessKey: new SecretText(key),
    sessionToken: id && env('SESSION_TOKEN'),
    signal,
  };
}

/**
 * The snapshots that an address can mean: the one that it names, or those of each instance that may be the right one.
 * @param running the instance that runs on the nodes, if any
 * @returns one group of snapshots per instance, each with its newest one first
 * @throws BootstrapError `refused` if the prefix is shared by clusters with other directories
 */
export function snapshotsAt(
  { address, chosen, backups }: Listing,
  running?: Instance,
): ReturnType<typeof byInstance<Backup>> {
  if (chosen) return [[chosen]];

  const snapshots = backups.filter(({ kind }) => kind === 'snapshots');
  const clusterIds = new Set(backups.map(({ clusterId }) => clusterId));
  if (clusterIds.size > 1) {
    const clusters = [...groupByKey(snapshots.map((each) => [each.clusterId, each])).values()];
    const groups = clusters.flatMap((each) => byInstance(each, undefined));
    throw severalClusters(address, groups);
  }

  // if the running cluster was created empty, the user may want the data of the earlier one, so all instances are offered
  const hasReplaced =
    running !== undefined && beganEmpty(running) && snapshots.some(({ instance }) => isEarlier(instance, running));
  return byInstance(snapshots, hasReplaced ? undefined : running);
}

function severalClusters(address: string, groups: ReturnType<typeof snapshotsAt>): BootstrapError {
  const lines = [
    `${address} has backups of several clusters. Their newest snapshots:`,
    ...choiceLines(groups, ({ url }) => url),
  ];
  return new BootstrapError('refused', lines.join('\n  '), {
    hint: 'run this command with the address of one of them',
  });
}

/**
 * The newest snapshot that an address means.
 * @returns undefined if no snapshot exists
 * @throws BootstrapError `refused` if the user must choose
 */
export function snapshotAt(listing: Listing, running?: Instance): Backup | undefined {
  const groups = snapshotsAt(listing, running);
  if (groups.length > 1) throw severalClusters(listing.address, groups);
  return groups[0]?.[0];
}

export const noSnapshotAt = (url: string) => new BootstrapError('refused', `${url} has no snapshot of this cluster`);

/** The instance that runs on the nodes; undefined if they are new or unreachable. */
const runningInstance = async (run: Run, directory: ClusterDirectory): Promise<Instance | undefined> => {
  await using session = await openSession(run, directory);
  const { connections } = session;
  return await instanceOn(connections.controlPlane);
};

/**
 * Downloads a snapshot to the cluster directory, where it stays encrypted.
 * @param url of a snapshot, or only of a prefix, which selects the newest snapshot
 * @returns its path
 */
export async function downloadSnapshot(run: Run, directory: ClusterDirectory, url: string): Promise<string> {
  const listing = await listBackups(run, directory, url);
  const hasChoice = !listing.chosen && new Set(listing.backups.map(({ instance }) => instance)).size > 1;
  const snapshot = snapshotAt(listing, hasChoice ? await runningInstance(run, directory) : undefined);
  if (!snapshot) throw noSnapshotAt(url);

  const file = await downloadTo(run, directory.workspace.dir, listing.bucket, snapshot);
  run.note(`downloaded ${snapshot.url} to ${directory.workspace.show(file)}`);
  return file;
}

/**
 * Downloads a snapshot to a cluster directory, unless it is there.
 * @returns its path
 */
export async function downloadTo(run: Run, dir: string, bucket: Bucket, snapshot: Backup): Promise<string> {
  const file = join(dir, SNAPSHOT_FOLDERS[0], basename(snapshot.key));
  if (statSync(file, { throwIfNoEntry: false })?.size === snapshot.bytes) return file;

  await makeFolderOf(file, dir);
  const save = (body: AsyncIterable<Buffer>) =>
    streamFileAtomic(file, 0o600, async (write) => {
      let bytes = 0;
      for await (const piece of body) {
        bytes += piece.length;
        run.waiting(`downloading ${bytesInWords(bytes)} of ${bytesInWords(snapshot.bytes)}`);
        await write(piece);
      }
    });
  await run.step('downloading the snapshot', () => readS3Object(bucket, snapshot.key, save));
  return file;
}

/**
 * Deletes the backups of the running instance from before a time, except for its newest snapshot and its newest directory.
 * @param confirm returns whether to delete them
 * @throws BootstrapError `refused` if there are several instances, and no node tells which one this is
 */
export async function pruneBackups(
  run: Run,
  directory: ClusterDirectory,
  before: number,
  confirm: (old: readonly Backup[]) => Promise<boolean>,
): Promise<readonly Backup[]> {
  const { address, bucket, backups: all, keys } = await listBackups(run, directory);
  const instances = new Set(all.map(({ instance }) => instance));
  if (!instances.size) return [];

  const running = await runningInstance(run, directory);
  if (running === undefined && instances.size > 1) {
    const message = `${address} has backups of several clusters with this cluster directory, and no node tells which one this is`;
    const hint = 'run this command where a running control-plane node can be reached';
    throw new BootstrapError('refused', message, { hint });
  }

  const backups = all.filter(({ instance }) => running === undefined || instance === running);
  if (backups.length < all.length)
    run.note(`${count(all.length - backups.length, 'backup')} of earlier clusters or drills will be kept`);

  const isNewest = (each: Backup) => backups.find(({ kind }) => kind === each.kind) === each;
  const old = backups.filter((each) => Date.parse(each.time) < before && !isNewest(each));
  if (!old.length || !(await confirm(old))) return old;

  const identities = old
    .filter(({ kind }) => kind === 'directories')
    .map(identityKeyOf)
    .filter((key) => keys.includes(key));
  const deleted = [...old.map(({ key }) => key), ...identities];
  const areVersioned = await run.step('deleting', () => mapConcurrent(deleted, (key) => deleteS3Object(bucket, key)));
  if (areVersioned.includes(true))
    run.warn(
      'the bucket has versioning, so the deleted backups still use space as noncurrent versions',
      'give it a lifecycle rule with NoncurrentVersionExpiration, such as 30 days',
    );
  return old;
}
