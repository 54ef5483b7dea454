import { createHash } from 'node:crypto';
import type { CheckedCluster } from '../../directory/load/load-cluster.ts';
import type { Loss } from '../../directory/losses.ts';
import { firstAnswer } from '../../health/connect/node-client.ts';
import { isUnprovisioned } from '../../health/preflight/checks.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import { type NodeFiles, nodeFilesDigest } from '../../node-files/node-files.ts';
import { nodeChanges } from '../../rollout/plan/has-changes.ts';
import { emptyPlan, expiredIn } from '../../rollout/plan/make-plan.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { apisOf, newClusterState, rejectUnreachable } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { jsonText } from '../../util/json.ts';
import { inOrderOf, mapInOrderOf } from '../../util/order.ts';
import { collectPlanBlockers } from './blockers.ts';
import { explainRejection, findNewProtections } from './check/new-protections.ts';
import type { TaskContext } from './context.ts';
import type { ApiTaskInput, NodePlanningInput, NodePlans, TaskInput } from './input.ts';
import { addClusterReaders } from './readers.ts';
import type { AnyTask, NodeUpdateTask, Phase, PlanContribution, PlannedNodeUpdate } from './task.ts';
import { isApiTask, type PlannedTask } from './task.ts';

/** Builds the plan of a command by letting each of its tasks (`task.ts`) plan itself. `run-tasks.ts` carries it out. */

export type TaskInPhase<Context = TaskContext> = PlannedTask<Context> & { readonly phase: Phase['name'] };

/** A plan, and the tasks that carry it out. */
export interface PlanWithTasks {
  readonly plan: Plan;
  readonly input: TaskInput;
  readonly tasks: readonly TaskInPhase[];
  /** `blockers` and `losses` are collected from all tasks. */
  readonly blockers: readonly string[];
  readonly losses: readonly Loss[];
}

/**
 * Lets each task plan itself, and changes nothing.
 * @throws BootstrapError if nodes cannot be read, if all are unreachable, or `refused` in a state that no command can repair
 */
export function planTasks(
  { step, signal, warn }: Run,
  input: Omit<NodePlanningInput, 'signal' | 'warn' | 'state'> & { readonly state?: ClusterState | undefined },
  phases: readonly Phase[],
): Promise<PlanWithTasks> {
  const { state = newClusterState(input.connections) } = input;
  const plan = () => planPhases({ ...input, state, signal, warn }, phases).finally(state.end);
  return step('comparing the nodes with their desired files', plan);
}

async function planPhases(planningInput: NodePlanningInput, phases: readonly Phase[]): Promise<PlanWithTasks> {
  // the tasks that update nodes are planned first, because their plans are the input of all other tasks
  const { nodes: nodePlans, nodeTasks } = await planNodeUpdateTasks(planningInput, phases).catch((error: unknown) => {
    const find = () =>
      firstAnswer(apisOf(planningInput.connections), (api) => findNewProtections(api, planningInput.config.cluster));
    return explainRejection(error, find, planningInput.warn);
  });
  const input = buildTaskInput(planningInput, nodePlans);

  const onPlanError = phases.find((each) => each.onPlanError)?.onPlanError;
  const slowChecks = Promise.all([...nodeTasks.values()].map((task) => task?.slowCheck?.()));
  const planning = planTasksInOrder(phases, async (task, phase) => {
    if ('planNodes' in task) return nodeTasks.get(task);

    // The slow checks probe the network in the background. Later phases wait for them, because parsing addons can block the
    // event loop for so long that a probe times out although its response has arrived.
    if (phase !== 'check') await slowChecks;
    try {
      return await task(input);
    } catch (error) {
      if (!onPlanError) throw error;
      return onPlanError(input, task, error);
    }
  });

  // let both finish, so that nothing keeps running after an error. If both fail, the error of the slow checks is thrown
  await Promise.allSettled([planning, slowChecks]);
  await slowChecks;

  const tasks = await planning;
  return { plan: addPlanEntries(combineNodePlans(input), tasks), input, tasks, ...collectPlanBlockers(tasks) };
}

