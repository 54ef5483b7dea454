/** The state of the pods of CoreDNS, kube-proxy, flannel, kube-router and Cilium, according to the API. */

import { type ApiClient, isSuccess } from '../../../clients/api-client.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import type { ApiEvent, ApiObject, DaemonSet, Node, Pod } from '../../../kubernetes/api/objects.ts';
import { conditionOf, isReady, namespaceOf, nodeNameOf, PATHS, uidOf } from '../../../kubernetes/api/objects.ts';
import { UNINITIALIZED } from '../../../kubernetes/api/schedulable.ts';
import type { Permit } from '../../../machines/permit.ts';
import { runtimeWords } from '../../../machines/runtime-pods.ts';
import { objectPath } from '../../../render/cluster/object.ts';
import { count, oneLine } from '../../../util/text.ts';
import type { PodError } from '../../causes/network.ts';
import { mirrorPodOf } from '../../pods/mirror-pod.ts';
import { lastMessage } from '../../pods/problems.ts';
import { STARTING_REASONS } from '../../pods/verdict.ts';
import { listNodes } from '../../state/node-objects.ts';
import { type NetworkInput, withoutPodNetwork } from './probe.ts';

const KUBE_SYSTEM = PATHS.pods.in('kube-system');

/** The Service `kube-dns` selects them by this label, however they were installed. */
export const DNS_PODS = { path: KUBE_SYSTEM, labelSelector: 'k8s-app=kube-dns' };

export const PROXY_DAEMON_SET = PATHS.daemonSets.named('kube-system', 'kube-proxy');
export const PROXY_PODS = { path: KUBE_SYSTEM, labelSelector: 'k8s-app=kube-proxy' };
export const FLANNEL_PODS = { path: PATHS.pods.in('kube-flannel'), labelSelector: 'k8s-app=flannel' };

const WORKLOAD_DEFAULTS = { apiVersion: 'apps/v1', kind: 'DaemonSet', namespace: 'kube-system' } as const;

/** Enforces NetworkPolicies next to flannel. Only a custom template has the ConfigMap. */
export const KUBE_ROUTER = {
  ...WORKLOAD_DEFAULTS,
  workload: 'kube-router',
  name: 'kube-router-firewall',
  config: 'kube-router-firewall',
  pods: { path: KUBE_SYSTEM, labelSelector: 'k8s-app=kube-router-firewall' },
} as const;

/** Cilium's agents. Their objects belong to its Helm release. */
export const CILIUM = {
  ...WORKLOAD_DEFAULTS,
  workload: 'Cilium',
  name: 'cilium',
  config: 'cilium-config',
  pods: { path: KUBE_SYSTEM, labelSelector: 'k8s-app=cilium' },
} as const;

const OWN_WORKLOADS = [
  { ...WORKLOAD_DEFAULTS, workload: 'kube-proxy', name: 'kube-proxy', config: 'kube-proxy', pods: PROXY_PODS },
  {
    ...WORKLOAD_DEFAULTS,
    workload: 'flannel',
    namespace: 'kube-flannel',
    name: 'kube-flannel-ds',
    config: 'kube-flannel-cfg',
    pods: FLANNEL_PODS,
  },
  KUBE_ROUTER,
  CILIUM,
  { ...WORKLOAD_DEFAULTS, workload: 'CoreDNS', kind: 'Deployment', name: 'coredns', config: 'coredns', pods: DNS_PODS },
] as const;

/** A DaemonSet or Deployment that bootstrap installs, with the name of its ConfigMap. */
export type OwnWorkload = (typeof OWN_WORKLOADS)[number];

export function ownWorkloads({ proxy, networking, dns }: Cluster): readonly OwnWorkload[] {
  const isUsed = {
    'kube-proxy': !proxy.disabled,
    flannel: networking.plugin === 'flannel',
    'kube-router': networking.networkPolicy,
    Cilium: networking.plugin === 'cilium',
    CoreDNS: !dns.disabled,
  };
  return OWN_WORKLOADS.filter(({ workload }) => isUsed[workload]);
}

