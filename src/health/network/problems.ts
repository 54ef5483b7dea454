import { isSuccess } from '../../clients/api-client.ts';
import type { Cluster } from '../../config/cluster.ts';
import { nameOf } from '../../kubernetes/manifest.ts';
import type { ApiEvent, ApiPath, Pod } from '../../kubernetes/objects.ts';
import {
  conditionOf,
  isFinished,
  isTerminating,
  namespaceOf,
  nodeNameOf,
  PATHS,
  uidOf,
} from '../../kubernetes/objects.ts';
import { runtimeWords } from '../../machines/runtime-pods.ts';
import { apiServiceAddress } from '../../render/view/kubelet.ts';
import { count, listed, oneLine } from '../../util/text.ts';
import type { ManagedNode } from '../managed-node.ts';
import { mirrorPodOf } from '../pods/mirror-pod.ts';
import { lastMessage } from '../pods/problems.ts';
import { STARTING_REASONS } from '../pods/verdict.ts';
import type { ClusterProblem } from '../problem.ts';
import { hasSchedulableNode, UNINITIALIZED } from '../schedulable.ts';
import {
  checkNetwork,
  type NetworkChecks,
  type NetworkInput,
  type NodeNetwork,
  podNetworkHint,
  withoutPodNetwork,
} from './probe.ts';

/** Why pods cannot use the cluster: the layer at fault, what its component reports, and the fix. */
export interface NetworkProblem extends ClusterProblem {
  readonly code: 'pod-network' | 'service-network' | 'cluster-dns' | 'cloud-provider';
  /** It may disappear without a change: containers are starting. */
  readonly isStarting: boolean;
}

/** What keeps a pod from being ready, in the component's own words. */
type PodError = Pick<NetworkProblem, 'isStarting'> & { readonly why: string };

const KUBE_SYSTEM = PATHS.pods.in('kube-system');

/** The Service `kube-dns` selects them by this label, however they were installed. */
export const DNS_PODS = { path: KUBE_SYSTEM, labelSelector: 'k8s-app=kube-dns' };

export interface PodNetwork extends NetworkChecks {
  readonly problems: readonly NetworkProblem[];
  /** Whether a node accepts pods without tolerations. */
  readonly schedulable?: boolean;
}

/**
 * Checks what pods can use, and finds the cause of what they cannot.
 * @param nodes that run the checks; empty if only the API is available
 * @throws ProbeError if the API does not respond
 */
export async function observePodNetwork(
  request: Omit<NetworkInput, 'dnsPods' | 'objects'>,
  nodes: readonly ManagedNode[],
): Promise<PodNetwork> {
  const { api, signal } = request;
  const [objects, found] = await Promise.all([
    api.list(PATHS.nodes.all, { query: { limit: 100 }, signal }),
    api.list(DNS_PODS.path, { query: { labelSelector: DNS_PODS.labelSelector }, signal }),
  ]);
  // evicted pods stay in the list
  const dnsPods = found.filter((pod) => !isTerminating(pod) && !isFinished(pod));
  const input = { ...request, objects, dnsPods };
  const checks = await checkNetwork(input, nodes);
  return { ...checks, problems: await networkProblems(input, checks.nodes), schedulable: hasSchedulableNode(objects) };
}

/**
 * The cause of each failed check, once, whatever else fails because of it; and pods that do not start because they get no network, on nodes
 * where all checks pass.
 * @param nodes empty if only the API is available
 */
