import { listed, oneLine } from '../../util/text.ts';
import { lastMessage } from '../pods/problems.ts';
import { type EtcdMemberView, quorumOf } from '../quorum.ts';
import { type Copy, differ, findMinority, isIntact } from './compare.ts';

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

/** The words with which etcd 3.4 to 3.6, bbolt and raft end because of their data (test/recorded/etcd-*.txt). */
const FATAL_WORDS: readonly (readonly [Report['kind'], RegExp])[] = [
  ['outdated', /tocommit\(\d+\) is out of range/],
  ['disagreement', /found data inconsistency with peers/],
  [
    'log',
    // Google's protobuf prints a space or a no-break space after its name, depending on the build
    /\bwal(?:pb)?: (?:crc mismatch|file |snapshot |slice |conflicting|max entry)|max entry size limit|(?:read|repair) (?:wal|WAL)|cannot use none as id|unexpected block type|state\.commit \d+ is out of range|has already been bootstrapped|\bproto:(?:\s|\\u00a0)|unexpected EOF/,
  ],
  [
    'database',
    /invalid database|checksum error|file size too small|freepages: |invalid freelist|Page expected to be|invalid page type|recover(?:ing)? (?:v3 )?backend from snapshot|database file \(.*\) (?:does not match|of the backend is missing)|failed to unmarshal mvccpb|cannot unmarshal event/,
  ],
];

/** Problems of the machine, with which the data may be intact. */
const OF_MACHINE =
  /no space left|quota exceeded|permission denied|not permitted|read-only file system|input\/output error|allocate memory|out of memory|too many open files|already locked/i;

/** Finds signs of damage in the output of the node script's verb `damage`. Any other reason for a crash does not count. */
export function reportIn(records: (word: string) => readonly (readonly string[])[]): Report | undefined {
  const lines = records('log').map(([line = '']) => line);
  const fatal = lines.filter((line) => !line.startsWith('go.etcd.io/'));
  const quoted = (line: string) => `"${oneLine(lastMessage(line.replace(/^.* C \| /, '')), 160)}"`;
  if (!fatal.some((line) => OF_MACHINE.test(line))) {
    for (const line of fatal) {
      const [kind] = FATAL_WORDS.find(([, words]) => words.test(line)) ?? [];
      if (kind) return { kind, evidence: quoted(line) };
    }
    // the file is shorter than its pages say, or they point to nowhere
    const fault = fatal.find((line) => /^fatal error: fault|^panic: runtime error: (?:index|slice)/.test(line));
    if (fault && lines.some((line) => /^go\.etcd\.io\/bbolt\S*\.(?:Open|\(\*DB\)\.freepages)\b/.test(line)))
      return { kind: 'database', evidence: `${quoted(fault)} while opening it` };
  }
  if (records('no-header').length) return { kind: 'database', evidence: 'member/snap/db has no valid header' };
  const [[recorded = ''] = []] = records('recorded');
  const kind = Object.keys(DAMAGE_TEXTS).find((each): each is Damage['kind'] => each === recorded);
  return kind && { kind, evidence: 'found by an earlier run' };
}

/** What the reports of the members and the comparison of their data have shown. */
export interface DataVerdict {
  readonly damaged: DamagedMembers;
  /** Members that were compared, and whose data is right. */
  readonly confirmed: readonly string[];
  /** Members that have exited because of a disagreement, and were not found to be wrong. They start when the wrong member is gone. */
  readonly blocked: readonly string[];
  /** Members that disagree while no majority shows which of them is right. */
  readonly disputed: readonly string[];
}

export const NO_DAMAGE: DataVerdict = { damaged: new Map(), confirmed: [], blocked: [], disputed: [] };

/** The alarm CORRUPT does not show who is wrong either: a corrupt leader raises it for a follower (etcd, etcdserver/corrupt.go). */
const isDisagreement = ({ kind }: Report): boolean => kind === 'disagreement' || kind === 'different';

export const needsComparison = (reports: ReadonlyMap<string, Report>): boolean =>
  [...reports.values()].some(isDisagreement);

/**
 * Decides which members are damaged. Pure.
 * @param reports by node
 * @param copies the data of all members if `needsComparison`, otherwise none
 */
export function judgeMembers(reports: ReadonlyMap<string, Report>, copies: readonly Copy[]): DataVerdict {
  const nameOf = ({ member = '' }: Copy) => member;
  const damaged = new Map<string, Damage>();
  for (const copy of copies)
    if (copy.data.kind === 'damaged') damaged.set(nameOf(copy), { kind: 'database', evidence: copy.data.why });
  const minority = findMinority(copies);
  for (const [copy, { revision, members }] of minority)
    damaged.set(nameOf(copy), { kind: 'different', evidence: `${listed(members, 5)} agree at revision ${revision}` });
  const others = copies.filter(isIntact).filter((copy) => !minority.has(copy));
  const disputed = others.filter((copy) => others.some((other) => differ(copy, other))).map(nameOf);
  // if the difference was not found, it has been compacted, or is in a member that could not be read
  const isExplained = damaged.size > 0 || disputed.length > 0;
  for (const [name, report] of reports) {
    if (report.kind === 'disagreement' || (report.kind === 'different' && isExplained)) continue;
    const isUnsure = copies.some(({ member, data }) => member !== name && data.kind === 'unreadable');
    if (report.kind === 'different' && isUnsure) disputed.push(name);
    else damaged.set(name, report);
  }
  const isCleared = (name: string) => !damaged.has(name) && !disputed.includes(name);
  const exited = [...reports].filter(([, { kind }]) => kind === 'disagreement').map(([name]) => name);
  return { damaged, confirmed: others.map(nameOf).filter(isCleared), blocked: exited.filter(isCleared), disputed };
}

/** Whether the undamaged members have a quorum now. */
export function haveQuorumWithout(damaged: Pick<DamagedMembers, 'has'>, members: readonly EtcdMemberView[]): boolean {
  const voters = members.filter(({ voter }) => voter);
  const sound = voters.filter(({ healthy, endpointNode = '' }) => healthy && !damaged.has(endpointNode));
  return sound.length >= quorumOf(voters.length);
}

/**
 * Whether the damaged members can be replaced: the others have a quorum, or will have one as soon as the wrong members are gone.
 * @param nodes the number of control-plane nodes, for a cluster in which no member returns the member list
 */
export function canRebuild(
  { damaged, confirmed, disputed }: DataVerdict,
  members: readonly EtcdMemberView[],
  nodes: number,
): boolean {
  if (disputed.length) return false;
  if (!members.length) return confirmed.length >= quorumOf(nodes);
  const isRight = ({ healthy, endpointNode = '' }: EtcdMemberView) => healthy || confirmed.includes(endpointNode);
  return haveQuorumWithout(
    damaged,
    members.map((member) => ({ ...member, healthy: isRight(member) })),
  );
}
