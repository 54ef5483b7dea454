import { hasKubeVip } from '../../config/cluster.ts';
import { familyOf, formatHostPort } from '../../kubernetes/values/addresses.ts';
import type { JsonMap } from '../../util/json.ts';
import type { ClusterObject } from '../cluster/object.ts';
import type { NodeInput } from '../context.ts';
import { KUBERNETES, MANIFESTS, PKI } from '../layout.ts';
import { imageOf } from '../own-images.ts';
import { fillAndParse } from '../template/parse.ts';
import { advertiseAddress, securePort } from '../view/common.ts';

/** Renders kube-vip, which holds the virtual IP address of the API (`spec.loadBalancer.type: kube-vip`). */

export const KUBE_VIP_MANIFEST = `${MANIFESTS}/kube-vip.yaml`;

/** The API endpoint and credentials of kube-vip. */
export const KUBE_VIP_KUBECONFIG = `${KUBERNETES}/kube-vip.conf`;

/** Files that kube-vip reads only at startup; it reloads certificates automatically. */
export const KUBE_VIP_START_FILES: ReadonlySet<string> = new Set([
  KUBE_VIP_KUBECONFIG,
  `${PKI}/kube-vip/ca-bundle.crt`,
]);

/** The static pod that assigns the API address to one of the control-plane nodes; undefined if kube-vip is not used. */
export function kubeVipPod(input: NodeInput): JsonMap | undefined {
  const { cluster, node } = input;
  const { endpoint, loadBalancer } = cluster;
  if (!endpoint || !hasKubeVip(cluster) || node.role !== 'control-plane') return undefined;

  const { bgp } = loadBalancer;
  const apiServer = formatHostPort({ host: advertiseAddress(node), port: securePort(node) });
  // kube-vip's format is address:AS:password:multihop. The AS is passed as the port, so that an IPv6 address gets its brackets
  const bgpPeers = bgp?.peers.map((peer) => `${formatHostPort({ host: peer.address, port: peer.as })}::false`);

  return fillAndParse(input, 'manifests/kube-vip.yaml', {
    address: endpoint.host,
    port: String(endpoint.port),
    services: String(loadBalancer.services === true),
    hasServices: loadBalancer.services === true,
    subnet: familyOf(endpoint.host) === 6 ? '128' : '32',
    // with BGP, every node has the address and must not respond to ARP requests for it
    interface: loadBalancer.interface ?? (bgp ? 'lo' : null),
    bgpSystem: String(bgp?.as),
    bgpPeers: bgpPeers?.join(',') ?? null,
    routerId: node.addresses.find((address) => familyOf(address) === 4) ?? '',
    health: `https://${apiServer}/readyz`,
    node: node.name.toLowerCase(),
    image: imageOf(cluster, 'kube-vip'),
  });
}

/** The RBAC objects that kube-vip needs to hold the address; they are applied before all others. */
export function kubeVipRights(objects: readonly ClusterObject[]): readonly ClusterObject[] {
  return objects.filter(({ kind, name }) => name === 'kube-vip' && ['Role', 'RoleBinding'].includes(kind));
}
