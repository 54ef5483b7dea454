import type { RepairAction } from '../../../health/causes/cause.ts';
import type { DiagnosedProblem, RepairKind } from '../../../health/causes/diagnose.ts';
import type { Containers } from '../../../health/pods/containers.ts';
import type { NodePlan } from '../../../rollout/plan/types.ts';
import { groupByKey } from '../../../util/text.ts';

/**
 * Chooses the repairs for the problems that the health checks have found, and defines what each kind of repair restarts.
 * Everything here is pure; `run.ts` carries them out.
 *
 * The `state` of a repair is that of its process: `stopped` (it has exited), `frozen` (it is paused), `silent` (it runs, but
 * does not respond) or `working`.
 */

/** What `apply` does on a node in addition to installing files. None of it deletes data. */
export interface Repair extends RepairKind {
  readonly node: string;
  readonly problem: DiagnosedProblem;
}

/** The order of the repairs in a run: images need the runtime, and flannel needs the API. */
export type RepairStage = 'runtime' | 'processes' | 'network';

/** What happens on a node, in this order. */
type RepairOperation =
  'start-runtime' | 'restart-runtime' | 'renew-kubelet' | 'restart-kubelet' | 'reset-pod-network' | 'restart-flannel';

interface RepairDefinition {
  readonly stage: RepairStage;
  /** What starts or restarts. */
  readonly subject: (repair: Repair) => string;
  readonly operations: (repair: Repair) => readonly RepairOperation[];
  /** The static pods that are terminated while the kubelet restarts. */
  readonly terminates?: (repair: Repair) => readonly string[];
  /** Whether it is still needed, as far as the processes of the node show. Default: yes. */
  readonly remains?: (repair: Repair, containers: Containers) => boolean;
}

export const getSystemdUnit = ({ problem: { evidence } }: Repair): string =>
  (evidence as { readonly unit: string }).unit;

const getFailingComponent = ({ problem }: Repair): string => problem.component ?? '';

/**
 * The pods that must also stop when the kubelet restarts to bring etcd back. A restarted kubelet creates etcd's mirror pod
 * before it starts etcd. An API server without etcd would keep that request waiting for minutes.
 */
const listPodsBlockingKubeletRestart = (repair: Repair): readonly string[] =>
  getFailingComponent(repair) === 'etcd' ? ['kube-apiserver'] : [];

export const REPAIR_DEFINITIONS: Readonly<Record<Exclude<RepairAction, 'plan'>, RepairDefinition>> = {
  'start-runtime': {
    stage: 'runtime',
    subject: getSystemdUnit,
    operations: ({ state }) => [state === 'stopped' ? 'start-runtime' : 'restart-runtime'],
  },
  'restart-process': {
    stage: 'processes',
    subject: getFailingComponent,
    operations: () => ['restart-kubelet'],
    terminates: (repair) => [
      getFailingComponent(repair),
      ...listPodsBlockingKubeletRestart(repair),
      ...(getFailingComponent(repair) === 'etcd' && repair.problem.severity === 'warning' ? ['kube-vip'] : []),
    ],
    remains: (repair, { frozen, staleMounts }) =>
      frozen.has(getFailingComponent(repair)) || staleMounts.has(getFailingComponent(repair)),
  },
  'restart-kubelet': {
    stage: 'processes',
    subject: (repair) => (repair.state === 'stopped' ? getFailingComponent(repair) : 'kubelet'),
    operations: () => ['restart-kubelet'],
    terminates: (repair) => (repair.state === 'stopped' ? listPodsBlockingKubeletRestart(repair) : []),
    remains: (repair, { running }) => repair.state !== 'stopped' || !running.has(getFailingComponent(repair)),
  },
  'renew-kubelet': { stage: 'processes', subject: () => 'kubelet', operations: () => ['renew-kubelet'] },
  'restart-flannel': {
    stage: 'network',
    subject: () => 'flannel',
    operations: ({ resetsPods }) => (resetsPods ? ['reset-pod-network', 'restart-flannel'] : ['restart-flannel']),
  },
};

export const getRepairStage = ({ action }: Repair): RepairStage => REPAIR_DEFINITIONS[action].stage;
export const getRepairTarget = (repair: Repair): string => REPAIR_DEFINITIONS[repair.action].subject(repair);

/** Identifies a repair across health checks. It includes the state of the process, which decides the safety checks. */
export const getRepairId = ({ action, state, problem }: Repair): string => [action, state, problem.key].join();

/** Whether it stops nothing that responds: the process has exited, or is frozen. */
export const isProcessDown = ({ state }: Pick<Repair, 'state'>): boolean => state === 'stopped' || state === 'frozen';

