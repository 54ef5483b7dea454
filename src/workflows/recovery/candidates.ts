/**
 * Collects the data that `recover` could restore ("candidates"): the databases of the members, and all snapshots.
 * choose-data.ts picks one.
 *
 * An "instance" is one of the clusters that were created from this directory (../backup/instances.ts), and `ownInstance` is
 * the one that has run on the nodes. A "revision" is etcd's write counter, so a higher one means newer data.
 */

import { open } from 'node:fs/promises';
import { basename, resolve } from 'node:path';
import { BucketDenied } from '../../clients/s3-client.ts';
import { snapshotsIn } from '../../directory/snapshot-files.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { type ReadData, readDataOf, withHashes } from '../../health/etcd/data/compare.ts';
import { lastRevision } from '../../health/etcd/data/contents.ts';
import { databaseOf, readMember } from '../../health/etcd/data/members.ts';
import { DamagedAgeFile, isAgeFile, readDecrypted } from '../../pki/age/stream.ts';
import type { Run } from '../../session/run.ts';
import type { ConnectedCluster } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { pause } from '../../util/concurrency.ts';
import { BootstrapError, ignoreBootstrapError } from '../../util/errors.ts';
import { listed, oneLine } from '../../util/text.ts';
import { downloadSnapshot } from '../backup/bucket.ts';
import { inspectSnapshot, rejectOtherSnapshot, UnusableSnapshot } from '../backup/check-snapshot.ts';
import { parseNodePath } from '../backup/fetch-snapshot.ts';
import type { Instance } from '../backup/instances.ts';
import { type ListedSnapshot, listOwnSnapshots } from '../backup/list-snapshots.ts';
import { originOf, readNote } from '../backup/snapshot.ts';
import { type Candidate, clustersOf, newestFirst } from './choose-data.ts';

export type ReadCandidate = Candidate<ReadData>;

/**
 * Reads the etcd databases of the members, without storing them.
 * @param holders the nodes that have etcd data
 * @param silent the nodes whose member does not respond
 * @throws BootstrapError `refused` if the database of a silent member still gets writes
 */
export async function readMembers(
  run: Run,
  { connections }: ConnectedCluster,
  { holders, silent }: Record<'holders' | 'silent', readonly string[]>,
  instance: Instance | undefined,
): Promise<readonly ReadCandidate[]> {
  const read = async (node: ManagedNode) => {
    const [copy] = await Promise.all([
      readMember(connections, node),
      silent.includes(node.name) ? rejectIfWriting(run, node) : undefined,
    ]);
    return { ...copy, instance: instance ?? '' };
  };

  const nodes = connections.controlPlane.filter(({ name }) => holders.includes(name));
  if (!nodes.length) return [];
  return run.step(`reading the etcd data of ${listed(holders, 5)}`, () => Promise.all(nodes.map(read)));
}

/** Milliseconds without a write after which a database counts as idle. In a cluster with a quorum, Leases change every two seconds. */
const IDLE_MS = 5000;

async function rejectIfWriting({ signal }: Run, node: ManagedNode): Promise<void> {
  const before = await revisionOn(node, databaseOf(node));
  if (before === undefined) return;

  await pause(IDLE_MS, signal);
  const after = await revisionOn(node, databaseOf(node));
  if (after === undefined || after === before) return;

  throw new BootstrapError('refused', 'its database is changing, so its member may be part of a quorum', {
    node: node.name,
    hint: `${suggest('bootstrap status')} shows why it does not respond`,
  });
}

/** The revision of a database on a node. Undefined if it cannot be read: reading the whole file shows why. */
const revisionOn = ({ agent }: ManagedNode, path: string): Promise<number | undefined> =>
  lastRevision((offset, bytes) => agent.readPart(path, offset, bytes)).catch(ignoreBootstrapError);

/**
 * The result for a snapshot that is skipped. `atMost` is the highest revision that it can have; undefined if that is
 * unknown.
 */
