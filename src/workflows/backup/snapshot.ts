/**
 * Takes an etcd snapshot, over SSH or through the API, verifies it, and stores it with a JSON file of metadata (its
 * "note").
 */

import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { etcdRead, readSnapshot } from '../../clients/etcd-client.ts';
import type { HttpClient } from '../../clients/https-client.ts';
import type { ClusterDirectory, RenderedCluster } from '../../directory/cluster-directory.ts';
import { ignoreWholeFolder, prepareSecretFiles } from '../../directory/git/gitignore.ts';
import { ENDING, FOLDER } from '../../directory/snapshot-files.ts';
import { DamagedDatabase } from '../../health/etcd/data/bbolt.ts';
import { contentsOf } from '../../health/etcd/data/contents.ts';
import { CORRUPT } from '../../health/etcd/data/damage.ts';
import { PIECE_SECONDS } from '../../health/etcd/data/members.ts';
import { etcdReports, type MemberReport } from '../../health/etcd/etcd-report.ts';
import { type EtcdThroughApi, forwardToEtcd } from '../../health/etcd/etcd-through-api.ts';
import type { NodeAgent, SnapshotFile, TriedSnapshot } from '../../machines/agent.ts';
import { encrypting, readDecrypted, type Take } from '../../pki/age/stream.ts';
import { tokenKeysIn } from '../../pki/records/generation.ts';
import { AGE_SUFFIX, isEncrypted, readRecipients } from '../../pki/store.ts';
import { factsIn } from '../../pki/x509/facts.ts';
import { type Connections, clientOf, refreshAll } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import type { ConnectedCluster } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { makeDirectory, streamFileAtomic, writeFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError, errorTextOn } from '../../util/errors.ts';
import { bytesInWords, isoSeconds } from '../../util/text.ts';
import { type BackupOrigin, type Instance, instanceOn, originIn } from './instances.ts';

/** The JSON metadata next to a snapshot: its cluster, and what is needed to restore it. */
export interface SnapshotNote {
  readonly cluster: string;
  /** Hex, like in etcdctl. */
  readonly etcdClusterId: string;
  /** The member that the snapshot was taken from. */
  readonly member: string;
  readonly time: string;
  readonly revision: number;
  /** Null if unknown because the snapshot was not verified. */
  readonly keys: number | null;
  readonly bytes: number;
  readonly sha256: string;
  readonly kubernetesVersion: string;
  readonly etcdVersion: string;
  /** SHA-256 of the issuing CAs, by name. */
  readonly authorities: Readonly<Record<string, string>>;
  /** SHA-256 of the public key that verifies tokens. */
  readonly serviceAccountKey: string;
  /** The generation of trusted CAs and keys at that time (`pki/generations`). */
  readonly generation: string | null;
  /** Left out by earlier releases. Null if it is unknown, because only the nodes record it. */
  readonly instance?: Instance | null;
  /** Verified by restoring it and counting its keys. */
  readonly proven: boolean;
  /** Why it could not be verified. */
  readonly why: string | null;
}

export type SnapshotInput = RenderedCluster & Pick<ConnectedCluster, 'connections'>;

export type ApiSnapshotInput = RenderedCluster & { readonly etcd: EtcdThroughApi };

/** `why` is the reason why the snapshot is not verified; null if it is. */
type Verification = Partial<TriedSnapshot> & Pick<SnapshotNote, 'why'>;

/** What differs between a snapshot over SSH and one through the API. */
interface SnapshotAccess {
  reports(): Promise<readonly MemberReport[]>;
  client(node: string): HttpClient | Promise<HttpClient>;
  verify(node: string, snapshot: SnapshotFile): Promise<Verification>;
  instance(): Promise<Instance | null>;
}

/** A timestamp for file names: `2026-12-21T000412Z`. */
export const timeInName = (now: number): string => isoSeconds(now).replaceAll(':', '');

/** `NAME-TIME.db` in the cluster directory, with the suffix `.age` if snapshots are encrypted there. */
export function snapshotFile({ workspace, config: { cluster } }: ClusterDirectory, folder = FOLDER): string {
  const name = `${cluster.name.replace(/[^\w.-]/g, '_')}-${timeInName(Date.now())}`;
  return join(workspace.dir, folder, name + snapshotEnding(workspace.dir));
}

export const snapshotEnding = (dir: string): string => (isEncrypted(join(dir, 'pki')) ? `.db${AGE_SUFFIX}` : '.db');

/** Writes the pieces that `produce` passes to `take`, encrypted if the directory's keys are. The file appears only once complete. */
export async function writeSnapshot(dir: string, file: string, produce: (take: Take) => Promise<void>): Promise<void> {
  await makeFolderOf(file, dir);
  const recipients = readRecipients(join(dir, 'pki'));
  await streamFileAtomic(file, 0o600, (write) => encrypting(write, recipients, produce));
}

/**
 * The cluster and instance (see instances.ts) that a snapshot is from. The file name is used if the metadata is missing, or
 * does not know the instance (null). Metadata without the field is from before instances existed, which means ''.
 */
