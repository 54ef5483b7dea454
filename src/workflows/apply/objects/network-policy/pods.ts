import type { ApiClient } from '../../../../clients/api-client.ts';
import { pendingIfSilent } from '../../../../clients/api-retry.ts';
import { errorOf, KUBE_ROUTER, MAX_PODS } from '../../../../health/checks/network/pods.ts';
import { listReadyNodes, type Rollout, readRollout, targetOf } from '../../../../health/checks/work/rollout.ts';
import { isObserved } from '../../../../health/pods/workload-rollout.ts';
import type { Pod } from '../../../../kubernetes/api/objects.ts';
import { type Pending, pendingText, waitingText } from '../../../../util/failed-check.ts';
import { listed } from '../../../../util/text.ts';
import { checkResult, waitFor } from '../../../../util/wait.ts';
import type { ApiTaskContext } from '../../context.ts';

/** Waits for the pods of kube-router, or for those that remove its rules, for the tasks in `tasks.ts`. */

/** The ready nodes that still lack a pod of the DaemonSet's current template for which `isDone` is true. Pure. */
export function listPendingNodes(rollout: Rollout, isDone: (pod: Pod) => boolean): readonly string[] {
  const { live, current, outdated } = rollout;
  const ready = [...listReadyNodes(rollout)];
  // until the controller has seen the new template, the status is outdated, and every node is pending
  if (!isObserved(live)) return ready;

  const done = new Set(current.filter(isDone).map(targetOf));
  const withPod = new Set([...current, ...outdated].map(targetOf));
  // the DaemonSet need not run on every node, so nodes without a pod count only while pods are missing
  const lacksPods = withPod.size < (live.status?.desiredNumberScheduled ?? 0);
  return ready.filter((node) => !done.has(node) && (withPod.has(node) || lacksPods));
}

/**
 * Waits for the pods of kube-router's DaemonSet on all ready nodes.
 * @returns its last state, and a line for each node whose pod is not done in time
 */
export async function awaitKubeRouterPods(
  api: ApiClient,
  { run, signal, readySeconds }: ApiTaskContext,
  isDone: (pod: Pod) => boolean,
): Promise<{ readonly rollout: Rollout | undefined; readonly failures: readonly string[] }> {
  let rollout: Rollout | undefined;
  const check = async () => {
    rollout = await readRollout(api, KUBE_ROUTER);
    return checkResult(rollout ? listPendingNodes(rollout, isDone) : []);
  };
  const pending = await waitFor<Pending>(() => check().catch(pendingIfSilent), {
    seconds: readySeconds,
    signal,
    onPending: (nodes, pending) => run.waiting(waitingText(pending, `waiting for ${listed(nodes)}`)),
  });

  const explain = async (node: string) => {
    const pod = rollout?.current.find((each) => targetOf(each) === node);
    const error = pod && (await errorOf({ api, signal }, pod));
    return error ? `${node}: ${error.why}` : node;
  };
  return { rollout, failures: await Promise.all(pending.slice(0, MAX_PODS).map(pendingText).map(explain)) };
}
