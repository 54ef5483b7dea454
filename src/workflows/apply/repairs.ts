import type { RepairAction } from '../../health/causes/cause.ts';
import { isInBackOff, type Problem } from '../../health/causes/diagnose.ts';
import { failingComponents, failingKubelet } from '../../health/failing-processes.ts';
import type { ManagedNode } from '../../health/managed-node.ts';
import { POD_COMPONENTS } from '../../render/layout.ts';
import { type DisruptiveStep, disruptNode } from '../../rollout/disrupt-node.ts';
import type { NodePlan, PlanPart } from '../../rollout/plan/types.ts';
import { type NodeStep, takeSteps } from '../../rollout/take-steps.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, errorTextOn } from '../../util/errors.ts';
import { count, groupByKey, listed } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { type CheckResult, checkResult, waitFor } from '../../util/wait.ts';
import { problemsBefore, rejectIfDown } from './problems.ts';
import { shared, type Task, type TaskContext, type TaskInput } from './task.ts';

/** What `apply` does on a node in addition to installing files. None of it deletes data. */
export interface Repair {
  readonly node: ManagedNode;
  readonly action: Exclude<RepairAction, 'plan'>;
  readonly problem: Problem;
}

/** Whether `apply` does something about a cause. A crashed container gets one more start, because its cause may have been fixed. */
const isAttempted = (cause: Problem): boolean =>
  cause.action !== undefined || (cause.cause === 'crashes' && isInBackOff(cause));

/** The repairs of these problems on the chosen nodes. Pure. @param planOf undefined if the node does not change */
export function repairsFor(
  problems: readonly Problem[],
  machines: readonly ManagedNode[],
  planOf: (node: string) => NodePlan | undefined = () => undefined,
): readonly Repair[] {
  return problems.flatMap((problem): readonly Repair[] => {
    const node = machines.find(({ name }) => name === problem.node);
    const { causedBy, component, cause } = problem;
    if (!node || !isAttempted(causedBy ?? problem)) return [];
    const { changes = [], pods = [], kubelet = 'none' } = planOf(node.name) ?? {};
    // a new manifest is a new pod, with new mounts and without a back-off
    if (changes.some(({ effect, rewritten }) => rewritten && effect.kind === 'manifest' && effect.pod === component))
      return [];
    // consequences end with their cause, except for these
    const action = isInBackOff(problem)
      ? 'restart-kubelet'
      : !causedBy || cause === 'stale-mount'
        ? problem.action
        : undefined;
    const isDoneAnyway = action === 'restart-kubelet' && component !== 'etcd' && kubelet !== 'none' && !pods.length;
    return action && action !== 'plan' && !isDoneAnyway ? [{ node, action, problem }] : [];
  });
}

export const plannedRepairs = shared(async (input) =>
  repairsFor(
    await problemsBefore(input),
    input.machines,
    (name) => input.changing.find(({ node }) => node.name === name)?.plan,
  ),
);

const unitOf = ({ problem }: Repair): string =>
  problem.cause === 'runtime-stopped' || problem.cause === 'runtime-hangs' ? problem.evidence.unit : '';

/** What starts or restarts. */
function subjectOf(repair: Repair): string {
  const { action, problem } = repair;
  if (action === 'start-runtime') return unitOf(repair);
  if (action === 'restart-flannel') return 'flannel';
  return action === 'restart-process' || isInBackOff(problem) ? (problem.component ?? '') : 'kubelet';
}

function rowOf(repair: Repair): string {
  const { node, action, problem } = repair;
  const subject = subjectOf(repair);
  if (isInBackOff(problem)) return `${node.name}: ${subject} has crashed, and starts without the kubelet's back-off`;
  const more: Partial<Record<Problem['cause'], string>> = {
    'kubelet-identity': ' with the installed certificate',
    'node-missing': ' and registers, and its pods get a network again',
    'pod-range-changed': ', and so do the pods in its network',
  };
  const verb = action === 'start-runtime' && problem.cause === 'runtime-stopped' ? 'starts' : 'restarts';
  return `${node.name}: ${subject} ${verb}${more[problem.cause] ?? ''}: ${problem.what}`;
}

function alsoRestarted({ node, repairs, pods }: Restarts): readonly string[] {
  const others = pods.filter((pod) => !repairs.some((each) => subjectOf(each) === pod));
  return others.includes('kube-apiserver') ? [`${node.name}: the API server restarts with its etcd member`] : [];
}

function partOf(repairs: readonly Repair[]): PlanPart {
  const subjects = [...groupByKey(repairs.map((each) => [each.node.name, subjectOf(each)]))]
    .map(([node, names]) => `${listed([...new Set(names)], 5)} on ${node}`)
    .join(', ');
  return {
    label: 'repair',
    rows: [...repairs.map(rowOf), ...restartsOf(repairs).flatMap(alsoRestarted)],
    summary: [`${count(repairs.length, 'repair')} (${subjects})`],
    restarts: repairs.map(subjectOf),
    done: `${repairs.every(({ problem }) => problem.cause === 'runtime-stopped') ? 'started' : 'restarted'} ${subjects}`,
    data: {
      repairs: repairs.map(({ node, action, problem }) => ({
        node: node.name,
        action,
        component: problem.component ?? null,
        cause: problem.cause,
      })),
    },
  };
}

