import { allNodes, type Cluster, type ClusterNode, isPoolPlaceholder } from '../../config/cluster.ts';
import { asText, at, entriesOf } from '../../config/tree.ts';
import { cidrsIn, familyOf, isAddress, networkOf, outermost, rangeText } from '../../kubernetes/values/addresses.ts';
import { PORTS } from '../layout.ts';
import { haproxyPlaces } from '../load-balancer/load-balancer.ts';
import { advertiseAddress } from '../view/common.ts';
import { portsOf } from './node-ports.ts';

/**
 * The ports and sources of every firewall that bootstrap configures, or prints commands for.
 * With spec.networking.firewallSources, all ports except those of the API are "restricted" to the cluster's own networks. That
 * field is a list of networks, or `interface`: then each machine looks up the networks of its own interface.
 */

export const SOURCES_FIELD = 'spec.networking.firewallSources';

/** In /var/log of a node: the sources that its firewall admits. Its kubelet serves that directory, so reading it needs no SSH. */
export const SOURCES_RECORD = 'bootstrap-firewall';

/** The health checks between Cilium's agents, and Hubble. */
const CILIUM_PORTS = [4240, 4244];

const hasKeepalived = ({ loadBalancer }: Cluster, { role }: ClusterNode): boolean =>
  role === 'control-plane' && loadBalancer.type === 'haproxy-keepalived';

/** What a node's firewall must let in (docs/guides/network.md), in the syntax of firewall-cmd: `port=6443/tcp`, `protocol=vrrp`. */
export function inboundTraffic(cluster: Cluster, node: ClusterNode): readonly string[] {
  const { networking, monitoring } = cluster;
  const { hasMember, apiServer, etcd, kubelet, controllers } = portsOf(cluster, node);

  const tcp = [...apiServer, ...etcd, kubelet].map(({ port }) => port);
  if (hasKeepalived(cluster, node)) tcp.push(haproxyPlaces({ cluster, node })[0].port);
  if (networking.plugin === 'cilium') tcp.push(...CILIUM_PORTS);
  if (monitoring) tcp.push(PORTS.nodeMetricsProxy, ...controllers);
  if (monitoring && hasMember) tcp.push(PORTS.etcdMetricsProxy);

  const traffic = tcp.map((port) => `port=${port}/tcp`);
  if (networking.plugin !== 'none') traffic.push(`port=${networking.vxlanPort ?? PORTS.vxlan}/udp`);
  if (hasKeepalived(cluster, node)) traffic.push('protocol=vrrp');
  return traffic;
}

/** The ports on which a node serves the API. Users and load balancers connect to them from anywhere. */
export function apiPorts(cluster: Cluster, node: ClusterNode): readonly number[] {
  const ports = portsOf(cluster, node).apiServer.map(({ port }) => port);
  if (ports.length && cluster.endpoint) ports.push(cluster.endpoint.port);
  return ports;
}

/** The ports that admit only {@link admittedSources} and pods, such as `2379/tcp`: all but those of the API. */
export function restrictedPorts(cluster: Cluster, node: ClusterNode): readonly string[] {
  if (!cluster.networking.firewallSources) return [];

  const open = apiPorts(cluster, node).map((port) => `${port}/tcp`);
  const ports = inboundTraffic(cluster, node).flatMap((each) => /^port=(.*)/.exec(each)?.[1] ?? []);
  return [...new Set(ports)].filter((port) => !open.includes(port));
}

/** The part of {@link inboundTraffic} that is not restricted. */
export function openTraffic(cluster: Cluster, node: ClusterNode): readonly string[] {
  const restricted = restrictedPorts(cluster, node).map((port) => `port=${port}`);
  return inboundTraffic(cluster, node).filter((each) => !restricted.includes(each));
}

/** The addresses from which a node connects to others. A flag can move etcd to another network. */
export function sourcesOf(cluster: Cluster, node: ClusterNode): readonly string[] {
  if (isPoolPlaceholder(node)) return node.nodeSubnets;
  const ofEtcd = portsOf(cluster, node).etcdPeer.map(({ host }) => host);
  return [...new Set([...node.addresses, ...ofEtcd.filter(isAddress)])];
}

/** The networks and addresses that the cluster file admits. With `interface`, each node adds those of {@link ownAddresses}. */
export function admittedSources(cluster: Cluster): readonly string[] {
  const { firewallSources = [] } = cluster.networking;
  const stated = firewallSources === 'interface' ? [] : firewallSources;
  const ofPools = entriesOf(at(cluster.spec, ['nodeGroups'])).flatMap(([, group]) =>
    cidrsIn(asText(at(group, ['nodeSubnet'])) ?? '').map(rangeText),
  );
  return outermost([...stated, ...ofPools, ...allNodes(cluster).flatMap((node) => sourcesOf(cluster, node))]);
}

/**
 * The addresses whose networks the machine looks up, and admits too. `@ADDRESS` stands for all addresses of the interface that has this
 * one, or leads to it. That covers what the cluster file does not know: the address of a pool's worker, and the second family of flannel.
 */
export function ownAddresses(cluster: Cluster, node: ClusterNode): readonly string[] {
  const { firewallSources, plugin, podSubnets } = cluster.networking;
  if (firewallSources !== 'interface') return [];

  const own = sourcesOf(cluster, node);
  const lacksFamily =
    plugin === 'flannel' && podSubnets.some((subnet) => !own.some((each) => familyOf(each) === familyOf(subnet)));
  if (own.length && !lacksFamily) return own;

  const near = isPoolPlaceholder(node) ? cluster.controlPlaneNodes[0]?.addresses[0] : advertiseAddress(node);
  return near === undefined ? own : [...own, `@${near}`];
}

/** Arguments of `open_firewalld` (templates/node/red-hat.sh) for the traffic that is not restricted, and for the pods. */
export const openFirewalldArguments = (cluster: Cluster, node: ClusterNode): readonly string[] => [
  `address=${advertiseAddress(node)}`,
  ...openTraffic(cluster, node),
  ...cluster.networking.podSubnets.map((subnet) => `source=${subnet}`),
];

/** All arguments of `open_firewalld`. The ports in `only=` admit just the sources in `from=`, and the networks of `own=`. */
export function firewalldArguments(cluster: Cluster, node: ClusterNode): readonly string[] {
  const ports = restrictedPorts(cluster, node);
  if (!ports.length) return openFirewalldArguments(cluster, node);

  return [
    ...openFirewalldArguments(cluster, node),
    ...ownAddresses(cluster, node).map((address) => `own=${address}`),
    ...admittedSources(cluster).map((source) => `from=${source}`),
    ...ports.map((port) => `only=${port}`),
  ];
}

/** Asks for the cluster's networks. The network of an interface may have other tenants, and lacks the nodes of other subnets. */
export function stateSourcesHint(cluster: Cluster): string {
  const addresses = allNodes(cluster).flatMap((node) => (isPoolPlaceholder(node) ? [] : node.addresses));
  const usual = addresses.flatMap((address) => networkOf([address])?.text ?? []);
  const example = outermost([...usual, ...admittedSources(cluster)]).join(', ');
  return `set ${SOURCES_FIELD} to the networks of all present and future nodes, such as [${example}]`;
}