async function networkProblems(input: NetworkInput, nodes: readonly NodeNetwork[]): Promise<readonly NetworkProblem[]> {
  const { cluster, objects } = input;
  const { networking, proxy } = cluster;
  const missingOn = withoutPodNetwork(objects);
  // if the check was not possible, a kube-proxy that fails is still a problem
  const withoutApi = nodes.filter(({ api }) => api !== '');
  const isFlannel = networking.plugin === 'flannel';
  const [sandboxErrors, plugins, proxies] = await Promise.all([
    podsWithoutSandbox(input),
    missingOn.length && isFlannel ? errorsByNode(input, PATHS.pods.in('kube-flannel'), 'k8s-app=flannel') : NONE,
    withoutApi.length && !proxy.disabled ? errorsByNode(input, KUBE_SYSTEM, 'k8s-app=kube-proxy') : NONE,
  ]);
  const withoutNetwork = missingOn.map((node) => {
    const { why, isStarting } = plugins.get(node) ?? { why: '', isStarting: networking.plugin !== 'none' };
    const what = `it has no pod network: only static pods start there${why && `. CNI plugin flannel: ${why}`}`;
    const hint = fixFor(why, node) ?? podNetworkHint(networking, missingOn.length === objects.length);
    return problem('pod-network', what, hint, { node: oneLine(node, 63), isStarting });
  });
  const withoutSandbox = [...sandboxErrors].map(([node, why]) => {
    const layer = /cni|network|plugin/i.test(why) ? 'CNI plugin' : 'container runtime';
    const hint = fixFor(why, node) ?? `\`journalctl -u kubelet -u containerd\` on ${node} shows more`;
    const on = { node: oneLine(node, 63), isStarting: why.includes('subnet.env') };
    return problem('pod-network', `${layer}: new pods do not start there: ${why}`, hint, on);
  });
  const withoutServices = withoutApi.flatMap((each) =>
    serviceProblems(cluster, each, proxies.get(each.node.toLowerCase())),
  );
  const lost = nodes.filter(({ pods }) => [...pods.values()].some(Boolean));
  const waiting = objects.filter(({ spec }) => spec?.taints?.some(({ key }) => key === UNINITIALIZED)).map(nameOf);
  const found = [...withoutNetwork, ...withoutSandbox, ...withoutServices];
  const explained = new Set(found.map(({ node = '' }) => node.toLowerCase()));
  return [
    ...found,
    ...(waiting.length ? [uninitialized(waiting)] : []),
    // no pod of cluster DNS starts on these nodes
    ...(new Set([...missingOn, ...waiting]).size < objects.length
      ? await dnsProblems(input, nodes, explained, lost)
      : []),
    ...(lost.length ? [lostPackets(cluster, lost)] : []),
  ];
}

function uninitialized(nodes: readonly string[]): NetworkProblem {
  const what = `the cloud controller manager has not initialized ${oneLine(listed(nodes, 5))}: ordinary pods and CoreDNS do not start there`;
  const hint =
    'add its chart to spec.charts. If it runs, its log shows why: it finds a machine by providerID, or by the name of its node';
  return problem('cloud-provider', what, hint);
}

/** @param ofProxy what keeps kube-proxy on that node from being ready */
function serviceProblems(
  cluster: Cluster,
  { node, api, isOnlyPods }: NodeNetwork,
  ofProxy: PodError | undefined,
): readonly NetworkProblem[] {
  const { why = '', isStarting = false } = ofProxy ?? {};
  const proxyHint = fixFor(why, node) ?? logHint('kube-proxy');
  if (api === undefined)
    return ofProxy ? [problem('service-network', `kube-proxy: ${why}`, proxyHint, { node, isStarting })] : [];
  const what = `the API does not respond to pods at its Service address ${apiServiceAddress(cluster)}:443 (${api})`;
  if (isOnlyPods && !ofProxy)
    return [problem('service-network', `${what}, but it responds to the node`, forwardingHint(cluster), { node })];
  if (cluster.proxy.disabled) {
    const hint =
      'spec.proxy.disabled is set: `kubectl get pods -A -o wide` lists the pods that forward Services instead';
    return [problem('service-network', `the replacement of kube-proxy: ${what}`, hint, { node })];
  }
  return [problem('service-network', `kube-proxy: ${what}${why && `: ${why}`}`, proxyHint, { node, isStarting })];
}

/** Open ports are not enough: firewalld also rejects packets that are forwarded between interfaces (flannel#2055). */
function forwardingHint({ networking: { podSubnets } }: Cluster): string {
  const sources = (podSubnets.length ? podSubnets : ['POD_SUBNET']).map((subnet) => `--add-source=${subnet}`).join(' ');
  return `firewalls on the nodes must accept and forward the packets of pods; with firewalld, run \`firewall-cmd --permanent --zone=trusted ${sources} && firewall-cmd --reload\` on each node`;
}

function problem(
  code: NetworkProblem['code'],
  what: string,
  hint: string,
  more: Partial<NetworkProblem> = {},
): NetworkProblem {
  return { severity: 'error', code, node: undefined, isStarting: false, what, hint, ...more };
}

const NONE: ReadonlyMap<string, PodError> = new Map();

const logHint = (app: string): string =>
  `\`kubectl --namespace kube-system logs --selector k8s-app=${app} --prefix\` shows more`;

