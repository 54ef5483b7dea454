/**
 * Rows of the table of causes (`table.ts`) about the pod network, Services and cluster DNS. Each row turns the evidence of a check into a
 * message and a hint; `cause.ts` explains the fields.
 */

import { replaceAdvice } from '../../rules/pools.ts';
import { onNode, suggest } from '../../util/advice.ts';
import { listed } from '../../util/text.ts';
import { cause, type Part, type ProblemPlace, readLog } from './cause.ts';

/** What keeps a pod from being ready, in the component's own words. */
export interface PodError {
  readonly why: string;
  /** It may disappear without a change: containers are starting. */
  readonly isStarting: boolean;
  /** No container has run, so it has no log. */
  readonly hasNoLog?: boolean;
  /** It is not scheduled, and these nodes that could run it are cordoned. */
  readonly cordoned?: readonly string[];
}

type Plugin = 'flannel' | 'cilium' | 'none';

interface Subnets {
  readonly podSubnets: readonly string[];
}

/**
 * How to get a pod network.
 * @param isEverywhere whether all nodes lack it; otherwise the existing one has a problem
 */
export function podNetworkHint({ plugin }: { readonly plugin: Plugin }, isEverywhere = true): string {
  if (!isEverywhere) return '`kubectl get pods -A -o wide` shows the pods of your network plugin there';
  if (plugin === 'cilium') return 'Cilium installs it: `kubectl get pods --namespace kube-system` shows its progress';
  return plugin === 'flannel'
    ? 'flannel installs it: `kubectl get pods --namespace kube-flannel` shows its progress'
    : `set spec.networking.plugin to flannel or cilium, or add a different plugin to spec.charts or addons/, then run ${suggest('bootstrap apply')}`;
}

/** Open ports are not enough: firewalld also rejects packets that are forwarded between interfaces (flannel#2055). */
function forwardingHint({ podSubnets }: Subnets): string {
  const sources = (podSubnets.length ? podSubnets : ['POD_SUBNET']).map((subnet) => `--add-source=${subnet}`).join(' ');
  return `firewalls on the nodes must accept and forward the packets of pods; with firewalld, run \`firewall-cmd --permanent --zone=trusted ${sources} && firewall-cmd --reload\` on each node`;
}

/**
 * The next step for pods that fail.
 * @param pods a name or a selector, as arguments of kubectl
 */
export function podHint(
  { why, hasNoLog, cordoned = [] }: Partial<PodError>,
  { node, kubectl }: Pick<ProblemPlace, 'node' | 'kubectl'>,
  namespace: string,
  pods: string,
): string {
  if (cordoned.length)
    return `nodes that could run it are cordoned: \`${kubectl} uncordon ${cordoned.slice(0, 5).join(' ')}\` allows new pods there`;
  const command = hasNoLog ? `describe pod ${pods}` : `logs ${pods} --prefix`;
  return fixFor(why ?? '', node) ?? `\`${kubectl} --namespace ${namespace} ${command}\` shows more`;
}

const selector = (app: string): string => `--selector k8s-app=${app}`;

/** Releases the addresses of deleted pods. The CNI plugin host-local reserves each address with a file that contains the sandbox ID. */
const RELEASE_ADDRESSES = 'ids=$(crictl pods -q) && grep -LF "$ids" /var/lib/cni/networks/*/[0-9f]* | xargs -r rm';

/** The fix for an error message of containerd, CoreDNS or kube-proxy. */
export function fixFor(why: string, node: string): string | undefined {
  if (/failed to find plugin/.test(why))
    return `containerd ${onNode(node)} does not look for CNI plugins in /opt/cni/bin, where pod networks install them: add it to \`bin_dirs\` (\`bin_dir\` before containerd 2.1) in its config.toml, then \`systemctl restart containerd\``;
  if (/no IP addresses available in range/.test(why))
    return `unless ${node} has as many pods as addresses, pods that no longer exist still reserve them: \`${RELEASE_ADDRESSES}\` there releases those`;
  if (/plugin\/loop/.test(why))
    return `CoreDNS forwards queries to itself, since its pods got a resolv.conf with a loopback address: ${suggest('bootstrap apply')} configures the kubelets, unless you set \`resolvConf\`; then \`kubectl --namespace kube-system rollout restart deployment coredns\``;
  if (/Image/.test(why)) return `can ${node} reach the registry (spec.imageRepository), and is the image there?`;
  if (/permission denied|read-only file system|not permitted/i.test(why)) return fixForDenied(why, node);
  if (/iptables|nft|modprobe|insmod|conntrack/i.test(why))
    return `kernel modules are missing ${onNode(node)}: ${suggest('bootstrap preflight')} lists them`;
  return undefined;
}

