import { readIndexLine } from '../node-files/revision-index.ts';
import { recordsIn } from './node-script.ts';

/** The state of a node, read in one call without changing anything. */
export type NodeFacts = ReturnType<typeof parseFacts>;

/** What a plan is made from. */
export type PlanFacts = Pick<
  NodeFacts,
  'kubelet' | 'files' | 'manifests' | 'current' | 'index' | 'transaction' | 'shutOut'
>;

export type RestoreFacts = NonNullable<NodeFacts['restore']>;
export type LockFacts = NonNullable<NodeFacts['lock']>;

export interface FileFacts {
  /** `other` files have no SHA-256. Links to files are files. */
  readonly type: 'file' | 'other';
  /** Hex; '' for `other`. */
  readonly sha256: string;
  readonly mode: number;
  /** `user:group`; numeric if the user has no name, or if the file was installed with numeric IDs. */
  readonly owner: string;
}

const TYPE_BITS = 0o170000;
const REGULAR = 0o100000;

type Fields = readonly string[];

/**
 * Parses the output of the script's verb `facts`: lines with a name and tab-separated fields, SHA-256 as printed by `sha256sum`, and
 * `end`.
 * @throws Error if it is incomplete
 */
export function parseFacts(output: string) {
  if (!output.endsWith('\nend\n')) throw new Error('the output is truncated');
  const hashes = new Map(
    [...output.matchAll(/^([0-9a-f]{64}) [ *]\.(\/[^\n]*)/gm)].map(([, hash = '', path = '']) => [path, hash]),
  );
  const all = recordsIn(output);
  const one = (name: string): Fields | undefined => all(name)[0];
  const need = (name: string): Fields => one(name) ?? missing(name);

  const [hostname = '', nanoseconds = '', bootId = ''] = need('node');
  const [active = '', enabled = ''] = need('kubelet');
  const [freeBytes, writable] = need('disk');
  const index = all('index').flatMap((fields) => readIndexLine(fields.join('\t')) ?? []);
  const owners = new Map(index.map(({ path, owner }) => [path, owner]));
  const mayChown = need('owners')[0] === 'yes';
  const [current] = one('current') ?? [];
  const reverted = one('reverted');
  const [wanted = '', owner = '', path = ''] = one('shut-out') ?? [];
  return {
    hostname,
    /** Milliseconds since the epoch, from the node's clock. */
    clock: Number(BigInt(nanoseconds) / 1_000_000n),
    /** Changes when the machine restarts. */
    bootId,
    /**
     * `systemctl is-active`: active, inactive, failed, activating, …; `absent` without a unit, `unknown` without systemd. And
     * `systemctl is-enabled`.
     */
    kubelet: { active, enabled },
    /** The file system of the revisions. */
    disk: { freeBytes: Number(freeBytes), writable: writable === 'yes' },
    /** Directories with etcd data: the configured one, and those of older manifests. */
    etcdData: all('etcd-data').map(([place = '']) => place),
    /** etcd data that etcd cannot read, because it belongs to a different user than the one in the manifest. */
    ...(path && { shutOut: { path, owner, wanted } }),
    /** Existing files among the requested paths and those of the current revision. */
    files: new Map(all('stat').map((fields) => readStat(fields, hashes, owners, mayChown))),
    /** Files in the manifests directory that the kubelet would run: all names that do not start with a dot. */
    manifests: all('manifest').map(([name = '']) => name),
    /** Oldest first. */
    revisions: all('revision')
      .map(readRevision)
      .sort((a, b) => a.number - b.number),
    /** The last committed revision and its content. */
    current: current === undefined ? undefined : Number(current),
    index,
    /** A revision that is being installed or is not confirmed yet. */
    transaction: readTransaction(one('transaction')),
    lock: readLock(one('lock')),
    /** The automatic etcd snapshots of the node; undefined if it takes none. */
    backup: readBackup(one('backup')),
    /** An etcd restore in progress on the node. */
    restore: readRestore(one('restore')),
    /** The last revision that the node rolled back automatically, until a different one is committed. */
    reverted: reverted && { revision: Number(reverted[0]), at: reverted[1] ?? '', why: reverted[2] ?? '' },
  };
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
  const [hex = '', user = '', group = '', uid = '', gid = '', shown = ''] = fields;
  const path = shown.slice(1);
  const bits = Number.parseInt(hex, 16);
  const sha256 = hashes.get(path);
  const isFile = (bits & TYPE_BITS) === REGULAR && sha256 !== undefined;
  const named = (name: string, id: string) => (name === 'UNKNOWN' ? id : name);
  const wanted = owners.get(path);
  const isWanted = !mayChown || wanted === `${uid}:${gid}`;
  const owner = isWanted ? (wanted ?? 'root:root') : `${named(user, uid)}:${named(group, gid)}`;
  return [path, { type: isFile ? 'file' : 'other', sha256: isFile ? sha256 : '', mode: bits & 0o7777, owner }];
}

