import type { Problem } from '../../health/causes/diagnose.ts';
import { kubeletConfigIn } from '../../health/pods/desired.ts';
import type { ClusterObject } from '../../render/cluster/object.ts';
import { KUBELET_DROP_IN, POD_COMPONENTS } from '../../render/layout.ts';
import { processChanges } from '../../rollout/plan/has-changes.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { below, sameJson } from '../../util/json.ts';
import { objectDiff } from './api-objects.ts';
import { type Changed, THRESHOLDS } from './regressions.ts';
import { type ChangingNode, shared, type TaskContext, type TaskInput } from './task.ts';
import { plannedWorkloads, workloadChanges } from './workload-changes.ts';

/** What the checks of one run know about its change. */
interface ChangeState {
  /** The problems just before it; undefined if the control plane did not run, or the command only repairs. */
  before?: readonly Problem[];
  /** The Nodes whose kubelets were silent then. */
  silent?: ReadonlySet<string>;
  hasIdleControllers?: boolean;
  /** The `SETTINGS_OBJECTS` that change, with their previous data. */
  settings?: readonly ClusterObject[];
  /** What the check of a node has found on other changed nodes, or in the entire cluster. */
  spread?: string;
  /** It was rolled back, or that was rejected. */
  isSettled?: boolean;
}

export const stateOf = shared((): ChangeState => ({}));

/** Whether the node ran before, and gets new settings. Restoring its files is not a change. */
const getsNewSettings = ({ plan }: ChangingNode): boolean =>
  !plan.recorded && (plan.currentRevision !== undefined || plan.changes.some(({ before }) => before));

export const reconfigured = ({ changing }: TaskInput): readonly ChangingNode[] => changing.filter(getsNewSettings);

const OF_WORKER = ['kubelet', 'containerd'];

/** Whether the plan changes one of these fields of the kubelet's configuration. */
export const changesKubelet = ({ node, running }: ChangingNode, fields: readonly string[]): boolean =>
  fields.some((field) => !sameJson(below(running.kubelet, field), below(kubeletConfigIn(node.fileSet), field)));

const changesThresholds = (node: ChangingNode): boolean =>
  changesKubelet(node, ['evictionHard', 'evictionSoft', 'kubeReserved', 'systemReserved']) ||
  node.plan.changes.some(
    ({ path, diff = '' }) => path === KUBELET_DROP_IN && /^[+-].*--(eviction|\w+-reserved)/m.test(diff),
  );

export function restartedOn(changing: ChangingNode): readonly string[] {
  const { node, plan } = changing;
  // the plan does not list what an interrupted run has installed
  if (plan.unfinished) return node.node.role === 'worker' ? OF_WORKER : [...OF_WORKER, ...POD_COMPONENTS];
  return [...processChanges(plan).map(({ what }) => what), ...(changesThresholds(changing) ? [THRESHOLDS] : [])];
}

/** The nodes that this run has changed and confirmed, in that order. */
export const changedNodes = (input: TaskInput, { results }: Pick<TaskContext, 'results'>): readonly ChangingNode[] =>
  [...results.revisions.keys()].flatMap((name) => reconfigured(input).filter(({ node }) => node.name === name));

export const changedBy = (input: TaskInput, nodes: readonly ChangingNode[]): Changed => ({
  restarted: new Map(nodes.map((each) => [each.node.name, restartedOn(each)])),
  hasWorkloads: workloadChanges(input).size > 0,
});

/** Whether the plan can break the pod network, which only the slower checks find. */
export const concernsNetwork = async (input: TaskInput): Promise<boolean> =>
  reconfigured(input).some((each) => restartedOn(each).some((process) => /^(kubelet|containerd)$/.test(process))) ||
  (await plannedWorkloads(input)).length > 0;

/** The charts, addons and other objects of the plan that are not those of the cluster itself. */
export async function changedAddons(input: TaskInput, plan: Plan): Promise<readonly string[]> {
  const own = new Set((await objectDiff(input).catch(() => undefined))?.changes);
  const others = (plan.objects ?? []).filter((each) => !own.has(each) && !each.isApproval && each.ref?.kind !== 'Node');
  return others.map(({ object }) => object);
}