/** @param explained nodes whose own problems keep pods of cluster DNS from starting there, and others from using it */
async function dnsProblems(
  input: NetworkInput,
  nodes: readonly NodeNetwork[],
  explained: ReadonlySet<string>,
  lost: readonly NodeNetwork[],
): Promise<readonly NetworkProblem[]> {
  const { cluster, dnsPods } = input;
  const failing = nodes.filter(({ dns }) => dns);
  if (!dnsPods.length && failing.length && !cluster.dns.disabled) {
    const hint = '`kubectl --namespace kube-system describe deployment coredns` shows why';
    const what = 'CoreDNS: it has no pods, so pods cannot resolve names';
    return [problem('cluster-dns', what, hint, { isStarting: true })];
  }
  const unready = dnsPods.filter((pod) => !isUp(input, pod));
  const isDown = unready.length > 0 && unready.length === dnsPods.length;
  const own = unready.filter((pod) => !explained.has(nodeNameOf(pod)));
  const errors = (await Promise.all(own.map((pod) => errorOf(input, pod)))).flatMap((error) => error ?? []);
  const error = errors.find(({ isStarting }) => !isStarting) ?? errors[0];
  if (error && (isDown || !error.isStarting)) {
    const effect = isDown ? 'pods cannot resolve names' : `${unready.length} of ${dnsPods.length} pods are not ready`;
    const hint = fixFor(error.why, nodeNameOf(own[0])) ?? logHint('kube-dns');
    const severity = isDown ? 'error' : 'warning';
    const { why, isStarting } = error;
    return [problem('cluster-dns', `CoreDNS: ${why}; ${effect}`, hint, { severity, isStarting })];
  }
  return failing
    .filter((each) => !isDown && !explained.has(each.node.toLowerCase()) && !lost.includes(each))
    .map(({ node, dns, dnsAddress, isOnlyPods }) => {
      const what = `cluster DNS does not work at ${dnsAddress}: ${dns}`;
      return problem('cluster-dns', what, isOnlyPods ? forwardingHint(cluster) : logHint('kube-dns'), { node });
    });
}

/** All of it is one problem: usually a closed port, a firewall that does not forward, or the wrong network interface. */
function lostPackets(cluster: Cluster, lost: readonly NodeNetwork[]): NetworkProblem {
  const { plugin, vxlanPort = 8472 } = cluster.networking;
  const pairs = lost.map(({ node, pods }) => {
    const failed = [...pods].filter(([, why]) => why);
    return `${node} cannot connect to pods on ${listed(failed.map(([name]) => name))} (${failed[0]?.[1]})`;
  });
  const more = pairs.length > 3 ? `; and ${pairs.length - 2} more nodes` : '';
  const isBetweenNodes = lost.some(({ node, pods }) =>
    [...pods].some(([name, why]) => why && name !== node.toLowerCase()),
  );
  const what = `packets between ${isBetweenNodes ? 'nodes' : 'pods'} are lost: ${pairs.slice(0, more ? 2 : 3).join('; ')}${more}`;
  if (!isBetweenNodes || lost.every(({ isOnlyPods }) => isOnlyPods))
    return problem('pod-network', what, forwardingHint(cluster));
  const tunnel =
    plugin === 'flannel'
      ? `allow UDP port ${vxlanPort} between the nodes (firewall, security group); \`ip -d link show flannel.1\` there must show the address that the node has in the cluster file`
      : 'allow the traffic of your network plugin between the nodes (firewall, security group)';
  return problem('pod-network', what, `${tunnel}. Also, ${forwardingHint(cluster)}`);
}

/** Pods that wait for a sandbox, by node: their kubelet reports why in an event. */
async function podsWithoutSandbox({ api, signal }: NetworkInput): Promise<ReadonlyMap<string, string>> {
  const query = { fieldSelector: 'reason=FailedCreatePodSandBox' };
  const events = await api.list(PATHS.events.all, { query, seconds: 5, signal }).catch(() => []);
  const oldestFirst = events.toSorted((a, b) => timeOf(a).localeCompare(timeOf(b)));
  const newest = new Map(oldestFirst.map((event) => [event.involvedObject?.uid ?? '', event]));
  const found = await Promise.all(
    [...newest].slice(-MAX_PODS).map(async ([uid, event]): Promise<readonly (readonly [string, string])[]> => {
      const { namespace = '', name = '' } = event.involvedObject ?? {};
      const pod = await api.get(PATHS.pods.named(namespace, name), { signal }).catch(() => undefined);
      if (!pod || uidOf(pod) !== uid || pod.status?.phase !== 'Pending') return [];
      return [[nodeNameOf(pod), runtimeWords(event.message ?? '')]];
    }),
  );
  return new Map(found.flat());
}

/** Pods whose events are followed up: after a power failure there may be thousands. */
const MAX_PODS = 20;

const timeOf = (event: ApiEvent): string =>
  event.lastTimestamp || event.eventTime || event.metadata?.creationTimestamp || '';