export function originOf(file: string, note: SnapshotNote | undefined): Partial<BackupOrigin> | undefined {
  if (!note || note.instance === null) return originIn(file);
  return { instance: note.instance ?? '' };
}

export const noteFile = (file: string): string => `${file.replace(ENDING, '')}.json`;

/** The metadata of a snapshot; undefined if it is missing or unreadable. */
export function readNote(file: string): SnapshotNote | undefined {
  try {
    return JSON.parse(readFileSync(file.endsWith('.json') ? file : noteFile(file), 'utf8')) as SnapshotNote;
  } catch {
    return undefined;
  }
}

/** `24 MiB, revision 81234, 4711 keys; verified: it can be restored`. */
export function snapshotText({ bytes, revision, keys, proven, why }: SnapshotNote): string {
  const facts = [bytesInWords(bytes), `revision ${revision}`];
  if (keys !== null) facts.push(`${keys} keys`);

  const verdict = proven ? 'verified: it can be restored' : `not verified: ${why}`;
  return `${facts.join(', ')}; ${verdict}`;
}

/**
 * Saves an etcd snapshot, encrypted if the directory's keys are. Verifies that it can be restored, and writes its metadata.
 * @throws BootstrapError if no member responds, or the snapshot is incomplete
 */
export async function saveSnapshot(
  run: Run,
  input: SnapshotInput | ApiSnapshotInput,
  file: string,
): Promise<SnapshotNote> {
  if ('etcd' in input) return downloadSnapshot(run, input, throughApi(input.etcd), file);

  const { directApi } = input.connections;
  if (!directApi) return downloadSnapshot(run, input, overSsh(run, input), file);
  await using etcd = await forwardToEtcd(directApi, input.rendered, run.signal);
  return await downloadSnapshot(run, input, throughApi(etcd), file);
}

/** The members from which a snapshot can be read over SSH. */
export async function reportsOverSsh({ config, connections }: SnapshotInput): Promise<readonly MemberReport[]> {
  await refreshAll(connections);
  const names = config.cluster.controlPlaneNodes.map(({ name }) => name);
  const reports = await etcdReports(names, connections.nodeClients, 'answers');
  return reports.filter(({ node }) => connections.nodeClients.has(node));
}

function overSsh(run: Run, input: SnapshotInput): SnapshotAccess {
  const { connections } = input;
  return {
    reports: () => reportsOverSsh(input),
    client: (node) => clientOf(connections, node).etcdClient(),
    verify: (node, snapshot) => verifyByRestoring(run, connections, node, snapshot),
    instance: async () => (await instanceOn(connections.controlPlane)) ?? '',
  };
}

function throughApi(etcd: EtcdThroughApi): SnapshotAccess {
  const verify: SnapshotAccess['verify'] = (node, snapshot) =>
    verifyByReading(node, snapshot, 'its checksum and its records are intact, but a trial restore needs SSH');
  return { ...etcd, verify, instance: async () => null };
}

/**
 * @param why the reason why it is not verified by restoring it
 * @throws BootstrapError if it is damaged
 */
async function verifyByReading(node: string, snapshot: SnapshotFile, why: string): Promise<Verification> {
  try {
    const { revision, values } = await contentsOf(snapshot);
    return { revision, keys: values.size, why };
  } catch (error) {
    if (!(error instanceof DamagedDatabase)) throw error;
    throw new BootstrapError('failed', `the snapshot from ${node} is damaged: ${error.message}`, {
      hint: `do not use it. With SSH, ${suggest('bootstrap status')} checks the data of the members`,
    });
  }
}

async function downloadSnapshot(
  run: Run,
  input: RenderedCluster,
  access: SnapshotAccess,
  file: string,
): Promise<SnapshotNote> {
  const { config, rendered } = input;
  const { cluster } = config;

  const source = sourceOf(await access.reports());
  if (!source.serves) run.warn('etcd has no quorum: the snapshot is from one member, and may lack the latest changes');
  const { status, node } = source;
  const etcd = await access.client(node);
  const { signal } = run;
  // a linearizable read: afterwards the member has all writes that were confirmed before
  if (source.serves) await etcdRead(etcd, { signal });

  const time = isoSeconds(Date.now());
  const hash = createHash('sha256');
  let bytes = 0;
  const download = (take: (piece: Buffer) => Promise<void>) => {
    const onPiece = async (piece: Buffer) => {
      hash.update(piece);
      bytes += piece.length;
      run.waiting(`etcd of ${node}: ${bytesInWords(bytes)} of ${bytesInWords(Math.max(status.dbSize, bytes))}`);
      await take(piece);
    };
    return readSnapshot(etcd, onPiece, { seconds: PIECE_SECONDS, signal });
  };
  await writeSnapshot(input.workspace.dir, file, download);

  const sha256 = hash.digest('hex');
  const read = () => readDecrypted(file, input.workspace.ageIdentities);
  const verification = await access.verify(node, { read, size: bytes, sha256 });

  const { identities, trust } = rendered;
  const note: SnapshotNote = {
    cluster: cluster.name,
    etcdClusterId: BigInt(status.clusterId).toString(16),
    member: source.member,
    time,
    revision: verification.revision ?? status.revision,
    keys: verification.keys ?? null,
    bytes,
    sha256,
    kubernetesVersion: cluster.version.text,
    etcdVersion: status.version,
    authorities: Object.fromEntries(
      [...identities.authorities].map(([name, { certificate }]) => [name, factsIn(certificate)[0]?.fingerprint ?? '']),
    ),
    // the last word of an entry is the key's SHA-256
    serviceAccountKey: tokenKeysIn(identities.serviceAccount.publicKeys)[0]?.split(' ').at(-1) ?? '',
    generation: trust.generations.at(-1)?.id ?? null,
    instance: await access.instance(),
    proven: verification.why === null,
    why: verification.why,
  };
  await writeFileAtomic(noteFile(file), `${JSON.stringify(note, null, 2)}\n`, 0o600);
  return note;
}

