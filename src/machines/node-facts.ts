/**
 * The "facts" of a node: its revisions, files, lock, kubelet and backups. This file has their types, and parses the output of `node.sh
 * facts`.
 *
 * To "extend" a certificate means that the node renews it itself, with a timer (spec.pki.extendOnNodes). "The bucket" is the S3
 * bucket to which snapshots and copies of the cluster directory are uploaded.
 */

import type { CpuLayout } from '../kubernetes/kubelet/reserved-cpus.ts';
import { type IndexEntry, readIndex } from '../node-files/revision-index.ts';
import { recordsIn } from './node-script.ts';

/** The state of a node, read in one call without changing anything. */
export interface NodeFacts {
  readonly hostname: string;
  /** Milliseconds since the epoch, from the node's clock. */
  readonly clock: number;
  /** Changes when the machine restarts. */
  readonly bootId: string;
  /** The package manager requests a reboot, or a newer kernel is installed. */
  readonly needsReboot: boolean;
  /**
   * `systemctl is-active`: active, inactive, failed, activating, …; `absent` without a unit, `unknown` without systemd. And
   * `systemctl is-enabled`.
   */
  readonly kubelet: { readonly active: string; readonly enabled: string };
  /** Left out if systemd does not report it. */
  readonly kubeletProcess?: KubeletProcess;
  /** The command line of the running kubelet. Only on a node without a revision. */
  readonly kubeletCommand?: readonly string[];
  /** Left out if the kernel does not report them. */
  readonly cpus?: CpuLayout & { readonly hasOneNumaNode: boolean };
  /** The file system of the revisions. */
  readonly disk: { readonly freeBytes: number; readonly writable: boolean };
  /** Directories with etcd data: the configured one, and those of older manifests. */
  readonly etcdData: readonly string[];
  /** etcd data that etcd cannot read, because it belongs to a different user than the one in the manifest. */
  readonly shutOut?: { readonly path: string; readonly owner: string; readonly wanted: string };
  /** Existing files among the requested paths and those of the current revision. */
  readonly files: ReadonlyMap<string, FileFacts>;
  /** Files in the manifests directory that the kubelet would run: all names that do not start with a dot. */
  readonly manifests: readonly string[];
  /** Oldest first. */
  readonly revisions: readonly RevisionFacts[];
  /** The last committed revision and its content. */
  readonly current: number | undefined;
  readonly index: readonly IndexEntry[];
  /** The files of that revision whose certificates the node has extended; left out if there are none. */
  readonly extended?: readonly string[];
  /** A revision that is being installed or is not confirmed yet. */
  readonly transaction: TransactionFacts | undefined;
  readonly lock: LockFacts | undefined;
  /** The automatic etcd snapshots of the node; undefined if it takes none. */
  readonly backup: BackupFacts | undefined;
  /** The timer that extends its certificates; left out if it has none. */
  readonly extension?: ExtensionFacts;
  /** Only with a bucket: its newest snapshot of this node, and the last upload. */
  readonly upload?: Pick<BackupFacts, 'taken' | 'problem'>;
  /** Why its newest snapshot could not have been restored there while etcd is down. */
  readonly unrestorable?: string;
  /** The newest copy of the cluster directory in the bucket. */
  readonly directory?: DirectoryCopy;
  /** A copy that the node still has to upload, and why that has failed. */
  readonly pendingDirectory?: DirectoryCopy & { readonly problem: string };
  /**
   * The name that tells this cluster apart from others that were created from the same directory (`Instance` in
   * workflows/backup/instances.ts). Left out for clusters from before such names were recorded.
   */
  readonly instance?: string;
  /** An etcd restore in progress on the node. */
  readonly restore: RestoreFacts | undefined;
  /** The last revision that the node rolled back automatically, until a different one is committed. */
  readonly reverted: Reverted | undefined;
  /** Failed repairs since the last boot and the last revision; left out if there are none. */
  readonly failedRepairs?: readonly FailedRepair[];
}

