import { type ApiClient, isSuccess } from '../../clients/api-client.ts';
import { nameOf } from '../../kubernetes/manifest.ts';
import type { DaemonSet, Node, Pod } from '../../kubernetes/objects.ts';
import { conditionOf, isReady, namespaceOf, nodeNameOf, PATHS } from '../../kubernetes/objects.ts';
import { runtimeWords } from '../../machines/runtime-pods.ts';
import { count, oneLine } from '../../util/text.ts';
import type { PodError } from '../causes/network.ts';
import { mirrorPodOf } from '../pods/mirror-pod.ts';
import { lastMessage } from '../pods/problems.ts';
import { STARTING_REASONS } from '../pods/verdict.ts';
import { UNINITIALIZED } from '../schedulable.ts';
import { type NetworkInput, withoutPodNetwork } from './probe.ts';

/** The state of the pods of CoreDNS, kube-proxy and flannel, according to the API. */

const KUBE_SYSTEM = PATHS.pods.in('kube-system');

/** The Service `kube-dns` selects them by this label, however they were installed. */
export const DNS_PODS = { path: KUBE_SYSTEM, labelSelector: 'k8s-app=kube-dns' };

export const PROXY_DAEMON_SET = PATHS.daemonSets.named('kube-system', 'kube-proxy');
export const PROXY_PODS = { path: KUBE_SYSTEM, labelSelector: 'k8s-app=kube-proxy' };
export const FLANNEL_PODS = { path: PATHS.pods.in('kube-flannel'), labelSelector: 'k8s-app=flannel' };

/** Their DaemonSet or Deployment replaces them. @returns the deleted pods */
export async function deletePods(
  api: ApiClient,
  { path, labelSelector }: typeof DNS_PODS,
  isMeant: (pod: Pod) => boolean,
) {
  const pods = (await api.list(path, { query: { labelSelector } })).filter(isMeant);
  for (const pod of pods) await api.delete(PATHS.pods.named(namespaceOf(pod), nameOf(pod)));
  return pods;
}

type PodsInput = Pick<NetworkInput, 'api' | 'signal' | 'settleMs'>;

/** Pods whose events or logs are followed up: after a power failure there may be thousands. */
export const MAX_PODS = 20;

/** What keeps pods of a DaemonSet from being ready, by node. */
export async function errorsByNode(input: NetworkInput, { path, labelSelector }: typeof DNS_PODS) {
  const { api, signal } = input;
  const pods = await api.list(path, { query: { labelSelector, limit: 100 }, signal }).catch(() => []);
  const unready = pods.filter((pod) => !isUp(input, pod)).slice(0, MAX_PODS);
  const errors = await Promise.all(unready.map(async (pod) => [nodeNameOf(pod), await errorOf(input, pod)] as const));
  return new Map(errors.flatMap(([node, error]) => (error ? [[node, error] as const] : [])));
}

const DAEMON_SETS = {
  'kube-proxy': [PROXY_DAEMON_SET, PROXY_PODS],
  flannel: [PATHS.daemonSets.named('kube-flannel', 'kube-flannel-ds'), FLANNEL_PODS],
} as const;

/** Infinite until its controller has seen it. */
const desiredPodsOf = ({ status }: DaemonSet): number =>
  status?.observedGeneration ? (status.desiredNumberScheduled ?? 0) : Number.POSITIVE_INFINITY;

/** Milliseconds after which a kube-proxy whose event is missing has certainly written its rules. */
const PROXY_START_MS = 10_000;

/**
 * The pods of kube-proxy and flannel that are still starting on nodes that could run other pods: `kube-proxy on cp1`. Those that have
 * failed are left out, because waiting does not help.
 * @throws ProbeError if the API does not respond
 */
