/** Reads the keys and revisions in an etcd database or snapshot, without running etcd. `bbolt.ts` reads the file format. */

import { crc32 } from 'node:zlib';
import type { SnapshotFile } from '../../../machines/agent.ts';
import { DamagedDatabase, lastEntry, type ReadPart, readBuckets } from './bbolt.ts';
import { bytesAt, fieldsIn } from './protobuf.ts';
import { readStoredObject, type StoredObject } from './stored-objects.ts';

/** The objects in an etcd snapshot or database. */
export interface SnapshotContents {
  /** The revision of the last write. */
  readonly revision: number;
  /** The first revision whose state is still known: older writes have been compacted. */
  readonly oldestRevision: number;
  /** The time of the last Lease renewal (one every two seconds), in milliseconds since 1970; undefined if Leases are encrypted. */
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

const IDENTITY_KEY_SUFFIX = '/configmaps/kube-system/bootstrap';
const ENCRYPTED = /^k8s:enc:[^:]+:[^:]+:[^:]+:/;

/** An entry of the bucket `key` (etcd, server/storage/mvcc/revision.go). */
interface Write {
  readonly revision: number;
  readonly key: string;
  /** Only the encryption prefix, except for the ConfigMap `kube-system/bootstrap`, which is complete. Undefined for a deletion. */
  readonly value: string | undefined;
  readonly object: StoredObject | undefined;
  readonly checksum: number;
  readonly time: number | undefined;
}

const contentsCache = new WeakMap<SnapshotFile['read'], Promise<SnapshotContents>>();

/**
 * Reads a snapshot without etcd, which new machines do not have yet. Each one is read once.
 * @throws DamagedDatabase
 */
export function contentsOf({ read }: Pick<SnapshotFile, 'read'>): Promise<SnapshotContents> {
  const produce = async (take: (piece: Buffer) => Promise<void>) => {
    for await (const piece of read()) await take(piece);
  };
  const contents = contentsCache.get(read) ?? readContents(produce);
  contentsCache.set(read, contents);
  return contents;
}

/**
 * Like `contentsOf`, for a stream that can be read only once. The result is not cached.
 * @param produce passes it to `take` in pieces
 */
export async function readContents(produce: Parameters<typeof readBuckets>[0]): Promise<SnapshotContents> {
  // Equal strings are stored only once: there can be millions of writes, but far fewer keys.
  const texts = new Map<string, string>();
  const intern = (text: string) => texts.getOrInsert(text, text);
  // An entry becomes a `Write`, or a number for the compaction revision in the bucket `meta`, or undefined.
  const buckets = await readBuckets(produce, (key, value) => {
    if (key.toString('latin1') === 'scheduledCompactRev') return revisionIn(value);
    return writeIn(key, value, intern);
  });

  const entries = buckets.get('key') ?? [];
  const writes = entries.filter((entry) => typeof entry === 'object');
  const isOutOfOrder = writes.some(({ revision }, i) => revision < (writes[i - 1]?.revision ?? 0));
  if (writes.length < entries.length || isOutOfOrder) throw new DamagedDatabase('one of its records is invalid');

  const oldestRevision = buckets.get('meta')?.find((entry) => typeof entry === 'number') ?? 0;
  const latestWrites = [...new Map(writes.map((write) => [write.key, write])).values()];
  const values = new Map<string, string>();
  for (const { key, value } of latestWrites) if (value !== undefined) values.set(key, value);

  return {
    revision: Math.max(writes.at(-1)?.revision ?? 0, oldestRevision),
    oldestRevision,
    time: writes.findLast(({ time }) => time)?.time,
    values,
    nodes: nodesIn([...values.keys()]),
    identity: latestWrites.find(({ key }) => key.endsWith(IDENTITY_KEY_SUFFIX))?.value ?? '',
    objects: latestWrites.flatMap(({ object }) => object ?? []),
    hash: hasherOf(writes),
  };
}

/** Nodes are stored as `PREFIX/minions/NAME`. A namespace can have that name too, but its objects are deeper than that. */
export function nodesIn(keys: readonly string[]): readonly string[] {
  const paths = keys.filter((key) => key.includes('/minions/')).map((key) => key.split('/'));
  const depth = paths.reduce((least, { length }) => Math.min(least, length), Infinity);
  return paths.filter(({ length }) => length === depth).flatMap((path) => path.slice(-1));
}

/** The hash function keeps only numbers, so that the memory of the writes can be freed. */
function hasherOf(writes: readonly Write[]): SnapshotContents['hash'] {
  const revisions = Float64Array.from(writes, ({ revision }) => revision);
  const checksums = Uint32Array.from(writes, ({ checksum }) => checksum);

  // For each write, the revision at which it stops being current: that of the next write to its key, or Infinity if there is
  // none. A deletion is never current, so it ends at its own revision.
  const ends = Float64Array.from(writes, ({ revision, value }) => (value === undefined ? revision : Infinity));
  const previous = new Map<string, number>();
  for (const [i, { key, revision }] of writes.entries()) {
    const before = previous.get(key);
    if (before !== undefined && ends[before] === Infinity) ends[before] = revision;
    previous.set(key, i);
  }
  return checksumOfRange(revisions, ends, checksums);
}

/** Adds the checksums of the writes that were current at any time between two revisions. */
function checksumOfRange(
  revisions: Float64Array,
  ends: Float64Array,
  checksums: Uint32Array,
): SnapshotContents['hash'] {
  return (from, to) =>
    checksums.reduce((sum, checksum, i) => {
      const wasCurrent = (revisions[i] ?? 0) <= to && (ends[i] ?? 0) > from;
      return wasCurrent ? (sum + checksum) >>> 0 : sum;
    }, 0);
}

/** The revision of the last write, from a few pages; undefined if they are damaged. */
export const lastRevision = (readPart: ReadPart): Promise<number | undefined> =>
  lastEntry(readPart, 'key', revisionIn).catch((error: unknown) => {
    if (!(error instanceof DamagedDatabase)) throw error;
    return undefined;
  });

/** A revision is stored as two numbers of 8 bytes with `_` between them, and `t` after them for a deletion. */
const REVISION_BYTES = 17;
const DELETION_BYTES = 18;
const UNDERSCORE = 0x5f;

function revisionIn(bytes: Buffer): number | undefined {
  if (bytes.length !== REVISION_BYTES && bytes.length !== DELETION_BYTES) return undefined;
  return bytes[8] === UNDERSCORE ? Number(bytes.readBigUInt64BE(0)) : undefined;
}

/** The numbers of the fields of an mvccpb.KeyValue. */
const FIELD = { key: 1, modRevision: 3, value: 5 };

/**
 * @param record an mvccpb.KeyValue. A restore adds an empty one.
 * @returns undefined if it is not a valid write
 */
function writeIn(revisionKey: Buffer, record: Buffer, intern: (text: string) => string): Write | undefined {
  const revision = revisionIn(revisionKey);
  if (revision === undefined) return undefined;
  const fields = fieldsIn(record);
  if (!fields) return undefined;
  const isDeletion = revisionKey.length === DELETION_BYTES || !record.length;
  if (!isDeletion && fields.get(FIELD.modRevision) !== revision) return undefined;

  const key = intern(bytesAt(fields, FIELD.key).toString());
  const bytes = bytesAt(fields, FIELD.value);
  const keptPart = () => {
    if (key.endsWith(IDENTITY_KEY_SUFFIX)) return bytes.toString('latin1');
    return intern(ENCRYPTED.exec(bytes.toString('latin1', 0, 256))?.[0] ?? '');
  };

  return {
    revision,
    key,
    value: isDeletion ? undefined : keptPart(),
    object: isDeletion ? undefined : readStoredObject(key, bytes),
    checksum: crc32(record, crc32(revisionKey)),
    time: key.includes('/leases/') ? renewalIn(bytes) : undefined,
  };
}

/** `spec.renewTime` of a Lease, in JSON or in protobuf (apimachinery, runtime.Unknown; api, coordination/v1/generated.proto). */
function renewalIn(lease: Buffer): number | undefined {
  if (lease.toString('latin1', 0, 4) !== 'k8s\0')
    return Date.parse(/"renewTime":"([^"]+)"/.exec(lease.toString('latin1'))?.[1] ?? '') || undefined;

  // After the 4-byte prefix, the field numbers are: Unknown.raw 2, Lease.spec 2, LeaseSpec.renewTime 4, MicroTime.seconds 1.
  const object = bytesAt(fieldsIn(lease.subarray(4)), 2);
  const spec = bytesAt(fieldsIn(object), 2);
  const renewTime = bytesAt(fieldsIn(spec), 4);
  const seconds = Number(fieldsIn(renewTime)?.get(1));
  return seconds * 1000 || undefined;
}