interface ExtensionFacts {
  readonly isScheduled: boolean;
  /** Why its last run has failed; '' if it has succeeded. */
  readonly problem: string;
}

/** A repair that did not help. */
export interface FailedRepair {
  readonly action: string;
  /** The key of the problem. */
  readonly problem: string;
  /** ISO 8601. */
  readonly at: string;
}

export interface KubeletProcess {
  /** It has exited, and systemd is about to restart it. */
  readonly isWaiting: boolean;
  /** Automatic restarts by systemd since the kubelet was last started or restarted on request. */
  readonly restarts: number;
  /** Since the last process started. */
  readonly seconds: number;
}

export interface Reverted {
  readonly revision: number;
  readonly at: string;
  readonly why: string;
  /** Left out if it is unknown. */
  readonly code?: RollbackCode;
}

const ROLLBACK_CODES = [
  'not-ready',
  'not-working',
  'not-installed',
  'not-confirmed',
  'not-desired',
  'node-stopped',
  'etcd-data-missing',
  'etcd-data-damaged',
  'reset',
] as const;

/** Why a revision was rolled back. The codes are stored on nodes, so they must not be renamed. */
export type RollbackCode = (typeof ROLLBACK_CODES)[number];

/** What a plan is made from. */
export type PlanFacts = Pick<
  NodeFacts,
  'kubelet' | 'kubeletCommand' | 'files' | 'manifests' | 'current' | 'index' | 'extended' | 'transaction' | 'shutOut'
>;

interface RevisionFacts {
  readonly number: number;
  /** `nodeFilesDigest` of its files. */
  readonly digest: string;
  /** ISO 8601. */
  readonly at: string;
  /** `user@host` that installed it. */
  readonly by: string;
  /** It was rolled back, by a user or after failed health checks, so it is not a default rollback target. */
  readonly takenBack?: boolean;
}

interface TransactionFacts {
  /** `preparing`: no file has changed yet; `placing`: some files may have changed; `placed`: all are installed, not committed. */
  readonly state: 'preparing' | 'placing' | 'placed';
  readonly to: number;
  /** 0 if there was no previous revision. */
  readonly from: number;
  readonly digest: string;
}

export interface LockFacts {
  readonly token: string;
  /** The command, its user and host: `bootstrap apply by ann@desk (process 4711)`. */
  readonly who: string;
  /** ISO 8601. */
  readonly since: string;
  /** Time until the lock expires. */
  readonly secondsLeft: number;
}

/** Times are in milliseconds since the epoch, from the node's clock. */
interface BackupFacts {
  /** Time of the newest snapshot; undefined if there is none yet. */
  readonly taken: number | undefined;
  readonly bytes: number;
  /** Latest time for the next snapshot; undefined if systemd does not report it. */
  readonly due: number | undefined;
  /** The error of the last run; '' if it succeeded. */
  readonly problem: string;
}

/** A copy of the cluster directory for the bucket. */
export interface DirectoryCopy {
  /** Milliseconds since the epoch. */
  readonly time: number;
  /** The ID of its last generation. */
  readonly generation: string;
  /** The files that it lacks, as text; '' if it is complete. */
  readonly missing: string;
}

export interface RestoreFacts {
  readonly state: (typeof RESTORE_STATES)[number];
  /** The SHA-256 of the snapshot. */
  readonly sha256: string;
  /** When the restore started; the same on all nodes. */
  readonly time: string;
  /** The directory with the restored data, while that has not replaced the etcd data. */
  readonly copy?: string;
}

export interface FileFacts {
  /** `other` files have no SHA-256. Links to files are files. */
  readonly type: 'file' | 'other';
  /** Hex; '' for `other`. A certificate that the node has extended counts as the one in its current revision. */
  readonly sha256: string;
  readonly mode: number;
  /** `user:group`; numeric if the user has no name, or if the file was installed with numeric IDs. */
  readonly owner: string;
}

