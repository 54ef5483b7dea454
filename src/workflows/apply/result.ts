import type { Cluster } from '../../config/cluster.ts';
import { isInBackOff, type Problem, withSubject } from '../../health/causes/diagnose.ts';
import { DNS_PODS, deletePods, FLANNEL_PODS, PROXY_PODS } from '../../health/network/pods.ts';
import { mirrorPodOf } from '../../health/pods/mirror-pod.ts';
import { nodeNameOf } from '../../kubernetes/objects.ts';
import { planChanges } from '../../rollout/plan/has-changes.ts';
import { BootstrapError } from '../../util/errors.ts';
import { groupByKey } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { changingApi, deliverObjects, desiredObjects, objectDiff } from './api-objects.ts';
import { causesIn, findProblems, problemsBefore, rejectIfDown } from './problems.ts';
import { orWarn, plannedRepairs, REPAIR_SECONDS, repairsFor, restartNow } from './repairs.ts';
import { always, isApiTask, type PlannedTask, type Task, type TaskContext, type TaskInput } from './task.ts';

/** Seconds for the consequences of a repaired cause to end, such as a Node that is not ready. */
const AFTERMATH_SECONDS = scaled(40);

const keyOf = ({ cause, node, component }: Problem): string => [cause, node, component].join();

/**
 * The last task: waits until what was repaired works, and reports what still fails. Only a control plane that is down is an error, so that
 * one failed machine does not fail every run.
 */
export const verifyCluster: Task = async (input) => {
  const before = await problemsBefore(input);
  const isRepaired = ({ action, node }: Problem) =>
    action !== undefined && (node === undefined || input.chosen.has(node));
  const lasting = before.filter((each) => !isRepaired(each.causedBy ?? each));
  const run = async (context: TaskContext) => {
    const { plan, results } = context;
    const hasChanged = planChanges(plan);
    if (plan.mode === 'first-boot') return;
    if (hasChanged || before.length) await rejectIfDown(input, context);
    const problems =
      hasChanged && before.length ? await awaitRepairs(input, context, new Set(lasting.map(keyOf))) : before;
    results.problems = problems;
    for (const cause of causesIn(problems)) context.run.warn(withSubject(cause), cause.hint);
  };
  return { problems: lasting, when: always, run, ...(before.length > 0 && { step: 'checking the result' }) };
};

/**
 * Replaces a task that could not plan itself because the API rejects writes, so that nodes are still repaired: a webhook may need them.
 * @throws BootstrapError `failed` with the cause if there is nothing to repair; `error` if it has another reason
 */
export async function afterRejectedWrites(input: TaskInput, task: Task, error: unknown): Promise<PlannedTask> {
  const isOfApi = isApiTask(task) || error === (await objectDiff(input).catch((its: unknown) => its));
  if (!isOfApi || !(error instanceof BootstrapError) || error.code !== 'failed') throw error;
  const rejection = (await problemsBefore(input)).find(
    ({ code, severity }) => code === 'admission' && severity === 'error',
  );
  if (!rejection) throw error;
  const message = `the API objects cannot be compared: ${rejection.what}`;
  const hasRepairs = input.changing.length > 0 || (await plannedRepairs(input)).length > 0;
  if (!hasRepairs || !input.changing.every(({ plan }) => plan.recorded))
    throw new BootstrapError('failed', message, { hint: rejection.hint, cause: error });
  const hint = `the repairs of the nodes may have fixed that: run \`bootstrap apply\` again. Otherwise, ${rejection.hint}`;
  return {
    objects: 'unknown',
    when: always,
    run: () => Promise.reject(new BootstrapError('failed', message, { hint })),
  };
}

