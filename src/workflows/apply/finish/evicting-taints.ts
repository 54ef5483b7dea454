import { listPodsOn, type ReadingApi } from '../../../clients/api-client.ts';
import { retryFor } from '../../../clients/api-retry.ts';
import { isFinished, isMirrorPod, type Node, type NodeTaint, type Pod } from '../../../kubernetes/api/objects.ts';
import { tolerates } from '../../../kubernetes/api/schedulable.ts';
import type { Permit } from '../../../machines/permit.ts';
import type { NodeMarks } from '../../../render/cluster/object.ts';
import { disruptNode, only } from '../../../rollout/disrupt-node.ts';
import { markNode, missingTaints, taintText } from '../../../rollout/objects/mark-nodes.ts';
import { takeSteps } from '../../../rollout/take-steps.ts';
import { suggest } from '../../../util/advice.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, ignoreBootstrapError } from '../../../util/errors.ts';
import { count, listed, secondsText } from '../../../util/text.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import type { ApiTaskContext } from '../context.ts';
import type { ApiTaskInput } from '../input.ts';
import { defineApiTask } from '../task.ts';
import { readNodes } from './node-marks.ts';

/**
 * Adds new NoExecute taints. They evict pods, so they are announced in the plan, and added separately from other taints
 * (`node-marks.ts`).
 */

/** When these taints evict a pod: now, after its `tolerationSeconds`, or never. Static pods tolerate all. Pure. */
export function predictEviction(pod: Pod, taints: readonly NodeTaint[]): 'now' | 'later' | undefined {
  if (isMirrorPod(pod) || isFinished(pod)) return undefined;

  const tolerations = taints.map((taint) => pod.spec?.tolerations?.find((each) => tolerates(each, taint)));
  if (tolerations.includes(undefined)) return 'now';
  return tolerations.some((each) => each?.tolerationSeconds !== undefined) ? 'later' : undefined;
}

interface NodeTaintChange {
  readonly marks: NodeMarks;
  readonly taints: readonly NodeTaint[];
}

async function listNewNoExecuteTaints(
  input: ApiTaskInput,
  nodes: ReadonlyMap<string, Node> | undefined,
): Promise<readonly NodeTaintChange[]> {
  const { ofControlPlane, ofWorkers } = await input.read.marks();

  const changes: NodeTaintChange[] = [];
  for (const marks of [...ofControlPlane, ...ofWorkers.map((worker) => worker.marks)]) {
    const node = nodes?.get(marks.node);
    if (!node) continue;
    const { evicting } = missingTaints(node, marks);
    const taints = evicting.map(({ key, effect, value }) => ({ key, effect, value: value ?? '' }));
    if (taints.length) changes.push({ marks, taints });
  }
  return changes;
}

async function predictPodEvictionsOnNode(api: ReadingApi, { marks, taints }: NodeTaintChange, signal: AbortSignal) {
  const pods = await listPodsOn(api, marks.node, signal);
  return pods.map((pod) => predictEviction(pod, taints)).filter((when) => when !== undefined);
}

/** Adds new NoExecute taints, to one node at a time. The tasks before it have left them out. */
export const addNoExecuteTaints = defineApiTask(async (input) => {
  const { ofControlPlane, ofWorkers, nodes } = await input.read.marks();
  const all = [...ofControlPlane, ...ofWorkers.map(({ marks }) => marks)];
  const taints = all.flatMap(({ always }) => always.taints);
  if (!taints.some(({ effect }) => effect === 'NoExecute')) return undefined;

  const planned = await listNewNoExecuteTaints(input, nodes);
  const warnings = await describeEvictions(input, planned);
  return { warnings, run: (context) => addTaints(input, context, planned) };
});

async function describeEvictions(input: ApiTaskInput, planned: readonly NodeTaintChange[]): Promise<readonly string[]> {
  if (!planned.length) return [];

  // 0: the plan does not wait for an API server
  const observed = await readNodes(input, 0);
  return mapConcurrent(planned, async (change) => {
    const evicted =
      observed && (await predictPodEvictionsOnNode(observed.api, change, input.signal).catch(ignoreBootstrapError));
    const pods = evicted ? count(evicted.length, 'pod') : 'the pods that do not tolerate it';
    return `${change.marks.node}: the new taint ${listed(change.taints.map(taintText))} evicts ${pods}, regardless of PodDisruptionBudgets`;
  });
}

/** @param planned empty if the plan was made without the API */
async function addTaints(
  input: ApiTaskInput,
  context: ApiTaskContext,
  planned: readonly NodeTaintChange[],
): Promise<void> {
  const { run, signal, gate } = context;
  const observed = await readNodes(input);
  if (!observed) return;
  const { api, nodes } = observed;

  // a taint is added only if the plan has announced it, or if it evicts no pod
  const isShown = ({ marks }: NodeTaintChange) => planned.some((each) => each.marks === marks);
  const isHarmless = async (change: NodeTaintChange) => !(await predictPodEvictionsOnNode(api, change, signal)).length;
  const due: NodeTaintChange[] = [];
  for (const change of await listNewNoExecuteTaints(input, nodes)) {
    if (isShown(change) || (await isHarmless(change))) {
      due.push(change);
    } else {
      const hint = `run ${suggest('bootstrap apply')} again: its plan shows how many`;
      run.warn(`${change.marks.node} did not get its new taint, which evicts pods`, hint);
    }
  }

  const steps = due.map((change) => {
    const { node } = change.marks;
    const isLast = change === due.at(-1);
    const begin = only(async (permit) => {
      const isChanged = await taintNode(api, context, change, permit);
      // the wait only keeps two nodes from losing their pods at the same time, so the last node needs none
      if (isChanged && !isLast) await awaitEvictions(api, context, change);
    });
    return { node, take: () => disruptNode({ ...run, gate }, { node, begin }) };
  });
  await takeSteps(steps, signal);
}

/** @returns whether the Node has changed */
async function taintNode(
  api: ReadingApi,
  { run, signal, results }: ApiTaskContext,
  { marks, taints }: NodeTaintChange,
  permit: Permit,
): Promise<boolean> {
  const outcome = await markNode(api, marks, retryFor(60, signal), permit);
  if (outcome !== 'changed') return false;

  const object = `Node ${marks.node}`;
  if (!results.objects.includes(object)) results.objects.push(object);
  run.note(`has the taint ${listed(taints.map(taintText))} now`, marks.node);
  return true;
}

/** @throws BootstrapError `failed` after the timeout */
async function awaitEvictions(api: ReadingApi, context: ApiTaskContext, change: NodeTaintChange): Promise<void> {
  const { run, signal, readySeconds: seconds } = context;
  const { node } = change.marks;

  const check = async () => {
    const evictions = await predictPodEvictionsOnNode(api, change, signal);
    const remaining = evictions.filter((when) => when === 'now').length;
    return checkResult(remaining ? [count(remaining, 'pod')] : []);
  };
  const onPending = ([pods]: readonly string[]) => run.waiting(`${node}: waiting for ${pods} to be evicted`);
  const [remainingPods] = await waitFor(check, { seconds, signal, pauseMs: 1000, onPending });
  if (remainingPods === undefined) return;

  const message = `${node} has its new taint, but still has ${remainingPods} to evict after ${secondsText(seconds)}`;
  throw new BootstrapError('failed', message, {
    timedOut: true,
    hint: 'run the same command again to go on with the next node',
  });
}
