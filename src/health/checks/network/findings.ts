/**
 * The entry point of the network checks. It runs the probes of `probe.ts`, and finds the cause of each failure in the pods of the network
 * plugin, kube-proxy and CoreDNS.
 */

import { type Cluster, nodeNames } from '../../../config/cluster.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import type { Node, Pod } from '../../../kubernetes/api/objects.ts';
import {
  conditionOf,
  isFinished,
  isReady,
  isTerminating,
  nodeNameOf,
  PATHS,
  uidOf,
} from '../../../kubernetes/api/objects.ts';
import { hasSchedulableNode } from '../../../kubernetes/api/schedulable.ts';
import { runtimeWords } from '../../../machines/runtime-pods.ts';
import { PORTS } from '../../../render/layout.ts';
import { apiServiceAddress } from '../../../render/view/kubelet.ts';
import { inOrderOf } from '../../../util/order.ts';
import { oneLine } from '../../../util/text.ts';
import type { PodError } from '../../causes/network.ts';
import { type Finding, finding } from '../../causes/table.ts';
import type { ManagedNode } from '../../connect/managed-node.ts';
import { listNodes } from '../../state/node-objects.ts';
import { agentFindings } from './cilium.ts';
import { findOutsiders, type Outsider } from './outsiders.ts';
import {
  DNS_PODS,
  errorOf,
  errorsByNode,
  FLANNEL_PODS,
  isUninitialized,
  isUp,
  MAX_PODS,
  PROXY_PODS,
  timeOf,
} from './pods.ts';
import { checkNetwork, type NetworkChecks, type NetworkInput, type NodeNetwork, withoutPodNetwork } from './probe.ts';

export interface PodNetwork extends NetworkChecks {
  /** Why pods cannot use the cluster. */
  readonly findings: readonly Finding[];
  /** Whether a node accepts pods without tolerations. */
  readonly schedulable?: boolean;
  /** All Nodes of the cluster. */
  readonly objects?: readonly Node[];
  /** Unlisted workers in a different network whose pods cannot be reached. */
  readonly outsiders?: readonly Outsider[];
}

/**
 * Checks what pods can use, and finds the cause of what they cannot.
 * @param nodes the nodes that run the checks; empty if only the API is available
 * @throws ProbeError if the API does not respond
 */
export async function observePodNetwork(
  request: Omit<NetworkInput, 'dnsPods' | 'objects'>,
  nodes: readonly ManagedNode[],
): Promise<PodNetwork> {
  const input = await readNetworkInput(request);
  const { objects } = input;
  const checks = await checkNetwork(input, nodes);
  const [findings, outsiders] = await Promise.all([
    networkFindings(input, checks.nodes),
    findOutsiders(input, checks.nodes),
  ]);
  return { ...checks, findings, outsiders, objects, schedulable: hasSchedulableNode(objects) };
}

/**
 * Adds the Nodes and the pods of cluster DNS.
 * @throws ProbeError
 */
export async function readNetworkInput(request: Omit<NetworkInput, 'dnsPods' | 'objects'>): Promise<NetworkInput> {
  const { api, signal } = request;
  const [registered, found] = await Promise.all([
    listNodes(api, { signal }),
    api.list(DNS_PODS.path, { query: { labelSelector: DNS_PODS.labelSelector }, signal }),
  ]);

  const objects = inOrderOf(nodeNames(request.cluster), registered, nameOf);
  // evicted pods stay in the list
  const dnsPods = found.filter((pod) => !isTerminating(pod) && !isFinished(pod));
  return { ...request, objects, dnsPods };
}

/**
 * Reports the cause of each failed check once, without its consequences. Also reports pods that do not start because they get no
 * network, even on nodes where all checks pass.
 * @param nodes empty if only the API is available
 */
