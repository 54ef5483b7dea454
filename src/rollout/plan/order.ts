import { quorumOf } from '../../health/etcd/quorum.ts';
import { hasRestored, type NodeFacts } from '../../machines/node-facts.ts';
import { BY as BY_USER_DATA } from '../../publish/user-data/seal.ts';
import { BootstrapError } from '../../util/errors.ts';
import { slowHint } from '../../util/timeouts.ts';
import type { ClusterView } from '../control-plane/observer.ts';
import { changesBesidesRenewal, type Expired, renewCertificatesFirst, stillExpired } from './expired.ts';
import { unconfirmedIn } from './has-changes.ts';
import type { PlanInput } from './make-plan.ts';
import type { Mode, NodePlan, Plan } from './types.ts';

/** The facts of a control-plane node that determine the order and mode of a rollout. */
export interface NodeSituation {
  readonly node: string;
  readonly facts: Pick<NodeFacts, 'kubelet' | 'etcdData' | 'revisions' | 'current' | 'transaction' | 'restore'>;
  readonly expired: Expired;
}

export type EtcdSeen = Pick<ClusterView['etcd'], 'answering' | 'dead' | 'healthy' | 'leader' | 'slow'> & {
  /** See `Survey`. */
  readonly stuck?: ReadonlySet<string>;
};

export interface Situation {
  /** All control-plane nodes in the order of the cluster file, including those that are not updated. */
  readonly nodes: readonly NodeSituation[];
  /** Undefined with an external etcd, which is never considered. */
  readonly etcd: EtcdSeen | undefined;
  /** Nodes with a ready kube-apiserver. */
  readonly readyApis: ReadonlySet<string>;
  /** Too few voting members have their data to form a quorum. */
  readonly needsRecovery?: boolean;
}

/** Whether a first boot was started but not finished: no revision was ever confirmed, and etcd and kube-apiserver do not respond. */
export const isFirstBootUnfinished = ({ nodes, etcd, readyApis }: Situation): boolean =>
  hasOnlyBegun(nodes) && !etcd?.healthy.size && !readyApis.size;

/** Whether only a first boot was started. Other initial members may already wait for those that were not started yet. */
export const hasOnlyBegun = (nodes: Situation['nodes']): boolean =>
  nodes.every(({ facts }) => facts.current === undefined) && nodes.some(({ facts }) => facts.transaction);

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

/** Why a node is unhealthy; undefined if it is healthy. */
function unhealthy({ node, facts }: NodeSituation, { etcd, readyApis }: Situation): string | undefined {
  const { active } = facts.kubelet;
  if (active !== 'active' && active !== 'unknown') return active === 'absent' ? 'no kubelet' : `kubelet ${active}`;
  if (etcd && !etcd.healthy.has(node))
    return etcd.answering.has(node) ? 'etcd member not healthy' : 'etcd member does not respond';
  // if no kube-apiserver is ready, this does not distinguish the nodes
  return readyApis.size && !readyApis.has(node) ? 'apiserver not ready' : undefined;
}

/**
 * The order in which nodes are updated. One at a time: first nodes with an unfinished change, because it blocks all others. Then
 * unhealthy nodes, those with an unhealthy etcd member first, because the update may fix them and there is the least to lose. The
 * etcd leader comes last. Otherwise, and if all are updated together, the order of the cluster file.
 * @returns also why nodes are unhealthy
 */
export function orderNodes(
  mode: Mode,
  situation: Situation,
  order?: readonly string[],
): { readonly nodes: readonly string[]; readonly unhealthy: ReadonlyMap<string, string> } {
  const { nodes, etcd } = situation;
  if (mode !== 'rolling') return { nodes: nodes.map(({ node }) => node), unhealthy: new Map() };
  const diagnostics = new Map(
    nodes.flatMap((each) => {
      const diagnostic = unhealthy(each, situation);
      return diagnostic === undefined ? [] : [[each.node, diagnostic] as const];
    }),
  );
  const rank = ({ node, facts }: NodeSituation) => {
    if (unconfirmedIn(facts)) return 0;
    // healthy members may only be restarted when all others are running
    if (etcd && !etcd.healthy.has(node)) return 1;
    if (diagnostics.has(node)) return 2;
    if (order) return 4 + order.indexOf(node);
    return node === etcd?.leader ? 4 : 3;
  };
  const names = [...nodes].sort((a, b) => rank(a) - rank(b)).map(({ node }) => node);
  return { nodes: names, unhealthy: diagnostics };
}

/**
 * How many members run before and during the rollout, if each node is healthy after its update.
 * @param plans of the nodes that are updated, in this order
 * @param joining nodes whose member joins before the others are updated
 */
export function quorumAlong(
  mode: Mode,
  { nodes, etcd }: Situation,
  plans: readonly Pick<NodePlan, 'node' | 'pods'>[],
  joining: ReadonlySet<string> = new Set(),
): Plan['quorum'] {
  if (!etcd) return { members: 0, needed: 0, before: 0, during: 0 };
  const before = etcd.healthy.size;
  const numbers = { members: nodes.length, needed: quorumOf(nodes.length), before };
  if (mode !== 'rolling') return { ...numbers, during: 0 };
  let up = before + joining.size;
  let during = up;
  for (const { node, pods } of plans) {
    if (joining.has(node) || !pods.some(({ pod }) => pod === 'etcd')) continue;
    const healthy = etcd.healthy.has(node);
    during = Math.min(during, healthy ? up - 1 : up);
    if (!healthy) up += 1;
  }
  return { ...numbers, during };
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
