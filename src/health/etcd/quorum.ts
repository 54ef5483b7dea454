/**
 * Combines the reports of the etcd members (`etcd-report.ts`) into one view, and decides whether a member may be stopped, added or
 * removed without risking the quorum.
 */

import type { EtcdAlarm, EtcdMember } from '../../clients/etcd-client.ts';
import { minorsBetween, type Release, releaseOf } from '../../kubernetes/versions/version.ts';
import { inOrderOf } from '../../util/order.ts';
import type { MemberReport } from './etcd-report.ts';

/** An etcd member according to the cluster and to its own status. */
export interface EtcdMemberView extends Omit<EtcdMember, 'isLearner'> {
  /** It counts for the quorum; learners do not. */
  readonly voter: boolean;
  readonly learner: boolean;
  readonly leader: boolean;
  /** It responds, has a leader and, unless it is a learner, serves reads through the quorum. */
  readonly healthy: boolean;
  /**
   * It is certainly not part of a quorum: no process listens there, or it reports that it has no leader. A member that is
   * neither healthy nor out may be healthy but unreachable for us.
   */
  readonly out: boolean;
  readonly problem: string | undefined;
  readonly alarms: readonly string[];
  /** The node on which it runs, or is expected to run. */
  readonly endpointNode: string | undefined;
  /** Number of entries between the newest one of all members and the last one that this member has applied. */
  readonly lag: number | undefined;
  /** See `EndpointStatus`; undefined if it did not respond. */
  readonly dbSize: number | undefined;
  readonly dbSizeInUse: number | undefined;
  readonly dbSizeQuota: number | undefined;
  readonly version: string | undefined;
  readonly storageVersion: string | undefined;
  readonly isDowngrading: boolean;
}

export interface EtcdView {
  /** In the order of the cluster file; empty if no member could report the list. */
  readonly members: readonly EtcdMemberView[];
  /** Healthy voting members needed for a quorum; 0 if the members are unknown. */
  readonly needed: number;
  readonly healthyVoters: number;
  /** Name of the leader, if it has a quorum. */
  readonly leader: string | undefined;
  /** A message for each fact on which the members disagree: the cluster ID, the member list, the leader or the term. */
  readonly disagreements: readonly string[];
  /** Nodes on which no etcd listens. */
  readonly deadNodes: readonly string[];
  /** Nodes on which a request to etcd timed out. */
  readonly slowNodes: readonly string[];
  /** etcd keeps the alarms of removed members, and accepts no writes while they are active. */
  readonly orphanedAlarms?: readonly EtcdAlarm[];
}

/** Number of healthy members needed for writes. */
export function quorumOf(members: number): number {
  return Math.floor(members / 2) + 1;
}

/** @param reports in the order of the cluster file. The members get the same order; those without a report come last. */
export function etcdView(reports: readonly MemberReport[]): EtcdView {
  const best = mostReliableReport(reports);
  const list = best?.members ?? [];
  const views = inOrderOf(
    reports.map(({ node }) => node),
    list.map((member) => memberView(member, reports)),
    ({ endpointNode, name }) => endpointNode ?? name,
  );

  const voters = views.filter(({ voter }) => voter);
  const needed = list.length ? quorumOf(voters.length) : 0;
  const healthyVoters = voters.filter(({ healthy }) => healthy).length;
  const hasQuorum = needed > 0 && healthyVoters >= needed;
  const leader = hasQuorum ? list.find(({ id }) => id === best?.status?.leaderId)?.name : undefined;

  return {
    members: views.map((view) => ({ ...view, leader: leader !== undefined && view.name === leader && view.voter })),
    needed,
    healthyVoters,
    leader,
    disagreements: disagreementsOf(reports, list),
    deadNodes: reports.filter(({ isDead }) => isDead).map(({ node }) => node),
    slowNodes: reports.filter(({ timedOut }) => timedOut).map(({ node }) => node),
    // an alarm with the ID 0 applies to all members
    orphanedAlarms: (best?.alarms ?? []).filter(
      ({ memberId }) => memberId !== '0' && list.every(({ id }) => id !== memberId),
    ),
  };
}

