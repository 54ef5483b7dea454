import { crc32 } from 'node:zlib';
import type { SnapshotFile } from '../../../machines/agent.ts';
import { getOrCreate } from '../../../util/cache.ts';
import { DamagedDatabase, lastEntry, type ReadPart, readBuckets } from './bbolt.ts';
import { bytesAt, fieldsIn } from './protobuf.ts';
import { readStoredObject, type StoredObject } from './stored-objects.ts';

/** The objects in an etcd snapshot or database. */
export interface SnapshotContents {
  /** Of the last write. */
  readonly revision: number;
  /** The first revision whose state is still known: older writes have been compacted. */
  readonly oldestRevision: number;
  /** When the cluster last renewed a Lease, which it does every two seconds, in milliseconds since 1970; undefined if they are encrypted. */
  readonly time: number | undefined;
  /** Key → the prefix that names the encryption of its value; '' if it is not encrypted. */
  readonly values: ReadonlyMap<string, string>;
  /** The names of the Nodes. */
  readonly nodes: readonly string[];
  /** The complete ConfigMap `kube-system/bootstrap`, in the storage format of the API, which is binary; '' if it is missing. */
  readonly identity: string;
  /** The objects that decide which changes of the cluster file are possible. */
  readonly objects: readonly StoredObject[];
  /** A checksum of the state at revision `from` and of the writes up to `to`. Like etcd's, it is the same on all intact members. */
  readonly hash: (from: number, to: number) => number;
}

const IDENTITY = '/configmaps/kube-system/bootstrap';
const ENCRYPTED = /^k8s:enc:[^:]+:[^:]+:[^:]+:/;

/** An entry of the bucket `key` (etcd, server/storage/mvcc/revision.go). */
interface Write {
  readonly revision: number;
  readonly key: string;
  /** See `values` and `identity`; undefined for a deletion. */
  readonly value: string | undefined;
  readonly object: StoredObject | undefined;
  readonly checksum: number;
  readonly time: number | undefined;
}

const known = new WeakMap<SnapshotFile['read'], Promise<SnapshotContents>>();

/**
 * Reads a snapshot without etcd, which new machines do not have yet. Each one is read once.
 * @throws DamagedDatabase
 */
export function contentsOf({ read }: Pick<SnapshotFile, 'read'>): Promise<SnapshotContents> {
  const produce = async (take: (piece: Buffer) => Promise<void>) => {
    for await (const piece of read()) await take(piece);
  };
  const contents = known.get(read) ?? readContents(produce);
  known.set(read, contents);
  return contents;
}

/**
 * Like `contentsOf`, for data that is not stored.
 * @param produce passes it to `take` in pieces
 */
export async function readContents(produce: Parameters<typeof readBuckets>[0]): Promise<SnapshotContents> {
  // there can be millions of writes, but far fewer keys
  const texts = new Map<string, string>();
  const shared = (text: string) => getOrCreate(texts, text, () => text);
  const buckets = await readBuckets(produce, (key, value) => {
    if (key.toString('latin1') === 'scheduledCompactRev') return revisionIn(value);
    return writeIn(key, value, shared);
  });

  const entries = buckets.get('key') ?? [];
  const writes = entries.filter((entry) => typeof entry === 'object');
  if (writes.length < entries.length || writes.some(({ revision }, i) => revision < (writes[i - 1]?.revision ?? 0)))
    throw new DamagedDatabase('one of its records is invalid');

  const oldestRevision = buckets.get('meta')?.find((entry) => typeof entry === 'number') ?? 0;
  const last = [...new Map(writes.map((write) => [write.key, write])).values()];
  const values = new Map(last.flatMap(({ key, value }) => (value === undefined ? [] : [[key, value] as const])));
  return {
    revision: Math.max(writes.at(-1)?.revision ?? 0, oldestRevision),
    oldestRevision,
    time: writes.findLast(({ time }) => time)?.time,
    values,
    nodes: nodesIn([...values.keys()]),
    identity: last.find(({ key }) => key.endsWith(IDENTITY))?.value ?? '',
    objects: last.flatMap(({ object }) => object ?? []),
    hash: hasherOf(writes),
  };
}