/** What keeps pods of a DaemonSet from being ready, by node. */
async function errorsByNode(input: NetworkInput, path: ApiPath<Pod>, labelSelector: string) {
  const { api, signal } = input;
  const pods = await api.list(path, { query: { labelSelector, limit: 100 }, signal }).catch(() => []);
  const unready = pods.filter((pod) => !isUp(input, pod)).slice(0, MAX_PODS);
  const errors = await Promise.all(unready.map(async (pod) => [nodeNameOf(pod), await errorOf(input, pod)] as const));
  return new Map(errors.flatMap(([node, error]) => (error ? [[node, error] as const] : [])));
}

/** Whether it is ready, and has been for a while: a container that crashes soon after each start is ready in between. */
function isUp({ settleMs = 0 }: NetworkInput, pod: Pod): boolean {
  const { ready, restarts, startedAt } = mirrorPodOf(pod);
  const age = Date.now() - Date.parse(startedAt ?? '');
  return ready && !(age >= 0 && age < (restarts ? 30_000 : settleMs));
}

/** kube-proxy logs this as an error with its default configuration. */
const AT_EVERY_START = /^.*Kube-proxy configuration may be incomplete or incorrect.*$/m;

async function errorOf(input: NetworkInput, pod: Pod): Promise<PodError | undefined> {
  const { api, signal } = input;
  const { restarts } = mirrorPodOf(pod);
  if (isUp(input, pod)) return undefined;
  const containers = [...(pod.status?.initContainerStatuses ?? []), ...(pod.status?.containerStatuses ?? [])];
  const waiting = containers
    .flatMap(({ state }) => state?.waiting ?? [])
    .find(({ reason }) => reason && !STARTING_REASONS.has(reason) && reason !== 'CrashLoopBackOff');
  if (waiting) {
    const message = runtimeWords(waiting.message ?? '');
    return { why: `${waiting.reason}${message && `: ${message}`}`, isStarting: false };
  }
  const scheduled = conditionOf(pod, 'PodScheduled');
  if (scheduled?.status === 'False')
    return { why: `not scheduled: ${oneLine(scheduled.message ?? '')}`, isStarting: false };
  const started = containers.find(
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

function fixFor(why: string, node: string): string | undefined {
  if (/failed to find plugin/.test(why))
    return `containerd on ${node} does not look for CNI plugins in /opt/cni/bin, where pod networks install them: add it to \`bin_dirs\` (\`bin_dir\` before containerd 2.1) in its config.toml, then \`systemctl restart containerd\``;
  if (/plugin\/loop/.test(why))
    return 'CoreDNS forwards queries to itself, since its pods got a resolv.conf with a loopback address: `bootstrap apply` configures the kubelets, unless you set `resolvConf`; then `kubectl --namespace kube-system rollout restart deployment coredns`';
  if (/Image/.test(why)) return `can ${node} reach the registry (spec.imageRepository), and is the image there?`;
  if (/permission denied|read-only file system|not permitted/i.test(why)) return fixForDenied(why, node);
  if (/iptables|nft|modprobe|insmod|conntrack/i.test(why))
    return `kernel modules are missing on ${node}: \`bootstrap preflight\` lists them`;
  return undefined;
}

/** Kernel settings that kube-proxy writes, and the fields of spec.proxy.config with which it does not (cmd/kube-proxy/app). */
const PROXY_SYSCTLS: readonly (readonly [RegExp, string])[] = [
  [/nf_conntrack_max|hashsize/, 'conntrack.maxPerCore to 0'],
  [/tcp_timeout_established/, 'conntrack.tcpEstablishedTimeout to 0s'],
  [/tcp_timeout_close_wait/, 'conntrack.tcpCloseWaitTimeout to 0s'],
  [/udp_timeout_stream/, 'conntrack.udpStreamTimeout to 0s'],
  [/udp_timeout/, 'conntrack.udpTimeout to 0s'],
  [/tcp_be_liberal/, 'conntrack.tcpBeLiberal to false'],
  [/route_localnet/, 'iptables.localhostNodePorts to false'],
];

/** In LXC and other containers, even root may not change all kernel settings. */
function fixForDenied(why: string, node: string): string | undefined {
  const [, change] = PROXY_SYSCTLS.find(([setting]) => setting.test(why)) ?? [];
  if (!change) return undefined;
  return `kube-proxy may not change this kernel setting on ${node}, as is usual in containers such as LXC: set spec.proxy.config.${change}, then run \`bootstrap apply\``;
}