/**
 * Deletes the selected pods, so that their DaemonSet or Deployment replaces them.
 * @returns the deleted pods
 */
export async function deletePods(
  _: Permit,
  api: ApiClient,
  { path, labelSelector }: typeof DNS_PODS,
  isSelected: (pod: Pod) => boolean,
) {
  const pods = (await api.list(path, { query: { labelSelector } })).filter(isSelected);
  for (const pod of pods) await api.delete(PATHS.pods.named(namespaceOf(pod), nameOf(pod)));
  return pods;
}

type PodsInput = Pick<NetworkInput, 'api' | 'signal' | 'settleMs'>;

/** Events and logs are read for at most this many pods: after a power failure, thousands may fail. */
export const MAX_PODS = 20;

/** What keeps pods of a DaemonSet from being ready, by node. */
export async function errorsByNode(input: NetworkInput, { path, labelSelector }: typeof DNS_PODS) {
  const { api, signal } = input;
  const pods = await api.list(path, { query: { labelSelector, limit: 100 }, signal }).catch(() => []);
  const unready = pods.filter((pod) => !isUp(input, pod)).slice(0, MAX_PODS);
  const errors = await Promise.all(unready.map(async (pod) => ({ pod, error: await errorOf(input, pod) })));

  const byNode = new Map<string, PodError>();
  for (const { pod, error } of errors) if (error) byNode.set(nodeNameOf(pod), error);
  return byNode;
}

/** How many pods a DaemonSet should have; infinite until its controller has processed it. */
const desiredPodsOf = ({ status }: DaemonSet): number =>
  status?.observedGeneration ? (status.desiredNumberScheduled ?? 0) : Number.POSITIVE_INFINITY;

/** After this time, a kube-proxy counts as having written its rules, even if its `Starting` event is missing. */
const PROXY_START_MS = 10_000;

/**
 * The pods of our DaemonSets that are still starting on nodes that could run other pods: `kube-proxy on cp1`. Those that have
 * failed are left out, because waiting does not help.
 * @throws ProbeError if the API does not respond
 */
export async function startingNetworkPods(input: PodsInput & Pick<NetworkInput, 'cluster'>) {
  const { api, cluster, signal } = input;
  const isFlannel = cluster.networking.plugin === 'flannel';
  const objects = await listNodes(api, { signal });
  const nodes = objects
    .filter((node) => isReady(node) || (isFlannel && withoutPodNetwork([node]).length))
    .filter((node) => !isUninitialized(node))
    .map(nameOf);
  if (!nodes.length) return [];

  const daemonSets = ownWorkloads(cluster).filter(({ kind }) => kind === 'DaemonSet');
  const found = await Promise.all(daemonSets.map((own) => startingPodsOf(input, own, nodes)));
  return found.flat();
}

/** kube-proxy has no readiness probe, but records this event just before it writes its rules. */
const PROXY_STARTED = { fieldSelector: 'reason=Starting,reportingComponent=kube-proxy' };

/** `WORKLOAD on NODE` for each of these nodes where the pod of this DaemonSet is missing or still starting. */
async function startingPodsOf(input: PodsInput, own: OwnWorkload, nodes: readonly string[]) {
  const { api, signal } = input;
  const isProxy = own.workload === 'kube-proxy';
  const events = isProxy ? await api.list(PATHS.events.in('default'), { query: PROXY_STARTED, signal }) : [];
  const hasRules = (pod: Pod) =>
    events.some(({ involvedObject }) => involvedObject?.name === nodeNameOf(pod)) || ageOf(pod) > PROXY_START_MS;

  const { path, labelSelector } = own.pods;
  const daemonSet = await api.get<DaemonSet>(objectPath(own), { signal });
  const pods = daemonSet ? await api.list(path, { query: { labelSelector }, signal }) : [];
  // a DaemonSet need not run on every node, so a missing pod only counts while there are too few
  const lacksPods = daemonSet && pods.filter(nodeNameOf).length < desiredPodsOf(daemonSet);

  const isStartingOn = (node: string) => {
    const pod = pods.find((each) => nodeNameOf(each) === node);
    if (!pod) return lacksPods;
    if (hasFailed(pod)) return false;
    return !isUp(input, pod) || (isProxy && !hasRules(pod));
  };
  return nodes.filter(isStartingOn).map((node) => `${own.workload} on ${node}`);
}