/** The most reliable report about the members: one with a quorum, then the most up-to-date one. */
function mostReliableReport(reports: readonly MemberReport[]): MemberReport | undefined {
  const term = ({ status }: MemberReport) => status?.raftTerm ?? 0;
  const index = ({ status }: MemberReport) => status?.raftIndex ?? 0;
  const known = reports.filter(({ members }) => members?.length);
  return known.sort((a, b) => Number(b.serves) - Number(a.serves) || term(b) - term(a) || index(b) - index(a))[0];
}

/** By ID, or by name if a member does not report its ID. */
function reportOf(member: EtcdMember, reports: readonly MemberReport[]): MemberReport | undefined {
  return (
    reports.find(({ status }) => status?.memberId === member.id) ??
    reports.find((report) => !report.status && member.name !== '' && report.member === member.name)
  );
}

function memberView(member: EtcdMember, reports: readonly MemberReport[]): Omit<EtcdMemberView, 'leader'> {
  const highest = Math.max(0, ...reports.map(({ status }) => status?.raftIndex ?? 0));
  const report = reportOf(member, reports);
  const status = report?.status;
  // a member without a leader reports the leader ID 0
  const follows = status !== undefined && status.leaderId !== '0';
  // an alarm with the ID 0 applies to all: the members differ, and none of them has a majority (etcd, etcdserver/corrupt.go)
  const alarms = reports.flatMap((one) => one.alarms.filter(({ memberId }) => [member.id, '0'].includes(memberId)));

  return {
    name: member.name,
    id: member.id,
    voter: !member.isLearner,
    learner: member.isLearner,
    healthy: follows && (member.isLearner || report?.serves === true),
    // a member has no name until its first start
    out: member.name === '' || report?.isDead === true || (status !== undefined && !follows),
    lag: status && Math.max(0, highest - status.raftAppliedIndex),
    dbSize: status?.dbSize,
    dbSizeInUse: status?.dbSizeInUse,
    dbSizeQuota: status?.dbSizeQuota,
    version: status?.version,
    storageVersion: status?.storageVersion,
    isDowngrading: status?.isDowngrading === true,
    alarms: [...new Set(alarms.map(({ alarm }) => alarm))],
    endpointNode: report?.node,
    problem: problemOf(member, report),
    peerUrls: member.peerUrls,
    clientUrls: member.clientUrls,
  };
}

function problemOf(member: EtcdMember, report: MemberReport | undefined): string | undefined {
  if (member.name === '') return 'it has never started';
  return report ? report.problem : 'it was not checked';
}

function disagreementsOf(reports: readonly MemberReport[], list: readonly EtcdMember[]): readonly string[] {
  const names = new Map(list.map(({ id, name }) => [id, name]));
  const leaderName = (id: string) => (id === '0' ? 'none' : (names.get(id) ?? `the unknown member ${id}`));
  const membersText = (members: readonly EtcdMember[]) => {
    const order = reports.map(({ member }) => member);
    const byId = members.toSorted((a, b) => (a.id < b.id ? -1 : 1));
    return inOrderOf(order, byId, ({ name }) => name)
      .map(({ id, name, isLearner }) => `${name || id}${isLearner ? ' (learner)' : ''}`)
      .join(' ');
  };

  const answering = reports.flatMap(({ node, status, members }) => (status ? [{ node, status, members }] : []));
  const differ = (what: string, textOf: (report: (typeof answering)[number]) => string | undefined) => {
    const reported = answering
      .map((report) => [report.node, textOf(report)])
      .filter(([, value]) => value !== undefined);
    const texts = reported.map(([node, value]) => `${node} reports ${value}`);
    const isSame = new Set(reported.map(([, value]) => value)).size < 2;
    return isSame ? [] : [`the etcd members disagree on ${what}: ${texts.join(', ')}`];
  };

  const outsiders = answering.filter(({ status }) => list.length && !names.has(status.memberId));
  return [
    ...differ('the cluster ID', ({ status }) => status.clusterId),
    ...differ('the leader', ({ status }) => leaderName(status.leaderId)),
    ...differ('the term', ({ status }) => String(status.raftTerm)),
    ...differ('the list of members', ({ members }) => members && membersText(members)),
    ...outsiders.map(({ node }) => `the etcd on ${node} is not a member of the cluster`),
  ];
}

