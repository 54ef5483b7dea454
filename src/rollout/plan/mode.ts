import { quorumOf } from '../../health/etcd/quorum.ts';
import { hasRestored } from '../../machines/node-facts.ts';
import { BY as BY_USER_DATA } from '../../output/user-data/seal.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { slowHint } from '../../util/timeouts.ts';
import { changesOtherThanRenewal, renewFirstError, stillExpiredError } from './expired.ts';
import type { PlanInput } from './make-plan.ts';
import { type EtcdSeen, isFirstBootInProgress, type NodeSituation, type Situation } from './order.ts';
import type { Mode, NodePlan } from './types.ts';

/**
 * Chooses the `Mode` (`types.ts`) of a rollout from the state of etcd: one node at a time, or all together. It rejects
 * the states in which either could lose data.
 */

/** A cluster whose etcd members run on its control-plane nodes. */
interface WithLocalEtcd extends Situation {
  readonly etcd: EtcdSeen;
}

/**
 * Decides how the nodes are updated. The first rule that applies decides.
 * @param plans of the nodes that are updated
 * @param options.joining nodes whose etcd member has not joined yet
 * @param options.createsNewEtcd a new etcd cluster may be created if the data is lost on all nodes
 * @throws BootstrapError `refused` if a node of a running cluster is new or has lost its etcd data, or if certificates have
 *   expired and the plan contains other changes
 */
export function modeOf(
  situation: Situation,
  plans: readonly NodePlan[],
  { joining, createsNewEtcd }: Pick<PlanInput, 'joining' | 'createsNewEtcd'> = {},
): Mode {
  const { nodes, etcd } = situation;
  if (!etcd) return modeWithExternalEtcd(situation);

  const cluster = { ...situation, etcd };
  rejectIfRestoring(namesOf(nodes.filter(({ facts }) => hasRestored(facts))));

  // a new cluster
  if (!nodes.some(hasData)) {
    if (!createsNewEtcd) rejectIfEtcdHasRun(nodes);
    return 'first-boot';
  }
  if (awaitsSnapshot(cluster) || wasFirstBootInterrupted(cluster)) return 'first-boot';

  // an existing cluster
  rejectEmptyMembers(cluster, joining);
  if (haveOldMembersQuorum(cluster)) return modeWithOldMembers(cluster, plans);
  if (quorumNeedsExpiredMembers(cluster)) return modeWithExpiredMembers(cluster, plans);
  return modeByResponses(cluster, plans);
}

function modeWithExternalEtcd({ nodes, readyApis }: Situation): Mode {
  if (readyApis.size) return 'rolling';
  return nodes.some(hasRevision) ? 'cold-start' : 'first-boot';
}

function modeWithExpiredMembers(cluster: WithLocalEtcd, plans: readonly NodePlan[]): Mode {
  const expired = cluster.nodes.filter(hasExpiredMember);
  if (expired.some(wouldStayExpired)) throw stillExpiredError(expired);

  const otherChanges = plans.flatMap(changesOtherThanRenewal);
  if (!otherChanges.length) return 'renewal';

  // etcd must restart to read its CA, and until all members have, none accepts a connection from another
  if (expired.every(hasExpiredEtcdCa)) return 'cold-start';
  if (!areAllMembersDead(cluster)) throw renewFirstError(expired, otherChanges);
  return modeByResponses(cluster, plans);
}

/** "Old" members have certificates of a CA that a rotation has removed, as after a machine was reverted to a disk snapshot. */
const oldMembers = ({ nodes, etcd }: WithLocalEtcd) =>
  namesOf(nodes.filter(hasData)).filter((node) => etcd.old?.has(node));

/** Fewer old members are updated one at a time, like any unhealthy node. */
const haveOldMembersQuorum = (cluster: WithLocalEtcd): boolean =>
  oldMembers(cluster).length >= quorumOf(cluster.nodes.length);

