import { pendingIfSilent, readObject, retryFor } from '../../../clients/api-retry.ts';
import { watchObjects } from '../../../clients/api-watch.ts';
import {
  FLANNEL_PODS,
  PROXY_DAEMON_SET,
  PROXY_PODS,
  startingNetworkPods,
} from '../../../health/checks/network/pods.ts';
import { rolloutOf } from '../../../health/pods/workload-rollout.ts';
import { isCoreDns, objectName, objectPath } from '../../../render/cluster/object.ts';
import type { Pending } from '../../../util/failed-check.ts';
import { waitingText } from '../../../util/failed-check.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import type { ApiTaskContext } from '../context.ts';
import type { ApiTaskInput } from '../input.ts';
import { defineApiTask } from '../task.ts';
import { openApiWithObjectLock, planApplyingObjects } from './api-objects.ts';

/**
 * The tasks that create and update CoreDNS. It is applied after the other API objects, because it depends on the pod
 * network.
 */

/** Seconds after which CoreDNS is created or updated anyway. */
const NETWORK_TIMEOUT_SECONDS = scaled(60);

const KUBE_PROXY_OBJECT_NAME = 'DaemonSet kube-system/kube-proxy';

const listCoreDnsObjects = (input: ApiTaskInput) => input.read.desiredObjects()?.objects.filter(isCoreDns) ?? [];

const findCoreDnsDeployment = (input: ApiTaskInput) =>
  listCoreDnsObjects(input).find(({ kind }) => kind === 'Deployment');

/**
 * Creates a missing CoreDNS when kube-proxy and flannel work. Without kube-proxy, its first connection to the API would hang for 30 s.
 * Without flannel, its pods would get no network, and the kubelet would try again only after 10 s or more.
 */
export const createCoreDns = defineApiTask((input) => {
  const deployment = findCoreDnsDeployment(input);
  if (!deployment) return undefined;

  const planned = planApplyingObjects(input, listCoreDnsObjects(input));
  const run = async (context: ApiTaskContext) => {
    const retry = retryFor(scaled(60), context.signal);
    const api = await openApiWithObjectLock(input);
    const existing = await readObject(api, objectPath(deployment), objectName(deployment), retry);
    if (existing) return;

    await context.run.step('waiting for the network that CoreDNS needs', () => awaitNetworkPods(input, context));
    await planned.run?.(context);
  };
  return { ...planned, run };
});

/** @returns the pods that are still starting after the timeout */
export async function awaitNetworkPods(input: ApiTaskInput, { run, signal, readySeconds }: ApiTaskContext) {
  const request = { cluster: input.config.cluster, api: await openApiWithObjectLock(input), signal };
  return waitFor<Pending>(() => startingNetworkPods(request).then(checkResult).catch(pendingIfSilent), {
    seconds: Math.min(NETWORK_TIMEOUT_SECONDS, readySeconds),
    signal,
    pauseMs: 500,
    watch: watchObjects(request.api, [PROXY_PODS, FLANNEL_PODS]),
    onPending: ([first, ...others], pending) => {
      const more = others.length ? ` (+${others.length})` : '';
      run.waiting(waitingText(pending, `CoreDNS waits for ${first}${more}`));
    },
  });
}

/**
 * Updates CoreDNS. This runs after the workers are updated, because new CoreDNS pods get the name servers of their kubelet. If
 * kube-proxy restarts too, this waits for it: while kube-proxy is down on a node, that node keeps sending DNS queries to the
 * addresses of the old CoreDNS pods.
 */
export const updateCoreDns = defineApiTask(async (input) => {
  const deployment = findCoreDnsDeployment(input);
  if (!deployment) return undefined;

  const planned = planApplyingObjects(input, listCoreDnsObjects(input));
  const changes = (await input.read.objectDiff())?.changes ?? [];
  const restarts = (name: string) =>
    changes.some(({ object, fields }) => object === name && fields.some((field) => field.startsWith('spec.template')));
  if (!restarts(objectName(deployment)) || !restarts(KUBE_PROXY_OBJECT_NAME)) return planned;

  const run = async (context: ApiTaskContext) => {
    await context.run.step('waiting for the rollout of kube-proxy', () => awaitKubeProxyRollout(input, context));
    await planned.run?.(context);
  };
  return { ...planned, run };
});

async function awaitKubeProxyRollout(
  input: ApiTaskInput,
  { run, signal, readySeconds }: ApiTaskContext,
): Promise<void> {
  const api = await openApiWithObjectLock(input);
  const check = async () => rolloutOf('DaemonSet', await api.get(PROXY_DAEMON_SET, { signal }));
  await waitFor<Pending>(() => check().catch(pendingIfSilent), {
    seconds: Math.min(NETWORK_TIMEOUT_SECONDS, readySeconds),
    signal,
    pauseMs: 500,
    onPending: ([first]) => run.waiting(`CoreDNS waits for kube-proxy: ${first}`),
  });
}