/**
 * Maximum number of entries that a member may be behind. A member that lags must catch up before it is useful. etcd accepts no
 * writes while it is 5000 behind (server/etcdserver/v3_server.go, maxGapBetweenApplyAndCommitIndex), and then needs a complete
 * snapshot (DefaultSnapshotCatchUpEntries). Members are not queried at exactly the same time, so a busy cluster with some
 * thousand entries per second always shows a lag of some hundred.
 */
export const MAX_LAG_ENTRIES = 1000;

/** The alarm of a database that has reached its quota. */
export const NO_SPACE = 'NOSPACE';

/** Hides the alarm NOSPACE, for a step that resolves it. This alarm does not affect the quorum. */
export const withoutNoSpace = (view: EtcdView): EtcdView => ({
  ...view,
  members: view.members.map((each) => ({ ...each, alarms: each.alarms.filter((alarm) => alarm !== NO_SPACE) })),
});

const NO_LEADER = 'etcd has no leader with a quorum';

interface StopOptions {
  readonly maxLag?: number;
  /**
   * With one or two voting members, writes stop while a member is down. True = accept this; all other conditions still
   * apply.
   */
  readonly acceptOutage?: boolean;
}

/**
 * The reasons against stopping the etcd member of a node now; empty if it can be stopped.
 *
 * A healthy member can be stopped if everything else is healthy, because it uses up the fault tolerance for a while. An
 * unhealthy one can be stopped if no quorum depends on it: there are enough other healthy voting members, or it is certainly
 * not part of a quorum. Members that could not be checked count as possibly healthy.
 * @param name of the node or of the member
 */
export function reasonsNotToStop(view: EtcdView, name: string, options: StopOptions = {}): readonly string[] {
  const member =
    view.members.find(({ endpointNode }) => endpointNode === name) ?? view.members.find((m) => m.name === name);
  if (!view.members.length) return ['no etcd member reports the list of members, so the quorum is unknown'];
  // The node has no member. That is only safe if no etcd listens there: otherwise an unidentified process might be a member.
  if (!member) return view.deadNodes.includes(name) ? [] : [`no etcd member is known to run on ${name}`];
  return member.healthy ? reasonsNotToStopHealthy(view, member, options) : reasonsNotToStopUnhealthy(view, member);
}

function reasonsNotToStopHealthy(
  view: EtcdView,
  member: EtcdMemberView,
  { maxLag = MAX_LAG_ENTRIES, acceptOutage = false }: StopOptions,
): readonly string[] {
  const { members, needed } = view;
  const voters = members.filter(({ voter }) => voter);
  const others = voters.filter((one) => one.id !== member.id);
  const left = others.filter(({ healthy }) => healthy).length;
  const isOutageMeant = acceptOutage && voters.length < 3;
  const losesQuorum = left < needed && !isOutageMeant;

  const reasons = [
    ...unhealthyVoters(others),
    ...unfinishedLearners(members),
    ...laggingMembers(members, maxLag),
    ...activeAlarms(members),
    ...missingLeader(view),
    ...view.disagreements,
  ];
  if (losesQuorum)
    reasons.push(`without ${memberLabel(member)} there are ${left} healthy members, but ${needed} are needed`);
  return reasons;
}