/** Whether the node should have the pods of DaemonSets. A node that is not ready has its own finding, unless it only lacks the pod network. */
export const runsPods = (node: Node): boolean =>
  node.metadata?.labels?.['kubernetes.io/os'] !== 'windows' && (isReady(node) || withoutPodNetwork([node]).length > 0);

/** Whether the node still waits for a cloud controller manager, which removes this taint. */
export const isUninitialized = ({ spec }: Node): boolean =>
  spec?.taints?.some(({ key }) => key === UNINITIALIZED) === true;

/** Whether a container has restarted, or cannot be started. */
export const hasFailed = (pod: Pod): boolean => mirrorPodOf(pod).restarts > 0 || blockedContainer(pod) !== undefined;

const containersOf = ({ status }: Pod) => [
  ...(status?.initContainerStatuses ?? []),
  ...(status?.containerStatuses ?? []),
];

/** Why the kubelet cannot start a container of this pod, such as a missing image. */
const blockedContainer = (pod: Pod) =>
  containersOf(pod)
    .flatMap(({ state }) => state?.waiting ?? [])
    .find(({ reason }) => reason && !STARTING_REASONS.has(reason) && reason !== 'CrashLoopBackOff');

const IMAGE_ERRORS = ['ErrImagePull', 'ImagePullBackOff', 'InvalidImageName'];

/** Whether its node cannot pull one of its images. */
export const lacksImage = (pod: Pod): boolean => IMAGE_ERRORS.includes(blockedContainer(pod)?.reason ?? '');

/** Milliseconds since its container has started; NaN if it has not. */
const ageOf = (pod: Pod): number => Date.now() - Date.parse(mirrorPodOf(pod).startedAt ?? '');

const SETTLE_AFTER_RESTART_MS = 30_000;

/** Whether it is ready, and has been for a while: a container that crashes soon after each start is ready in between. */
export function isUp({ settleMs = 0 }: PodsInput, pod: Pod): boolean {
  const { ready, restarts } = mirrorPodOf(pod);
  const age = ageOf(pod);
  const requiredMs = restarts ? SETTLE_AFTER_RESTART_MS : settleMs;
  const isSettling = age >= 0 && age < requiredMs;
  return ready && !isSettling;
}

/** kube-proxy logs this as an error with its default configuration. */
const HARMLESS_PROXY_ERROR = /^.*Kube-proxy configuration may be incomplete or incorrect.*$/m;

export const timeOf = (event: ApiEvent): string =>
  event.series?.lastObservedTime || event.lastTimestamp || event.eventTime || event.metadata?.creationTimestamp || '';

/** The message of the newest warning event of an object; '' if there is none, or events cannot be read. */
export async function newestWarning({ api, signal }: PodsInput, object: ApiObject, reason?: string): Promise<string> {
  const fieldSelector = `involvedObject.uid=${uidOf(object)},type=Warning${reason ? `,reason=${reason}` : ''}`;
  const path = PATHS.events.in(namespaceOf(object));
  const events = await api.list(path, { query: { fieldSelector }, seconds: 5, signal }).catch(() => []);
  const newest = events.toSorted((a, b) => timeOf(a).localeCompare(timeOf(b))).at(-1);
  return oneLine(newest?.message ?? '', 400);
}

/** Milliseconds for which a pod may be not ready without a reason. */
const STARTING_MS = 60_000;

const isLongAgo = (time: string | undefined): boolean => Date.now() - Date.parse(time ?? '') > STARTING_MS;

