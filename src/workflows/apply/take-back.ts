import type { ApiClient } from '../../clients/api-client.ts';
import { unlessRejected } from '../../health/addons.ts';
import { type Problem, withSubject } from '../../health/causes/diagnose.ts';
import { silentNodes } from '../../health/work/work.ts';
import { readyApi, refreshAll } from '../../operation/connections.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { RejectedChange } from '../../rollout/changes/reject-changes.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { findRenewedPaths, isOnlyRenewal } from '../../rollout/renewals.ts';
import { describeKeptFiles, FIX_FORWARD } from '../../rollout/step.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';
import { below, withEntries } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { earlierNode, keepNewKeys, rollbackTasks } from '../earlier-revisions.ts';
import { changingApi, deliverObjects, desiredObjects } from './api-objects.ts';
import { changedAddons, changedNodes, reconfigured, stateOf } from './change-state.ts';
import { observeNow } from './problems.ts';
import { isOfNetwork } from './regressions.ts';
import { REPAIR_SECONDS } from './repairs/run.ts';
import type { ChangingNode, Task, TaskContext, TaskInput } from './task.ts';
import { revertWorkloads, workloadChanges } from './workload-changes.ts';

/** Workers that join with a token, and kubeadm, read the settings of the nodes from these objects. */
export const SETTINGS_OBJECTS = ['ConfigMap kube-system/kubelet-config', 'ConfigMap kube-system/kubeadm-config'];

const CORRECT = 'correct cluster.yaml and run `bootstrap apply` again';

/** Takes the change back, unless something else can explain these problems. @returns the error of the command */
export async function afterRegression(
  input: TaskInput,
  context: TaskContext,
  broken: readonly Problem[],
  earlier: readonly string[],
): Promise<BootstrapError> {
  const state = stateOf(input);
  state.isSettled = true;
  const evidence = [
    ...earlier,
    'the change has broken what worked before:',
    ...broken.map((each) => `  ${withSubject(each)}`),
  ];
  const failure = (lines: readonly string[], hint: string) =>
    new BootstrapError('failed', [...evidence, ...lines].join('\n'), { hint });
  const advice = broken[0]?.hint ?? '';
  const other = broken.every(isOfNetwork) ? await otherExplanation(input, context) : undefined;
  if (other) return failure([`it was not rolled back, because ${other}`], `\`bootstrap status\` shows more; ${advice}`);
  const { lines, isComplete, isRejected } = await takeBack(input, context, broken.map(withSubject)[0] ?? '');
  if (!isComplete) return failure(lines, isRejected ? FIX_FORWARD : advice);
  const keys = new Set(broken.map(({ key }) => key));
  const look = async () => {
    const { problems } = await observeNow(await withInstalledFiles(input), broken.some(isOfNetwork));
    return checkResult(problems.filter(({ key }) => keys.has(key)).map(withSubject));
  };
  const left = await waitFor(look, { seconds: REPAIR_SECONDS, signal: context.signal, pauseMs: 2000 });
  return left.length
    ? failure([...lines, `but the problem remains: ${left[0]}`], '`bootstrap status` shows its cause')
    : failure([...lines, 'this works again'], CORRECT);
}

/** The checks compare each node with its desired files, which it no longer has after a rollback. */
async function withInstalledFiles(input: TaskInput): Promise<TaskInput> {
  const { connections } = input;
  const installed = async <Node extends TaskInput['machines'][number]>(node: Node): Promise<Node> => ({
    ...node,
    fileSet: (await connections.observer.asFound(node)).fileSet,
  });
  await refreshAll(connections);
  const controlPlane = await Promise.all(connections.controlPlane.map(installed));
  const workers = await Promise.all(connections.workers.map(installed));
  return { ...input, connections: { ...connections, controlPlane, workers } };
}

/** What else has happened during the run that can break the pod network. */
async function otherExplanation(input: TaskInput, { plan }: TaskContext): Promise<string | undefined> {
  const { connections, signal, changing } = input;
  const api = await readyApi(connections, 0).catch(unlessRejected);
  const silent = [...(api ? await silentNodes({ api, signal }) : [])].filter(
    (node) => !stateOf(input).silent?.has(node),
  );
  if (silent.length) return `${listed(silent)} may have failed`;
  const added = changing.filter((each) => !each.plan.recorded && !reconfigured(input).includes(each));
  if (added.length)
    return `the new ${added.length > 1 ? 'nodes' : 'node'} ${listed(added.map(({ node }) => node.name))} may be the cause`;
  const addons = await changedAddons(input, plan);
  return addons.length ? `${listed(addons)} also changed` : undefined;
}

/** For a node whose check has found a problem beyond itself. @returns the error of the command */
export async function afterFailedNode(input: TaskInput, context: TaskContext, why: string, error: BootstrapError) {
  const { lines, isRejected } = await takeBack(input, context, why);
  return new BootstrapError('failed', [error.message, ...lines].join('\n'), {
    hint: isRejected ? FIX_FORWARD : CORRECT,
    cause: error,
  });
}