function reasonsNotToStopUnhealthy({ members, needed }: EtcdView, member: EtcdMemberView): readonly string[] {
  if (member.out) return [];

  const voters = members.filter(({ voter }) => voter);
  const left = voters.filter(({ healthy }) => healthy).length;
  const possiblyHealthy = voters.filter(({ healthy, out }) => healthy || !out).length;
  const hasQuorumWithoutIt = left >= needed;
  const isQuorumLostAnyway = possiblyHealthy < needed;
  if (hasQuorumWithoutIt || isQuorumLostAnyway) return [];

  return [
    `${unhealthyReason(member)}; it may still be part of the quorum, because only ${left} of ${needed} needed members are known to be healthy`,
  ];
}

/**
 * The reasons against adding a member now; empty if one can be added. Dead members must be removed first, because an additional
 * member would reduce the fault tolerance further.
 * @param peerUrls of the new member: an earlier run may have added it
 */
export function reasonsNotToAdd(view: EtcdView, peerUrls: readonly string[]): readonly string[] {
  const others = view.members.filter((one) => !one.peerUrls.some((url) => peerUrls.includes(url)));
  return [...unhealthyVoters(others), ...unfinishedLearners(others), ...missingLeader(view), ...view.disagreements];
}

/**
 * The reasons against removing a member permanently; empty if it can be removed.
 * @param id in decimal
 */
export function reasonsNotToRemove(view: EtcdView, id: string): readonly string[] {
  const voters = view.members.filter((one) => one.voter && one.id !== id);
  const up = voters.filter(({ healthy }) => healthy).length;
  const needed = quorumOf(voters.length);

  const reasons = missingLeader(view);
  if (up < needed)
    reasons.push(`only ${up} of the ${voters.length} other members are healthy, but ${needed} are needed`);
  return reasons;
}

const unhealthyVoters = (members: readonly EtcdMemberView[]) =>
  members.filter(({ voter, healthy }) => voter && !healthy).map(unhealthyReason);

const unfinishedLearners = (members: readonly EtcdMemberView[]) =>
  members.filter(({ learner }) => learner).map((one) => `${memberLabel(one)} is still a learner`);

const laggingMembers = (members: readonly EtcdMemberView[], maxLag: number) =>
  members
    .filter(({ lag }) => lag !== undefined && lag > maxLag)
    .map((one) => `${memberLabel(one)} is ${one.lag} entries behind (maximum: ${maxLag})`);

const activeAlarms = (members: readonly EtcdMemberView[]) =>
  members.flatMap((one) => one.alarms.map((alarm) => `${memberLabel(one)} has raised the alarm ${alarm}`));

const missingLeader = ({ leader }: EtcdView): string[] => (leader === undefined ? [NO_LEADER] : []);

function memberLabel({ name, peerUrls, id }: EtcdMemberView): string {
  return `etcd member ${name || peerUrls[0] || id}`;
}

function unhealthyReason(member: EtcdMemberView): string {
  return `${memberLabel(member)} is not healthy${member.problem ? `: ${member.problem}` : ''}`;
}

/**
 * The version at which the etcd cluster works, if some member runs a newer minor version: during a downgrade, or in the middle
 * of an upgrade. It is taken from the storage versions of the members. Members of that minor version still start; older ones
 * panic (etcd, server/etcdserver/version: downgrade.go, monitor.go).
 * Undefined if the versions of the members are enough to know it.
 */
export function etcdClusterVersion({ members }: EtcdView): Release | undefined {
  const isDowngrading = members.some((member) => member.isDowngrading);
  // when all members are newer, the cluster version follows within seconds
  if (!isDowngrading && members.every(({ version }) => version !== undefined)) return undefined;

  const [newest] = members.flatMap(({ storageVersion = '' }) => releaseOf(storageVersion) ?? []).sort(minorsBetween);
  const isOlderThan = (release: Release) => newest !== undefined && minorsBetween(newest, release) > 0;
  return members.flatMap(({ version = '' }) => releaseOf(version) ?? []).some(isOlderThan) ? newest : undefined;
}
