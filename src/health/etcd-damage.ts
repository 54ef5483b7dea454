import { oneLine } from '../util/text.ts';
import type { ManagedNode } from './managed-node.ts';
import { lastMessage } from './pods/problems.ts';
import type { EtcdMemberView } from './quorum.ts';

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

/** Node name → the damage of its member. */
export type DamagedMembers = ReadonlyMap<string, Damage>;

export const damageText = ({ kind, evidence }: Damage): string => `${DAMAGE_TEXTS[kind]} (${evidence})`;

/** The words with which etcd 3.4 to 3.6, bbolt and raft end because of their data (test/recorded/etcd-*.txt). */
const FATAL_WORDS: readonly (readonly [Damage['kind'], RegExp])[] = [
  ['outdated', /tocommit\(\d+\) is out of range/],
  ['different', /found data inconsistency with peers/],
  [
    'log',
    /\bwal(?:pb)?: (?:crc mismatch|file |snapshot |slice |conflicting|max entry)|max entry size limit|(?:read|repair) (?:wal|WAL)|cannot use none as id|unexpected block type|state\.commit \d+ is out of range|has already been bootstrapped|\bproto: |unexpected EOF/,
  ],
  [
    'database',
    /invalid database|checksum error|file size too small|freepages: |invalid freelist|Page expected to be|invalid page type|recover(?:ing)? (?:v3 )?backend from snapshot|database file \(.*\) (?:does not match|of the backend is missing)|failed to unmarshal mvccpb|cannot unmarshal event/,
  ],
];

/** Problems of the machine, with which the data may be intact. */
const OF_MACHINE =
  /no space left|quota exceeded|permission denied|not permitted|read-only file system|input\/output error|allocate memory|out of memory|too many open files|already locked/i;

/** Finds damage in the output of the node script's verb `damage`. Any other reason for a crash does not count. */
export function damageIn(records: (word: string) => readonly (readonly string[])[]): Damage | undefined {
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

/**
 * Finds the members whose data is damaged. That needs evidence: a member that is only slow or unreachable is left out.
 * @param members the member list of etcd; empty if no member returns it
 * @throws BootstrapError if a node cannot be read
 */
export async function findDamage(
  nodes: readonly Pick<ManagedNode, 'name' | 'node' | 'agent'>[],
  members: readonly EtcdMemberView[],
): Promise<DamagedMembers> {
  const found = nodes.map(async ({ name, node, agent }): Promise<readonly (readonly [string, Damage])[]> => {
    const member = members.find(({ endpointNode }) => endpointNode === name);
    if (member?.alarms.includes(CORRUPT)) return [[name, { kind: 'different', evidence: `alarm ${CORRUPT}` }]];
    const damage = member?.version === undefined ? damageIn(await agent.damage(node.etcd.dataDir)) : undefined;
    return damage ? [[name, damage]] : [];
  });
  return new Map((await Promise.all(found)).flat());
}

/** Whether the undamaged members have a quorum now, so that the damaged ones can be replaced. */
export function haveQuorumWithout(damaged: Pick<DamagedMembers, 'has'>, members: readonly EtcdMemberView[]): boolean {
  const voters = members.filter(({ voter }) => voter);
  const sound = voters.filter(({ healthy, endpointNode = '' }) => healthy && !damaged.has(endpointNode));
  return sound.length > voters.length / 2;
}