export async function startingNetworkPods(input: PodsInput & Pick<NetworkInput, 'cluster'>) {
  const { api, cluster, signal } = input;
  const isFlannel = cluster.networking.plugin === 'flannel';
  const objects = await api.list(PATHS.nodes.all, { signal });
  const nodes = objects
    .filter((node) => isReady(node) || (isFlannel && withoutPodNetwork([node]).length))
    .filter((node) => !isUninitialized(node))
    .map(nameOf);
  const starting = async (what: keyof typeof DAEMON_SETS, works: (pod: Pod) => boolean) => {
    const [daemonSet, { path, labelSelector }] = DAEMON_SETS[what];
    const owner = await api.get(daemonSet, { signal });
    const pods = owner ? await api.list(path, { query: { labelSelector }, signal }) : [];
    // it need not run on every node
    const lacksPods = owner && pods.filter(nodeNameOf).length < desiredPodsOf(owner);
    return nodes.flatMap((node) => {
      const pod = pods.find((each) => nodeNameOf(each) === node);
      const isStarting = pod ? !hasFailed(pod) && !(isUp(input, pod) && works(pod)) : lacksPods;
      return isStarting ? `${what} on ${node}` : [];
    });
  };
  const proxies = async () => {
    // it has no readiness probe, but records this event just before it writes its rules
    const query = { fieldSelector: 'reason=Starting,reportingComponent=kube-proxy' };
    const events = await api.list(PATHS.events.in('default'), { query, signal });
    const hasRules = (pod: Pod) =>
      events.some(({ involvedObject }) => involvedObject?.name === nodeNameOf(pod)) || ageOf(pod) > PROXY_START_MS;
    return starting('kube-proxy', hasRules);
  };
  if (!nodes.length) return [];
  const found = [cluster.proxy.disabled ? [] : proxies(), isFlannel ? starting('flannel', () => true) : []];
  return (await Promise.all(found)).flat();
}

export const isUninitialized = ({ spec }: Node): boolean =>
  spec?.taints?.some(({ key }) => key === UNINITIALIZED) === true;

const hasFailed = (pod: Pod): boolean => mirrorPodOf(pod).restarts > 0 || blockedContainer(pod) !== undefined;

const containersOf = ({ status }: Pod) => [
  ...(status?.initContainerStatuses ?? []),
  ...(status?.containerStatuses ?? []),
];

/** Why the kubelet cannot start a container of this pod, such as a missing image. */
const blockedContainer = (pod: Pod) =>
  containersOf(pod)
    .flatMap(({ state }) => state?.waiting ?? [])
    .find(({ reason }) => reason && !STARTING_REASONS.has(reason) && reason !== 'CrashLoopBackOff');

/** Milliseconds since its container has started; NaN if it has not. */
const ageOf = (pod: Pod): number => Date.now() - Date.parse(mirrorPodOf(pod).startedAt ?? '');

/** Whether it is ready, and has been for a while: a container that crashes soon after each start is ready in between. */
export function isUp({ settleMs = 0 }: PodsInput, pod: Pod): boolean {
  const { ready, restarts } = mirrorPodOf(pod);
  const age = ageOf(pod);
  return ready && !(age >= 0 && age < (restarts ? 30_000 : settleMs));
}

/** kube-proxy logs this as an error with its default configuration. */
const AT_EVERY_START = /^.*Kube-proxy configuration may be incomplete or incorrect.*$/m;

export async function errorOf(input: NetworkInput, pod: Pod): Promise<PodError | undefined> {
  const { api, signal } = input;
  const { restarts } = mirrorPodOf(pod);
  if (isUp(input, pod)) return undefined;
  if (mirrorPodOf(pod).ready && !restarts)
    return { why: `its container is ready; that must last ${(input.settleMs ?? 0) / 1000} s`, isStarting: true };
  const waiting = blockedContainer(pod);
  if (waiting) {
    const message = runtimeWords(waiting.message ?? '');
    return { why: `${waiting.reason}${message && `: ${message}`}`, isStarting: false };
  }
  const scheduled = conditionOf(pod, 'PodScheduled');
  if (scheduled?.status === 'False')
    return { why: `not scheduled: ${oneLine(scheduled.message ?? '')}`, isStarting: false };
  const started = containersOf(pod).find(
    ({ state, lastState }) => lastState?.terminated ?? state?.terminated ?? state?.running,
  );
  if (!started) return { why: 'its containers are starting', isStarting: true };
  const path = `${PATHS.pods.named(namespaceOf(pod), nameOf(pod))}/log`;
  // one that has just been restarted has not failed again yet
  const previous = restarts > 0 && started.state?.running !== undefined;
  const query = { container: started.name ?? '', tailLines: 20, previous };
  const log = await api.request('GET', path, { query, seconds: 5, signal }).catch(() => undefined);
  const message = log && isSuccess(log) ? lastMessage(log.text.replace(AT_EVERY_START, '')) : '';
  const state = restarts ? `crashes (${count(restarts, 'restart')})` : 'is not ready';
  return { why: `its container ${state}${message && `: "${message}"`}`, isStarting: !restarts };
}
