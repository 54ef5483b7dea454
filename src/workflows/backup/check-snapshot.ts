/**
 * Checks an etcd snapshot file before it is used: that it is intact, belongs to this cluster directory, and can be
 * decrypted. A "generation" is one version of the cluster's CAs, keys and control-plane nodes. Both the directory and
 * the etcd data list them.
 */

import { createHash } from 'node:crypto';
import type { RenderedCluster } from '../../directory/cluster-directory.ts';
import { snapshotsIn } from '../../directory/snapshot-files.ts';
import { DamagedDatabase } from '../../health/etcd/data/bbolt.ts';
import { contentsOf, readContents, type SnapshotContents } from '../../health/etcd/data/contents.ts';
import type { DirectoryTrust } from '../../health/state/generations.ts';
import type { SnapshotFile } from '../../machines/agent.ts';
import { type IdentitySource, readDecrypted, type Take } from '../../pki/age/stream.ts';
import {
  compareGenerations,
  endsWithState,
  type Generation,
  readGenerations,
  rosterEntry,
} from '../../pki/records/generation.ts';
import { type ResourceEncryption, readAlso } from '../../pki/secrets/encryption.ts';
import { inMemory, openPkiStore } from '../../pki/store.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { nothingChanged } from '../../util/changed.ts';
import { BootstrapError, systemErrorReason } from '../../util/errors.ts';
import { unreadable } from '../encryption-status.ts';
import { originOf, readNote, type SnapshotNote } from './snapshot.ts';

/** A snapshot that is damaged or belongs to another cluster. Callers may fall back to an older one. */
export class UnusableSnapshot extends BootstrapError {
  constructor(message: string, file?: string) {
    super('refused', message, { file });
  }
}

/**
 * Verifies a snapshot, which ends with the SHA-256 of everything before it. A file that is encrypted with age is decrypted.
 * @param shown its name in messages
 */
export async function readSnapshotFile(file: string, shown: string, identities: IdentitySource): Promise<SnapshotFile> {
  const { size, sha256 } = await verifyChecksum(readDecrypted(file, identities), shown, async () => {});
  return { read: () => readDecrypted(file, identities), size, sha256 };
}

/** Like `readSnapshotFile` and `objectsIn`, in one pass. */
export async function inspectSnapshot(pieces: AsyncIterable<Buffer>, shown: string) {
  let sha256 = '';
  const contents = readContents(async (take) => {
    ({ sha256 } = await verifyChecksum(pieces, shown, take));
  });
  return { contents: await rejectIfEmpty(contents, shown), sha256 };
}

const CHECKSUM_BYTES = 32;

async function verifyChecksum(pieces: AsyncIterable<Buffer>, shown: string, take: Take) {
  const fileHash = createHash('sha256');
  const databaseHash = createHash('sha256');
  // the last bytes so far, which are the checksum if nothing follows
  let tail: Buffer = Buffer.alloc(0);
  let size = 0;

  try {
    for await (const piece of pieces) {
      const unhashed = Buffer.concat([tail, piece]);
      const tailStart = Math.max(0, unhashed.length - CHECKSUM_BYTES);
      databaseHash.update(unhashed.subarray(0, tailStart));
      tail = unhashed.subarray(tailStart);

      fileHash.update(piece);
      size += piece.length;
      await take(piece);
    }
  } catch (error) {
    if (error instanceof BootstrapError || error instanceof DamagedDatabase) throw error;
    throw new BootstrapError('usage', `cannot be read: ${systemErrorReason(error)}`, { file: shown });
  }

  if (databaseHash.digest().equals(tail)) return { size, sha256: fileHash.digest('hex') };
  throw new UnusableSnapshot('is not an etcd snapshot, or is damaged: it does not end with its SHA-256', shown);
}

/** Finds the metadata next to the snapshot, or in the cluster directory if the snapshot was moved. */
export function noteOf(dir: string, file: string, sha256: string): SnapshotNote | undefined {
  const found = [file, ...snapshotsIn(dir, /\.json$/)].find((each) => readNote(each)?.sha256 === sha256);
  return found === undefined ? undefined : readNote(found);
}

/** A snapshot that this cluster directory can restore. */
export interface CheckedSnapshot {
  readonly file: string;
  readonly snapshot: SnapshotFile;
  readonly contents: SnapshotContents;
  /** The stored resources that the current encryption configuration cannot read, so that the API servers need old keys. */
  readonly unread: readonly ResourceEncryption[];
  /** The snapshot's generations (versions of the CAs, keys and node list), if they are newer than the directory's but have its keys. */
  readonly newer: readonly Generation[] | undefined;
}

/**
 * All checks of a snapshot that need no machine: its checksum, that it belongs to this directory, and that `pki/` has the key of every
 * encrypted object. Changes nothing.
 * @throws BootstrapError with what is wrong
 */
export function checkSnapshot(run: Run, own: RenderedCluster, file: string, shown: string): Promise<CheckedSnapshot> {
  const { workspace, config, rendered } = own;
  return run.step('checking the snapshot', async () => {
    const snapshot = await readSnapshotFile(file, shown, workspace.ageIdentities);
    const contents = await objectsIn(snapshot, shown);
    const newer = rejectOtherSnapshot(own, file, snapshot.sha256, contents);

    const providersByResource = rendered.identities.encryption?.providers ?? new Map();
    const unread = await unreadable(config.cluster, rendered, snapshot, [providersByResource]);
    // enables the old keys in an in-memory copy of `pki/`, only because that throws if one is missing
    await readAlso(inMemory(openPkiStore(workspace.dir)), unread);
    return { file, snapshot, contents, unread, newer };
  });
}

