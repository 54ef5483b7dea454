import type { Cluster } from '../../config/cluster.ts';
import { isInBackOff, type Problem } from '../../health/causes/diagnose.ts';
import { DNS_PODS, deletePods, FLANNEL_PODS, PROXY_PODS } from '../../health/network/pods.ts';
import { mirrorPodOf } from '../../health/pods/mirror-pod.ts';
import { nodeNameOf } from '../../kubernetes/objects.ts';
import { groupByKey } from '../../util/text.ts';
import { changingApi, deliverObjects, desiredObjects } from './api-objects.ts';
import { problemsBefore } from './problems.ts';
import { orWarn, plannedRepairs, repairsFor, restartNow } from './repairs.ts';
import type { TaskContext, TaskInput } from './task.ts';

export const keyOf = ({ cause, node, component }: Problem): string => [cause, node, component].join();

/**
 * Does the part of the repairs that needs the API, or that only becomes visible after the others.
 * @returns a function that does each of them once
 */
export async function finishingRepairs(input: TaskInput, context: TaskContext) {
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
