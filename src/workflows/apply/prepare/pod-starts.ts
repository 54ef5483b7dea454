import { failingComponents } from '../../../health/components/failing-processes.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { runtimeOf } from '../../../health/state/node-state.ts';
import { imagesIn } from '../../../kubernetes/api/manifest.ts';
import { POD_COMPONENTS } from '../../../render/layout.ts';
import { nameOnNode, podNameOf } from '../../../render/static-pods/static-pod.ts';
import { restartsRuntime } from '../../../rollout/plan/has-changes.ts';
import { listReplacedPods, mayFixPodStarts, onlyRenews } from '../../../rollout/plan/pod-restarts.ts';
import type { NodePlan } from '../../../rollout/plan/types.ts';
import { findStartProblem } from '../../../rollout/runtime.ts';
import { otherRuntime } from '../../../rules/node.ts';
import { runningWith } from '../../../rules/running.ts';
import { nothingChanged } from '../../../util/changed.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, ignoreBootstrapError } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import type { TaskContext } from '../context.ts';
import type { NodeToUpdate, TaskInput } from '../input.ts';
import type { WorkloadPlan } from '../objects/workloads/plan.ts';
import type { PlannedTask, Task } from '../task.ts';

/**
 * These tasks ensure that no pod is stopped on a node that could not start it again: a rollback would not bring it back either.
 * They query the container runtime directly, so a full node, a quota, a policy or the pod network have no influence.
 */

/** The running pods that a change stops on a node. */
interface Restart {
  readonly node: ManagedNode;
  readonly pods: readonly string[];
  /** The images to pull for the check. Empty for static pods, whose images `prePullImages` pulls. */
  readonly images: readonly string[];
}

/** Empty if the runtime does not respond, which other checks report. */
async function listRunningPods(node: ManagedNode): Promise<readonly string[]> {
  const { pods, problem } = await runtimeOf(node);
  if (problem !== undefined) return [];

  return pods
    .filter(({ containers }) => containers.some(({ state }) => state === 'running'))
    .map(({ namespace, name }) => podNameOf(namespace, name));
}

async function readNodeRestart({ connections }: TaskInput, { node, plan }: NodeToUpdate): Promise<Restart> {
  // a drain stops all pods; `pods` is only used in messages
  if (plan.staleState?.drains) return { node, pods: ['the pods of the node'], images: [] };

  const running = await listRunningPods(node);
  const pods = listReplacedPods(plan).filter((pod) => running.includes(nameOnNode(pod, node.name)));

  const client = connections.nodeClients.get(node.name);
  const components = POD_COMPONENTS.filter((component) => pods.includes(component));
  const failures = client && (await failingComponents(client, components).catch(ignoreBootstrapError));
  // a component that is down already has nothing to lose. One that has timed out may only be slow
  const isDown = (pod: string) => failures?.some(({ component, timedOut }) => component === pod && !timedOut);
  return { node, pods: pods.filter((pod) => !isDown(pod)), images: [] };
}

async function readDaemonRestart(node: ManagedNode, daemonSets: readonly WorkloadPlan[]): Promise<Restart> {
  const running = await listRunningPods(node);
  const replaced = daemonSets.filter(({ own }) =>
    running.some((pod) => pod.startsWith(podNameOf(own.namespace, `${own.name}-`))),
  );
  return {
    node,
    pods: replaced.map(({ own }) => own.workload),
    images: replaced.flatMap(({ objects }) => objects.flatMap(({ data }) => imagesIn(data))),
  };
}

/** Problems that do not prevent the restart are only reported. */
async function findBlockers(
  { run, change }: TaskContext,
  { force, changing }: TaskInput,
  { node, pods, images }: Restart,
) {
  if (!pods.length) return [];

  run.waiting(`${node.name}: checking that pods can start`);
  const problem = await findStartProblem(node, images, change.test?.startErrors.get(node.name));
  if (problem?.isUnknown) run.note(`unknown whether pods can start: ${problem.message}`, node.name);
  if (!problem || problem.isUnknown) return [];

  const mayBeFixed = changing.some(({ plan }) => plan.node === node.name && mayFixPodStarts(plan, problem.image));
  if (!force && !mayBeFixed) return [`${node.name}: ${listed(pods)} would stay down: ${problem.message}`];

  run.warn(`${node.name}: ${listed(pods)} may stay down: ${problem.message}`);
  return [];
}

