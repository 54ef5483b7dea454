/**
 * Tests the pod network from each node. It chooses the targets (cluster DNS, the API's Service and other pods), lets the node
 * connect to them from one of its pods, and judges each result with `verdict.ts`. `findings.ts` then looks for the causes.
 * If no pod can be used, the node itself connects. An "excuse" is a reason why a connection can fail in a healthy cluster; the
 * result is then inconclusive, and reported as a "gap" instead of a failure.
 */

import type { ApiClient } from '../../../clients/api-client.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import type { Node, Pod } from '../../../kubernetes/api/objects.ts';
import { conditionOf, isReady, isServing, nodeNameOf, PATHS, uidOf } from '../../../kubernetes/api/objects.ts';
import { dnsQuery, readDnsResponse } from '../../../kubernetes/dns-message.ts';
import { contains, familyOf, nthAddress, parseCidr } from '../../../kubernetes/values/addresses.ts';
import { ONLY_SMALL, type ProbeOutcome } from '../../../machines/probe.ts';
import { PORTS } from '../../../render/layout.ts';
import { apiServiceAddress } from '../../../render/view/kubelet.ts';
import { errorTextOn } from '../../../util/errors.ts';
import { type JsonMap, textAt } from '../../../util/json.ts';
import { groupByKey, listed, oneLine } from '../../../util/text.ts';
import type { ManagedNode } from '../../connect/managed-node.ts';
import { kubeletConfigIn } from '../../pods/desired.ts';
import { type PodTraffic, podTraffic } from './traffic.ts';
import { type NetworkCheck, type NetworkVerdict, NO_RESPONSE, verdictOf } from './verdict.ts';

/** Nodes that are not ready because they have no pod network, according to the kubelet's message. */
export function withoutPodNetwork(nodes: readonly Node[]): readonly string[] {
  const lacksPlugin = (node: Node) => conditionOf(node, 'Ready')?.message?.includes('NetworkPluginNotReady');
  return nodes.filter((node) => !isReady(node) && lacksPlugin(node)).map(nameOf);
}

/** What pods of one node can use. Each error is '' if the check passed, and undefined if it was not checked. */
export interface NodeNetwork {
  readonly node: string;
  /** Cluster DNS resolves the Service `kubernetes`. */
  readonly dns: string | undefined;
  /** Where the kubelet sends the DNS queries of its pods. */
  readonly dnsAddress: string;
  readonly api: string | undefined;
  /** Other pods are reachable, by the name of their node. */
  readonly pods: ReadonlyMap<string, string>;
  /** The errors of the nodes that `pods` leaves out, because a network policy may explain them. */
  readonly excusedByPolicy?: ReadonlyMap<string, string>;
  /** The UID of the pod that has connected; undefined for the node itself. */
  readonly source?: string | undefined;
  /** The other nodes with which only small packets can be exchanged. */
  readonly onlySmall?: readonly string[];
  /** The node itself can use everything that its pods cannot. */
  readonly isOnlyPods?: boolean;
}

/** The checks of all nodes, and why some were not possible. */
export interface NetworkChecks {
  readonly nodes: readonly NodeNetwork[];
  readonly unchecked: readonly string[];
}

export interface NetworkInput {
  readonly cluster: Cluster;
  /** It is only read. */
  readonly api: Pick<ApiClient, 'get' | 'list' | 'request'>;
  readonly objects: readonly Node[];
  readonly dnsPods: readonly Pod[];
  /** UIDs of the pods that should connect. Default: those of cluster DNS. */
  readonly sources?: readonly string[] | undefined;
  /** How long a new container must have run before it counts as ready; 0 by default. */
  readonly settleMs?: number;
  /** Whether an API server may connect to pods on workers that no node has tested. */
  readonly testsThroughApi?: boolean;
  readonly signal: AbortSignal;
}

/** A node connects to at most this many others. In a larger cluster, each node takes a different selection, so all are covered. */
const MAX_PEERS = 32;

/** Checks on each node what its pods use: cluster DNS, the API's Service, and other pods. Never throws. */
export async function checkNetwork(input: NetworkInput, nodes: readonly ManagedNode[]): Promise<NetworkChecks> {
  const missingDns = await findMissingDns(input, nodes);
  const traffic = podTraffic(input.api, input.signal);
  // a node that never joined has no pods
  const joined = nodes.filter(({ nodeName }) => input.objects.some((each) => nameOf(each) === nodeName));
  const checked = await Promise.all(joined.map((node) => checkNode(input, traffic, node, missingDns)));

  const withoutDns = [...missingDns].map((address) => `cluster DNS: spec.dns.disabled, and no Service has ${address}`);
  return {
    nodes: checked.flatMap(({ network }) => network ?? []),
    unchecked: [...describeGaps(checked), ...withoutDns],
  };
}

