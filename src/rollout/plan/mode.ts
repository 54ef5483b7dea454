import { quorumOf } from '../../health/etcd/quorum.ts';
import { hasRestored } from '../../machines/node-facts.ts';
import { BY as BY_USER_DATA } from '../../publish/user-data/seal.ts';
import { BootstrapError } from '../../util/errors.ts';
import { slowHint } from '../../util/timeouts.ts';
import { changesBesidesRenewal, renewCertificatesFirst, stillExpired } from './expired.ts';
import type { PlanInput } from './make-plan.ts';
import { type EtcdSeen, hasOnlyBegun, type NodeSituation, type Situation } from './order.ts';
import type { Mode, NodePlan } from './types.ts';

/**
 * Decides how the nodes are updated.
 * @param plans of the nodes that are updated
 * @param options.joining nodes whose etcd member has not joined yet
 * @param options.createsNewEtcd a new etcd cluster may be created if the data is lost on all nodes
 * @throws BootstrapError `refused` if a node of a running cluster is new or has lost its etcd data, or if certificates have
 *   expired and the plan contains other changes
 */
export function modeOf(
  { nodes, etcd, readyApis, needsRecovery = false }: Situation,
  plans: readonly NodePlan[],
  { joining, createsNewEtcd }: Pick<PlanInput, 'joining' | 'createsNewEtcd'> = {},
): Mode {
  const committed = nodes.filter(({ facts }) => facts.current !== undefined).length;
  const hasData = ({ facts }: NodeSituation) => facts.etcdData.length > 0;
  if (!etcd) {
    if (readyApis.size) return 'rolling';
    return committed ? 'cold-start' : 'first-boot';
  }
  rejectIfRestoring(nodes.filter(({ facts }) => hasRestored(facts)).map(({ node }) => node));
  if (!nodes.some(hasData)) {
    const proven = nodes.filter(wasHealthy);
    if (proven.length && !createsNewEtcd) throw dataGone(proven);
    return 'first-boot';
  }
  // `recover` is restoring a snapshot: the current data of the members does not matter
  const isAwaited = ({ facts }: NodeSituation) => facts.restore?.state === 'awaited';
  if (nodes.some(isAwaited) && nodes.every((each) => !hasData(each) || isAwaited(each)) && !etcd.healthy.size)
    return 'first-boot';
  const begun = hasOnlyBegun(nodes);
  // an interrupted first boot: no revision was ever confirmed, and there has never been a quorum. Members that respond on nodes
  // without a revision belong to a cluster that bootstrap did not create, and may be electing a leader.
  const allDead = nodes.every((each) => !hasData(each) || etcd.dead.has(each.node));
  if (!committed && !etcd.healthy.size && (begun || allDead)) return 'first-boot';
  const emptied = nodes.filter((each) => !hasData(each) && !joining?.has(each.node)).map(({ node }) => node);
  // an initial member that an unfinished first boot has not started yet: the others wait for it
  if (emptied.length && !begun) throw memberMissing(emptied, nodes, etcd, needsRecovery);
  const expired = nodes.filter((each) => each.expired.etcd);
  // if the members with valid certificates have a quorum, the others are repaired one at a time like any unhealthy node
  const sound = nodes.filter((each) => etcd.healthy.has(each.node) && !each.expired.etcd);
  if (expired.length && sound.length < quorumOf(nodes.length)) {
    if (expired.some((each) => each.expired.wanted.length)) throw stillExpired(expired);
    const more = plans.flatMap(changesBesidesRenewal);
    if (!more.length) return 'renewal';
    // etcd must restart to read its CA, and until all members have, none accepts a connection from another
    if (expired.every((each) => each.expired.authorities?.includes('etcd'))) return 'cold-start';
    if (!allDead) throw renewCertificatesFirst(expired, more);
  }
  if (etcd.answering.size) return 'rolling';
  if (allDead) return 'cold-start';
  // they cannot return one at a time, because none of them accepts a connection from a restarted one
  const areStuck = nodes.every(({ node }) => etcd.dead.has(node) || etcd.stuck?.has(node));
  if (areStuck && plans.every(({ recorded }) => recorded)) return 'cold-start';
  // members with new certificates may not have connected to each other yet; checking that restarts nothing
  if (isAllInPlace(nodes, plans)) return 'renewal';
  if (etcd.slow) {
    const what = `etcd on ${etcd.slow.join(', ')} is slow or hangs: requests timed out, so nothing was restarted`;
    throw new BootstrapError('refused', what, { hint: slowHint() });
  }
  const silent = nodes.filter(({ node }) => !etcd.dead.has(node)).map(({ node }) => node);
  const message = `no etcd member responds, but members may still run on ${silent.join(', ')}, so nothing was restarted`;
  const hint = '`bootstrap status` shows why they do not respond; one possible reason is the pki/ of another cluster';
  throw new BootstrapError('refused', message, { hint });
}

/** An earlier run has installed all desired files, but not confirmed all of them. No pod needs to be restarted. */
function isAllInPlace(nodes: readonly NodeSituation[], plans: readonly NodePlan[]): boolean {
  const underWay = nodes.filter(({ facts }) => facts.current !== undefined && facts.transaction?.state === 'placed');
  const isOurs = ({ node, facts }: NodeSituation) =>
    plans.some((plan) => plan.node === node && plan.digest === facts.transaction?.digest);
  return underWay.length > 0 && underWay.every(isOurs) && !plans.flatMap(changesBesidesRenewal).length;
}

/** Whether `apply` has confirmed the current revision, which requires a healthy etcd member. Revisions from user-data are not checked. */
function wasHealthy({ facts: { current, revisions } }: NodeSituation): boolean {
  const by = revisions.find(({ number }) => number === current)?.by;
  return current !== undefined && by !== BY_USER_DATA;
}

/** An unmounted disk looks like a new one. */
function dataGone(nodes: readonly NodeSituation[]): BootstrapError {
  const names = nodes.map(({ node }) => node).join(', ');
  const message = `etcd has run on ${names}, but no control-plane node has its data any more: a first boot would replace the cluster with an empty one`;
  const hint =
    'check that the etcd disk is mounted. If the data is lost, `bootstrap recover` restores a snapshot. To start with an empty cluster, remove /var/lib/bootstrap on all control-plane nodes first';
  return new BootstrapError('refused', message, { hint });
}

function memberMissing(
  emptied: readonly string[],
  nodes: readonly NodeSituation[],
  { answering }: EtcdSeen,
  needsRecovery: boolean,
) {
  const others = nodes.filter(({ facts }) => facts.etcdData.length).map(({ node }) => node);
  const has = emptied.length === 1 ? 'has' : 'have';
  const up = answering.size ? `members that respond: ${[...answering].join(', ')}` : 'no member responds';
  const message = `${emptied.join(', ')} ${has} no etcd data, unlike ${others.join(', ')} (${up}): an empty member would not start, or etcd would lose its quorum`;
  const next = needsRecovery
    ? 'If the data is lost, run `bootstrap recover`: too few voting members are left for a quorum'
    : 'A member can join or be replaced once the others have a quorum: `bootstrap status` shows what prevents that';
  return new BootstrapError('refused', message, { hint: `check that the etcd disk is mounted. ${next}` });
}

/**
 * Members with restored data and members with old data would form two separate clusters.
 * @param restored nodes on which an unfinished restore has replaced the data
 */
export function rejectIfRestoring(restored: readonly string[]): void {
  if (restored.length)
    throw new BootstrapError('refused', `an etcd restore was interrupted on ${restored.join(', ')}`, {
      hint: 'run `bootstrap recover` to resume it',
    });
}