const notRead = (atMost: number | undefined): ReadData => ({
  kind: 'unreadable',
  why: 'it is older than another snapshot',
  atMost,
  isSkipped: true,
});

/**
 * Returns the members plus the snapshots in the cluster directory, on the nodes and in the bucket. Snapshots are compared by content;
 * their names only set the reading order. One is not read completely if its metadata or a few database pages show that it is not newer
 * than an intact one. Files in the bucket must be downloaded first, so each node's uploads are read only back to the newest intact one.
 * @param fetched collects the files that are downloaded to the cluster directory
 */
export async function withSnapshots(
  run: Run,
  opened: ConnectedCluster,
  members: readonly ReadCandidate[],
  ownInstance: Instance | undefined,
  fetched: Set<string>,
): Promise<readonly Candidate[]> {
  const { snapshots, failures } = await listOwnSnapshots(run, opened, opened.connections);
  const unread = snapshots.map((each) => ({ ...each, ...originFor(each, ownInstance), data: notRead(undefined) }));
  const found = new Map(unread.map((each) => [each.source, each]));
  const [firstCluster = [], otherCluster] = clustersOf([...members, ...unread], ownInstance);
  // if the snapshots are from several clusters, none is read: the user must choose a cluster first
  const toRead = otherCluster ? [] : firstCluster;

  const readIfNewer = snapshotReader(run, opened, fetched);
  let bestRevision = 0;
  for (const { source } of toRead) {
    const snapshot = found.get(source);
    if (!snapshot) continue;

    const data = await readIfNewer(snapshot, bestRevision);
    found.set(source, { ...snapshot, data });
    if (data.kind !== 'intact') continue;

    const accepted = newestFirst(withHashes<ReadCandidate>([...members, ...found.values()]));
    const bestSnapshot = accepted.find(({ member }) => member === undefined);
    bestRevision = bestSnapshot?.data.revision ?? 0;
  }

  const unlistedPlaces = failures.map((error) => unlistedPlace(error, ownInstance));
  return withHashes<ReadCandidate>([...members, ...found.values(), ...unlistedPlaces]);
}

/** Returns a function that reads a snapshot, unless that is known not to be newer than the best one so far. */
function snapshotReader(run: Run, opened: ConnectedCluster, fetched: Set<string>) {
  /** Known revisions by file name. An upload keeps its name, so the copy on the node also gives the revision of the copy in the bucket. */
  const revisions = new Map<string, number>();
  /** The name prefixes of nodes whose older uploads are not needed. */
  const finishedUploads = new Set<string>();

  async function peekRevision(snapshot: ListedSnapshot, bestRevision: number): Promise<number | undefined> {
    if (snapshot.place === 'bucket') return revisions.get(nameOf(snapshot));
    return bestRevision ? revisionOf(opened, snapshot) : undefined;
  }

  return async (snapshot: ListedSnapshot, bestRevision: number): Promise<ReadData> => {
    const uploadPrefix = snapshot.place === 'bucket' ? nameOf(snapshot).replace(TIME_SUFFIX, '') : '';
    // a newer upload of this node has been handled. The revision 0 keeps this one from counting as possibly newer than the
    // chosen data
    if (finishedUploads.has(uploadPrefix)) return notRead(0);

    const atMost = await peekRevision(snapshot, bestRevision);
    const isSuperseded = atMost !== undefined && atMost <= bestRevision;
    const data = isSuperseded ? notRead(atMost) : await readSnapshot(run, opened, snapshot, fetched);

    const revision = highestRevision(data);
    if (revision !== undefined) revisions.set(nameOf(snapshot), revision);
    // the node's older uploads are skipped from now on, unless this one is damaged, or its time is in the future. That time
    // comes from a wrong clock, so uploads with earlier names may still be newer
    if (uploadPrefix && data.kind !== 'damaged' && Date.parse(snapshot.time) <= Date.now())
      finishedUploads.add(uploadPrefix);
    return data;
  };
}

