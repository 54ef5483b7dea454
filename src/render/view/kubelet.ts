import { allNodes, type Cluster, type ClusterNode, hasKubeVip } from '../../config/cluster.ts';
import { mayKubeletSetLabel } from '../../kubernetes/kubelet/node-labels.ts';
import { canonicalAddress, formatHostPort, serviceAddress } from '../../kubernetes/values/addresses.ts';
import { below } from '../../util/json.ts';
import { RESOLV_CONF } from '../layout.ts';
import { argValue } from '../manifests/flag-use.ts';
import { hasApi, type ViewInput, type ViewSources } from './common.ts';

/** The variables ("views") for the templates in `templates/kubelet`. */

/** @param dropIn the text of the kubelet's rendered systemd drop-in */
export function kubeletConfigView({ cluster, node }: Pick<ViewInput, 'cluster' | 'node'>, dropIn: string) {
  const isJoinedWorker = node.role === 'worker' && hasApi(cluster);
  return {
    clusterDNS: clusterDNS(cluster),
    clusterDomain: cluster.networking.dnsDomain,
    containerRuntimeEndpoint: node.kubelet.criSocket,
    // issued by the cluster CA; otherwise the kubelet uses a self-signed one
    hasServerCertificate: node.kubelet.serverCertificates && hasApi(cluster),
    isControlPlane: node.role === 'control-plane',
    isJoined: hasApi(cluster),
    // `RESOLV_CONF` is a link that the built-in drop-in creates; a drop-in from the user's template may not
    resolvConf: dropIn.includes(RESOLV_CONF) ? RESOLV_CONF : null,
    // a worker registers with its taints, so that no pod is scheduled before `apply` sets them through the API
    taints: isJoinedWorker ? node.taints.map((taint) => ({ ...taint, value: taint.value ?? null })) : [],
    ...(podUrl(cluster, node) ?? { authorization: null, httpCheckFrequency: null, staticPodURL: null }),
  };
}

/** The resolv.conf files of all kubelets without duplicates. */
export function resolvConfs(cluster: Cluster): readonly string[] {
  const files = allNodes(cluster).map(({ kubelet: { config, extraArgs } }) =>
    String(argValue(extraArgs, 'resolv-conf') ?? below(config, 'resolvConf') ?? RESOLV_CONF),
  );
  return [...new Set(files)].sort();
}

/** The tenth address of the first service subnet, as in kubeadm (kubeadmconstants.GetDNSIP). */
export const clusterDNS = ({ networking }: Cluster): string => serviceAddress(networking.serviceSubnets, 10);

/** The address of the Service `kubernetes`. */
export const apiServiceAddress = ({ networking }: Cluster): string => serviceAddress(networking.serviceSubnets, 1);

export function kubeletDropInView(cluster: Cluster, node: ClusterNode) {
  const labels = Object.entries(node.labels).filter(([key]) => mayKubeletSetLabel(key));
  const { endpoint, loadBalancer } = cluster;
  const isInterfaceKnown = loadBalancer.interface !== undefined || loadBalancer.bgp !== undefined;
  const runsKubeVip = hasKubeVip(cluster) && node.role === 'control-plane';

  return {
    // if set, the drop-in finds the network interface for this API address, and passes it to kube-vip
    balancerAddress: runsKubeVip && !isInterfaceKnown && endpoint ? endpoint.host : null,
    balancerFamily: endpoint?.host.includes(':') ? '-6' : '-4',
    // whether the node must forward packets between pods
    forwards: hasApi(cluster) && cluster.networking.plugin === 'flannel',
    // clouds change the machine's own host name, and the kubelet's certificate is valid for one name only
    hostname: node.name,
    isJoined: hasApi(cluster),
    nodeIPs: node.addresses.map((address) => canonicalAddress(address) ?? address),
    nodeLabels: labels.map(([key, value]) => `${key}=${value}`).sort(),
    // whether the kubelet exits if kernel parameters are wrong, instead of setting them
    protectsKernel: below(node.kubelet.config, 'protectKernelDefaults') === true,
    pollsServer: podUrl(cluster, node) !== undefined,
  };
}

export const KUBELET_DROP_IN_SOURCES: ViewSources<ReturnType<typeof kubeletDropInView>> = {
  balancerAddress: [
    ['spec', 'controlPlaneEndpoint'],
    ['spec', 'loadBalancer'],
  ],
  balancerFamily: [],
  forwards: [['spec', 'networking', 'plugin']],
  hostname: [['node', 'name']],
  // no single field sets it: it depends on whether there are control-plane nodes
  isJoined: [],
  nodeIPs: [['node', 'addresses']],
  nodeLabels: [['node', 'labels']],
  protectsKernel: [['block', 'kubelet', 'config', 'protectKernelDefaults']],
  pollsServer: [['spec', 'staticPods']],
};

/** Stands for the token in the view, which is filled without keys. `kubeletConfig` in `../node-files.ts` inserts the real one. */
const NO_TOKEN = '[secret]';

/**
 * The kubelet's settings for getting pods by URL; undefined if no running pod of the node uses one. The server never responds with an
 * empty list, so the last pod is removed by removing the URL from the kubelet's configuration.
 */
export function podUrl({ serve }: Pick<Cluster, 'serve'>, { name, staticPods }: ClusterNode) {
  if (!serve || !staticPods.some(({ source, isStopped }) => source.via === 'http' && !isStopped)) return undefined;
  return {
    staticPodURL: `https://${formatHostPort(serve.endpoint)}${podsPath(name)}`,
    httpCheckFrequency: `${serve.pollSeconds}s`,
    authorization: bearer(NO_TOKEN),
  };
}

/** The URL path at which `bootstrap serve` publishes the pods of a node. */
export const podsPath = (node: string): string => `/v1/nodes/${node}/pods`;

/** The value of the header `Authorization` (RFC 6750, section 2.1). */
export const bearer = (token: string): string => `Bearer ${token}`;
