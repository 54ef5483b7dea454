import { retryFor } from '../../../clients/api-retry.ts';
import type { Cluster } from '../../../config/cluster.ts';
import type { DiagnosedProblem } from '../../../health/causes/diagnose.ts';
import { DNS_PODS, deletePods, FLANNEL_PODS, PROXY_PODS } from '../../../health/checks/network/pods.ts';
import { mirrorPodOf } from '../../../health/pods/mirror-pod.ts';
import { nodeNameOf, type Pod } from '../../../kubernetes/api/objects.ts';
import { disruptNode, only } from '../../../rollout/disrupt-node.ts';
import { ignoreBootstrapError } from '../../../util/errors.ts';
import { scaled } from '../../../util/timeouts.ts';
import type { TaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';
import { applyAndReportObjects, openApiWithObjectLock } from '../objects/api-objects.ts';
import { filterRepairsByOutcome } from './results.ts';
import { createRepairContext, dropObsoleteRepairs, runRepairs } from './run.ts';
import { chooseRepairs, getRepairId, getRepairStage, listStillSlowComponents, type Repair } from './table.ts';

/** The repairs at the end of a run, which `../verify` calls while it waits for the cluster to become healthy. */

/** The chosen nodes whose Node is missing, and registers during this run. */
export async function listNodesExpectedToRegister(input: TaskInput): Promise<readonly string[]> {
  const problems = await input.read.problems();
  return problems
    .filter(({ cause, causedBy, isAttempted }) => cause === 'node-missing' && (causedBy?.isAttempted ?? isAttempted))
    .map(({ node = '' }) => node)
    .filter((node) => input.chosen.has(node));
}

const listRepairedProblemKeys = (context: TaskContext): readonly string[] =>
  filterRepairsByOutcome(context.change.repairs.results.values(), 'helped').map(({ problem }) => problem.key);

/**
 * Does the repairs that need the API, or whose problems only become visible after the others.
 * @returns a function that takes the current problems, does each repair once, and returns whether it has done any
 */
export async function prepareFollowUpRepairRunner(input: TaskInput, context: TaskContext) {
  // a Node that registers again needs its labels and taints back
  const registering = await listNodesExpectedToRegister(input);
  const labelsAndTaints = input.read.desiredObjects()?.nodes.filter(({ node }) => registering.includes(node)) ?? [];
  if (labelsAndTaints.length)
    await applyAndReportObjects(
      context.run,
      await openApiWithObjectLock(input),
      { objects: [], nodes: labelsAndTaints },
      { registerRetry: retryFor(scaled(30), context.signal) },
    );

  const { planned, results } = context.change.repairs;
  const names = input.machines.map(({ name }) => name);
  // Allowed are: follow-up repairs, which need no plan; repairs that the plan has shown; and any network repair on a node that
  // registers again, or that already has a network repair in the plan.
  const isAllowed = (each: Repair) => {
    if (each.isFollowUp) return true;
    if (getRepairStage(each) !== 'network') return planned.some((other) => getRepairId(other) === getRepairId(each));

    const hasNetworkRepair = planned.some((other) => other.node === each.node && getRepairStage(other) === 'network');
    return hasNetworkRepair || registering.includes(each.node);
  };
  const isUntried = (each: Repair) => !results.has(getRepairId(each));

  const slow = listStillSlowComponents(
    (await input.read.health()).problems,
    listRepairedProblemKeys(context),
    input.changing.map(({ plan }) => plan),
  );
  const restarted = new Set<string>();

  return async (
    allProblems: readonly DiagnosedProblem[],
    problemsToRepair: readonly DiagnosedProblem[],
  ): Promise<boolean> => {
    const found = chooseRepairs([...allProblems, ...slow], names).filter(
      (each) => problemsToRepair.includes(each.problem) && isAllowed(each) && isUntried(each),
    );
    // one stage at a time
    const [first] = found;
    const due = found.filter((each) => first && getRepairStage(each) === getRepairStage(first));
    await runRepairs(createRepairContext(input, context), due, allProblems);
    if (due.length) return true;

    for (const pods of listCrashedWorkloads(input.config.cluster, problemsToRepair))
      if (input.controlPlane && !restarted.has(pods.labelSelector)) {
        restarted.add(pods.labelSelector);
        await restartCrashedPods(input, context, pods);
      }
    return false;
  };
}

/** The built-in workloads that fail. */
function listCrashedWorkloads({ dns, proxy, networking }: Cluster, problems: readonly DiagnosedProblem[]) {
  const fails = (workload: string) => problems.some((each) => each.crashedWorkload === workload && !each.isTransient);

  const crashed: (typeof DNS_PODS)[] = [];
  if (!dns.disabled && fails('CoreDNS')) crashed.push(DNS_PODS);
  if (!proxy.disabled && fails('kube-proxy')) crashed.push(PROXY_PODS);
  if (networking.plugin === 'flannel' && fails('flannel')) crashed.push(FLANNEL_PODS);
  return crashed;
}

/** Deletes the pods that have crashed and serve nothing. A new pod starts without the kubelet's back-off. */
async function restartCrashedPods(input: TaskInput, context: TaskContext, pods: typeof DNS_PODS): Promise<void> {
  const api = await openApiWithObjectLock(input);
  const hasCrashed = (pod: Pod) => !mirrorPodOf(pod).ready && mirrorPodOf(pod).restarts > 0;
  const found = await api.list(pods.path, { query: { labelSelector: pods.labelSelector } });
  for (const node of new Set(found.filter(hasCrashed).map(nodeNameOf))) {
    const isSelected = (pod: Pod) => nodeNameOf(pod) === node && hasCrashed(pod);
    await disruptNode(context, { node, begin: only((permit) => deletePods(permit, api, pods, isSelected)) });
  }
}

/**
 * Ends the repairs of a run: reports those that were no longer needed, and deletes the records of failed ones whose problem is gone.
 * @param problems those that are left
 * @throws BootstrapError `refused` if a repair of the plan is still needed, but was not safe
 */
export async function finalizeRepairs(
  input: TaskInput,
  context: TaskContext,
  problems: readonly DiagnosedProblem[],
): Promise<void> {
  const { planned, results, refusals } = context.change.repairs;
  const isLeft = (key: string) => problems.some((each) => each.key === key);
  const settled = [...results.values()].map(({ repair }) => repair.problem.key);
  const unused = planned.filter(({ problem }) => !settled.includes(problem.key));
  dropObsoleteRepairs(createRepairContext(input, context), unused, problems);

  // each node keeps the record of a failed repair only while its problem persists
  const healthAtPlanTime = await input.read.health();
  const repaired = listRepairedProblemKeys(context);
  const failedOn = filterRepairsByOutcome(results.values(), 'did-not-help').map(({ node }) => node);
  for (const { name, agent } of input.machines) {
    const recorded = input.surveyed.get(name)?.facts.failedRepairs ?? [];
    const kept = recorded.filter(
      ({ problem }) => healthAtPlanTime.problems.some(({ key }) => key === problem) && !repaired.includes(problem),
    );
    if (kept.length < recorded.length && !failedOn.includes(name))
      await agent.noteRepairs(kept).catch(ignoreBootstrapError);
  }

  for (const each of planned) {
    const refusal = refusals.get(getRepairId(each));
    if (refusal && isLeft(each.problem.key)) throw refusal;
  }
}
