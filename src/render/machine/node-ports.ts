import { type Cluster, type ClusterNode, runsHaproxy } from '../../config/cluster.ts';
import { type HostPort, parseEtcdUrl } from '../../kubernetes/values/addresses.ts';
import { below } from '../../util/json.ts';
import { PORTS } from '../layout.ts';
import { haproxyPlaces } from '../load-balancer/load-balancer.ts';
import { argValue, portArg } from '../manifests/flag-use.ts';
import { advertiseAddress, securePort } from '../view/common.ts';

/** The ports that a node's processes listen on, and the addresses that other nodes connect to. */
export function portsOf(cluster: Cluster, node: ClusterNode) {
  const isControlPlane = node.role === 'control-plane';
  const hasMember = isControlPlane && cluster.etcd.kind === 'local';
  const onNode = (port: number): HostPort => ({ host: advertiseAddress(node), port });
  const etcdPlaces = (flag: string, port: number): readonly HostPort[] => {
    const places = placesIn(argValue(node.etcd.extraArgs, flag)?.split(',') ?? []);
    return places.length ? places : [onNode(port)];
  };

  const kubelet = onNode(kubeletPort(node));
  const etcdPorts = (flag: string, port: number) => etcdPlaces(flag, port).map((place) => place.port);
  const controllers = isControlPlane
    ? [
        portArg(node.controllerManager.extraArgs, 'secure-port', PORTS.controllerManager),
        portArg(node.scheduler.extraArgs, 'secure-port', PORTS.scheduler),
      ]
    : [];

  const listenPorts = [kubelet.port];
  if (cluster.networking.networkPolicy) listenPorts.push(PORTS.kubeRouterHealth);
  if (runsHaproxy(cluster, node)) listenPorts.push(...haproxyPlaces({ cluster, node }).map(({ port }) => port));
  if (isControlPlane) listenPorts.push(securePort(node), ...controllers);
  if (hasMember)
    listenPorts.push(
      ...etcdPorts('listen-client-urls', PORTS.etcdClient),
      ...etcdPorts('listen-peer-urls', PORTS.etcdPeer),
    );

  const etcdClient = hasMember ? etcdPlaces('advertise-client-urls', PORTS.etcdClient) : [];
  const etcdPeer = hasMember ? etcdPlaces('initial-advertise-peer-urls', PORTS.etcdPeer) : [];
  return {
    isControlPlane,
    hasMember,
    kubelet,
    controllers,
    apiServer: isControlPlane ? [onNode(securePort(node))] : [],
    etcdClient,
    etcdPeer,
    etcd: [...etcdClient, ...etcdPeer],
    own: [...new Set(listenPorts)],
  };
}

export const placesIn = (urls: readonly string[]): readonly HostPort[] =>
  urls.flatMap((text) => {
    const { host, port } = parseEtcdUrl(text) ?? {};
    return host === undefined || port === undefined ? [] : [{ host, port }];
  });

export function kubeletPort({ kubelet: { config } }: ClusterNode): number {
  const port = below(config, 'port');
  return typeof port === 'number' ? port : PORTS.kubelet;
}

/** The health checks between Cilium's agents, and Hubble. */
const CILIUM_PORTS = [4240, 4244];

/** What a node's firewall must let in (docs/guides/network.md), in the syntax of firewall-cmd: `port=6443/tcp`, `protocol=vrrp`. */
export function inboundTraffic(cluster: Cluster, node: ClusterNode): readonly string[] {
  const { networking, monitoring, loadBalancer } = cluster;
  const { isControlPlane, hasMember, apiServer, etcd, kubelet, controllers } = portsOf(cluster, node);
  const hasKeepalived = isControlPlane && loadBalancer.type === 'haproxy-keepalived';

  const tcp = [...apiServer, ...etcd, kubelet].map(({ port }) => port);
  if (hasKeepalived) {
    const [forClients] = haproxyPlaces({ cluster, node });
    tcp.push(forClients.port);
  }
  if (networking.plugin === 'cilium') tcp.push(...CILIUM_PORTS);
  if (monitoring) tcp.push(PORTS.nodeMetricsProxy, ...controllers);
  if (monitoring && hasMember) tcp.push(PORTS.etcdMetricsProxy);

  const traffic = tcp.map((port) => `port=${port}/tcp`);
  if (networking.plugin !== 'none') traffic.push(`port=${networking.vxlanPort ?? PORTS.vxlan}/udp`);
  if (hasKeepalived) traffic.push('protocol=vrrp');
  return traffic;
}