interface TakenBack {
  /** What has happened, or why it has not. */
  readonly lines: readonly string[];
  readonly isComplete: boolean;
  /** The rollback would do harm, so nothing was rolled back. */
  readonly isRejected?: boolean;
}

/**
 * Returns the nodes and workloads that this run has changed to their previous versions, like `rollback`: one node at a time, with all
 * checks before each. A run does this once.
 * @param why the evidence, which the nodes record
 */
async function takeBack(input: TaskInput, context: TaskContext, why: string): Promise<TakenBack> {
  stateOf(input).isSettled = true;
  const workloads = () => revertWorkloads(input, context, [...workloadChanges(input).values()]);
  let first: readonly string[] | undefined;
  // after the guards, and before the API servers, because kube-proxy must not be newer than these
  const revertFirst: Task = () => ({
    run: async () => {
      const lines = await workloads();
      if (!workloadChanges(input).size) first = lines;
    },
  });
  const nodes = await rollBackNodes(input, context, why, revertFirst);
  if (nodes.isRejected) return nodes;
  if (nodes.isComplete) await restoreSettings(input, context).catch(unlessRejected);
  // the API may work again
  const lines = [...(first ?? (await workloads())), ...nodes.lines];
  return { lines, isComplete: nodes.isComplete && !workloadChanges(input).size };
}

async function rollBackNodes(input: TaskInput, context: TaskContext, why: string, before: Task): Promise<TakenBack> {
  const { run, signal, runMore } = context;
  const changed = changedNodes(input, context).filter(
    ({ plan: { changes } }) => !isOnlyRenewal(changes, findRenewedPaths(changes, 'after')),
  );
  if (!changed.length) return { lines: [], isComplete: true };
  const { connections, rendered, endpoints } = input;
  const names = changed.map(({ node }) => node.name);
  const targets = new Map(changed.map(({ node, plan }) => [node.name, plan.currentRevision]));
  const committed = new Map<string, number | undefined>();
  const lines: string[] = [];
  try {
    const earlier = async <Node extends ChangingNode['node']>(node: Node): Promise<Node> => {
      if (!targets.has(node.name)) return node;
      const found = await earlierNode(node, rendered, ({ current }) => {
        committed.set(node.name, current);
        return targets.get(node.name);
      });
      return keepNewKeys(found.node);
    };
    const controlPlane = await Promise.all(connections.controlPlane.map(earlier));
    const workers = await Promise.all(connections.workers.map(earlier));
    run.onEvent({ kind: 'note', text: `${why}: rolling back ${listed(names, 5)}` });
    const desired = { rendered, endpoints, connections: { ...connections, controlPlane, workers } };
    // first, so that no later `apply` installs the change again if this is interrupted
    const noteRollbacks: Task = () => ({
      run: () => mapConcurrent(changed, ({ node }) => node.agent.noteRollback(committed.get(node.name) ?? 0, why)),
    });
    const tasks = rollbackTasks((node) => targets.get(node) ?? 0, [noteRollbacks, before], {
      isSameRun: true,
      hasNewMembers: context.plan.members.length > 0,
    });
    await runMore(desired, tasks, { chosen: new Set(names), command: 'rollback' });
    lines.push(...[...controlPlane, ...workers].flatMap(({ name, keptPaths }) => describeKeptFiles(name, keptPaths)));
  } catch (error) {
    if (error instanceof RejectedChange)
      return {
        lines: ['the change was not rolled back, because that would do harm:', ...error.reasons],
        isComplete: false,
        isRejected: true,
      };
    if (!(error instanceof BootstrapError)) throw error;
    const what = `${listed(names, 5)} could not all be rolled back: ${errorText(error)}`;
    const hint = 'restore the previous cluster.yaml, and run `bootstrap apply`';
    if (signal.aborted) throw new BootstrapError('failed', `${why}\n${what}`, { hint });
    return { lines: [what, `to undo the change, ${hint}`], isComplete: false };
  }
  return {
    lines: [...lines, `${listed(names, 5)} ${names.length > 1 ? 'were' : 'was'} rolled back`],
    isComplete: true,
  };
}

/** The `SETTINGS_OBJECTS` that the plan changes, with their current data. */
export async function readSettings(input: TaskInput, api: ApiClient, plan: Plan): Promise<readonly ClusterObject[]> {
  const changed = SETTINGS_OBJECTS.filter((name) => plan.objects?.some(({ object }) => object === name));
  const objects = desiredObjects(input)?.objects.filter((each) => changed.includes(objectName(each))) ?? [];
  const found = objects.map(async (object) => {
    const data = below(await api.get(objectPath(object)).catch(unlessRejected), 'data');
    return data ? [{ ...object, data: withEntries(object.data, { data }) }] : [];
  });
  return (await Promise.all(found)).flat();
}

async function restoreSettings(input: TaskInput, { run, results }: TaskContext): Promise<void> {
  const objects = stateOf(input).settings?.filter((each) => results.objects.includes(objectName(each))) ?? [];
  if (objects.length) await deliverObjects(run, await changingApi(input), { objects, nodes: [] });
}