/** Starts container runtimes, before anything needs them. It also describes all other repairs in the plan. */
export const startRuntimes: Task = async (input) => {
  const repairs = await plannedRepairs(input);
  if (!repairs.length) return undefined;
  const run = (context: TaskContext) =>
    mapConcurrent(
      repairs.filter(({ action }) => action === 'start-runtime'),
      (repair) => orWarn(context, repair.node, () => repair.node.agent.startRuntime(unitOf(repair))),
      MACHINES_AT_ONCE,
    );
  return { part: partOf(repairs), onlyPrepares: true, run };
};

/** A repair that fails leaves the cluster as it was, and must not prevent the other changes. */
export async function orWarn(
  { run, signal }: TaskContext,
  { name }: ManagedNode,
  repair: () => Promise<unknown>,
): Promise<void> {
  try {
    await repair();
  } catch (error) {
    if (signal.aborted || !(error instanceof BootstrapError) || error.code !== 'failed') throw error;
    run.warn(`${name} could not be repaired: ${errorTextOn(name, error)}`);
  }
}

/** The API address and the API server leave service before the etcd member that they need. */
const STOP_ORDER = [
  'kube-vip',
  'keepalived',
  'haproxy',
  'kube-apiserver',
  'kube-controller-manager',
  'kube-scheduler',
  'etcd',
];

/** The restarts on one node. */
interface Restarts {
  readonly node: ManagedNode;
  readonly repairs: readonly Repair[];
  /** Pods whose processes are terminated, in this order. */
  readonly pods: readonly string[];
  /** Those of them that may be doing their work. */
  readonly working: readonly string[];
}

export function restartsOf(all: readonly Repair[]): readonly Restarts[] {
  const own = all.filter(({ action }) => action !== 'start-runtime' && action !== 'restart-flannel');
  return [...groupByKey(own.map((each) => [each.node, each]))].map(([node, repairs]) => {
    const stopped = repairs.filter(({ action }) => action === 'restart-process').map(({ problem }) => problem);
    // a member that hangs may still be part of the quorum
    const working = stopped.filter(
      ({ cause, component }) => cause === 'stale-mount' || (cause === 'hangs' && component === 'etcd'),
    );
    const isServing = stopped.some(({ component, severity }) => component === 'etcd' && severity === 'warning');
    const names = [
      ...stopped.map(({ component }) => component),
      ...(isServing ? ['kube-vip'] : []),
      // a new kubelet creates the mirror pod before it starts etcd, and an API server without etcd blocks that for minutes
      ...(repairs.some(({ problem }) => problem.component === 'etcd') ? ['kube-apiserver'] : []),
    ];
    return {
      node,
      repairs,
      pods: STOP_ORDER.filter((pod) => names.includes(pod)),
      working: working.map(({ component = '' }) => component),
    };
  });
}

/** Restarts the kubelet, and the processes that these repairs need, without any checks. */
export async function restartNow(repairs: readonly Repair[]): Promise<void> {
  for (const each of restartsOf(repairs)) await restart(each);
}

async function restart({ node: { agent }, repairs, pods }: Restarts): Promise<void> {
  if (repairs.some(({ action }) => action === 'renew-kubelet')) await agent.renewKubelet();
  if (repairs.some(({ action }) => action !== 'renew-kubelet')) await agent.restartProcesses(pods);
}

/** Restarts what fails, before the nodes are changed: each change needs the others to be healthy. */
export const restartFailing: Task = async (input) => {
  const all = restartsOf(await plannedRepairs(input));
  if (!all.length) return undefined;
  // a restart before their files are restored would not help
  const waitsForFiles = ({ node, repairs }: Restarts) =>
    input.changing.some((each) => each.node.name === node.name) &&
    repairs.every(
      ({ problem }) => problem.cause !== 'frozen' && problem.cause !== 'hangs' && problem.cause !== 'kubelet-identity',
    );
  const now = all.filter((each) => !waitsForFiles(each) && isFailing(each));
  const done = new Set<string>();
  return {
    ...(now.length > 0 && { step: 'repairing the nodes' }),
    run: async (context) => {
      await restartAll(input, context, now);
      if (now.length && !input.changing.length) await rejectIfDown(input, context);
    },
    afterActivation: async (name) => {
      const own = all.find(({ node }) => node.name === name);
      const lasting =
        own?.repairs.filter(
          ({ problem }) => waitsForFiles(own) || problem.cause === 'stale-mount' || isInBackOff(problem),
        ) ?? [];
      if (done.has(name)) return;
      await restartNow(lasting);
      done.add(name);
    },
  };
};

