import { listPodsOn, type ReadingApi } from '../../../clients/api-client.ts';
import { retryFor } from '../../../clients/api-retry.ts';
import { tolerates } from '../../../health/checks/schedulable.ts';
import { isFinished, isMirrorPod, type Node, type NodeTaint, type Pod } from '../../../kubernetes/api/objects.ts';
import type { Permit } from '../../../machines/permit.ts';
import type { NodeMarks } from '../../../render/cluster/object.ts';
import { disruptNode, only } from '../../../rollout/disrupt-node.ts';
import { markNode, missingTaints, taintText } from '../../../rollout/objects/mark-nodes.ts';
import { takeSteps } from '../../../rollout/take-steps.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, unlessRejected } from '../../../util/errors.ts';
import { count, listed, secondsText } from '../../../util/text.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import type { ApiTaskContext } from '../context.ts';
import type { ApiTaskInput } from '../input.ts';
import { defineApiTask } from '../task.ts';
import { readNodes } from './node-marks.ts';

/** When these taints evict a pod: now, after its `tolerationSeconds`, or never. Static pods tolerate all. Pure. */
export function predictEviction(pod: Pod, taints: readonly NodeTaint[]): 'now' | 'later' | undefined {
  if (isMirrorPod(pod) || isFinished(pod)) return undefined;

  const used = taints.map((taint) => pod.spec?.tolerations?.find((each) => tolerates(each, taint)));
  if (used.includes(undefined)) return 'now';
  return used.some((each) => each?.tolerationSeconds !== undefined) ? 'later' : undefined;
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
  return [...ofControlPlane, ...ofWorkers.map(({ marks }) => marks)].flatMap((marks) => {
    const node = nodes?.get(marks.node);
    const taints = node ? missingTaints(node, marks).evicting : [];
    return taints.length
      ? { marks, taints: taints.map(({ key, effect, value }) => ({ key, effect, value: value ?? '' })) }
      : [];
  });
}

const predictPodEvictionsOnNode = async (api: ReadingApi, { marks, taints }: NodeTaintChange, signal: AbortSignal) =>
  (await listPodsOn(api, marks.node, signal)).flatMap((pod) => predictEviction(pod, taints) ?? []);

/** Adds new NoExecute taints, to one node at a time. The tasks before it have left them out. */
export const addNoExecuteTaints = defineApiTask(async (input) => {
  const { ofControlPlane, ofWorkers, nodes } = await input.read.marks();
  const all = [...ofControlPlane, ...ofWorkers.map(({ marks }) => marks)];
  if (!all.some(({ always }) => always.taints.some(({ effect }) => effect === 'NoExecute'))) return undefined;

  const planned = await listNewNoExecuteTaints(input, nodes);
  const { api } = (planned.length > 0 && (await readNodes(input, 0))) || {};
  const warnings = await mapConcurrent(planned, async (each) => {
    const evicted = api && (await predictPodEvictionsOnNode(api, each, input.signal).catch(unlessRejected));
    const pods = evicted ? count(evicted.length, 'pod') : 'the pods that do not tolerate it';
    return `${each.marks.node}: the new taint ${listed(each.taints.map(taintText))} evicts ${pods}, regardless of PodDisruptionBudgets`;
  });
  return { warnings, run: (context) => addTaints(input, context, nodes && planned) };
});

/** @param planned undefined if the plan was made without the API */
async function addTaints(
  input: ApiTaskInput,
  context: ApiTaskContext,
  planned: readonly NodeTaintChange[] | undefined,
): Promise<void> {
  const { run, signal, results, readySeconds: seconds } = context;
  const { api, nodes } = (await readNodes(input)) ?? {};
  if (!api) return;
  const taint = async (each: NodeTaintChange, permit: Permit) => {
    const { node } = each.marks;
    if ((await markNode(api, each.marks, retryFor(60, signal), permit)) !== 'changed') return;
    if (!results.objects.includes(`Node ${node}`)) results.objects.push(`Node ${node}`);
    run.note(`has the taint ${listed(each.taints.map(taintText))} now`, node);
    const look = async () => {
      const left = (await predictPodEvictionsOnNode(api, each, signal)).filter((when) => when === 'now').length;
      return checkResult(left ? [count(left, 'pod')] : []);
    };
    const onPending = ([pods]: readonly string[]) => run.waiting(`${node}: waiting for ${pods} to be evicted`);
    const [left] = each === due.at(-1) ? [] : await waitFor(look, { seconds, signal, pauseMs: 1000, onPending });
    if (left === undefined) return;
    const message = `${node} has its new taint, but still has ${left} to evict after ${secondsText(seconds)}`;
    throw new BootstrapError('failed', message, {
      timedOut: true,
      hint: 'run the same command again to go on with the next node',
    });
  };
  const found = await listNewNoExecuteTaints(input, nodes);
  const isShown = ({ marks }: NodeTaintChange) => planned?.some((each) => each.marks === marks) === true;
  const isHarmless = async (each: NodeTaintChange) => !(await predictPodEvictionsOnNode(api, each, signal)).length;
  const due: NodeTaintChange[] = [];
  for (const each of found)
    if (isShown(each) || (await isHarmless(each))) due.push(each);
    else
      run.warn(
        `${each.marks.node} did not get its new taint, which evicts pods`,
        'run `bootstrap apply` again: its plan shows how many',
      );
  const step = (each: NodeTaintChange) => ({ node: each.marks.node, begin: only((permit) => taint(each, permit)) });
  const steps = due
    .map(step)
    .map((each) => ({ node: each.node, take: () => disruptNode({ ...run, gate: context.gate }, each) }));
  await takeSteps(steps, signal);
}