/** S_IFMT and S_IFREG of a file mode, see inode(7). */
const TYPE_BITS = 0o170000;
const REGULAR = 0o100000;

type Fields = readonly string[];

/**
 * Parses the output of the script's verb `facts`: lines with a name and tab-separated fields, SHA-256 as printed by `sha256sum`, and
 * `end`.
 * @throws Error if it is incomplete
 */
export function parseFacts(output: string): NodeFacts {
  if (!output.endsWith('\nend\n')) throw new Error('the output is truncated');

  const hashes = new Map(
    [...output.matchAll(/^([0-9a-f]{64}) [ *]\.(\/[^\n]*)/gm)].map(([, hash = '', path = '']) => [path, hash]),
  );
  const records = recordsIn(output);
  const firstRecord = (name: string): Fields | undefined => records(name)[0];
  const requiredRecord = (name: string): Fields => firstRecord(name) ?? missing(name);

  const [hostname = '', nanoseconds = '', bootId = ''] = requiredRecord('node');
  const [active = '', enabled = ''] = requiredRecord('kubelet');
  const [freeBytes, writable] = requiredRecord('disk');
  const [firstCore = '', firstNumaNode, numaNodes] = firstRecord('cpus') ?? [];
  // every word is followed by a tab, so an empty last field is not a word; other words may be empty
  const kubeletCommand = firstRecord('kubelet-command')?.filter((word, i, words) => word || i < words.length - 1);

  const index = readIndex(records('index').map((fields) => fields.join('\t')));
  const owners = new Map(index.map(({ path, owner }) => [path, owner]));
  // An `extended` record has the hashes of a certificate before and after the node has extended it. Such a file gets the hash
  // from its revision, so that it does not count as changed.
  const extended = index.filter(({ path, sha256 }) =>
    records('extended').some(([earlier, later]) => earlier === sha256 && later === hashes.get(path)),
  );
  for (const { path, sha256 } of extended) hashes.set(path, sha256);
  const mayChown = requiredRecord('owners')[0] === 'yes';

  const [current] = firstRecord('current') ?? [];
  const [instance] = firstRecord('instance') ?? [];
  const [wanted = '', owner = '', path = ''] = firstRecord('shut-out') ?? [];
  // A failed repair is forgotten after a reboot or a new revision.
  const failedRepairs = records('repair')
    .filter(([boot, revision]) => boot === bootId && revision === (current ?? '0'))
    .map(([, , action = '', problem = '', at = '']) => ({ action, problem, at }));

  return {
    hostname,
    clock: Number(BigInt(nanoseconds) / 1_000_000n),
    bootId,
    needsReboot: firstRecord('reboot') !== undefined,
    kubelet: { active, enabled },
    ...readKubeletProcess(firstRecord('kubelet-process')),
    ...(kubeletCommand?.length && { kubeletCommand }),
    ...(firstNumaNode && { cpus: { firstCore, firstNumaNode, hasOneNumaNode: numaNodes === '0' } }),
    disk: { freeBytes: Number(freeBytes), writable: writable === 'yes' },
    etcdData: records('etcd-data').map(([place = '']) => place),
    ...(path && { shutOut: { path, owner, wanted } }),
    files: new Map(records('stat').map((fields) => readStat(fields, hashes, owners, mayChown))),
    manifests: records('manifest').map(([name = '']) => name),
    revisions: records('revision')
      .map(readRevision)
      .sort((a, b) => a.number - b.number),
    current: current === undefined ? undefined : Number(current),
    index,
    ...(extended.length > 0 && { extended: extended.map(({ path }) => path) }),
    transaction: readTransaction(firstRecord('transaction')),
    lock: readLock(firstRecord('lock')),
    backup: readBackup(firstRecord('backup')),
    ...readExtension(firstRecord('extension')),
    ...readUploadFacts(firstRecord),
    ...(instance && /^\w+$/.test(instance) && { instance }),
    restore: readRestore(firstRecord('restore')),
    ...(failedRepairs.length > 0 && { failedRepairs }),
    reverted: readReverted(firstRecord('reverted'), firstRecord('reverted-code')),
  };
}