const isFailing = ({ repairs }: Restarts): boolean =>
  repairs.some(({ action, problem }) => action !== 'restart-process' || problem.severity === 'error');

/** Restarts processes that still work, after the other nodes have been repaired or changed. */
export const restartWorking: Task = async (input) => {
  const isChanging = ({ node }: Restarts) => input.changing.some((each) => each.node.name === node.name);
  const later = restartsOf(await plannedRepairs(input)).filter((each) => !isFailing(each) && !isChanging(each));
  return later.length
    ? { step: 'restarting containers', run: (context) => restartAll(input, context, later) }
    : undefined;
};

/** Seconds for a restarted process to become healthy. */
export const REPAIR_SECONDS = scaled(90);
/** Seconds in which a process that did not respond can show that it was only busy. */
const PATIENCE_SECONDS = scaled(10);

/** Restarts in parallel what does no work, because etcd members may need each other. Then the rest, one node at a time with the usual checks. */
export async function restartAll(input: TaskInput, context: TaskContext, all: readonly Restarts[]): Promise<void> {
  const { controlPlane, connections, loaded } = input;
  const needsChecks = ({ working }: Restarts) => controlPlane?.plan.mode === 'rolling' && working.length > 0;
  const take = async (planned: Restarts, hasChecks: boolean) => {
    const own = await withoutRecovered(input, context, planned);
    const { node } = planned;
    const gates = {
      context,
      controlPlane: connections.controlPlane,
      nodes: loaded.cluster.controlPlaneNodes.map(({ name }) => name),
      stopsEtcd: planned.pods.includes('etcd'),
      isStuck: controlPlane?.survey.stuck.has(node.name),
    };
    const disruption: DisruptiveStep = {
      node: node.name,
      controlPlane: hasChecks && connections.nodeClients.has(node.name) ? gates : undefined,
      begin: async () => ({
        actions: own ? [await restartAction(input, context, own)] : [],
        commit: async () => ({ kind: 'done' }),
        // the last task reports what still fails
        recover: async (error) => (error instanceof BootstrapError ? { kind: 'failed', error } : { kind: 'done' }),
      }),
    };
    return own ? disruptNode(context, disruption) : ({ kind: 'done' } as const);
  };
  const outcomes = await mapConcurrent(
    all.filter((each) => !needsChecks(each)),
    (each) => take(each, false),
    MACHINES_AT_ONCE,
  );
  for (const outcome of outcomes) if (outcome.kind === 'failed') throw outcome.error;
  const steps = all
    .filter(needsChecks)
    .map((each): NodeStep => ({ node: each.node.name, take: () => take(each, true) }));
  await takeSteps(steps, context.signal);
}

/** What keeps the processes of these repairs from working. */
async function stillFailing({ connections }: TaskInput, node: ManagedNode, names: readonly (string | undefined)[]) {
  const client = connections.nodeClients.get(node.name);
  const components = POD_COMPONENTS.filter((component) => names.includes(component));
  return [...(client ? await failingComponents(client, components) : []), ...(await failingKubelet(node))];
}

/** Leaves out processes that respond again: the plan may be old, or the machine was only busy. */
async function withoutRecovered(
  input: TaskInput,
  { signal, times }: TaskContext,
  { node, repairs }: Restarts,
): Promise<Restarts | undefined> {
  const hangs = async ({ problem }: Repair) => {
    const look = async () => checkResult(await stillFailing(input, node, [problem.component]));
    return (await waitFor(look, { seconds: Math.min(PATIENCE_SECONDS, times.readySeconds), signal })).length > 0;
  };
  const isDue = await Promise.all(repairs.map((each) => each.problem.cause !== 'hangs' || hangs(each)));
  return restartsOf(repairs.filter((_, i) => isDue[i]))[0];
}

async function restartAction(input: TaskInput, context: TaskContext, restarts: Restarts) {
  const { node, repairs, pods } = restarts;
  const before = new Map((await node.agent.pods()).map(({ uid, restarts }) => [uid, restarts]));
  const names = [...pods, ...repairs.map(({ problem }) => problem.component)];
  const isReady = async (): Promise<CheckResult<Awaited<ReturnType<typeof stillFailing>>[number]>> => {
    const pending = await stillFailing(input, node, names);
    if (!pending.length) return { kind: 'good' };
    const isOwn = (pod: string) => names.some((name) => pod === `${name}-${node.name.toLowerCase()}`);
    const hasCrashed = (await node.agent.pods()).some(
      ({ pod, uid, restarts }) => isOwn(pod) && restarts > (before.get(uid) ?? 0) + 1,
    );
    return { kind: hasCrashed ? 'failed' : 'pending', pending };
  };
  const run = async () => {
    await orWarn(context, node, () => restart(restarts));
    context.run.onEvent({
      kind: 'note',
      about: node.name,
      text: `${listed([...new Set(repairs.map(subjectOf))], 5)} restarted`,
    });
  };
  return { run, isReady, seconds: Math.min(REPAIR_SECONDS, context.times.readySeconds) };
}