const readRevision = ([number, digest = '', at = '', by = '', word]: Fields) => ({
  number: Number(number),
  /** `bundleDigest` of the installed bundle. */
  digest,
  /** ISO 8601. */
  at,
  /** `user@host` that installed it. */
  by,
  /** It was rolled back, by a user or after failed health checks, so it is not a default rollback target. */
  ...(word === 'taken-back' && { takenBack: true }),
});

/** States: `preparing`: no file has changed yet; `placing`: some files may have changed; `placed`: all are installed, not committed. */
function readTransaction(fields: Fields | undefined) {
  const [state, to, from, digest = ''] = fields ?? [];
  if (state !== 'preparing' && state !== 'placing' && state !== 'placed') return undefined;
  // 0 = there was no previous revision
  return { state, to: Number(to), from: Number(from), digest } as const;
}

/** Times are in milliseconds since the epoch, from the node's clock. */
function readBackup(fields: Fields | undefined) {
  if (!fields) return undefined;
  const [taken, bytes, due, problem = ''] = fields;
  const time = (seconds: string | undefined) => Number(seconds) * 1000 || undefined;
  return {
    /** Time of the newest snapshot; undefined if there is none yet. */
    taken: time(taken),
    bytes: Number(bytes),
    /** Latest time for the next snapshot; undefined if systemd does not report it. */
    due: time(due),
    /** The error of the last run; '' if it succeeded. */
    problem,
  };
}

/**
 * `awaited`: a new etcd cluster was created for it; `prepared`: the restored data is next to the etcd data; `stopped`: and etcd was
 * stopped; `mixed`: and data of a different snapshot had replaced the etcd data; `placed`: the restored data has replaced the etcd data.
 */
const RESTORE_STATES = ['awaited', 'prepared', 'stopped', 'mixed', 'placed'] as const;

/** The SHA-256 is that of the snapshot; the start time is the same on all nodes. */
function readRestore(fields: Fields | undefined) {
  const [word, sha256 = '', time = ''] = fields ?? [];
  const state = RESTORE_STATES.find((each) => each === word);
  return state && { state, sha256, time };
}

/** States in which a kubelet does not start at boot; '' and unknown states do not count. */
const NOT_AT_BOOT = ['disabled', 'masked', 'masked-runtime', 'enabled-runtime'];

export const startsAtBoot = ({ enabled }: NodeFacts['kubelet']): boolean => !NOT_AT_BOOT.includes(enabled);

/** A restore that must be completed. One that was only prepared has changed nothing yet. */
export const begunRestore = ({ restore }: Pick<NodeFacts, 'restore'>): RestoreFacts | undefined =>
  restore?.state === 'prepared' ? undefined : restore;

/** Whether restored data has replaced the etcd data. Mixing it with members that kept their data would create two clusters. */
export const hasRestored = ({ restore }: Pick<NodeFacts, 'restore'>): boolean =>
  restore?.state === 'placed' || restore?.state === 'mixed';

export const formerRevisions = ({ revisions, current }: Pick<NodeFacts, 'revisions' | 'current'>): readonly number[] =>
  revisions.map(({ number }) => number).filter((number) => number !== current);

/** Parses a `lock` line, which is also printed if a different process has the lock. */
export function readLock(fields: Fields | undefined) {
  if (!fields) return undefined;
  const [token = '', since = '', left, who = ''] = fields;
  return {
    token,
    /** The command, its user and host: `bootstrap apply by ann@desk (process 4711)`. */
    who,
    /** ISO 8601. */
    since,
    /** Time until the lock expires. */
    secondsLeft: Number(left),
  };
}