async function networkFindings(input: NetworkInput, nodes: readonly NodeNetwork[]): Promise<readonly Finding[]> {
  const { cluster, objects } = input;
  const { networking, proxy } = cluster;
  const missingOn = withoutPodNetwork(objects);
  // '' means that the check has passed. Nodes where it was not possible (undefined) are included: kube-proxy may fail there too.
  const withoutApi = nodes.filter(({ api }) => api !== '');
  const isFlannel = networking.plugin === 'flannel';
  const [ofAgents, sandboxErrors, flannelErrors, proxyErrors] = await Promise.all([
    agentFindings(input, missingOn),
    podsWithoutSandbox(input),
    missingOn.length && isFlannel ? errorsByNode(input, FLANNEL_PODS) : NO_ERRORS,
    withoutApi.length && !proxy.disabled ? errorsByNode(input, PROXY_PODS) : NO_ERRORS,
  ]);

  const withoutNetwork = missingOn.map((node) => {
    const { why, isStarting } = flannelErrors.get(node) ?? { why: '', isStarting: networking.plugin !== 'none' };
    const evidence = { why, isStarting, plugin: networking.plugin, isEverywhere: missingOn.length === objects.length };
    return finding('error', 'no-pod-network', evidence, { node: oneLine(node, 63) });
  });
  // flannel writes subnet.env when it starts, so an error about that file is usually temporary.
  const withoutSandbox = [...sandboxErrors].map(([node, why]) =>
    finding('error', 'no-sandbox', { why, isStarting: why.includes('subnet.env') }, { node: oneLine(node, 63) }),
  );
  const withoutServices = withoutApi.flatMap((each) =>
    serviceFindings(cluster, each, proxyErrors.get(each.node.toLowerCase())),
  );
  // a broken Cilium agent explains every other failure on its node, so only the agent is reported there
  const withoutAgent = new Set(ofAgents.map(({ node }) => node));
  const hasAgent = (node = '') => !withoutAgent.has(node.toLowerCase());
  const ofOtherNodes = [...withoutNetwork, ...withoutSandbox, ...withoutServices].filter(({ node }) => hasAgent(node));
  const found = [...ofAgents, ...ofOtherNodes];
  const explained = new Set(found.map(({ node = '' }) => node.toLowerCase()));

  const uninitialized = objects.filter(isUninitialized).map(nameOf);
  if (uninitialized.length)
    found.push(finding('error', 'cloud-provider', { nodes: uninitialized.map((node) => oneLine(node, 63)) }));

  const nodesLosingPackets = nodes.filter(
    ({ node, pods }) => hasAgent(node) && [...pods].some(([peer, error]) => error && hasAgent(peer)),
  );
  const canAnyNodeRunDns = new Set([...missingOn, ...uninitialized]).size < objects.length;
  if (canAnyNodeRunDns) found.push(...(await dnsFindings(input, nodes, explained, nodesLosingPackets)));
  if (nodesLosingPackets.length) found.push(lostPackets(cluster, nodesLosingPackets));
  return [...found, ...lostLargePackets(cluster, nodes)];
}

/** @param proxyError what keeps kube-proxy on that node from being ready */
function serviceFindings(
  cluster: Cluster,
  { node, api, isOnlyPods }: NodeNetwork,
  proxyError: PodError | undefined,
): readonly Finding[] {
  const noApi = api === undefined ? undefined : { address: apiServiceAddress(cluster), error: api };
  const { podSubnets } = cluster.networking;
  if (!noApi && !proxyError) return [];
  if (noApi && isOnlyPods && !proxyError)
    return [finding('error', 'pods-not-forwarded', { ...noApi, podSubnets }, { node })];
  if (noApi && cluster.proxy.disabled) return [finding('error', 'proxy-replacement', noApi, { node })];
  return [finding('error', 'kube-proxy', { why: '', isStarting: false, ...proxyError, noApi }, { node })];
}

const NO_ERRORS: ReadonlyMap<string, PodError> = new Map();

/** @param explained nodes that already have a finding, which also explains why DNS fails there */
async function dnsFindings(
  input: NetworkInput,
  nodes: readonly NodeNetwork[],
  explained: ReadonlySet<string>,
  nodesLosingPackets: readonly NodeNetwork[],
): Promise<readonly Finding[]> {
  const { cluster, dnsPods } = input;
  const failing = nodes.filter(({ dns }) => dns);
  if (!dnsPods.length && failing.length && !cluster.dns.disabled)
    return [finding('error', 'coredns-absent', undefined)];

  const unready = dnsPods.filter((pod) => !isUp(input, pod));
  const isDown = unready.length > 0 && unready.length === dnsPods.length;
  const unexplained = unready.filter((pod) => !explained.has(nodeNameOf(pod)));
  const errors = (await Promise.all(unexplained.map((pod) => errorOf(input, pod)))).filter(
    (each) => each !== undefined,
  );
  const error = errors.find(({ isStarting }) => !isStarting) ?? errors[0];
  // a pod that is only starting is reported only if no DNS pod is up
  if (error && (isDown || !error.isStarting)) {
    const [first] = unexplained;
    const hasUnscheduled = unexplained.some((pod) => !nodeNameOf(pod));
    const evidence = {
      ...error,
      cordoned: hasUnscheduled ? cordonedNodes(input.objects, first) : [],
      on: oneLine(nodeNameOf(first), 63),
      unready: unready.length,
      all: dnsPods.length,
    };
    return [finding(isDown ? 'error' : 'warning', 'coredns-fails', evidence)];
  }

  // All DNS pods are down for reasons that are already reported, so failed queries add nothing.
  if (isDown) return [];

  const { podSubnets } = cluster.networking;
  return failing
    .filter((each) => !explained.has(each.node.toLowerCase()) && !nodesLosingPackets.includes(each))
    .map(({ node, dns: error = '', dnsAddress: address, isOnlyPods = false }) =>
      finding('error', 'dns-fails', { address, error, isOnlyPods, podSubnets }, { node }),
    );
}