/** One line for all nodes with the same gap: `cluster DNS on NODES: REASON`. */
function describeGaps(checked: readonly NodeChecks[]): readonly string[] {
  const nodesByGap = groupByKey(
    checked.flatMap(({ node, gaps }) => gaps.map(({ what, why }) => [`${what}\n${why}`, node])),
  );
  return [...nodesByGap].map(([gap, names]) => gap.replace('\n', () => ` on ${listed([...new Set(names)])}: `));
}

interface NodeChecks {
  readonly node: string;
  /** Undefined if no check was possible. */
  readonly network?: NodeNetwork;
  /** What could not be checked. */
  readonly gaps: readonly { readonly what: string; readonly why: string }[];
}

/** @param missingDns addresses of cluster DNS that no Service has, and that are therefore not checked */
async function checkNode(
  input: NetworkInput,
  traffic: PodTraffic,
  node: ManagedNode,
  missingDns: ReadonlySet<string>,
): Promise<NodeChecks> {
  const self = node.nodeName;
  const dnsAddress = dnsAddressOf(node);
  const toDns = dnsAddress && !missingDns.has(dnsAddress) ? dnsCheck(input, node, dnsAddress) : undefined;
  const toApi = apiCheck(input);
  const peers = peersOf(input, self);
  const largeTargets = [...peers].flatMap(([name, [first]]) =>
    first && name !== self ? [largeTarget(name, first)] : [],
  );
  const targets = [...(toDns ? [toDns] : []), toApi, ...[...peers.values()].flat(), ...largeTargets];

  // The probe connects from within a running pod, preferably a DNS pod: that needs the API and has no sidecars, so its failures count.
  const preferred = input.sources ?? podsOn(input.dnsPods, self).map(uidOf);
  const results = await node
    .probe(targets, preferred)
    .catch((error: unknown) => oneLine(errorTextOn(node.name, error)));
  if (results === undefined || typeof results === 'string')
    return { node: node.name, gaps: [{ what: 'DNS, Services and the pod network', why: results ?? 'it has no bash' }] };

  const resultOf = (target: (typeof targets)[number]) => results[targets.indexOf(target)] ?? { error: 'no result' };
  const verdictFor = (target: NetworkCheck) => verdictOf(traffic, self, target, resultOf(target));
  const api = await verdictFor(toApi);
  const dns = toDns && confirmDns(input, await verdictFor(toDns), api);
  const pods = new Map<string, NetworkVerdict>();
  for (const [name, checks] of peers)
    pods.set(name, peerVerdict(await Promise.all(checks.map(verdictFor)), name === self));

  const onlySmall = largeTargets.filter((target) => errorIn(resultOf(target)) === ONLY_SMALL).map(({ peer }) => peer);
  return summarizeVerdicts({ node: node.name, dnsAddress, source: results[0]?.pod, onlySmall }, { api, dns, pods });
}

interface NodeVerdicts {
  readonly api: NetworkVerdict;
  /** Undefined if it is not checked. */
  readonly dns: NetworkVerdict | undefined;
  /** By the node at the other end. */
  readonly pods: ReadonlyMap<string, NetworkVerdict>;
}

function summarizeVerdicts(
  { node, dnsAddress, source, onlySmall = [] }: Pick<NodeNetwork, 'node' | 'dnsAddress' | 'source' | 'onlySmall'>,
  { api, dns, pods }: NodeVerdicts,
): NodeChecks {
  const all = [
    ...(dns ? [{ what: 'cluster DNS', verdict: dns }] : []),
    { what: 'the Service address of the API', verdict: api },
    ...[...pods.values()].map((verdict) => ({ what: 'connections to other pods', verdict })),
  ];
  const gaps = all.flatMap(({ what, verdict }) =>
    verdict.kind === 'unknown' ? [{ what, why: `${verdict.error}, but ${verdict.excuse.message}` }] : [],
  );

  const errorsByPeer = new Map<string, string>();
  const excusedByPolicy = new Map<string, string>();
  for (const [name, verdict] of pods) {
    if (verdict.kind !== 'unknown') errorsByPeer.set(name, errorOf(verdict) ?? '');
    else if (verdict.excuse.code === 'policy') excusedByPolicy.set(name, verdict.error);
  }

  const network = {
    excusedByPolicy,
    source,
    ...(onlySmall.length > 0 && { onlySmall }),
    node,
    dns: dns && errorOf(dns),
    dnsAddress,
    api: errorOf(api),
    pods: errorsByPeer,
    isOnlyPods: all.every(({ verdict }) => verdict.kind !== 'failed' || verdict.worksFromNode),
  };
  return { node, network, gaps };
}

