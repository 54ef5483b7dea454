import { createHash } from 'node:crypto';
import { type NodeFiles, nodeFilesDigest } from '../../node-files/node-files.ts';
import { rejectUnreachable } from '../../operation/connections.ts';
import type { CheckedCluster } from '../../operation/load-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { nodeChanges } from '../../rollout/plan/has-changes.ts';
import { emptyPlan, expiredIn } from '../../rollout/plan/make-plan.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { jsonText } from '../../util/json.ts';
import { inOrderOf, mapInOrderOf } from '../../util/order.ts';
import {
  type ApiContext,
  type ApiInput,
  type ClusterInput,
  isApiTask,
  type NodePlans,
  type PlannedTask,
  type Task,
  type TaskInput,
  type TaskList,
} from './task.ts';
import { afterRejectedWrites, verifyRepaired, verifyResult } from './verify/result.ts';

/** A plan, and the tasks that carry it out. */
export interface PlannedTasks {
  readonly plan: Plan;
  readonly input: TaskInput;
  readonly tasks: readonly PlannedTask[];
  /** Of all tasks. */
  readonly obstacles: readonly string[];
  readonly failedChecks: readonly string[];
}

/**
 * Lets each task plan itself, and changes nothing.
 * @throws BootstrapError if nodes cannot be read, if all are unreachable, or `refused` in a state that no command can repair
 */
export function planTasks(
  { step, signal, warn }: Run,
  input: Omit<ClusterInput, 'signal' | 'warn'>,
  list: TaskList,
): Promise<PlannedTasks> {
  return step('comparing the nodes with their desired files', () => planEach({ ...input, signal, warn }, list));
}

async function planEach(cluster: ClusterInput, list: TaskList): Promise<PlannedTasks> {
  const ofNodes = new Map<TaskList[number], PlannedTask | undefined>();
  let nodes: NodePlans = { controlPlane: undefined, api: undefined, workers: [], unreached: new Map() };
  for (const task of list) {
    if (typeof task === 'function') continue;
    const planned = await task.planNodes(cluster);
    ofNodes.set(task, planned);
    nodes = { ...nodes, ...planned };
  }
  const { controlPlane, workers, unreached } = nodes;
  if (!controlPlane && !workers.length) rejectUnreachable([...unreached.values()]);
  const input = taskInput(cluster, nodes);
  const tasks: PlannedTask[] = [];
  const planTask = async (task: Task) => {
    try {
      return await task(input, tasks);
    } catch (error) {
      if (!list.includes(verifyResult) && !list.includes(verifyRepaired)) throw error;
      return afterRejectedWrites(input, task, error);
    }
  };
  for (const task of list) {
    const planned = typeof task === 'function' ? await planTask(task) : ofNodes.get(task);
    if (planned) tasks.push(planned);
  }
  const own = controlPlane?.plan ?? emptyPlan(cluster.loaded.cluster.name);
  const fileOrder = cluster.connections.names;
  const plan: Plan = {
    ...withTasks(own, tasks),
    workers: workers.map((each) => each.plan),
    fileOrder,
    outdated: cluster.generations.outdated,
    endpoints: cluster.endpoints,
    expired: mapInOrderOf(fileOrder, [
      ...own.expired,
      ...expiredIn(workers.map(({ node, expired }) => ({ node: node.name, expired }))),
    ]),
  };
  return { plan, input, tasks, ...problemsOf(tasks) };
}

export const problemsOf = (tasks: readonly PlannedTask<never>[]) => ({
  obstacles: tasks.flatMap((task) => task.obstacles ?? []),
  failedChecks: tasks.flatMap((task) => task.failedChecks ?? []),
});

/** Like `planTasks`, for the tasks of a list that need only the API. */
export async function planApiTasks(input: ApiInput, list: TaskList) {
  const tasks: PlannedTask<ApiContext>[] = [];
  for (const task of list.filter(isApiTask)) {
    const planned = await task(input);
    if (planned) tasks.push(planned);
  }
  return { tasks, plan: withTasks(emptyPlan(input.loaded.cluster.name), tasks) };
}

function withTasks(plan: Plan, tasks: readonly PlannedTask<never>[]): Plan {
  const objects = tasks.map(({ objects = [] }) => objects);
  return {
    ...plan,
    parts: tasks.flatMap(({ part }) => part ?? []),
    objects: objects.every((each) => each !== 'unknown') ? objects.flat() : undefined,
    problems: tasks.flatMap(({ problems = [] }) => problems),
    notes: tasks.flatMap(({ notes = [] }) => notes),
    warnings: [...plan.warnings, ...tasks.flatMap(({ warnings = [] }) => warnings)],
  };
}

function taskInput(cluster: ClusterInput, { controlPlane, api, workers, unreached }: NodePlans): TaskInput {
  const { connections, chosen } = cluster;
  const planned = inOrderOf(connections.names, [...(controlPlane?.nodes ?? []), ...workers], ({ node }) => node.name);
  const connected = [...connections.controlPlane, ...connections.workers];
  return {
    ...cluster,
    access: 'ssh',
    ...{ controlPlane, api, workers, unreached },
    machines: connected.filter(({ name }) => chosen.has(name) && !unreached.has(name)),
    changing: planned.filter(({ plan }) => nodeChanges(plan)),
    surveyed: new Map([
      ...(controlPlane?.survey.nodes ?? []),
      ...workers.map((each) => [each.node.name, each] as const),
    ]),
  };
}

/** SHA-256 (hex) of all desired files and of the cluster settings after profiles and options. */
export function planDigest(
  { cluster, addons, charts }: Pick<CheckedCluster, 'cluster' | 'addons' | 'charts'>,
  fileSets: readonly NodeFiles[],
): string {
  const hash = createHash('sha256').update(`${cluster.name}\0${cluster.version.text}\0`);
  for (const fileSet of fileSets) hash.update(`${fileSet.node}\0${nodeFilesDigest(fileSet)}\0`);
  for (const { name, objects } of addons() ?? []) hash.update(`${name}\0${jsonText(objects)}\0`);
  for (const { name, namespace, digest } of charts()) hash.update(`${name}\0${namespace}\0${digest}\0`);
  return hash.digest('hex');
}
