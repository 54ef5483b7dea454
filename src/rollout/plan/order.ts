import { quorumOf } from '../../health/etcd/quorum.ts';
import type { NodeFacts } from '../../machines/node-facts.ts';
import type { ClusterView } from '../control-plane/observer.ts';
import type { Expired } from './expired.ts';
import { unconfirmedIn } from './has-changes.ts';
import type { Mode, NodePlan, Plan } from './types.ts';

/**
 * Orders the control-plane nodes for a rollout, and predicts the etcd quorum during it. `Situation` is the observed
 * state that this and `mode.ts` decide from.
 */

/** The facts of a control-plane node that determine the order and mode of a rollout. */
export interface NodeSituation {
  readonly node: string;
  readonly facts: Pick<NodeFacts, 'kubelet' | 'etcdData' | 'revisions' | 'current' | 'transaction' | 'restore'>;
  readonly expired: Expired;
}

export type EtcdSeen = Pick<ClusterView['etcd'], 'answering' | 'dead' | 'healthy' | 'leader' | 'slow'> & {
  /** Nodes whose member accepts no connection until it is restarted; see `Survey`. */
  readonly stuck?: ReadonlySet<string>;
  /** Nodes whose member has certificates of a CA that a rotation has removed, as after a return to a disk snapshot. */
  readonly old?: ReadonlySet<string>;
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
  isFirstBootInProgress(nodes) && !etcd?.healthy.size && !readyApis.size;

/**
 * Whether no node has a confirmed revision, but one has begun to install its first. The initial etcd members that already run
 * may be waiting for those that were not started yet.
 */
export const isFirstBootInProgress = (nodes: Situation['nodes']): boolean =>
  nodes.every(({ facts }) => facts.current === undefined) && nodes.some(({ facts }) => facts.transaction);

/** Why a node is unhealthy; undefined if it is healthy. */
function whyUnhealthy({ node, facts }: NodeSituation, { etcd, readyApis }: Situation): string | undefined {
  const { active } = facts.kubelet;
  if (active !== 'active' && active !== 'unknown') return active === 'absent' ? 'no kubelet' : `kubelet ${active}`;
  if (etcd && !etcd.healthy.has(node))
    return etcd.answering.has(node) ? 'etcd member not healthy' : 'etcd member does not respond';
  // if no kube-apiserver is ready, this does not distinguish the nodes
  return readyApis.size && !readyApis.has(node) ? 'apiserver not ready' : undefined;
}

const RANK = { unconfirmed: 0, unhealthyMember: 1, unhealthy: 2, healthy: 3, leader: 4 };

/**
 * The order in which nodes are updated. One at a time: first nodes with an unfinished change, because it blocks all others. Then
 * unhealthy nodes, those with an unhealthy etcd member first, because the update may fix them and there is the least to lose. The
 * etcd leader comes last. Otherwise, and if all are updated together, the order of the cluster file.
 * @param order overrides the order of the healthy nodes, including the leader
 * @returns also why nodes are unhealthy
 */
export function orderNodes(
  mode: Mode,
  situation: Situation,
  order?: readonly string[],
): { readonly nodes: readonly string[]; readonly unhealthy: ReadonlyMap<string, string> } {
  const { nodes, etcd } = situation;
  if (mode !== 'rolling') return { nodes: nodes.map(({ node }) => node), unhealthy: new Map() };

  const reasons = new Map<string, string>();
  for (const each of nodes) {
    const reason = whyUnhealthy(each, situation);
    if (reason !== undefined) reasons.set(each.node, reason);
  }

  const rank = ({ node, facts }: NodeSituation) => {
    if (unconfirmedIn(facts)) return RANK.unconfirmed;
    // healthy members may only be restarted when all others are running
    if (etcd && !etcd.healthy.has(node)) return RANK.unhealthyMember;
    if (reasons.has(node)) return RANK.unhealthy;
    // `+ 1`, because a node that `order` does not list has the index -1, and must still rank as healthy
    if (order) return RANK.healthy + 1 + order.indexOf(node);
    return node === etcd?.leader ? RANK.leader : RANK.healthy;
  };

  const names = [...nodes].sort((a, b) => rank(a) - rank(b)).map(({ node }) => node);
  return { nodes: names, unhealthy: reasons };
}

/**
 * How many members run before and during the rollout, if each node is healthy after its update.
 * @param plans of the nodes that are updated, in this order
 * @param joining nodes whose member joins before the others are updated
 */
export function predictQuorum(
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