/** Kernel settings that kube-proxy writes, each with the change to spec.proxy.config that prevents the write (cmd/kube-proxy/app). */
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
  return `kube-proxy may not change this kernel setting ${onNode(node)}, as is usual in containers such as LXC: set spec.proxy.config.${change}, then run ${suggest('bootstrap apply')}`;
}

const isTransient = ({ isStarting }: Pick<PodError, 'isStarting'>): boolean => isStarting;

const POD_NEEDS: readonly Part[] = ['runtime', 'kubelet', 'node', 'writes', 'endpoint'];
const POD_NETWORK_USERS: readonly Part[] = ['pod-network', 'services', 'dns', 'workloads'];

interface NoApi {
  readonly address: string;
  readonly error: string;
}

const noApiText = ({ address, error }: NoApi): string =>
  `the API does not respond to pods at its Service address ${address}:443 (${error})`;

const FLANNEL_RESTART = {
  state: 'working',
  otherwise: ({ node }: ProblemPlace) => readLog({ node, component: 'kube-flannel' }),
} as const;

/** Causes that keep pods from using the cluster. */
export const NETWORK_CAUSES = {
  'pod-range-changed': cause<{ readonly device: string; readonly address: string; readonly range: string }>({
    code: 'pod-network',
    message: ({ device, address, range }) =>
      `its Node has registered again and got the pod range ${range}, but ${device} still has ${address}`,
    hint: (_, { apply }) => `${apply} restarts flannel and the pods there, which get new addresses`,
    action: 'restart-flannel',
    needs: { ...FLANNEL_RESTART, effect: ', and so do the pods in its network', resetsPods: true },
    breaks: POD_NETWORK_USERS,
    follows: ['runtime', 'kubelet', 'writes'],
  }),
  'flannel-incomplete': cause<{ readonly missing: string }>({
    code: 'pod-network',
    message: ({ missing }) => `${missing} is missing, and flannel creates it only when its pod starts`,
    hint: (_, { apply }) => `${apply} restarts flannel there`,
    action: 'restart-flannel',
    needs: FLANNEL_RESTART,
    breaks: POD_NETWORK_USERS,
    follows: ['runtime', 'kubelet', 'writes'],
  }),
  'routes-missing': cause<{ readonly device: string; readonly state: string; readonly ranges: readonly string[] }>({
    code: 'pod-network',
    message: ({ device, state, ranges }) =>
      state === 'up'
        ? `it has no route to ${listed(ranges)} on ${device}, and flannel adds routes only when its pod starts or a node joins`
        : `the network device ${device} is ${state}`,
    hint: (_, { apply }) => `${apply} restarts flannel there`,
    action: 'restart-flannel',
    needs: FLANNEL_RESTART,
    breaks: POD_NETWORK_USERS,
    follows: ['runtime', 'kubelet', 'writes'],
  }),
  'bridge-broken': cause<{ readonly state: string; readonly range: string }>({
    code: 'pod-network',
    message: ({ state, range }) =>
      state === 'up'
        ? `it has no route to its own pods (${range})`
        : `cni0, the network device of its pods, is ${state}`,
    hint: ({ state, range }, { node }) => {
      if (state === 'missing') return `${suggest(`bootstrap nodes reboot ${node}`)} connects its pods again`;
      const command = state === 'down' ? 'ip link set cni0 up' : `ip route add ${range} dev cni0`;
      return `run \`${command}\` ${onNode(node)}`;
    },
    breaks: POD_NETWORK_USERS,
    // cni0 is only created for the first pod, so a healthy node may lack it
    isOnlyCause: ({ state }) => state === 'missing',
  }),
  'no-service-route': cause<{ readonly range: string; readonly address: string }>({
    code: 'service-network',
    message: ({ range }) =>
      `it has no route to Services (${range}), unlike other nodes, so only pods in the pod network can use them`,
    hint: ({ range, address }, { node }) =>
      `restore the default route of ${node}, or run \`ip route replace ${range} via ${address}\` there`,
  }),
  /** `pod` is '' if the node has none. */
  'cilium-agent': cause<PodError & { readonly pod: string }>({
    code: 'pod-network',
    message: ({ why, isStarting, pod }) => {
      if (!pod) return `Cilium's agent is missing${isStarting ? '' : ': its DaemonSet leaves this node out'}`;
      return `Cilium's agent ${isStarting ? 'is starting' : 'fails'}: ${why}`;
    },
    hint: ({ pod, hasNoLog, isStarting }, { kubectl }) => {
      const inNamespace = `${kubectl} --namespace kube-system`;
      if (!pod) return `\`${inNamespace} describe daemonset cilium\` shows its placement and events`;

      const more = `\`${inNamespace} ${hasNoLog ? 'describe pod' : 'logs'} ${pod}\` shows more`;
      if (isStarting) return `wait for it; ${more}`;
      return `if a setting causes this, correct spec.networking.cilium and run ${suggest('bootstrap apply')}; ${more}`;
    },
    breaks: POD_NETWORK_USERS,
    follows: [...POD_NEEDS, 'scheduling', 'controllers', 'pod-network'],
    isTransient,
    mayBeCausedBySettings: ({ isStarting }) => !isStarting,
  }),
  'no-pod-network': cause<PodError & { readonly plugin: Plugin; readonly isEverywhere: boolean }>({
    code: 'pod-network',
    crashedWorkload: 'flannel',
    message: ({ why }) => `it has no pod network: only static pods start there${why && `. CNI plugin flannel: ${why}`}`,
    hint: (evidence, { node }) => fixFor(evidence.why, node) ?? podNetworkHint(evidence, evidence.isEverywhere),
    breaks: POD_NETWORK_USERS,
    follows: [...POD_NEEDS, 'pod-network'],
    isTransient,
  }),
  'no-sandbox': cause<PodError>({
    code: 'pod-network',
    crashedWorkload: 'flannel',
    message: ({ why }) =>
      `${/cni|network|plugin/i.test(why) ? 'CNI plugin' : 'container runtime'}: new pods do not start there: ${why}`,
    hint: ({ why }, { node }) =>
      fixFor(why, node) ?? `\`journalctl -u kubelet -u containerd\` ${onNode(node)} shows more`,
    breaks: ['workloads'],
    follows: [...POD_NEEDS, 'pod-network'],
    isTransient,
  }),
  'kube-proxy': cause<PodError & { readonly noApi: NoApi | undefined }>({
    code: 'service-network',
    crashedWorkload: 'kube-proxy',
    message: ({ why, noApi }) => `kube-proxy: ${[noApi && noApiText(noApi), why].filter(Boolean).join(': ')}`,
    hint: (evidence, place) => podHint(evidence, place, 'kube-system', selector('kube-proxy')),
    breaks: ['services'],
    follows: ({ why }) => (why ? [...POD_NEEDS, 'services'] : [...POD_NEEDS, 'services', 'api-service']),
    isTransient,
  }),
  'proxy-replacement': cause<NoApi>({
    code: 'service-network',
    message: (evidence) => `the replacement of kube-proxy: ${noApiText(evidence)}`,
    hint: () =>
      'spec.proxy.disabled is set: `kubectl get pods -A -o wide` lists the pods that forward Services instead',
    breaks: ['services'],
    follows: [...POD_NEEDS, 'services', 'api-service'],
  }),
  'pods-not-forwarded': cause<NoApi & Subnets>({
    code: 'service-network',
    message: (evidence) => `${noApiText(evidence)}, but it responds to the node`,
    hint: forwardingHint,
    breaks: ['services'],
    follows: ['services', 'pod-network', 'api-service', 'firewall'],
  }),
  'cloud-provider': cause<{ readonly nodes: readonly string[] }>({
    code: 'cloud-provider',
    message: ({ nodes }) =>
      `the cloud controller manager has not initialized ${listed(nodes, 5)}: ordinary pods and CoreDNS do not start there`,
    hint: () =>
      'add its chart to spec.charts. If it runs, its log shows why: it finds a machine by providerID, or by the name of its node',
    breaks: ['workloads'],
    follows: ['writes'],
  }),
  'address-outside': cause<{
    /** '' for workers without the label of a pool. */
    readonly pool: string;
    readonly workers: readonly { readonly node: string; readonly address: string }[];
    readonly network: string;
    /** All lost packets, if any, were sent to such workers, so their addresses explain the losses. */
    readonly explainsLosses: boolean;
    readonly vxlanPort: number | undefined;
  }>({
    code: 'pod-network',
    message: ({ workers, network }) => {
      const names = workers.map(({ node, address }) => `${node} (${address})`);
      const registered = workers.length > 1 ? 'they have registered addresses' : 'it has registered an address';
      return `the pods on ${listed(names, 5)} cannot be reached: ${registered} outside the nodes' network ${network}`;
    },
    hint: ({ pool, workers, network, vxlanPort }) => {
      const name = pool || 'NAME';
      // workers in no pool are never outdated, so they must be named
      const nodes = pool ? [] : workers.slice(0, 5).map(({ node }) => node);
      const traffic = vxlanPort ? `UDP port ${vxlanPort}` : 'the traffic of the pod network';
      return `set spec.nodeGroups.${name}.nodeSubnet to ${network}, ${replaceAdvice({ name }, nodes)}. If the machines have no address there, allow ${traffic} between both networks instead`;
    },
    breaks: ({ explainsLosses }) => (explainsLosses ? ['tunnels'] : []),
    identity: ({ pool }) => `outside ${pool}`,
  }),
  'packets-lost': cause<
    Subnets & {
      readonly losses: readonly { readonly from: string; readonly to: readonly string[]; readonly error: string }[];
      readonly isBetweenNodes: boolean;
      /** The nodes themselves can connect. */
      readonly isOnlyPods: boolean;
      /** Undefined without flannel. */
      readonly vxlanPort: number | undefined;
    }
  >({
    code: 'pod-network',
    crashedWorkload: 'flannel',
    message: ({ losses, isBetweenNodes }) => {
      const pairs = losses.map(({ from, to, error }) => `${from} cannot connect to pods on ${listed(to)} (${error})`);
      const shown = pairs.length > 3 ? [...pairs.slice(0, 2), `and ${pairs.length - 2} more nodes`] : pairs;
      return `packets between ${isBetweenNodes ? 'nodes' : 'pods'} are lost: ${shown.join('; ')}`;
    },
    hint: (evidence) => {
      if (!evidence.isBetweenNodes || evidence.isOnlyPods) return forwardingHint(evidence);
      const tunnel = evidence.vxlanPort
        ? `allow UDP port ${evidence.vxlanPort} between the nodes (firewall, security group); \`ip -d link show flannel.1\` there must show the address that the node has in the cluster file`
        : 'allow the traffic of your network plugin between the nodes (firewall, security group)';
      return `${tunnel}. Also, ${forwardingHint(evidence)}`;
    },
    breaks: ['dns'],
    follows: ['pod-network', 'firewall', 'tunnels'],
  }),
  'large-packets-lost': cause<{
    readonly pairs: readonly (readonly [from: string, to: string])[];
    /** The node that all pairs have in common; '' if there is none. */
    readonly common: string;
    readonly isFlannel: boolean;
  }>({
    code: 'pod-network',
    message: ({ pairs }) => {
      const routes = pairs.map(([from, to]) => `${from} to ${to}`);
      return `small packets pass between nodes, but large ones are lost: ${listed(routes, 4)}`;
    },
    hint: ({ common, isFlannel }) => {
      const suspect = common ? `, probably at ${common}` : '';
      const overhead = isFlannel
        ? '. flannel needs 50 bytes more than its pods, and reads the MTU when its pod starts'
        : '';
      return `the MTU of the pod network is too large for the network between the nodes${suspect}: compare the MTUs in \`ip link\` there${overhead}`;
    },
    follows: ['pod-network'],
    identity: () => 'large',
  }),
  'coredns-absent': cause({
    code: 'cluster-dns',
    message: () => 'CoreDNS: it has no pods, so pods cannot resolve names',
    hint: () => '`kubectl --namespace kube-system describe deployment coredns` shows why',
    follows: ['dns', 'workloads'],
    isTransient: true,
  }),
  'coredns-fails': cause<PodError & { readonly on: string; readonly unready: number; readonly all: number }>({
    code: 'cluster-dns',
    crashedWorkload: 'CoreDNS',
    message: ({ why, unready, all }) =>
      `CoreDNS: ${why}; ${unready === all ? 'pods cannot resolve names' : `${unready} of ${all} pods are not ready`}`,
    hint: (evidence, place) => podHint(evidence, { ...place, node: evidence.on }, 'kube-system', selector('kube-dns')),
    follows: ['dns', 'workloads', 'writes'],
    isTransient,
  }),
  'dns-fails': cause<Subnets & { readonly address: string; readonly error: string; readonly isOnlyPods: boolean }>({
    code: 'cluster-dns',
    message: ({ address, error }) => `cluster DNS does not work at ${address}: ${error}`,
    hint: (evidence, place) =>
      evidence.isOnlyPods ? forwardingHint(evidence) : podHint({}, place, 'kube-system', selector('kube-dns')),
    follows: ['dns', 'services', 'pod-network', 'workloads'],
  }),
};