/** Creates the folder of a snapshot and excludes it from git: the directory is usually a repository, and snapshots contain secrets. */
export async function makeFolderOf(file: string, dir: string): Promise<void> {
  await makeDirectory(dirname(file), 0o700);
  const own = join(dir, FOLDER);
  if (file.startsWith(`${own}/`)) await ignoreWholeFolder(own);
  else await prepareSecretFiles(dir, [file, noteFile(file)]);
}

type Source = MemberReport & { readonly status: NonNullable<MemberReport['status']> };

/** The member ID of an alarm that etcd cannot attribute to one member. */
const ANY_MEMBER = '0';

/**
 * Selects the member for a snapshot: a follower, since the leader has more load. Without a quorum, the most up-to-date member.
 * @throws BootstrapError `unreachable` if no member responds; `refused` if all are damaged
 */
export function sourceOf(reports: readonly MemberReport[]): Source {
  const alarms = reports.flatMap((report) => report.alarms).filter(({ alarm }) => alarm === CORRUPT);
  const isDamaged = ({ status }: Source) =>
    alarms.some(({ memberId }) => memberId === status.memberId || memberId === ANY_MEMBER);
  const responding = reports.filter((report): report is Source => report.status !== undefined);
  const intact = responding.filter((member) => !isDamaged(member));
  if (responding.length && !intact.length)
    throw new BootstrapError('refused', `the data of all etcd members that respond is damaged (alarm ${CORRUPT})`, {
      hint: `${suggest('bootstrap recover')} restores an earlier snapshot`,
    });

  const serving = intact.filter(({ serves }) => serves);
  const follower = serving.find(({ status }) => status.leaderId !== status.memberId);
  const [mostUpToDate] = intact
    .filter(({ status }) => !status.isLearner)
    .sort((a, b) => b.status.raftAppliedIndex - a.status.raftAppliedIndex);

  const source = follower ?? serving[0] ?? mostUpToDate;
  if (!source) throw noMember(reports);
  return source;
}

export function noMember(reports: readonly MemberReport[]): BootstrapError {
  const why = reports.map(({ node, problem }) => `${node}: ${problem ?? 'it does not respond'}`).join('; ');
  const message = `no member of etcd answers (${why || 'no control-plane node can be reached'})`;
  const timedOut = reports.some((report) => report.timedOut);
  return new BootstrapError('unreachable', message, { hint: `${suggest('bootstrap status')} shows more`, timedOut });
}

/**
 * Verifies a snapshot by restoring it on a node.
 * @returns `why`: the reason if that fails
 */
async function verifyByRestoring(
  run: Run,
  { controlPlane }: Connections,
  node: string,
  snapshot: SnapshotFile,
): Promise<Verification> {
  const agent = controlPlane.find(({ name }) => name === node)?.agent;
  if (!agent) return verifyByReading(node, snapshot, `${node} cannot be reached`);

  try {
    return { ...(await trySnapshot(run, agent, snapshot)), why: null };
  } catch (error) {
    if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;
    return verifyByReading(node, snapshot, `${node}: ${errorTextOn(node, error)}`);
  }
}

/**
 * Restores a snapshot on a node, separately from the running etcd.
 * @throws BootstrapError if that fails
 */
export async function trySnapshot(run: Run, agent: NodeAgent, snapshot: SnapshotFile): Promise<TriedSnapshot> {
  await agent.takeSnapshot(snapshot, sentTo(run, agent.node, snapshot.size));
  run.waiting(`verifying it on ${agent.node}`);
  return agent.trySnapshot(snapshot.sha256);
}

/** Reports the progress of copying a snapshot to a node. */
export const sentTo =
  (run: Run, node: string, size: number) =>
  (bytes: number): void =>
    run.waiting(`copying it to ${node}: ${bytesInWords(bytes)} of ${bytesInWords(size)}`);

/** The time in the name of a snapshot or another backup, in ISO 8601; '' if there is none. */
export function takenAt(name: string): string {
  const [, withoutColons = ''] = /-(\d{4}-\d\d-\d\dT\d{6}Z)\.(?:db|tar\.gz)(?:\.age)?$/.exec(name) ?? [];
  return withoutColons.replace(/T(..)(..)/, 'T$1:$2:');
}