/** A member with the current CA cannot connect to one with a removed CA, so all of them restart together. */
function modeWithOldMembers(cluster: WithLocalEtcd, plans: readonly NodePlan[]): Mode {
  const old = oldMembers(cluster);
  const cause = `etcd on ${old.join(', ')} has certificates from before a rotation of its CA`;

  // the old members have continued their own log, which must never meet the other one
  const others = namesOf(cluster.nodes).filter((node) => !old.includes(node));
  if (others.length) {
    const reset = `bootstrap reset ${old.map((node) => `--node ${node}`).join(' ')} --force`;
    throw new BootstrapError('refused', `${cause}, and may have other data than ${others.join(', ')}`, {
      hint: `to keep the data of ${others.join(', ')}, run ${suggest(reset)}, and then ${suggest('bootstrap recover')}. To keep the older data, revert the other control-plane machines too, and run ${suggest('bootstrap apply')}`,
    });
  }

  const isUpdated = (name: string) =>
    plans.some(({ node, pods }) => node === name && pods.some(({ pod }) => pod === 'etcd'));
  if (old.every(isUpdated)) return 'cold-start';
  throw new BootstrapError('refused', cause, { hint: `run ${suggest('bootstrap apply')} for all control-plane nodes` });
}

/** Members restart together only if they certainly have no quorum to lose. */
function modeByResponses(cluster: WithLocalEtcd, plans: readonly NodePlan[]): Mode {
  if (cluster.etcd.answering.size) return 'rolling';
  if (areAllMembersDead(cluster) || onlyRestartsStuckMembers(cluster, plans)) return 'cold-start';
  // members with new certificates may not have connected to each other yet; checking that restarts nothing
  if (isAllInPlace(cluster.nodes, plans)) return 'renewal';
  throw noResponseError(cluster);
}

const namesOf = (nodes: readonly NodeSituation[]): readonly string[] => nodes.map(({ node }) => node);

const hasData = ({ facts }: NodeSituation): boolean => facts.etcdData.length > 0;
const hasRevision = ({ facts }: NodeSituation): boolean => facts.current !== undefined;
const hasExpiredMember = ({ expired }: NodeSituation): boolean => expired.etcd;
const hasExpiredEtcdCa = ({ expired }: NodeSituation): boolean => expired.authorities?.includes('etcd') === true;
const wouldStayExpired = ({ expired }: NodeSituation): boolean => expired.wanted.length > 0;

function areAllMembersDead({ nodes, etcd }: WithLocalEtcd): boolean {
  return nodes.filter(hasData).every(({ node }) => etcd.dead.has(node));
}

/** `recover` has created these members to restore a snapshot, so their current data does not matter. */
function awaitsSnapshot({ nodes, etcd }: WithLocalEtcd): boolean {
  if (etcd.healthy.size) return false;
  return nodes.filter(hasData).every(({ facts }) => facts.restore?.state === 'awaited');
}

/** No revision was ever confirmed, and there has never been a quorum. */
function wasFirstBootInterrupted(cluster: WithLocalEtcd): boolean {
  const { nodes, etcd } = cluster;
  if (nodes.some(hasRevision) || etcd.healthy.size) return false;

  // running members that bootstrap has not started belong to an existing cluster, and may be electing a leader
  return isFirstBootInProgress(nodes) || areAllMembersDead(cluster);
}

/** If the members with valid certificates have a quorum, the others are repaired one at a time like any unhealthy node. */
function quorumNeedsExpiredMembers({ nodes, etcd }: WithLocalEtcd): boolean {
  const healthy = nodes.filter((each) => etcd.healthy.has(each.node) && !hasExpiredMember(each));
  return nodes.some(hasExpiredMember) && healthy.length < quorumOf(nodes.length);
}

/**
 * A "stuck" member accepts no connection until it is restarted. If all members are stuck or dead, they cannot return one at a
 * time. They may restart together if no node gets a new revision (`recorded`).
 */
function onlyRestartsStuckMembers({ nodes, etcd }: WithLocalEtcd, plans: readonly NodePlan[]): boolean {
  const areDeadOrStuck = nodes.every(({ node }) => etcd.dead.has(node) || etcd.stuck?.has(node));
  const keepsRevisions = plans.every(({ recorded }) => recorded);
  return areDeadOrStuck && keepsRevisions;
}

