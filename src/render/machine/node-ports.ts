import { type Cluster, type ClusterNode, runsHaproxy } from '../../config/cluster.ts';
import { type HostPort, parseEtcdUrl } from '../../kubernetes/values/addresses.ts';
import { below } from '../../util/json.ts';
import { PORTS } from '../layout.ts';
import { haproxyPlaces } from '../load-balancer/load-balancer.ts';
import { argValue, portArg } from '../manifests/flag-use.ts';
import { advertiseAddress, securePort } from '../view/common.ts';

/**
 * The ports of a node. `kubelet`, `apiServer` and the `etcd…` fields have the addresses and ports that other nodes connect to.
 * `controllers` has the ports of the controller-manager and the scheduler, and `own` those that the node's main processes
 * listen on. `hasMember`: the node runs etcd.
 */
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