/** What keeps a pod from being ready; undefined if it is. */
export async function errorOf(input: PodsInput, pod: Pod): Promise<PodError | undefined> {
  if (isUp(input, pod)) return undefined;

  const { ready, restarts } = mirrorPodOf(pod);
  if (ready && !restarts)
    return { why: `its container is ready; that must last ${(input.settleMs ?? 0) / 1000} s`, isStarting: true };

  const started = startedContainer(pod);
  const waiting = blockedContainer(pod);
  if (waiting) {
    const message = runtimeWords(waiting.message ?? '');
    return { why: `${waiting.reason}${message && `: ${message}`}`, isStarting: false, hasNoLog: !started };
  }

  const scheduled = conditionOf(pod, 'PodScheduled');
  if (scheduled?.status === 'False')
    return { why: `not scheduled: ${oneLine(scheduled.message ?? '')}`, isStarting: false, hasNoLog: true };

  return started ? errorAfterStart(input, pod, started) : errorBeforeStart(input, pod);
}

type ContainerStatus = ReturnType<typeof containersOf>[number];

/** The container whose log can explain a failure: the last one that has run and is not ready, or any that runs. */
function startedContainer(pod: Pod): ContainerStatus | undefined {
  const hasRun = ({ state, lastState }: ContainerStatus) =>
    lastState?.terminated ?? state?.terminated ?? state?.running;
  const unready = containersOf(pod).findLast((each) => !each.ready && hasRun(each));
  return unready ?? pod.status?.containerStatuses?.find(({ state }) => state?.running);
}

const isOverdue = (pod: Pod): boolean => isLongAgo(conditionOf(pod, 'Ready')?.lastTransitionTime);

async function errorBeforeStart(input: PodsInput, pod: Pod): Promise<PodError> {
  // pulling an image can take long, but causes no warning
  const warning = isOverdue(pod) ? await newestWarning(input, pod) : '';
  const why = warning ? `its containers do not start: ${warning}` : 'its containers are starting';
  return { why, isStarting: !warning, hasNoLog: true };
}

/** containerd reports this reason for a container that has disappeared while containerd was not running. */
const wasStoppedByReboot = (pod: Pod): boolean => mirrorPodOf(pod).lastTermination?.reason === 'Unknown';

async function errorAfterStart(input: PodsInput, pod: Pod, container: ContainerStatus): Promise<PodError> {
  const { api, signal } = input;
  const { restarts, lastTermination } = mirrorPodOf(pod);
  const running = container.state?.running;
  // It is crashing if it has restarted, and has not run for a minute since. A container that has run longer is not: a restarted
  // kubelet reports running containers as not ready until it has probed them. A restart by a reboot is not a crash either.
  const isCrashing = restarts > 0 && !isLongAgo(running?.startedAt) && !wasStoppedByReboot(pod);
  // a startup probe has its own time limit
  const awaitsStartupProbe = running !== undefined && container.started === false;
  const isStarting = !isCrashing && (awaitsStartupProbe || !isOverdue(pod));

  const path = `${PATHS.pods.named(namespaceOf(pod), nameOf(pod))}/log`;
  // a container that has just been restarted has not failed again yet, so the error is in its previous log
  const previous = isCrashing && running !== undefined;
  const query = { container: container.name ?? '', tailLines: 20, previous };
  const log = await api.request('GET', path, { query, seconds: 5, signal }).catch(() => undefined);
  // The kubelet returns this text for a container that it has just removed. The termination message is used instead, in which
  // Cilium's pods keep the end of their log.
  const hasLog = log && isSuccess(log) && !log.text.startsWith('unable to retrieve container logs');
  const text = hasLog ? log.text : (isCrashing && lastTermination?.message) || '';
  const message = lastMessage(text.replace(HARMLESS_PROXY_ERROR, ''));

  const state = isCrashing ? `crashes (${count(restarts, 'restart')})` : 'is not ready';
  const evidence = message ? `"${message}"` : await newestWarning(input, pod);
  return { why: `its container ${state}${evidence && `: ${evidence}`}`, isStarting };
}