async function planNodeUpdateTasks(planningInput: NodePlanningInput, phases: readonly Phase[]) {
  const nodeTasks = new Map<NodeUpdateTask, PlannedNodeUpdate | undefined>();
  let nodePlans: NodePlans = { controlPlane: undefined, api: undefined, workers: [], unreached: new Map() };
  for (const task of phases.flatMap(({ tasks }) => tasks).filter((each) => 'planNodes' in each)) {
    const planned = await task.planNodes(planningInput);
    nodeTasks.set(task, planned);
    nodePlans = { ...nodePlans, ...planned };
  }

  if (!nodePlans.controlPlane && !nodePlans.workers.length) rejectUnreachable([...nodePlans.unreached.values()]);
  return { nodes: nodePlans, nodeTasks };
}

async function planTasksInOrder<Context>(
  phases: readonly Phase[],
  planTask: (task: AnyTask, phase: Phase['name']) => Promise<PlannedTask<Context> | undefined>,
) {
  const all: TaskInPhase<Context>[] = [];
  for (const { name, tasks } of phases)
    for (const task of tasks) {
      const planned = await planTask(task, name);
      if (planned) all.push({ ...planned, phase: name });
    }
  return all;
}

function combineNodePlans({ controlPlane, workers, config, connections, generations, endpoints }: TaskInput): Plan {
  const plan = controlPlane?.plan ?? emptyPlan(config.cluster.name);
  const expiredOnWorkers = expiredIn(workers.map(({ node, expired }) => ({ node: node.name, expired })));
  return {
    ...plan,
    workers: workers.map((each) => each.plan),
    fileOrder: connections.names,
    outdated: generations.outdated,
    endpoints,
    expired: mapInOrderOf(connections.names, [...plan.expired, ...expiredOnWorkers]),
  };
}

/** Like `planTasks`, for the tasks of a list that need only the API. */
export async function planApiTasks(input: ApiTaskInput, phases: readonly Phase[]) {
  const tasks = await planTasksInOrder(phases, async (task) => (isApiTask(task) ? task(input) : undefined));
  return { tasks, plan: addPlanEntries(emptyPlan(input.config.cluster.name), tasks) };
}

function addPlanEntries(plan: Plan, tasks: readonly PlanContribution[]): Plan {
  const objects = tasks.map(({ objects = [] }) => objects);
  return {
    ...plan,
    parts: tasks.flatMap(({ part }) => part ?? []),
    objects: objects.every((each) => each !== 'unknown') ? objects.flat() : undefined,
    problems: tasks.flatMap(({ problems = [] }) => problems),
    notes: tasks.flatMap(({ notes = [] }) => notes),
    pools: tasks.flatMap(({ pools = [] }) => pools),
    warnings: [...plan.warnings, ...tasks.flatMap(({ warnings = [] }) => warnings)],
  };
}

function buildTaskInput(
  planningInput: NodePlanningInput,
  { controlPlane, api, workers, unreached }: NodePlans,
): TaskInput {
  const { connections, chosen } = planningInput;
  const planned = inOrderOf(connections.names, [...(controlPlane?.nodes ?? []), ...workers], ({ node }) => node.name);
  const connected = [...connections.controlPlane, ...connections.workers];
  const machines = connected.filter(({ name }) => chosen.has(name) && !unreached.has(name));

  const surveyed = new Map([
    ...(controlPlane?.survey.nodes ?? []),
    ...workers.map((each) => [each.node.name, each] as const),
  ]);
  const unprovisioned = [...surveyed].filter(([name, { facts }]) => chosen.has(name) && isUnprovisioned(facts));

  return addClusterReaders({
    ...planningInput,
    access: 'ssh',
    controlPlane,
    api,
    workers,
    unreached,
    machines,
    surveyed,
    changing: planned.filter(({ plan }) => nodeChanges(plan)),
    newMachines: new Set(unprovisioned.map(([name]) => name)),
  });
}

/** SHA-256 (hex) of all desired files and of the cluster settings after profiles and options. */
export function computePlanDigest(
  { cluster, addons, charts }: Pick<CheckedCluster, 'cluster' | 'addons' | 'charts'>,
  fileSets: readonly NodeFiles[],
): string {
  const hash = createHash('sha256').update(`${cluster.name}\0${cluster.version.text}\0`);
  for (const fileSet of fileSets) hash.update(`${fileSet.node}\0${nodeFilesDigest(fileSet)}\0`);
  for (const { name, objects } of addons() ?? []) hash.update(`${name}\0${jsonText(objects)}\0`);
  for (const { name, namespace, digest } of charts()) hash.update(`${name}\0${namespace}\0${digest}\0`);
  return hash.digest('hex');
}