const TIME_SUFFIX = /[\dT-]{17}Z\.db$/;

const nameOf = ({ source }: ListedSnapshot): string => basename(source).replace(/\.age$/, '');

function highestRevision(data: ReadData): number | undefined {
  if (data.kind === 'intact') return data.revision;
  return data.kind === 'unreadable' ? data.atMost : undefined;
}

/** A node or bucket whose snapshots could not be listed. */
function unlistedPlace(error: BootstrapError, ownInstance: Instance | undefined): ReadCandidate {
  const why = error.hint ? `${error.message} (${error.hint})` : error.message;
  const isDenied = error instanceof BucketDenied;
  return { source: '', instance: ownInstance ?? '', data: { kind: 'unreadable', why, isDenied } };
}

/** The cluster instance that a snapshot is from. A file that the user has put into `snapshots/` has none, and is assumed to be ours. */
function originFor({ place, source, instance }: ListedSnapshot, ownInstance: Instance | undefined) {
  if (place !== 'directory') return { instance };
  const note = readNote(resolve(source));
  return { instance: originOf(source, note)?.instance ?? ownInstance ?? '', isLocal: note !== undefined };
}

function holderOf({ connections }: ConnectedCluster, source: string) {
  const { node: name, path = '' } = parseNodePath(source) ?? {};
  const node = connections.controlPlane.find((each) => each.name === name);
  if (!node) throw new Error(`${source} is not on a connected node`);
  return { node, path };
}

/** The revision of a snapshot on a node or in the directory, without reading all of it; undefined if that is not possible. */
async function revisionOf(opened: ConnectedCluster, { place, source }: ListedSnapshot): Promise<number | undefined> {
  if (place === 'node') {
    const { node, path } = holderOf(opened, source);
    return revisionOn(node, path);
  }

  const handle = await open(source).catch(() => undefined);
  try {
    if (!handle || isAgeFile(source)) return readNote(source)?.revision;
    return await lastRevision(async (position, length) => {
      const { buffer, bytesRead } = await handle.read(Buffer.alloc(length), 0, length, position);
      return buffer.subarray(0, bytesRead);
    });
  } finally {
    await handle?.close();
  }
}

async function readSnapshot(
  run: Run,
  opened: ConnectedCluster,
  { place, source }: ListedSnapshot,
  fetched: Set<string>,
): Promise<ReadData> {
  let file = source;
  let atMost = place === 'directory' ? readNote(source)?.revision : undefined;

  const fetch = async () => {
    if (place === 'node') {
      const { node, path } = holderOf(opened, source);
      return node.agent.giveSnapshot(path);
    }
    // only a file that was not in the directory before counts as downloaded, and may be deleted later
    const stored = snapshotsIn(opened.workspace.dir);
    file = place === 'bucket' ? await downloadSnapshot(run, opened, source) : resolve(source);
    if (!stored.includes(file)) fetched.add(file);
    return readDecrypted(file, opened.workspace.ageIdentities);
  };

  try {
    const pieces = await fetch();
    const { sha256, contents } = await run.step(`reading ${source}`, () => inspectSnapshot(pieces, source));
    atMost = contents.revision;
    rejectOtherSnapshot(opened, file, sha256, contents);
    return readDataOf(contents);
  } catch (error) {
    if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;

    // the line of a candidate already starts with its source
    const isAboutSnapshot = error.file === file || error.file === source;
    const why = isAboutSnapshot ? error.messageWithoutPlace : error.message;
    if (error instanceof UnusableSnapshot || error instanceof DamagedAgeFile) return { kind: 'damaged', why };
    return {
      kind: 'unreadable',
      why: error.hint ? `${why} (${oneLine(error.hint, 300)})` : why,
      atMost,
      isDenied: error instanceof BucketDenied,
    };
  }
}