/** Reads the facts about the bucket, with a function that returns the fields of the first line with a given name. */
function readUploadFacts(
  firstRecord: (name: string) => Fields | undefined,
): Pick<NodeFacts, 'upload' | 'unrestorable' | 'directory' | 'pendingDirectory'> {
  const upload = firstRecord('upload');
  const [unrestorable] = firstRecord('unrestorable') ?? [];
  const directory = firstRecord('directory');
  const pending = firstRecord('pending/record');
  const [problem = ''] = firstRecord('pending/problem') ?? [];

  return {
    ...(upload && { upload: readUpload(upload) }),
    ...(unrestorable && { unrestorable }),
    ...(directory && { directory: readDirectory(directory) }),
    ...(pending && { pendingDirectory: { ...readDirectory(pending), problem } }),
  };
}

function readExtension(fields: Fields | undefined): Pick<NodeFacts, 'extension'> {
  if (!fields) return {};

  const [timer, service, recorded = ''] = fields;
  // on a full disk, the error cannot be recorded
  const problem = recorded || (service === 'failed' ? 'its service has failed' : '');
  return { extension: { isScheduled: timer === 'active', problem } };
}

const readUpload = ([taken, problem = '']: Fields) => ({ taken: timeOf(taken), problem });

/** Earlier releases of bootstrap stored no code for a rollback. It is then derived from the first words of the reason. */
const CODES_OF_REASONS = [
  ['it was not confirmed', 'not-confirmed'],
  ['the node stopped', 'node-stopped'],
  ['the etcd data is missing', 'etcd-data-missing'],
  ['a different revision is desired', 'not-desired'],
] as const;

function readReverted(fields: Fields | undefined, [storedCode]: Fields = []): Reverted | undefined {
  if (!fields) return undefined;

  const [revision, at = '', why = ''] = fields;
  const [, codeOfReason] = CODES_OF_REASONS.find(([words]) => why.startsWith(words)) ?? [];
  const code = ROLLBACK_CODES.find((each) => each === storedCode) ?? codeOfReason;
  return { revision: Number(revision), at, why, ...(code && { code }) };
}

function readKubeletProcess([state = '', restarts = '', startMicroseconds, uptimeSeconds]: Fields = []) {
  if (!restarts) return undefined;
  // while systemd starts the unit, the time is not that of the new process yet
  const seconds = state.startsWith('start') ? 0 : Number(uptimeSeconds) - Number(startMicroseconds) / 1e6;
  return { kubeletProcess: { isWaiting: state.startsWith('auto-restart'), restarts: Number(restarts), seconds } };
}

function missing(name: string): never {
  throw new Error(`the output has no line '${name}'`);
}

/**
 * @param owners the installed owners; for a file installed with a numeric ID, the numeric owner is compared, even if it has a name
 * @param mayChown if false (not root, or a prefix in tests), the script cannot change owners, so every file counts as correctly owned
 */
function readStat(
  fields: Fields,
  hashes: ReadonlyMap<string, string>,
  owners: ReadonlyMap<string, string>,
  mayChown: boolean,
): readonly [string, FileFacts] {
  const [hexMode = '', user = '', group = '', uid = '', gid = '', dotPath = ''] = fields;
  // the script prints `./etc/x` for /etc/x
  const path = dotPath.slice(1);
  const bits = Number.parseInt(hexMode, 16);
  const sha256 = hashes.get(path);
  const isFile = (bits & TYPE_BITS) === REGULAR && sha256 !== undefined;

  const nameOrId = (name: string, id: string) => (name === 'UNKNOWN' ? id : name);
  const wanted = owners.get(path);
  const isWanted = !mayChown || wanted === `${uid}:${gid}`;
  const owner = isWanted ? (wanted ?? 'root:root') : `${nameOrId(user, uid)}:${nameOrId(group, gid)}`;

  return [path, { type: isFile ? 'file' : 'other', sha256: isFile ? sha256 : '', mode: bits & 0o7777, owner }];
}

