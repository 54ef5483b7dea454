import { pendingIfSilent, readObject, retryFor } from '../../../clients/api-retry.ts';
import { watchObjects } from '../../../clients/api-watch.ts';
import { FLANNEL_PODS, PROXY_DAEMON_SET, PROXY_PODS, startingNetworkPods } from '../../../health/network/pods.ts';
import { rolloutOf } from '../../../health/workload-rollout.ts';
import { objectName, objectPath } from '../../../render/cluster/object.ts';
import type { Pending } from '../../../util/failed-check.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import type { ApiContext } from '../context.ts';
import type { ApiInput } from '../input.ts';
import { apiTask } from '../task.ts';
import { changingApi, delivery, isCoreDns } from './api-objects.ts';

/** Seconds after which CoreDNS is created or updated anyway. */
const NETWORK_SECONDS = scaled(60);

const PROXY = 'DaemonSet kube-system/kube-proxy';

const listObjects = (input: ApiInput) => input.read.desiredObjects()?.objects.filter(isCoreDns) ?? [];

const findDeployment = (input: ApiInput) => listObjects(input).find(({ kind }) => kind === 'Deployment');

/**
 * Creates a missing CoreDNS when kube-proxy and flannel work. Without kube-proxy, its first connection to the API would hang for 30 s.
 * Without flannel, its pods would get no network, and the kubelet would try again only after 10 s or more.
 */
export const createCoreDns = apiTask((input) => {
  const deployment = findDeployment(input);
  if (!deployment) return undefined;
  const planned = delivery(input, listObjects(input));
  const run = async (context: ApiContext) => {
    const retry = retryFor(scaled(60), context.signal);
    if (await readObject(await changingApi(input), objectPath(deployment), objectName(deployment), retry)) return;
    await context.run.step('waiting for the network that CoreDNS needs', () => awaitNetworkPods(input, context));
    await planned.run?.(context);
  };
  return { ...planned, run };
});

/** @returns the pods that are still starting after the timeout */
export async function awaitNetworkPods(input: ApiInput, { run, signal, readySeconds }: ApiContext) {
  const request = { cluster: input.loaded.cluster, api: await changingApi(input), signal };
  return waitFor<Pending>(() => startingNetworkPods(request).then(checkResult).catch(pendingIfSilent), {
    seconds: Math.min(NETWORK_SECONDS, readySeconds),
    signal,
    pauseMs: 500,
    watch: watchObjects(request.api, [PROXY_PODS, FLANNEL_PODS]),
    onPending: ([first, ...more]) =>
      run.waiting(`CoreDNS waits for ${first}${more.length ? ` (+${more.length})` : ''}`),
  });
}

/**
 * After the workers: new CoreDNS pods get the name servers of the kubelet that starts them. Also after the rollout of kube-proxy: while that
 * restarts on a node, the node's rules still lead to the old CoreDNS pods.
 */
export const updateCoreDns = apiTask(async (input) => {
  const deployment = findDeployment(input);
  if (!deployment) return undefined;
  const planned = delivery(input, listObjects(input));
  const changes = (await input.read.objectDiff())?.changes ?? [];
  const restarts = (name: string) =>
    changes.some(({ object, fields }) => object === name && fields.some((field) => field.startsWith('spec.template')));
  if (!restarts(objectName(deployment)) || !restarts(PROXY)) return planned;
  const run = async (context: ApiContext) => {
    await context.run.step('waiting for the rollout of kube-proxy', () => awaitProxyRollout(input, context));
    await planned.run?.(context);
  };
  return { ...planned, run };
});

async function awaitProxyRollout(input: ApiInput, { run, signal, readySeconds }: ApiContext): Promise<void> {
  const api = await changingApi(input);
  const look = async () => rolloutOf('DaemonSet', await api.get(PROXY_DAEMON_SET, { signal }));
  await waitFor<Pending>(() => look().catch(pendingIfSilent), {
    seconds: Math.min(NETWORK_SECONDS, readySeconds),
    signal,
    pauseMs: 500,
    onPending: ([first]) => run.waiting(`CoreDNS waits for kube-proxy: ${first}`),
  });
}