/** @throws BootstrapError `refused` if it is not an etcd database with objects */
export const objectsIn = (snapshot: SnapshotFile, shown: string): Promise<SnapshotContents> =>
  rejectIfEmpty(contentsOf(snapshot), shown);

async function rejectIfEmpty(reading: Promise<SnapshotContents>, shown: string): Promise<SnapshotContents> {
  const contents = await reading.catch((error: unknown) => {
    throw error instanceof DamagedDatabase ? new UnusableSnapshot(`is damaged: ${error.message}`, shown) : error;
  });
  if (contents.values.size) return contents;
  throw new UnusableSnapshot('is damaged, or contains no objects', shown);
}

/** Like `rejectOtherCluster`, for commands without `--accept-unknown`. It finds the snapshot's metadata itself. */
export function rejectOtherSnapshot(own: RenderedCluster, file: string, sha256: string, contents: SnapshotContents) {
  const note = noteOf(own.workspace.dir, file, sha256);
  return rejectOtherCluster(own, contents, note, 'never', originOf(file, note)?.clusterId);
}

interface OwnCluster {
  readonly rendered: { readonly trust: DirectoryTrust };
  readonly config: { readonly cluster: { readonly controlPlaneNodes: readonly { readonly name: string }[] } };
}

/**
 * Checks that a snapshot belongs to this cluster directory, by comparing their generations.
 * @param acceptsUnknown the value of `--accept-unknown`; `never` for commands without that option
 * @param namedId the cluster ID in the snapshot's file name; used if the generations in the snapshot are encrypted
 * @returns the generations of the snapshot, if they differ from those of the directory only by other control-plane nodes
 * @throws BootstrapError `refused` if the snapshot belongs to another cluster, needs newer keys, or its cluster is unknown
 */
export function rejectOtherCluster(
  { rendered: { trust }, config }: OwnCluster,
  { identity, values }: Pick<SnapshotContents, 'identity' | 'values'>,
  note: Pick<SnapshotNote, 'generation' | 'time'> | undefined,
  acceptsUnknown: boolean | 'never',
  namedId?: string,
): readonly Generation[] | undefined {
  const { generations } = trust;
  const inSnapshot = generationsIn(identity);
  const inMetadata = note?.generation ? [{ id: note.generation, since: note.time, by: '', what: '' }] : [];
  const known = inSnapshot.length ? inSnapshot : inMetadata;
  if (!known.length) {
    const hasOwnIdInName = namedId !== undefined && generations[0]?.id.startsWith(namedId);
    if (acceptsUnknown === true || hasOwnIdInName) return undefined;

    const message = 'neither the snapshot nor its metadata contains the cluster that it is from';
    const hint =
      acceptsUnknown === 'never'
        ? `put the .json file that was written with it next to it. ${suggest('bootstrap etcd open FILE')} shows what it contains, and changes nothing`
        : 'if you are sure that it is this one: --accept-unknown';
    throw new BootstrapError('refused', message, { hint });
  }

  const { kind } = compareGenerations(generations, known);
  const isDirectoryUpToDate = kind === 'same' || kind === 'ahead';
  if (isDirectoryUpToDate) return undefined;
  const isOtherCluster = kind === 'unrelated' && known[0]?.id !== generations[0]?.id;
  if (isOtherCluster) throw new UnusableSnapshot(`the snapshot is from another cluster; ${nothingChanged()}`);

  const nodesInSnapshot = [...values.keys()].flatMap(
    (key) => /\/pods\/kube-system\/kube-apiserver-(.+)$/.exec(key)?.[1] ?? [],
  );
  const names = [...new Set([...config.cluster.controlPlaneNodes.map(({ name }) => name), ...nodesInSnapshot])];
  if (hasOnlyOtherNodes(inSnapshot, trust, names)) return inSnapshot;

  const message = 'the snapshot has newer CAs or keys than this cluster directory, which is out of date';
  const hint = 'use cluster.yaml and pki/ from the directory that was used last, or an older snapshot';
  throw new BootstrapError('refused', message, { hint });
}

/** More control-plane nodes than any cluster has. It limits the number of subsets. */
const MOST_NODES = 14;

/**
 * Whether the snapshot has the directory's keys, and differs only in its control-plane nodes. The ID of a generation is a hash of
 * both, so this can only be found out by hashing the directory's keys with each subset of the known nodes.
 */
function hasOnlyOtherNodes(
  inSnapshot: readonly Generation[],
  { trust }: DirectoryTrust,
  names: readonly string[],
): boolean {
  const entries = names.slice(0, MOST_NODES).map(rosterEntry);
  return subsetsOf(entries).some((roster) => endsWithState(inSnapshot, new Set([...trust, ...roster])));
}

function subsetsOf<T>(items: readonly T[]): readonly (readonly T[])[] {
  const subsets: T[][] = [[]];
  for (const item of items) subsets.push(...subsets.map((subset) => [...subset, item]));
  return subsets;
}

/** Reads generations from an object as stored in etcd: binary or JSON. */
function generationsIn(object: string): readonly Generation[] {
  const text = Buffer.from(object, 'latin1').toString().replaceAll('\\t', '\t').replaceAll('\\n', '\n');
  // each generation is a line that starts with its ID of 32 hex digits and a tab
  return readGenerations((text.match(/[0-9a-f]{32}\t[^\n]*/g) ?? []).join('\n'));
}