function errorOf(verdict: NetworkVerdict): string | undefined {
  if (verdict.kind === 'unknown') return undefined;
  return verdict.kind === 'failed' ? verdict.error : '';
}

/** An inconclusive DNS failure becomes a real one if CoreDNS has no ready pod, or if Services do not work on the node. */
function confirmDns({ cluster, dnsPods }: NetworkInput, dns: NetworkVerdict, api: NetworkVerdict): NetworkVerdict {
  const isBroken = api.kind === 'failed' || (!cluster.dns.disabled && !dnsPods.some(isServing));
  return dns.kind === 'unknown' && isBroken ? { kind: 'failed', error: dns.error } : dns;
}

/** Combines the verdicts about one peer. For another node, the first check decides, unless it is inconclusive. */
function peerVerdict(verdicts: readonly NetworkVerdict[], isSelf: boolean): NetworkVerdict {
  const [first = { kind: 'passed' }] = verdicts;
  const failed = verdicts.find(({ kind }) => kind === 'failed');
  // One of the two local targets may be the probing pod itself, so both checks must pass.
  if (isSelf) return failed ?? verdicts.find(({ kind }) => kind === 'unknown') ?? first;
  return first.kind === 'unknown' ? (failed ?? first) : first;
}

/** Ready pods in the pod network. */
const reachablePods = (pods: readonly Pod[]) => pods.filter((pod) => isServing(pod) && !pod.spec?.hostNetwork);

const podsOn = (pods: readonly Pod[], node: string): readonly JsonMap[] =>
  pods.filter((pod) => nodeNameOf(pod) === node);

/**
 * Excuses a failed probe from the node itself if the node only lacks a route; otherwise ''. The kernel looks for a route before
 * kube-proxy's rules replace the address. Pods always have a default route, but nodes may have none.
 */
const missingRouteExcuse = (error: string): string =>
  /^network (is )?unreachable$/.test(error) ? `the node has no route there, and ${NO_POD}` : '';

const NO_POD = 'no pod could be used for the check';

/** What its kubelet is configured to write into the pods' resolv.conf; '' if that is the node's own. */
export function dnsAddressOf({ fileSet }: Pick<ManagedNode, 'fileSet'>): string {
  return textAt(kubeletConfigIn(fileSet), 'clusterDNS', 0);
}

/** With spec.dns.disabled: the Service addresses that kubelets use for DNS, but that no Service has (yet). */
async function findMissingDns({ cluster, api, signal }: NetworkInput, nodes: readonly ManagedNode[]) {
  if (!cluster.dns.disabled) return new Set<string>();

  const addresses = [...new Set(nodes.map(dnsAddressOf))].filter((each) => each && isInServiceSubnet(cluster, each));
  const missing = await Promise.all(
    addresses.map(async (address) => {
      const query = { fieldSelector: `spec.clusterIP=${address}` };
      const services = await api.list(PATHS.services.all, { query, signal }).catch(() => undefined);
      return services?.length === 0 ? [address] : [];
    }),
  );
  return new Set(missing.flat());
}

function isInServiceSubnet({ networking: { serviceSubnets } }: Cluster, address: string): boolean {
  return serviceSubnets.some((subnet) => {
    const cidr = parseCidr(subnet);
    return !('error' in cidr) && contains(cidr, address);
  });
}

function dnsCheck({ cluster, dnsPods }: NetworkInput, node: ManagedNode, address: string): NetworkCheck {
  const domain = textAt(kubeletConfigIn(node.fileSet), 'clusterDomain') || cluster.networking.dnsDomain;
  const name = `kubernetes.default.svc.${domain}`;
  const expected = apiServiceAddress(cluster);

  // a DNS server outside of the cluster need not have its names
  const isExternal = cluster.dns.disabled && !isInServiceSubnet(cluster, address);
  const servers = isExternal ? [] : reachablePods(dnsPods);
  const isLocal = servers.length > 0 && podsOn(servers, node.nodeName).length === servers.length;
  // wrong VXLAN checksums affect only packets from a node itself through a Service to another node (flannel#1279, calico#6767)
  const mayBeTunneled = !isExternal && !isLocal;
  const tunnelExcuse = `that can be limited to the node itself, and ${NO_POD}`;

  return {
    servers,
    excuseOfNode: (error) => (error === NO_RESPONSE && mayBeTunneled ? tunnelExcuse : missingRouteExcuse(error)),
    protocol: 'udp',
    address,
    port: 53,
    request: dnsQuery(name, familyOf(expected)),
    judge: (result) => {
      if ('error' in result) return result.error;

      const response = readDnsResponse(result.response);
      if (!response) return 'its response is not a DNS message';
      if (isExternal || response.addresses.includes(expected)) return '';
      return `it resolves ${name} to ${response.addresses.join(', ') || response.code} instead of ${expected}`;
    },
  };
}

