import { type ClusterNode, runsHaproxy } from '../../config/cluster.ts';
import { locate } from '../../config/tree.ts';
import { addressBytes, familyOf, formatHostPort, type HostPort } from '../../kubernetes/values/addresses.ts';
import type { JsonMap } from '../../util/json.ts';
import type { NodeInput } from '../context.ts';
import { HAPROXY_DIR, KEEPALIVED_DIR, PORTS } from '../layout.ts';
import type { Listener } from '../machine/listeners.ts';
import { imageOf } from '../own-images.ts';
import { fillAndParse } from '../template/parse.ts';
import { templateOf } from '../template/template.ts';
import { advertiseAddress, loopback, machinesPlace, securePort } from '../view/common.ts';
import { KUBE_VIP_START_FILES, kubeVipPod } from './kube-vip.ts';

/** Renders the load balancer for the API that runs on the cluster's own machines: HAProxy, keepalived or kube-vip. */

/** A static pod that forwards connections to the API servers. */
interface BalancerPod {
  readonly name: string;
  readonly data: JsonMap;
  /** Files or directories that it reads only at startup. */
  readonly starts: ReadonlySet<string>;
}

/** The files and pods of the cluster's own load balancer on a node. */
export interface DraftBalancer {
  readonly pods: readonly BalancerPod[];
  /** Contents by path. */
  readonly files: ReadonlyMap<string, string>;
}

/** Empty if the load balancer is not managed by bootstrap. */
export function draftBalancer(input: NodeInput): DraftBalancer {
  const { cluster, node } = input;
  const kubeVip = kubeVipPod(input);
  if (kubeVip) return { pods: [{ name: 'kube-vip', data: kubeVip, starts: KUBE_VIP_START_FILES }], files: new Map() };
  if (!runsHaproxy(cluster, node)) return { pods: [], files: new Map() };

  const haproxy = draftHaproxy(input);
  if (!cluster.endpoint || cluster.loadBalancer.type === 'local') return haproxy;

  const keepalived = draftKeepalived(input, cluster.endpoint);
  return { pods: [...haproxy.pods, ...keepalived.pods], files: new Map([...haproxy.files, ...keepalived.files]) };
}

function draftHaproxy(input: NodeInput): DraftBalancer {
  const { cluster, node } = input;
  const health = healthPlace(node);
  const [place] = haproxyPlaces(input);
  const haproxy = {
    name: 'haproxy',
    data: fillAndParse(input, 'manifests/haproxy.yaml', {
      image: imageOf(cluster, 'haproxy'),
      healthHost: health.host,
      healthPort: health.port,
    }),
    starts: new Set([HAPROXY_DIR]),
  };

  const view = {
    bind: formatHostPort(place),
    health: formatHostPort(health),
    // always true, but passed to the template, so that a user's copy that lacks this check gets a warning
    checksEtcd: true,
    // with the type `local`, every node checks the API servers, and there may be hundreds of nodes
    interval: cluster.loadBalancer.type === 'local' ? '10s' : '1s',
    servers: cluster.controlPlaneNodes.map((each) => ({
      name: each.name,
      place: formatHostPort({ host: advertiseAddress(each), port: securePort(each) }),
    })),
  };
  const config = templateOf(input, 'load-balancer/haproxy.cfg').fill(view, input);
  return { pods: [haproxy], files: new Map([[`${HAPROXY_DIR}/haproxy.cfg`, config]]) };
}

function draftKeepalived(input: NodeInput, endpoint: HostPort): DraftBalancer {
  const { cluster, node } = input;
  const { loadBalancer } = cluster;
  const keepalived = {
    name: 'keepalived',
    data: fillAndParse(input, 'manifests/keepalived.yaml', {
      endpoint: formatHostPort(endpoint),
      image: imageOf(cluster, 'keepalived'),
    }),
    starts: new Set([KEEPALIVED_DIR]),
  };

  const view = {
    address: addressInFamilyOf(endpoint.host, node),
    interface: loadBalancer.interface ?? null,
    health: `http://${formatHostPort(healthPlace(node))}/readyz`,
    held: `${endpoint.host}/${familyOf(endpoint.host) === 6 ? 128 : 32}`,
    node: node.name,
    peers: cluster.controlPlaneNodes
      .filter((each) => each !== node)
      .map((each) => addressInFamilyOf(endpoint.host, each)),
    // The VRRP router ID (1 to 255) must be unique in the network, so it is the last byte of the virtual address.
    router: addressBytes(endpoint.host).at(-1) || 255,
  };
  const files = new Map<string, string>();
  for (const name of ['keepalived.conf', 'keepalived.sh', 'check.sh'] as const)
    files.set(`${KEEPALIVED_DIR}/${name}`, templateOf(input, `load-balancer/${name}`).fill(view, input));
  return { pods: [keepalived], files };
}

/** The node's address of the same family as the API address; validation ensures that it exists. */
function addressInFamilyOf(apiAddress: string, { addresses }: ClusterNode): string {
  return addresses.find((address) => familyOf(address) === familyOf(apiAddress)) ?? addresses[0];
}

const healthPlace = (node: ClusterNode): HostPort => ({ host: loopback(node), port: PORTS.haproxyHealth });

/** The addresses on which HAProxy listens for clients of the API and for health checks. */
export function haproxyPlaces({ cluster, node }: Pick<NodeInput, 'cluster' | 'node'>): readonly [HostPort, HostPort] {
  const { endpoint, loadBalancer } = cluster;
  // HAProxy listens on all addresses, because the virtual address is on only one node at a time
  const everywhere = { host: endpoint?.host.includes(':') ? '::' : '0.0.0.0', port: endpoint?.port ?? 0 };
  return [loadBalancer.type === 'local' ? machinesPlace(cluster) : everywhere, healthPlace(node)];
}

/** The ports of HAProxy, for detecting port conflicts. */
export function balancerListeners(input: NodeInput): readonly Listener[] {
  const { cluster, node } = input;
  if (!runsHaproxy(cluster, node)) return [];

  // a conflict with the API servers' port is reported by the checks of the cluster file
  const places = haproxyPlaces(input).filter(({ port }) => port !== cluster.common.apiServer.bindPort);
  return places.map(({ host, port }) => ({
    who: 'haproxy',
    component: 'haproxy',
    address: host === '::' ? '' : host,
    port,
    scheme: 'HTTPS',
    at: locate(cluster.spec, [cluster.loadBalancer.type === 'local' ? 'loadBalancer' : 'controlPlaneEndpoint']),
    isChosen: true,
  }));
}
