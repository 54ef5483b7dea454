/** The summary and the findings of `status` about the etcd cluster: its quorum, its members and the size of its databases. */

import { argValue } from '../../../render/manifests/flag-use.ts';
import { DEFAULT_QUOTA } from '../../../rules/etcd.ts';
import { oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { type EtcdMemberView, etcdView, quorumOf } from '../../etcd/quorum.ts';
import { isReached } from '../../state/node-state.ts';
import type { ClusterObservation, EtcdObservation } from './observe.ts';
import type { EtcdStatus, MemberStatus } from './status.ts';

/** The members, and how many of them may fail. Undefined with an external etcd. */
export function etcdStatus({ etcd, members, nodes }: ClusterObservation): EtcdStatus | undefined {
  if (etcd.kind === 'external' || etcd.kind === 'none') return undefined;

  // If no member has responded, the view is empty. The etcd pods may then still show how many members are ready.
  const view = etcd.kind === 'seen' ? etcd.view : etcdView([]);
  const unreached = new Set(nodes.filter(({ contact }) => contact.kind === 'unreachable').map(({ node }) => node));
  const voting = view.members.filter(({ voter }) => voter);
  const voters = etcd.kind === 'seen' ? voting.length : members.length;
  const healthyVoters = etcd.kind === 'pods' ? etcd.ready.length : view.healthyVoters;
  const needed = quorumOf(voters);
  const spare = healthyVoters - needed;
  // a member that could not be asked is not known to be unhealthy: its node is unreachable, or it did not respond through the API
  const isUnknown = ({ name, healthy, version }: EtcdMemberView) =>
    isThroughApi(etcd) ? version === undefined : !healthy && unreached.has(name);

  return {
    members: view.members.map((member) => memberStatus(member, members)),
    voters,
    healthyVoters,
    unknownVoters: voting.filter(isUnknown).length,
    needed,
    // The pods of a lost machine stay ready for about a minute, so pods cannot prove that another member may fail.
    spare: etcd.kind === 'pods' && spare > 0 ? undefined : spare,
    leader: view.leader && oneLine(view.leader, 60),
    disagreements: view.disagreements.map((each) => oneLine(each)),
    silent: etcd.kind === 'silent' ? oneLine(etcd.why) : undefined,
  };
}

const isThroughApi = (etcd: EtcdObservation): boolean => etcd.kind === 'seen' && etcd.isThroughApi === true;

function memberStatus(member: EtcdMemberView, nodes: readonly string[]): MemberStatus {
  return {
    ...member,
    name: oneLine(member.name, 60),
    id: oneLine(member.id, 40),
    alarms: member.alarms.map((alarm) => oneLine(alarm, 40)),
    foreign: !nodes.includes(member.name),
  };
}

const OF_ETCD = { component: 'etcd' };

/** Findings about etcd as a whole, and about the size of its databases; an unhealthy member is a finding of its node. */
export function etcdFindings(etcd: EtcdStatus, observed: ClusterObservation): readonly Finding[] {
  // A member is `foreign` if no node of the cluster file has its name. While a node is replaced, its new learner has no name
  // until the machine starts, so it is not reported.
  const isNodeDown = observed.findings?.some(({ cause }) => cause === 'node-down');
  const unknown = etcd.members
    .filter(({ foreign, learner }) => foreign && !(learner && isNodeDown))
    .map(({ name, id }) => finding('warning', 'member-unknown', { name, id }, OF_ETCD));

  const quorum = quorumFinding(etcd, observed);
  const orphaned = observed.etcd.kind === 'seen' ? (observed.etcd.view.orphanedAlarms ?? []) : [];
  return [
    ...(quorum ? [{ ...quorum, ...OF_ETCD }] : sizeFindings(etcd, observed)),
    ...orphaned.map(({ alarm }) => finding('error', 'alarm-orphaned', { alarm: oneLine(alarm, 40) }, OF_ETCD)),
    ...unknown,
  ];
}

function quorumFinding(etcd: EtcdStatus, observed: ClusterObservation): Finding | undefined {
  const { healthyVoters, unknownVoters, voters, needed, members, disagreements } = etcd;
  if (observed.etcd.kind === 'silent') {
    const evidence = { why: etcd.silent ?? '', isSlow: Boolean(observed.etcd.slow?.size) };
    return observed.nodes.some(isReached) && voters > 1 ? finding('error', 'etcd-silent', evidence) : undefined;
  }

  const hasTooFewVoters = voters > 1 && healthyVoters + unknownVoters < needed;
  if (hasTooFewVoters) return missingVotersFinding(etcd, observed.etcd);

  // with pods as the only source, the leader is unknown
  const lacksLeader = members.length > 0 && etcd.leader === undefined && healthyVoters >= needed;
  if (lacksLeader) return finding('error', 'no-leader', undefined);
  return disagreements.length ? finding('warning', 'members-disagree', { disagreements }) : undefined;
}

function missingVotersFinding({ members, healthyVoters, voters, needed }: EtcdStatus, etcd: EtcdObservation): Finding {
  const serving = members.filter(({ healthy, learner }) => healthy && !learner).map(({ name }) => name);
  if (!serving.length) return finding('error', 'no-quorum', { healthy: healthyVoters, voters, needed });

  // A member that serves requests proves a quorum, so the other members must be running somewhere. This must not be reported as a
  // lost quorum: a recovery would then create a second cluster.
  const slow = etcd.kind === 'seen' ? etcd.view.slowNodes : [];
  const isSlow = members.every(({ name, healthy }) => healthy || slow.includes(name));
  return finding('error', 'members-moved', { serving, voters, isSlow });
}

/** The part of the quota at which there is a warning. */
const NEAR_QUOTA = 0.8;

/** Limits for advising a defragmentation, as in OpenShift. The file never shrinks automatically, and is read completely at startup. */
const FRAGMENTED_MIN_BYTES = 100 * 1024 ** 2;
const FRAGMENTED_FREE_PART = 0.45;

function sizeFindings({ members }: EtcdStatus, { cluster, etcd }: ClusterObservation): readonly Finding[] {
  // Through the API, the flags of etcd are unknown, so the default quota cannot be assumed. 0 skips the check.
  const defaultQuota = isThroughApi(etcd) ? 0 : DEFAULT_QUOTA;
  const databases = members.map(({ name, endpointNode, alarms, dbSize = 0, dbSizeInUse = dbSize, dbSizeQuota }) => {
    const node = cluster?.controlPlaneNodes.find((each) => each.name === endpointNode);
    const configured = Number(node && argValue(node.etcd.extraArgs, 'quota-backend-bytes'));
    // etcd reports its quota from 3.6 on; a negative one disables it
    const quota = dbSizeQuota || configured || defaultQuota;
    return {
      name,
      node: endpointNode ?? name,
      bytes: dbSize,
      bytesInUse: dbSizeInUse,
      quota,
      hasAlarm: alarms.length > 0,
    };
  });
  if (databases.some(({ hasAlarm }) => hasAlarm)) return [];

  const near = databases.filter(({ bytes, quota }) => quota > 0 && bytes > NEAR_QUOTA * quota);
  if (near.length)
    return near.map(({ node, ...database }) => finding('warning', 'quota-near', database, { node, ...OF_ETCD }));

  const fragmented = databases.filter(
    ({ bytes, bytesInUse }) => bytes > FRAGMENTED_MIN_BYTES && bytes - bytesInUse > FRAGMENTED_FREE_PART * bytes,
  );
  return fragmented.length ? [finding('warning', 'fragmented', { members: fragmented }, OF_ETCD)] : [];
}