/** The cordoned nodes that could otherwise run a pod. */
const cordonedNodes = (objects: readonly Node[], pod: Pod | undefined): readonly string[] =>
  objects
    .filter((node) => node.spec?.unschedulable && isReady(node) && hasSchedulableNode([node], pod?.spec?.tolerations))
    .map((node) => oneLine(nameOf(node), 63));

function lostLargePackets({ networking }: Cluster, nodes: readonly NodeNetwork[]): readonly Finding[] {
  const pairs = nodes.flatMap(({ node, onlySmall = [] }) => onlySmall.map((to) => [node.toLowerCase(), to] as const));
  // a node that is part of all failing pairs is the likely cause
  const common = pairs[0]?.filter((name) => pairs.every((pair) => pair.includes(name))) ?? [];
  const evidence = {
    pairs,
    common: common.length === 1 ? `${common}` : '',
    isFlannel: networking.plugin === 'flannel',
  };
  return pairs.length ? [finding('error', 'large-packets-lost', evidence)] : [];
}

/** Reports all losses as one problem: usually a closed port, a firewall that does not forward, or the wrong network interface. */
function lostPackets(cluster: Cluster, nodesLosingPackets: readonly NodeNetwork[]): Finding {
  const { plugin, vxlanPort = PORTS.vxlan, podSubnets } = cluster.networking;
  const losses = nodesLosingPackets.map(({ node, pods }) => {
    const failed = inOrderOf(nodeNames(cluster), pods, ([name]) => name).filter(([, why]) => why);
    return { from: node, to: failed.map(([name]) => name), error: failed[0]?.[1] ?? '' };
  });

  return finding('error', 'packets-lost', {
    losses,
    isBetweenNodes: losses.some(({ from, to }) => to.some((name) => name !== from.toLowerCase())),
    isOnlyPods: nodesLosingPackets.every(({ isOnlyPods }) => isOnlyPods),
    vxlanPort: plugin === 'flannel' ? vxlanPort : undefined,
    podSubnets,
  });
}

/** For each node where a pod still waits for its sandbox (its network and namespaces), the error from the kubelet's event. */
async function podsWithoutSandbox({ api, signal }: NetworkInput): Promise<ReadonlyMap<string, string>> {
  const query = { fieldSelector: 'reason=FailedCreatePodSandBox' };
  const events = await api.list(PATHS.events.all, { query, seconds: 5, signal }).catch(() => []);
  const oldestFirst = events.toSorted((a, b) => timeOf(a).localeCompare(timeOf(b)));
  const newest = new Map(oldestFirst.map((event) => [event.involvedObject?.uid ?? '', event]));

  const found = await Promise.all(
    [...newest].slice(-MAX_PODS).map(async ([uid, event]): Promise<readonly (readonly [string, string])[]> => {
      const { namespace = '', name = '' } = event.involvedObject ?? {};
      const pod = await api.get(PATHS.pods.named(namespace, name), { signal }).catch(() => undefined);
      if (!pod || uidOf(pod) !== uid || pod.status?.phase !== 'Pending' || hasSpecialSandbox(pod)) return [];
      // a later attempt has succeeded
      if (conditionOf(pod, 'PodReadyToStartContainers')?.status === 'True') return [];
      return [[nodeNameOf(pod), runtimeWords(event.message ?? '')]];
    }),
  );
  return new Map(found.flat());
}

/** A pod with such settings can fail to get a sandbox on a node that works. */
const hasSpecialSandbox = ({ metadata, spec }: Pod): boolean =>
  Boolean(spec?.runtimeClassName || spec?.securityContext?.sysctls?.length) ||
  spec?.hostUsers === false ||
  Object.keys(metadata?.annotations ?? {}).some((key) => /cni|bandwidth/.test(key));