/** @param lasting the keys of the problems that `apply` does not repair. @returns the problems in the end */
async function awaitRepairs(
  input: TaskInput,
  context: TaskContext,
  lasting: ReadonlySet<string>,
): Promise<readonly Problem[]> {
  const { run, signal, times } = context;
  const finish = await finishingRepairs(input, context);
  const since = new Map<string, number>();
  let problems: readonly Problem[] = [];
  const isAwaited = (cause: Problem) => {
    const began = since.get(keyOf(cause)) ?? performance.now();
    since.set(keyOf(cause), began);
    const isRecent = performance.now() - began < AFTERMATH_SECONDS * 1000;
    return !lasting.has(keyOf(cause)) && (isRecent || cause.isTransient);
  };
  const look = async () => {
    problems = await findProblems(input, { alsoStarting: true });
    await finish(problems.filter((each) => !lasting.has(keyOf(each.causedBy ?? each))));
    return checkResult(causesIn(problems).filter(isAwaited).map(withSubject));
  };
  const onPending = ([first = '']: readonly string[]) => run.waiting(`not repaired yet: ${first}`);
  await waitFor(look, { seconds: Math.min(REPAIR_SECONDS, times.readySeconds), signal, pauseMs: 2000, onPending });
  return problems;
}

/**
 * Does the part of the repairs that needs the API, or that only becomes visible after the others.
 * @returns a function that does each of them once
 */
async function finishingRepairs(input: TaskInput, context: TaskContext) {
  const { machines, loaded } = input;
  const [before, planned] = [await problemsBefore(input), await plannedRepairs(input)];
  const registered = before
    .filter(({ cause, node = '' }) => cause === 'node-missing' && input.chosen.has(node))
    .map(({ node }) => node);
  const marks = desiredObjects(input)?.nodes.filter(({ node }) => registered.includes(node)) ?? [];
  if (marks.length) await deliverObjects(context.run, await changingApi(input), { objects: [], nodes: marks });
  const withNetwork = [
    ...registered,
    ...planned.filter(({ action }) => action === 'restart-flannel').map(({ node }) => node.name),
  ];
  const done = new Set<string>();
  const isFirst = (key: string) => !done.has(key) && done.add(key);
  return async (problems: readonly Problem[]): Promise<void> => {
    const repairs = repairsFor(problems, machines);
    const ofKubelets = repairs.filter(({ problem }) => isInBackOff(problem) || problem.cause === 'node-silent');
    for (const [node, own] of groupByKey(ofKubelets.map((each) => [each.node, each])))
      if (isFirst(node.name)) await orWarn(context, node, () => restartNow(own));
    for (const { node, action, problem } of repairs) {
      if (action !== 'restart-flannel' || !withNetwork.includes(node.name) || !isFirst(keyOf(problem))) continue;
      await orWarn(context, node, async () => {
        if (problem.cause === 'pod-range-changed') await node.agent.resetPodNetwork();
        await deletePods(await changingApi(input), FLANNEL_PODS, (pod) => nodeNameOf(pod) === node.name.toLowerCase());
        context.run.onEvent({ kind: 'note', about: node.name, text: 'flannel restarted' });
      });
    }
    for (const pods of crashedWorkloads(loaded.cluster, problems))
      if (input.controlPlane && isFirst(pods.labelSelector))
        await deletePods(
          await changingApi(input),
          pods,
          (pod) => !mirrorPodOf(pod).ready && mirrorPodOf(pod).restarts > 0,
        );
  };
}

/** The built-in workloads that fail. A new pod starts without the kubelet's back-off. */
function crashedWorkloads({ dns, proxy, networking }: Cluster, problems: readonly Problem[]) {
  const fails = (...causes: readonly Problem['cause'][]) =>
    problems.some(({ cause, isTransient }) => causes.includes(cause) && !isTransient);
  return [
    ...(!dns.disabled && fails('coredns-fails') ? [DNS_PODS] : []),
    ...(!proxy.disabled && fails('kube-proxy') ? [PROXY_PODS] : []),
    ...(networking.plugin === 'flannel' && fails('no-pod-network', 'no-sandbox', 'packets-lost') ? [FLANNEL_PODS] : []),
  ];
}
