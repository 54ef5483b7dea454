import { statSync } from 'node:fs';
import { basename, join } from 'node:path';
import { type Bucket, deleteS3Object, listObjects, readS3Object } from '../../clients/s3-client.ts';
import { bucketUrl, type S3Settings, s3Of } from '../../config/cluster.ts';
import { FORMATS } from '../../config/formats.ts';
import { readTextFile } from '../../config/read-file.ts';
import { type ClusterDirectory, type RenderedCluster, renderInMemory } from '../../operation/cluster-directory.ts';
import type { Run } from '../../operation/run.ts';
import { streamFileAtomic } from '../../util/atomic-file.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { SecretText } from '../../util/secret.ts';
import { bytesInWords } from '../../util/text.ts';
import { makeFolderOf, SNAPSHOT_FOLDERS, takenAt } from '../etcd/snapshot.ts';

export const isS3Url = (text = ''): boolean => text.startsWith('s3://');

/** A snapshot or a copy of the cluster directory in a bucket. */
export interface Backup {
  readonly kind: 'snapshots' | 'directories';
  readonly key: string;
  readonly url: string;
  readonly bytes: number;
  /** ISO 8601. */
  readonly time: string;
  /** See `clusterIdOf`. */
  readonly clusterId: string;
}

/** Tells clusters with the same name and prefix apart. Nodes put it into the names of their snapshots (parts/backup.sh). */
export const clusterIdOf = ({ trust }: Pick<RenderedCluster['rendered'], 'trust'>): string =>
  trust.generations[0]?.id.slice(0, 8) ?? '';

const NAME = /^(snapshots|directories)\/[\w.-]+-([0-9a-f]{8})-[\dT-]{17}Z\.(?:db|tar\.gz)\.age$/;

/**
 * Lists the backups below a prefix, newest first.
 * @param url `s3://BUCKET/PREFIX`, or the URL of a snapshot. Default: the place in the cluster file
 * @param directory undefined during a recovery, until the cluster file is downloaded
 * @returns `chosen`: the snapshot that the URL names; `backups`: only of its cluster, or else of the own one
 */
export async function listBackups(run: Run, directory: ClusterDirectory | undefined, url?: string) {
  const own = directory && (await renderInMemory(directory));
  const s3 = own && s3Of(own.loaded.cluster);
  const address = url ?? `s3://${s3?.bucket}/${s3?.prefix}`;
  const [, name = '', prefix = '', file] =
    /^s3:\/\/([^/]+)\/(.+?)(?:\/snapshots\/([^/]+\.age)|\/)?$/.exec(address) ?? [];
  if (FORMATS['bucket']?.(name) ?? FORMATS['bucket-prefix']?.(prefix))
    throw new BootstrapError('usage', `${address} is not an address such as s3://BUCKET/PREFIX`, {
      hint: 'the prefix is the name of the cluster, unless spec.etcd.backup.s3 sets one',
    });
  const bucket = bucketFor(name, s3, own?.rendered.identities.bucket?.login, run.signal);
  const objects = await run.step(`listing s3://${name}/${prefix}`, () => listObjects(bucket, `${prefix}/`));
  const all = objects.flatMap(({ key, bytes }): readonly Backup[] => {
    const [, kind, clusterId = ''] = NAME.exec(key.slice(prefix.length + 1)) ?? [];
    const found = { key, url: `s3://${name}/${key}`, bytes, time: takenAt(key), clusterId };
    return kind === 'snapshots' || kind === 'directories' ? [{ kind, ...found }] : [];
  });
  const chosen = all.find((each) => each.url === address);
  if (file && !chosen) throw new BootstrapError('usage', `${address} does not exist`);
  const id = chosen?.clusterId ?? (own && clusterIdOf(own.rendered));
  const backups = all
    .filter(({ clusterId }) => id === undefined || clusterId === id)
    .sort((a, b) => b.time.localeCompare(a.time));
  return { bucket, prefix, chosen, backups, keys: objects.map(({ key }) => key) };
}

/** The variables of the AWS CLI replace the key of the nodes, which usually cannot read, and a missing cluster file. */
function bucketFor(name: string, s3: S3Settings | undefined, own: SecretText | undefined, signal: AbortSignal): Bucket {
  const env = (key: string) => process.env[`AWS_${key}`] || undefined;
  const [id, secret, caFile] = [env('ACCESS_KEY_ID'), env('SECRET_ACCESS_KEY'), env('CA_BUNDLE')];
  const login = id && secret ? new SecretText(`${id}:${secret}`) : own;
  if (!login)
    throw new BootstrapError('usage', `there is no key for the bucket ${name}`, {
      hint: 'set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and AWS_ENDPOINT_URL unless it is at AWS',
    });
  const settings = s3?.bucket === name ? s3 : undefined;
  const region = settings?.region ?? env('REGION') ?? env('DEFAULT_REGION') ?? 'us-east-1';
  const given = env('ENDPOINT_URL_S3') ?? env('ENDPOINT_URL');
  const invalid = given && FORMATS['s3-endpoint']?.(given);
  if (invalid) throw new BootstrapError('usage', `AWS_ENDPOINT_URL ${invalid}`);
  const endpoint = settings?.endpoint ?? given ?? `https://s3.${region}.amazonaws.com`;
  const ca = settings?.ca ?? (caFile && readTextFile(caFile, `AWS_CA_BUNDLE: ${caFile}`));
  const url = bucketUrl({ endpoint, bucket: name });
  return { url, region, ca, login, sessionToken: id && env('SESSION_TOKEN'), signal };
}

/** Downloads a snapshot to the cluster directory, where it stays encrypted. @param url without a file: the newest one. @returns its path */
export async function downloadSnapshot(run: Run, own: ClusterDirectory, url: string): Promise<string> {
  const { bucket, chosen, backups } = await listBackups(run, own, url);
  const snapshot = chosen ?? backups.find(({ kind }) => kind === 'snapshots');
  if (!snapshot) throw new BootstrapError('refused', `${url} has no snapshot of this cluster`);
  const { dir, show } = own.space;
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
  run.note(`downloaded ${snapshot.url} to ${show(file)}`);
  return file;
}

/**
 * Deletes the backups of this cluster from before a time, except for the newest snapshot and the newest directory.
 * @param confirm returns whether to delete them
 */
export async function pruneBackups(
  run: Run,
  own: ClusterDirectory,
  before: number,
  confirm: (old: readonly Backup[]) => Promise<boolean>,
): Promise<readonly Backup[]> {
  const { bucket, backups } = await listBackups(run, own);
  const isNewest = (each: Backup) => backups.find(({ kind }) => kind === each.kind) === each;
  const old = backups.filter((each) => Date.parse(each.time) < before && !isNewest(each));
  if (old.length && (await confirm(old)))
    await run.step('deleting', () => mapConcurrent(old, ({ key }) => deleteS3Object(bucket, key)));
  return old;
}
