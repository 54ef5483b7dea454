/** Decides which etcd members have damaged data, and whether the other members can rebuild them. */

import { listed } from '../../../util/text.ts';
import { type EtcdMemberView, quorumOf } from '../quorum.ts';
import { areComparable, type Copy, differ, findMinority, type IntactData, isIntact } from './compare.ts';
import type { Damage, DamagedMembers, Report } from './damage.ts';

/** What the reports of the members and the comparison of their data have shown. */
export interface DataVerdict {
  readonly damaged: DamagedMembers;
  /** Members that were compared, and whose data is right. */
  readonly confirmed: readonly string[];
  /** Members that have exited or have the alarm because of a disagreement, and were not found to be wrong. */
  readonly blocked: readonly string[];
  /** Members that disagree while no majority shows which of them is right, or whose alarm cannot be checked. */
  readonly disputed: readonly string[];
}

export const NO_DAMAGE: DataVerdict = { damaged: new Map(), confirmed: [], blocked: [], disputed: [] };

/**
 * Whether a report shows only that members differ, but not which one is wrong. That includes the alarm CORRUPT (`different`):
 * a corrupt leader raises it for a healthy follower (etcd, etcdserver/corrupt.go).
 */
export const isDisagreement = ({ kind }: Report): boolean => kind === 'disagreement' || kind === 'different';

export const needsComparison = (reports: ReadonlyMap<string, Report>): boolean =>
  [...reports.values()].some(isDisagreement);

/**
 * Decides which members are damaged. Pure.
 * @param reports by node
 * @param copies the data of all members if `needsComparison`, otherwise none
 * @param isOneGone a node has lost its data, which may have caused the disagreement
 */
export function judgeMembers(
  reports: ReadonlyMap<string, Report>,
  copies: readonly Copy[],
  isOneGone: boolean,
): DataVerdict {
  const { damaged, disputed, remaining, agreeing } = compareCopies(copies);

  // A CORRUPT alarm (`different`) may name the wrong member. It is ignored if something else explains it: a damaged or disputed
  // copy, or a node that has lost its data. Otherwise its member counts as damaged, although the comparison has found nothing:
  // the differing revision may have been compacted since.
  const isExplained = damaged.size > 0 || disputed.length > 0 || isOneGone;
  for (const [name, report] of reports) {
    const blamesNoMember = report.kind === 'disagreement' || (report.kind === 'different' && isExplained);
    if (blamesNoMember) continue;
    if (mayBeFalseAlarm(report, name, copies)) disputed.push(name);
    else damaged.set(name, report);
  }

  for (const copy of remaining) {
    const report = reports.get(nameOf(copy));
    if (report?.kind === 'disagreement' && isLeftBehindByQuorum(copy, agreeing, copies.length))
      damaged.set(nameOf(copy), { ...report, kind: 'different' });
  }

  const isCleared = (name: string) => !damaged.has(name) && !disputed.includes(name);
  const confirmed = agreeing.map(nameOf).filter(isCleared);
  const blocked = [...reports.keys()].filter(isCleared);
  return { damaged, confirmed, blocked, disputed };
}

const nameOf = ({ member = '' }: Copy) => member;

/** What the data shows without the reports. `remaining` are the intact copies that no majority contradicts. */
function compareCopies(copies: readonly Copy[]) {
  const damaged = new Map<string, Damage>();
  for (const copy of copies)
    if (copy.data.kind === 'damaged') damaged.set(nameOf(copy), { kind: 'database', evidence: copy.data.why });

  const minority = findMinority(copies);
  for (const [copy, { revision, members }] of minority)
    damaged.set(nameOf(copy), { kind: 'different', evidence: `${listed(members, 5)} agree at revision ${revision}` });

  const remaining = copies.filter(isIntact).filter((copy) => !minority.has(copy));
  const disputed = remaining.filter((copy) => remaining.some((other) => differ(copy, other))).map(nameOf);
  const wasCompared = (copy: Copy<IntactData>) =>
    remaining.some((other) => other !== copy && areComparable(copy, other));
  const agreeing = remaining.filter((copy) => !disputed.includes(nameOf(copy)) && wasCompared(copy));
  return { damaged, disputed, remaining, agreeing };
}

/** Whether a CORRUPT alarm cannot be trusted, because another member could not be read and may be the wrong one. */
function mayBeFalseAlarm(report: Report, name: string, copies: readonly Copy[]): boolean {
  return (
    report.kind === 'different' && copies.some(({ member, data }) => member !== name && data.kind === 'unreadable')
  );
}

/**
 * Whether a quorum of agreeing members has moved on without this copy. Once they have compacted its revision, neither this check nor
 * etcd's own can compare it, so its earlier disagreement counts as damage.
 */
function isLeftBehindByQuorum(copy: Copy<IntactData>, agreeing: readonly Copy<IntactData>[], members: number): boolean {
  const newer = agreeing.filter(({ data }) => data.revision > copy.data.revision);
  return !agreeing.includes(copy) && newer.length >= quorumOf(members);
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
  const afterwards = members.map((member) => ({ ...member, healthy: isRight(member) }));
  return haveQuorumWithout(damaged, afterwards);
}
