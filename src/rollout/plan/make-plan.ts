import { modeOf } from './mode.ts';
import { type NodeSituation, orderNodes, predictQuorum, type Situation } from './order.ts';
import type { NodePlan, Plan } from './types.ts';

/**
 * Combines the plans of the control-plane nodes (`plan-node.ts`) into a `Plan`, with the mode, the order and the quorum
 * of the rollout.
 */

export interface PlanInput
  extends Pick<Plan, 'cluster' | 'objects' | 'unknown'>,
    Partial<Pick<Plan, 'warnings' | 'members'>> {
  readonly situation: Situation;
  /** Plans of the nodes that are updated, in any order: all, or those selected with `--node`. */
  readonly nodes: readonly NodePlan[];
  /** The plan will not be carried out: states that would otherwise be rejected are shown too. */
  readonly isOutdated?: boolean;
  /** Nodes whose etcd member has not joined yet. */
  readonly joining?: ReadonlySet<string>;
  /** The order of the healthy nodes. Default: that of the cluster file, with the etcd leader last. */
  readonly order?: readonly string[] | undefined;
  /** If the etcd data is lost on all nodes, creates a new etcd cluster. */
  readonly createsNewEtcd?: boolean | undefined;
}

export function expiredIn(nodes: readonly Pick<NodeSituation, 'node' | 'expired'>[]): Plan['expired'] {
  const affected = nodes.filter(({ expired }) => expired.certificates.length || expired.kubelet);
  return new Map(affected.map(({ node, expired }) => [node, expired]));
}

/**
 * Creates the plan of `apply` from the observed state of the cluster.
 * @throws BootstrapError `refused` if a node of a running cluster is new or has lost its etcd data
 */
export function makePlan(input: PlanInput): Plan {
  const { cluster, situation, nodes, objects, unknown, joining, members = [], warnings = [] } = input;
  const mode = input.isOutdated ? 'rolling' : modeOf(situation, nodes, input);
  const order = orderNodes(mode, situation, input.order);
  const ordered = order.nodes.flatMap((name) => nodes.filter(({ node }) => node === name));

  return {
    ...emptyPlan(cluster),
    mode,
    nodes: ordered,
    fileOrder: situation.nodes.map(({ node }) => node),
    quorum: predictQuorum(mode, situation, ordered, joining),
    members,
    warnings,
    leader: mode === 'rolling' ? situation.etcd?.leader : undefined,
    unhealthy: order.unhealthy,
    expired: expiredIn(situation.nodes),
    objects,
    unknown,
  };
}

export function emptyPlan(cluster: string): Plan {
  return {
    cluster,
    mode: 'rolling',
    nodes: [],
    workers: [],
    fileOrder: [],
    outdated: undefined,
    parts: [],
    quorum: { members: 0, needed: 0, before: 0, during: 0 },
    members: [],
    warnings: [],
    problems: [],
    leader: undefined,
    unhealthy: new Map(),
    expired: new Map(),
    objects: [],
    unknown: [],
  };
}
