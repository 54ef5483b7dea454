import { pendingIfSilent, readObject, retryFor } from '../../clients/api-retry.ts';
import { watchObjects } from '../../clients/api-watch.ts';
import { FLANNEL_PODS, PROXY_PODS, startingNetworkPods } from '../../health/network/pods.ts';
import { objectName, objectPath } from '../../render/cluster/object.ts';
import type { Pending } from '../../util/failed-check.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { changingApi, delivery, desiredObjects, isCoreDns } from './api-objects.ts';
import { type ApiContext, type ApiInput, apiTask } from './task.ts';

/** Seconds after which CoreDNS is created anyway. The check of the pod network then reports what is wrong. */
const NETWORK_SECONDS = scaled(60);

const deploymentIn = (input: ApiInput) => desiredObjects(input)?.objects.find(isCoreDns);

/**
 * Creates a missing CoreDNS when kube-proxy and flannel work. Without kube-proxy, its first connection to the API would hang for 30 s.
 * Without flannel, its pods would get no network, and the kubelet would try again only after 10 s or more.
 */
export const createCoreDns = apiTask((input) => {
  const deployment = deploymentIn(input);
  if (!deployment) return undefined;
  const planned = delivery(input, [deployment]);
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

/** After the workers: new CoreDNS pods get the name servers of the kubelet that starts them. */
export const updateCoreDns = apiTask((input) => {
  const deployment = deploymentIn(input);
  return deployment && delivery(input, [deployment]);
});