/**
 * The repairs of these problems on the chosen nodes. Pure.
 * @param planOf undefined if the node does not change
 */
export function chooseRepairs(
  problems: readonly DiagnosedProblem[],
  nodes: readonly string[],
  planOf: (node: string) => NodePlan | undefined = () => undefined,
): readonly Repair[] {
  const isOverloaded = problems.some(
    ({ causedBy, isSlow, component }) =>
      !causedBy && isSlow && (component === 'kube-apiserver' || component === 'etcd'),
  );

  return problems.flatMap((problem): readonly Repair[] => {
    const { causedBy, component, repair } = problem;
    const node = nodes.find((name) => name === problem.node);
    if (node === undefined || !repair || !(causedBy ?? problem).isAttempted) return [];
    // a consequence of another problem needs its own repair only if it would remain after its cause is fixed
    if (causedBy && !repair.outlastsCause) return [];
    // these components fail because the API is overloaded, and recover with it; restarting them would add load
    if (isOverloaded && repair.followsOverload && component !== 'etcd') return [];

    const plan = planOf(node);
    return plan && isRepairCoveredByPlan(plan, repair, component) ? [] : [{ ...repair, node, problem }];
  });
}

/**
 * The components that were slow at plan time and still count as slow at the end of the run. An overload may only have paused, so it
 * counts as over only after a repair or a restart of that component.
 * @param repaired the keys of the problems that a repair has ended
 */
export const listStillSlowComponents = (
  planned: readonly DiagnosedProblem[],
  repaired: readonly string[],
  changed: readonly Pick<NodePlan, 'node' | 'pods'>[],
): readonly DiagnosedProblem[] =>
  planned.filter(
    ({ isSlow, key, node, component }) =>
      isSlow &&
      !repaired.includes(key) &&
      !changed.some((plan) => plan.node === (node ?? plan.node) && plan.pods.some(({ pod }) => pod === component)),
  );

/** Whether the node's update makes the repair unnecessary. A new manifest creates a new pod, with new mounts and without a back-off. */
function isRepairCoveredByPlan(
  { changes, pods, kubelet }: NodePlan,
  { action }: RepairKind,
  component: string | undefined,
): boolean {
  const isReplaced = changes.some(
    ({ effect, rewritten }) => rewritten && effect.kind === 'manifest' && effect.pod === component,
  );
  const isKubeletRestartEnough = action === 'restart-kubelet' && component !== 'etcd';
  return isReplaced || (isKubeletRestartEnough && kubelet !== 'none' && !pods.length);
}

/** The API address and the API server leave service before the etcd member that they need. */
const POD_STOP_ORDER = [
  'kube-vip',
  'keepalived',
  'haproxy',
  'kube-apiserver',
  'kube-controller-manager',
  'kube-scheduler',
  'etcd',
];

/** The repairs of one stage on one node, which happen together. */
export interface NodeRepair {
  readonly node: string;
  readonly repairs: readonly Repair[];
  readonly operations: ReadonlySet<RepairOperation>;
  /** In the order in which they are terminated. `ifDown`: only if that pod is still frozen or has no process. */
  readonly pods: readonly { readonly pod: string; readonly ifDown?: string }[];
  /** It restarts something that the control plane may still need. */
  readonly needsGates: boolean;
}

export function buildNodeRepair(node: string, repairs: readonly Repair[]): NodeRepair {
  const pods = POD_STOP_ORDER.flatMap((pod) => {
    const reasons = repairs.filter((each) => REPAIR_DEFINITIONS[each.action].terminates?.(each).includes(pod));
    const [first] = reasons;
    if (!first) return [];
    return reasons.every(isProcessDown) ? { pod, ifDown: getFailingComponent(first) } : { pod };
  });

  return {
    node,
    repairs,
    pods,
    operations: new Set(repairs.flatMap((each) => REPAIR_DEFINITIONS[each.action].operations(each))),
    needsGates: repairs.some((each) => !isProcessDown(each) && getRepairStage(each) !== 'network'),
  };
}

/** Nodes with processes that are down come first, then hanging ones, then working ones: later gates may need the earlier repairs. */
export function groupRepairsByNode(repairs: readonly Repair[]): readonly NodeRepair[] {
  const rank = ({ needsGates, repairs: own }: NodeRepair) => {
    if (!needsGates) return 0;
    return own.every(({ state }) => state === 'working') ? 2 : 1;
  };

  return [...groupByKey(repairs.map((each) => [each.node, each]))]
    .map(([node, own]) => buildNodeRepair(node, own))
    .toSorted((a, b) => rank(a) - rank(b));
}