/**
 * @param outcome what the refusal leaves unchanged
 * @throws BootstrapError `refused` with the cause for each node, unless `force` is set
 */
async function rejectIfUnableToStart(
  context: TaskContext,
  input: TaskInput,
  restarts: readonly Restart[],
  outcome: string,
) {
  const lines = (await mapConcurrent(restarts, (each) => findBlockers(context, input, each), MACHINES_AT_ONCE)).flat();
  if (!lines.length) return;

  throw new BootstrapError('refused', [`running pods could not start again, so ${outcome}:`, ...lines].join('\n  '), {
    hint: 'fix this on the node or in its registry, and run the command again. --force stops the pods anyway',
  });
}

/** Such a node is not checked, because its current runtime is replaced. `checkRuntime` tests new settings before any pod stops. */
const getsNewRuntime = ({ node, plan, running }: NodeToUpdate): boolean =>
  restartsRuntime(plan) || otherRuntime(running, runningWith(node.fileSet)) !== undefined;

const stopsPods = ({ plan }: NodeToUpdate): boolean =>
  plan.staleState?.drains === true || listReplacedPods(plan).length > 0;

/** Checks all nodes before the first one changes, and each again just before its own change. */
function planChecks(input: TaskInput, isExemptRenewal: (plan: NodePlan) => boolean): PlannedTask | undefined {
  const { changing, controlPlane, force } = input;
  const due = changing.filter((each) => stopsPods(each) && !isExemptRenewal(each.plan) && !getsNewRuntime(each));
  if (!due.length) return undefined;

  const check = async (context: TaskContext, nodes: readonly NodeToUpdate[], outcome: string) => {
    const restarts = await mapConcurrent(nodes, (each) => readNodeRestart(input, each), MACHINES_AT_ONCE);
    await rejectIfUnableToStart(context, input, restarts, outcome);
  };

  const isRolling = (controlPlane?.plan.mode ?? 'rolling') === 'rolling';
  // urgent work skips the check of all nodes in advance, so that one node cannot keep the others from their repair or renewal
  const hasUrgentWork = changing.some(
    ({ node, plan }) => plan.recorded || isExemptRenewal(plan) || controlPlane?.plan.unhealthy.has(node.name),
  );

  return {
    run: async (context) => {
      // also skipped with `--force`, if the cluster is down, and if repairs are planned. The check of each node below still runs
      if (force || !isRolling || context.change.repairs.planned.length || hasUrgentWork) return;
      await check(context, due, nothingChanged());
    },
    onNodes: (context) => ({
      checkPodStarts: (name) => {
        const onlyThisNode = due.filter(({ node }) => node.name === name);
        return check(context, onlyThisNode, `${name} was not changed`);
      },
    }),
  };
}

export const checkThatPodsCanStart: Task = (input) => planChecks(input, onlyRenews);

/** Renewals are exempt from the check. A rotation changes the same files but is not: it can wait, and needs pods to restart. */
export const checkPodStartsForRotation: Task = (input) => planChecks(input, () => false);

/** Only warns, for a recovery, which must not be rejected once it has begun. */
export const warnIfPodsCannotStart: Task = (input) => checkThatPodsCanStart({ ...input, force: true });

/** Checks every connected node before kube-proxy or flannel change: Kubernetes also replaces their pods on unselected nodes. */
export const checkThatDaemonsCanStart: Task = async (input) => {
  const { connections, changing, read } = input;
  const daemonSets = (await read.workloads()).filter(({ own }) => own.kind === 'DaemonSet');
  if (!daemonSets.length) return undefined;

  const withNewRuntime = changing.filter(getsNewRuntime).map(({ node }) => node.name);
  const nodes = [...connections.controlPlane, ...connections.workers].filter(
    ({ name }) => !withNewRuntime.includes(name),
  );
  return {
    run: async (context) => {
      const restarts = await mapConcurrent(nodes, (node) => readDaemonRestart(node, daemonSets), MACHINES_AT_ONCE);
      await rejectIfUnableToStart(context, input, restarts, 'their DaemonSet was not changed');
    },
  };
};
