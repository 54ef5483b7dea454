import type { NodePlan, Plan } from './types.ts';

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

export const allPlans = ({ nodes, workers }: Pick<Plan, 'nodes' | 'workers'>): readonly NodePlan[] => [
  ...nodes,
  ...workers,
];