/** An API server responds to plain HTTP, too: with status 400. */
function apiCheck({ cluster, dnsPods }: NetworkInput): NetworkCheck {
  // Without kube-proxy, its replacement may serve pods, but not the node itself. A ready CoreDNS shows that it does serve pods,
  // because CoreDNS becomes ready only after it has connected to this address.
  const isReplaced = cluster.proxy.disabled && dnsPods.some(isServing);
  const replacementExcuse = `the replacement of kube-proxy may serve only pods, and ${NO_POD}`;
  return {
    protocol: 'tcp',
    address: apiServiceAddress(cluster),
    port: 443,
    request: Buffer.from('GET /readyz HTTP/1.0\r\n\r\n'),
    judge: errorIn,
    servers: [],
    excuseOfNode: (error) => (isReplaced ? replacementExcuse : missingRouteExcuse(error)),
  };
}

const errorIn = (result: ProbeOutcome): string => ('error' in result ? result.error : '');

/**
 * The checks from the node `self` into the pod network, by the node at the other end.
 * - Other nodes that are ready: one of their DNS pods, since all pods may connect to those. With flannel, also the first address of
 *   their pod range: the node itself has it on flannel.1 (flannel: pkg/backend/vxlan), so no policy applies to it.
 * - `self`: two of its DNS pods, because one of them may be the pod that connects.
 */
function peersOf(
  { cluster, objects, dnsPods }: NetworkInput,
  self: string,
): ReadonlyMap<string, readonly NetworkCheck[]> {
  const isFlannel = cluster.networking.plugin === 'flannel';
  // flannel adds routes to all nodes
  const excuseOfNode = isFlannel ? () => '' : missingRouteExcuse;
  const servers = reachablePods(dnsPods);
  const toPods = (node: string) => podsOn(servers, node).map((pod) => ({ ...podCheck(cluster, pod), excuseOfNode }));
  const toFlannel = (node: Node): readonly NetworkCheck[] => {
    const range = parseCidr(node.spec?.podCIDR ?? '');
    if (!isFlannel || 'error' in range) return [];
    const address = nthAddress(range, 0);
    return [{ protocol: 'tcp', address, port: PORTS.kubelet, judge: errorIn, servers: [], excuseOfNode }];
  };

  // each node begins with the one after it, so that all are checked equally often
  const start = objects.findIndex((each) => nameOf(each) === self);
  const others = [...objects.slice(start + 1), ...objects.slice(0, start)].filter(isReady).slice(0, MAX_PEERS);
  const peers = new Map<string, readonly NetworkCheck[]>();
  for (const node of others) {
    const checks = [...toPods(nameOf(node)).slice(0, 1), ...toFlannel(node)];
    if (checks.length) peers.set(nameOf(node), checks);
  }

  const own = toPods(self).slice(0, 2);
  if (own.length > 1) peers.set(self, own);
  return peers;
}

/** The port of CoreDNS's metrics, which are larger than any MTU. */
const DNS_METRICS_PORT = 9153;

/**
 * The target for the check with large packets. CoreDNS sends a large response. If the peer has no pod of CoreDNS, the target is
 * its kubelet, whose response is small; the peer's own probe then covers the opposite direction.
 */
const largeTarget = (peer: string, { address, port, servers }: NetworkCheck) =>
  ({ peer, protocol: 'tcp', address, port: servers.length ? DNS_METRICS_PORT : port, isLarge: true }) as const;

/** A DNS query over TCP (RFC 1035, section 4.2.2). A ping would prove less: firewalld may forward only ICMP. */
function podCheck({ networking }: Cluster, pod: Pod): Omit<NetworkCheck, 'excuseOfNode'> {
  const query = dnsQuery(`kubernetes.default.svc.${networking.dnsDomain}`, 4);
  return {
    protocol: 'tcp',
    address: pod.status?.podIP ?? '',
    port: 53,
    // over TCP, a DNS message starts with its length in two bytes
    request: Buffer.concat([Buffer.from([query.length >> 8, query.length & 0xff]), query]),
    // these errors show that packets arrive
    judge: (result) => errorIn(result).replace(/^connection (refused|closed|reset).*/, ''),
    servers: [pod],
  };
}