const readRevision = ([number, digest = '', at = '', by = '', word]: Fields): RevisionFacts => ({
  number: Number(number),
  digest,
  at,
  by,
  ...(word === 'taken-back' && { takenBack: true }),
});

function readTransaction(fields: Fields | undefined): TransactionFacts | undefined {
  const [state, to, from, digest = ''] = fields ?? [];
  if (state !== 'preparing' && state !== 'placing' && state !== 'placed') return undefined;
  return { state, to: Number(to), from: Number(from), digest };
}

/** Converts seconds to milliseconds; undefined if the time is unknown. */
const timeOf = (seconds: string | undefined): number | undefined => Number(seconds) * 1000 || undefined;

const readDirectory = ([time, generation = '', missing = '']: Fields): DirectoryCopy => ({
  time: timeOf(time) ?? 0,
  generation,
  missing,
});

function readBackup(fields: Fields | undefined): BackupFacts | undefined {
  if (!fields) return undefined;
  const [taken, bytes, due, problem = ''] = fields;
  return { taken: timeOf(taken), bytes: Number(bytes), due: timeOf(due), problem };
}

/**
 * - `awaited`: a new etcd cluster was created for the restore.
 * - `prepared`: the restored data is next to the etcd data.
 * - `stopped`: like `prepared`, and etcd was stopped.
 * - `mixed`: like `stopped`, and data of a different snapshot had already replaced the etcd data.
 * - `placed`: the restored data has replaced the etcd data.
 */
const RESTORE_STATES = ['awaited', 'prepared', 'stopped', 'mixed', 'placed'] as const;

function readRestore(fields: Fields | undefined): RestoreFacts | undefined {
  const [word, sha256 = '', time = '', copy] = fields ?? [];
  const state = RESTORE_STATES.find((each) => each === word);
  return state && { state, sha256, time, ...(copy && { copy }) };
}

/** States in which a kubelet does not start at boot; '' and unknown states do not count. */
const NOT_AT_BOOT = ['disabled', 'masked', 'masked-runtime', 'enabled-runtime'];

export const startsAtBoot = ({ enabled }: NodeFacts['kubelet']): boolean => !NOT_AT_BOOT.includes(enabled);

/** Whether the kubelet was stopped and disabled on purpose. Before the first revision, that state is normal. */
export const isTurnedOff = ({ kubelet, current }: Pick<NodeFacts, 'kubelet' | 'current'>): boolean =>
  current !== undefined && kubelet.active === 'inactive' && kubelet.enabled === 'disabled';

/** A restore that must be completed. One that was only prepared has changed nothing yet. */
export const begunRestore = ({ restore }: Pick<NodeFacts, 'restore'>): RestoreFacts | undefined =>
  restore?.state === 'prepared' ? undefined : restore;

/** Whether restored data has replaced the etcd data. Mixing it with members that kept their data would create two clusters. */
export const hasRestored = ({ restore }: Pick<NodeFacts, 'restore'>): boolean =>
  restore?.state === 'placed' || restore?.state === 'mixed';

/** The numbers of all stored revisions except the current one. */
export const formerRevisions = ({ revisions, current }: Pick<NodeFacts, 'revisions' | 'current'>): readonly number[] =>
  revisions.map(({ number }) => number).filter((number) => number !== current);

/** Parses a `lock` line, which is also printed if a different process has the lock. */
export function readLock(fields: Fields | undefined): LockFacts | undefined {
  if (!fields) return undefined;
  const [token = '', since = '', left, who = ''] = fields;
  return { token, who, since, secondsLeft: Number(left) };
}

export const newestRevision = ({ revisions }: NodeFacts): number =>
  Math.max(0, ...revisions.map(({ number }) => number));