/** Nodes are stored as `PREFIX/minions/NAME`. A namespace can have that name too, but its objects are deeper than that. */
export function nodesIn(keys: readonly string[]): readonly string[] {
  const paths = keys.filter((key) => key.includes('/minions/')).map((key) => key.split('/'));
  const depth = paths.reduce((least, { length }) => Math.min(least, length), Infinity);
  return paths.flatMap((path) => (path.length === depth ? path.slice(-1) : []));
}

/** Keeps only numbers. */
function hasherOf(writes: readonly Write[]): SnapshotContents['hash'] {
  const revisions = Float64Array.from(writes, ({ revision }) => revision);
  const checksums = Uint32Array.from(writes, ({ checksum }) => checksum);

  // for each write, the revision that overwrites or deletes its key
  const ends = Float64Array.from(writes, ({ revision, value }) => (value === undefined ? revision : Infinity));
  const previous = new Map<string, number>();
  for (const [i, { key, revision }] of writes.entries()) {
    const before = previous.get(key);
    if (before !== undefined && ends[before] === Infinity) ends[before] = revision;
    previous.set(key, i);
  }
  return sumOf(revisions, ends, checksums);
}

const sumOf = (revisions: Float64Array, ends: Float64Array, checksums: Uint32Array) => (from: number, to: number) =>
  checksums.reduce(
    (sum, each, i) => ((revisions[i] ?? 0) <= to && (ends[i] ?? 0) > from ? (sum + each) >>> 0 : sum),
    0,
  );

/** The revision of the last write, from a few pages; undefined if they are damaged. */
export const lastRevision = (readPart: ReadPart): Promise<number | undefined> =>
  lastEntry(readPart, 'key', revisionIn).catch((error: unknown) => {
    if (!(error instanceof DamagedDatabase)) throw error;
    return undefined;
  });

/** Two numbers with `_` between them, and `t` after them for a deletion. */
const revisionIn = (bytes: Buffer): number | undefined =>
  (bytes.length === 17 || bytes.length === 18) && bytes[8] === 0x5f ? Number(bytes.readBigUInt64BE(0)) : undefined;

/**
 * @param record an mvccpb.KeyValue. A restore adds an empty one.
 * @returns undefined if it is not a valid write
 */
function writeIn(at: Buffer, record: Buffer, shared: (text: string) => string): Write | undefined {
  const revision = revisionIn(at);
  const fields = revision === undefined ? undefined : fieldsIn(record);
  if (revision === undefined || !fields) return undefined;
  const isDeletion = at.length === 18 || !record.length;
  if (!isDeletion && fields.get(3) !== revision) return undefined;

  const key = shared(bytesAt(fields, 1).toString());
  const bytes = bytesAt(fields, 5);
  const prefix = () => shared(ENCRYPTED.exec(bytes.toString('latin1', 0, 256))?.[0] ?? '');
  return {
    revision,
    key,
    value: isDeletion ? undefined : key.endsWith(IDENTITY) ? bytes.toString('latin1') : prefix(),
    object: isDeletion ? undefined : readStoredObject(key, bytes),
    checksum: crc32(record, crc32(at)),
    time: key.includes('/leases/') ? renewalIn(bytes) : undefined,
  };
}

/** `spec.renewTime` of a Lease, in JSON or in protobuf (apimachinery, runtime.Unknown; api, coordination/v1/generated.proto). */
function renewalIn(lease: Buffer): number | undefined {
  if (lease.toString('latin1', 0, 4) !== 'k8s\0')
    return Date.parse(/"renewTime":"([^"]+)"/.exec(lease.toString('latin1'))?.[1] ?? '') || undefined;
  const time = [2, 2, 4].reduce((bytes, field) => bytesAt(fieldsIn(bytes), field), lease.subarray(4));
  return Number(fieldsIn(time)?.get(1)) * 1000 || undefined;
}
