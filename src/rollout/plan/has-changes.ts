import type { NodeFacts } from '../../machines/node-facts.ts';
import { inOrderOf } from '../../util/order.ts';
import type { NodePlan, Plan } from './types.ts';

/** Small questions about a plan: whether it changes anything, and what it starts or restarts. */

/** Whether `apply` would do anything on this node. */
export const nodeChanges = ({ changes, recorded, kubelet, unfinished }: NodePlan): boolean =>
  changes.length > 0 || !recorded || kubelet !== 'none' || unfinished !== undefined;

export const restartsRuntime = ({ changes }: Pick<NodePlan, 'changes'>): boolean =>
  changes.some(({ effect }) => effect.kind === 'runtime');

/** Whether `apply` would do anything at all. If so, `plan` exits with status 2. */
export function planChanges(plan: Plan): boolean {
  const { objects = [], members, parts } = plan;
  return allPlans(plan).some(nodeChanges) || members.length + parts.length + objects.length > 0;
}

/** Like `allPlans`, in the order of the cluster file instead of the rollout. */
export const plansInFileOrder = (plan: Plan): readonly NodePlan[] =>
  inOrderOf(plan.fileOrder, allPlans(plan), ({ node }) => node);

export const allPlans = ({ nodes, workers }: Pick<Plan, 'nodes' | 'workers'>): readonly NodePlan[] => [
  ...nodes,
  ...workers,
];

/** The pods that start or restart. */
export const startingPods = ({ pods }: NodePlan): readonly string[] =>
  pods.filter(({ kind }) => kind !== 'stop').map(({ pod }) => pod);

/** What starts, restarts or stops on a node: containerd, the kubelet and pods. */
export function processChanges(plan: NodePlan) {
  const changes: { kind: string; what: string }[] = [];
  if (restartsRuntime(plan)) changes.push({ kind: 'restart', what: 'containerd' });
  if (plan.kubelet !== 'none') changes.push({ kind: plan.kubelet === 'start' ? 'start' : 'restart', what: 'kubelet' });
  for (const { pod, kind } of plan.pods) changes.push({ kind, what: pod });
  return changes;
}

/** The transaction of a revision that was activated, at least partly, but not confirmed. */
export const unconfirmedIn = ({ transaction }: Pick<NodeFacts, 'transaction'>): NodeFacts['transaction'] =>
  transaction?.state === 'preparing' ? undefined : transaction;
