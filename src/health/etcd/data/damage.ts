/** Recognizes signs of damaged etcd data in what a node reports. `verdict.ts` decides which members are damaged. */

import { oneLine } from '../../../util/text.ts';
import { lastMessage } from '../../pods/problems.ts';

export const CORRUPT = 'CORRUPT';

const DAMAGE_TEXTS = {
  database: 'its database is damaged',
  log: 'its write-ahead log is damaged',
  outdated: 'it has returned with older data',
  different: 'its data differs from that of the other members',
  removed: 'it has the data of a removed member',
} as const;

/** Why the data of an etcd member cannot be used. */
export interface Damage {
  readonly kind: keyof typeof DAMAGE_TEXTS;
  /** What etcd has reported, or what was found in its files. */
  readonly evidence: string;
}

/** `disagreement`: the member has exited because its data differs from that of a peer. etcd does not know which of them is wrong. */
export type Report = Damage | { readonly kind: 'disagreement'; readonly evidence: string };

/** Node name → the damage of its member. */
export type DamagedMembers = ReadonlyMap<string, Damage>;

export const damageText = ({ kind, evidence }: Damage): string => `${DAMAGE_TEXTS[kind]} (${evidence})`;

/** The fatal errors of etcd 3.4 to 3.7, bbolt and raft that are caused by their data (test/recorded/etcd-*.txt). */
const FATAL_WORDS: readonly (readonly [Report['kind'], RegExp])[] = [
  ['outdated', /tocommit\(\d+\) is out of range/],
  ['disagreement', /found data inconsistency with peers/],
  // before `log`, because the errors about records of the database quote protobuf too
  [
    'database',
    /invalid database|checksum error|file size too small|freepages: |invalid freelist|Page expected to be|invalid page type|recover(?:ing)? (?:v3 )?backend from snapshot|database file \(.*\) (?:does not match|of the backend is missing)|failed to unmarshal mvccpb|cannot unmarshal event|couldn't read members from backend|failed to parse member id from key/,
  ],
  [
    'log',
    // Google's protobuf prints a space or a no-break space after its name, depending on the build
    /\bwal(?:pb)?: (?:crc mismatch|file |snapshot |slice |conflicting|max entry)|max entry size limit|(?:read|repair) (?:wal|WAL)|cannot use none as id|unexpected block type|state\.commit \d+ is out of range|has already been bootstrapped|\bproto:(?:\s|\\u00a0)|unexpected EOF/,
  ],
];

/** Problems of the machine, with which the data may be intact. */
const MACHINE_ERRORS =
  /no space left|quota exceeded|permission denied|not permitted|read-only file system|input\/output error|allocate memory|out of memory|too many open files|already locked/i;

/**
 * Finds signs of damage in the output of the node script's verb `damage`. Any other reason for a crash does not count.
 * @param records returns the fields of the output lines that start with a word: `log` (a line of etcd's log), `no-header` (the
 * database file is invalid) or `recorded` (the kind of damage that an earlier run has found)
 */
export function reportIn(records: (word: string) => readonly (readonly string[])[]): Report | undefined {
  const logged = reportInLog(records('log').map(([line = '']) => line));
  if (logged) return logged;
  if (records('no-header').length) return { kind: 'database', evidence: 'member/snap/db has no valid header' };

  const recorded = records('recorded')[0]?.[0];
  const kind = Object.keys(DAMAGE_TEXTS).find((each): each is Damage['kind'] => each === recorded);
  return kind && { kind, evidence: 'found by an earlier run' };
}

/** A panic that could have any cause, and the function in its stack trace that shows damaged data to be the cause. */
interface Crash {
  readonly kind: Damage['kind'];
  readonly panic: RegExp;
  /** Matches the functions of etcd and its libraries, one per line, the innermost first. */
  readonly stack: RegExp;
  readonly when: string;
}

const CRASHES: readonly Crash[] = [
  // the file is truncated, or its pages refer to pages that do not exist
  {
    kind: 'database',
    panic: /^fatal error: fault|^panic: runtime error: (?:index|slice)/,
    stack: /^go\.etcd\.io\/bbolt\S*\.(?:Open|\(\*DB\)\.freepages)\b/m,
    when: 'while opening it',
  },
  {
    kind: 'database',
    panic: /^panic: .* is not in dotted-tri format/,
    stack: /^\S+\.ClusterVersionFromBackend\(/m,
    when: 'while reading its version',
  },
  // etcd 3.7 needs the snapshot record with which every log begins (server/etcdserver/bootstrap.go, bootstrap)
  {
    kind: 'log',
    panic: /^panic: runtime error: invalid memory address or nil pointer dereference/,
    stack: /^\S+\/etcdserver\.bootstrap\(/,
    when: 'because its first records are missing',
  },
  {
    kind: 'log',
    panic: /^panic: unmarshal should never fail/,
    stack: /^\S+(?:\/wal\.|\/etcdserver\.(?:openWALFromSnapshot|readWAL)\()/m,
    when: 'while reading it',
  },
];

/**
 * Errors about a record that this etcd cannot decode. Such a message alone does not show damage: etcd 3.7.0 to 3.7.3 also panic
 * like this when they apply intact entries of 3.5 (etcd#22804). It only counts with a stack trace that `CRASHES` lists.
 */
const UNDECODABLE = /unmarshal should never fail|failed to unmarshal raft entry|legacy v2 request/;

/** @param lines the fatal errors of etcd, and the functions in their stack traces */
function reportInLog(lines: readonly string[]): Report | undefined {
  const isFunction = (line: string) => line.startsWith('go.etcd.io/');
  const fatal = lines.filter((line) => !isFunction(line));
  if (fatal.some((line) => MACHINE_ERRORS.test(line))) return undefined;

  const quoted = (line: string) => `"${oneLine(lastMessage(line.replace(/^.* C \| /, '')), 160)}"`;
  for (const line of fatal.filter((each) => !UNDECODABLE.test(each))) {
    const [kind] = FATAL_WORDS.find(([, words]) => words.test(line)) ?? [];
    if (kind) return { kind, evidence: quoted(line) };
  }

  const functions = lines.filter(isFunction).join('\n');
  for (const { kind, panic, stack, when } of CRASHES) {
    const line = fatal.find((each) => panic.test(each));
    if (line && stack.test(functions)) return { kind, evidence: `${quoted(line)} ${when}` };
  }
  return undefined;
}
