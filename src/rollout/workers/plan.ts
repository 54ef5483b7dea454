import { ETCD_MANIFEST, readReachable, type WorkerNode } from '../../health/connect/managed-node.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import { KUBELET_CONFIG, KUBELET_KUBECONFIG } from '../../render/layout.ts';
import { otherNode, otherRuntime } from '../../rules/node.ts';
import { type Running, runningWith } from '../../rules/running.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { sameJson } from '../../util/json.ts';
import { nodeChanges } from '../plan/has-changes.ts';
import { withDrainsForMovedPods } from '../plan/kubelet-state.ts';
import type { NodePlan } from '../plan/types.ts';
import { hasActivationStarted } from '../step.ts';
import { findBlockers, type PlannedNode, planNodeChanges, surveyNode } from '../survey.ts';
import { runOrSkip, type SkipNode } from '../take-steps.ts';

/** Plans the update of the workers, and finds what prevents it ("blockers"). `roll-out.ts` carries out the plans. */

/** What `apply` would do on one worker. */
export interface WorkerPlan extends PlannedNode<WorkerNode> {
  /** Changes that its running kubelet does not support. */
  readonly kubeletBlockers: readonly string[];
}

export interface WorkerPlanOptions {
  /** Milliseconds since the epoch. */
  readonly now: () => number;
  /** Only workers are updated, so the control-plane nodes are not checked. */
  readonly alone?: boolean;
  readonly state?: ClusterState;
  /** With it, a worker that fails a check is left out, and the others are still updated. */
  readonly skip?: SkipNode | undefined;
  /** More reasons against the plan of a worker. */
  readonly findBlockers?: (plan: NodePlan) => readonly string[];
}

/**
 * Plans the changes of each worker. Nodes with an unfinished change come first.
 * @returns also what prevents changes (each entry starts with the node's name), and nodes that became unreachable
 * @throws BootstrapError if a reachable node cannot be read
 */
export async function planWorkers(nodes: readonly WorkerNode[], options: WorkerPlanOptions) {
  const { skip, findBlockers: findMoreBlockers } = options;
  const blockersOf = (worker: WorkerPlan): readonly string[] => {
    if (!nodeChanges(worker.plan)) return [];
    return [...blockersOnNode(worker, options.now()), ...(findMoreBlockers?.(worker.plan) ?? [])];
  };

  const { found, unreachable } = await readReachable(nodes, (node) =>
    runOrSkip(node.name, skip, async () => {
      const planned = await planWorker(node, options);
      // with `skip`, blockers are thrown, which skips only this worker. Otherwise they are collected below
      const reasons = skip ? blockersOf(planned) : [];
      if (reasons.length) throw new BootstrapError('refused', reasons.join('; '), { node: node.name });
      return planned;
    }),
  );

  const ordered = found
    .filter((each) => each !== undefined)
    .sort((a, b) => Number(hasActivationStarted(b.plan)) - Number(hasActivationStarted(a.plan)));
  const plans = withDrainsForMovedPods(ordered);
  const blockers = skip ? [] : plans.flatMap((each) => blockersOf(each).map((what) => `${each.node.name}: ${what}`));
  return { plans, blockers, unreachable };
}

/**
 * Plans the changes of a single worker.
 * @throws BootstrapError if it cannot be read
 */
export async function planWorker(node: WorkerNode, options: WorkerPlanOptions): Promise<WorkerPlan> {
  const { now, alone = false } = options;
  const surveyed = await surveyNode(node, options.state);
  const { facts, running } = surveyed;
  const plan = planNodeChanges(node, surveyed, now());

  const isKubeletActive = facts.kubelet.active === 'active';
  const blockers = isKubeletActive ? kubeletBlockers(running, runningWith(node.fileSet), plan, alone) : [];
  return { ...surveyed, node, plan, kubeletBlockers: blockers };
}

function blockersOnNode({ node, facts, kubeletBlockers: ofKubelet }: WorkerPlan, now: number): readonly string[] {
  const blockers = [...findBlockers(facts, node, now), ...ofKubelet];

  // an etcd member must not become a worker: the others would wait for it forever, and this rollout does not protect
  // the quorum
  const isEtcdMember = facts.index.some(({ path }) => path === ETCD_MANIFEST) && facts.files.has(ETCD_MANIFEST);
  if (isEtcdMember) {
    const reset = `bootstrap reset --node ${node.name}`;
    blockers.push(
      `it has an etcd member: remove it from the cluster file, apply, run ${suggest(reset)}, and add it again`,
    );
  }
  return blockers;
}

/** Files with the kubelet's identity, container runtime and DNS settings. */
const KUBELET_SETTINGS: readonly string[] = [KUBELET_CONFIG, KUBELET_KUBECONFIG];

/**
 * Changes that a running kubelet does not support.
 * @param alone the control-plane nodes are not checked, so the cluster's settings are unknown
 */
function kubeletBlockers(current: Running, desired: Running, { changes }: NodePlan, alone: boolean): readonly string[] {
  const changesSettings = changes.some(
    ({ path, before, after, rewritten }) => KUBELET_SETTINGS.includes(path) && before && after && rewritten,
  );
  if (!changesSettings) return [];

  const blockers: string[] = [];
  const rename = otherNode(current, desired);
  if (rename) blockers.push(`this machine is the node ${rename.from}: correct its \`ssh\` settings, or keep the name`);

  const runtime = otherRuntime(current, desired);
  if (runtime)
    blockers.push(
      `its pods run in ${runtime.from}: drain it, run \`systemctl stop kubelet\`, stop its containers, then apply`,
    );

  const changesDns = ['clusterDNS', 'clusterDomain'].some(
    (field) => current.kubelet?.[field] !== undefined && !sameJson(current.kubelet[field], desired.kubelet?.[field]),
  );
  if (alone && changesDns)
    blockers.push('its DNS settings would change: leave --node out, so that the control-plane nodes are checked too');

  return blockers;
}

/** How many workers are updated in parallel, like `maxUnavailable` of a DaemonSet. */
export type MaxUnavailable = { readonly nodes: number } | { readonly percent: number };

const DEFAULT_MIN_NODES = 4;
const DEFAULT_PERCENT = 10;

/**
 * How many workers are updated in parallel: by default a tenth, but at least four.
 */
export function atOnce(workerCount: number, max: MaxUnavailable | undefined): number {
  if (!max) return Math.max(DEFAULT_MIN_NODES, Math.floor((workerCount * DEFAULT_PERCENT) / 100));
  return 'nodes' in max ? max.nodes : Math.max(1, Math.floor((workerCount * max.percent) / 100));
}