/** An earlier run has installed all desired files, but not confirmed all of them. No pod needs to be restarted. */
function isAllInPlace(nodes: readonly NodeSituation[], plans: readonly NodePlan[]): boolean {
  const unconfirmed = nodes.filter(hasRevision).filter(({ facts }) => facts.transaction?.state === 'placed');
  if (!unconfirmed.length) return false;

  const hasDesiredFiles = ({ node, facts }: NodeSituation) =>
    plans.some((plan) => plan.node === node && plan.digest === facts.transaction?.digest);
  return unconfirmed.every(hasDesiredFiles) && !plans.flatMap(changesOtherThanRenewal).length;
}

/** Whether `apply` has confirmed the current revision, which requires a healthy etcd member. Revisions from user-data are not checked. */
function wasHealthy({ facts: { current, revisions } }: NodeSituation): boolean {
  const by = revisions.find(({ number }) => number === current)?.by;
  return current !== undefined && by !== BY_USER_DATA;
}

/** Prevents a first boot on nodes that once had a healthy member: their etcd disk may only be unmounted, which looks like an empty one. */
function rejectIfEtcdHasRun(nodes: readonly NodeSituation[]): void {
  const names = namesOf(nodes.filter(wasHealthy));
  if (!names.length) return;

  const message = `etcd has run on ${names.join(', ')}, but no control-plane node has its data any more: a first boot would replace the cluster with an empty one`;
  const hint = `check that the etcd disk is mounted. If the data is lost, ${suggest('bootstrap recover')} restores a snapshot. To start with an empty cluster, remove /var/lib/bootstrap on all control-plane nodes first`;
  throw new BootstrapError('refused', message, { hint });
}

/** @param joining nodes that get a new member, and need no data */
function rejectEmptyMembers(
  { nodes, etcd: { answering }, needsRecovery }: WithLocalEtcd,
  joining: PlanInput['joining'],
): void {
  // an unfinished first boot may not have started all initial members yet: the others wait for them
  if (isFirstBootInProgress(nodes)) return;

  const emptied = namesOf(nodes.filter((each) => !hasData(each) && !joining?.has(each.node)));
  if (!emptied.length) return;

  const others = namesOf(nodes.filter(hasData));
  const has = emptied.length === 1 ? 'has' : 'have';
  const up = answering.size ? `members that respond: ${[...answering].join(', ')}` : 'no member responds';
  const message = `${emptied.join(', ')} ${has} no etcd data, unlike ${others.join(', ')} (${up}): an empty member would not start, or etcd would lose its quorum`;
  const next = needsRecovery
    ? `If the data is lost, run ${suggest('bootstrap recover')}: too few voting members are left for a quorum`
    : `A member can join or be replaced once the others have a quorum: ${suggest('bootstrap status')} shows what prevents that`;
  throw new BootstrapError('refused', message, { hint: `check that the etcd disk is mounted. ${next}` });
}

function noResponseError({ nodes, etcd }: WithLocalEtcd): BootstrapError {
  if (etcd.slow) {
    const message = `etcd on ${etcd.slow.join(', ')} is slow or hangs: requests timed out, so nothing was restarted`;
    return new BootstrapError('refused', message, { hint: slowHint() });
  }

  const silent = namesOf(nodes).filter((node) => !etcd.dead.has(node));
  const message = `no etcd member responds, but members may still run on ${silent.join(', ')}, so nothing was restarted`;
  const hint = `${suggest('bootstrap status')} shows why they do not respond; one possible reason is the pki/ of another cluster`;
  return new BootstrapError('refused', message, { hint });
}

/**
 * Members with restored data and members with old data would form two separate clusters.
 * @param restored nodes on which an unfinished restore has replaced the data
 */
export function rejectIfRestoring(restored: readonly string[]): void {
  if (restored.length)
    throw new BootstrapError('refused', `an etcd restore was interrupted on ${restored.join(', ')}`, {
      hint: `run ${suggest('bootstrap recover')} to resume it`,
    });
}
