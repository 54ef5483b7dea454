import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { inboundTraffic, portsOf } from './node-ports.ts';

/** Open ports are not enough: ufw also drops packets that are forwarded for pods (flannel#2055). */
export const ufwPodCommands = (podSubnets: readonly string[]): readonly string[] =>
  podSubnets.flatMap((subnet) => [
    `ufw allow from ${subnet}`,
    `ufw route allow from ${subnet}`,
    `ufw route allow to ${subnet}`,
  ]);

/**
 * The commands that open ports in ufw. Only the API is opened on all addresses of the machine: VXLAN has no authentication, so a
 * cluster in a private network must not accept it on a public address.
 * @param traffic a part of {@link inboundTraffic}
 * @param addresses addresses or ranges at which other nodes connect to this one; `any` if they are unknown
 */
export function ufwPortCommands(
  cluster: Cluster,
  node: ClusterNode,
  traffic: readonly string[] = inboundTraffic(cluster, node),
  addresses: readonly string[] = node.addresses,
): readonly string[] {
  const { apiServer, etcd } = portsOf(cluster, node);
  const apiPorts = node.role === 'control-plane' ? [apiServer[0]?.port, cluster.endpoint?.port] : [];
  const destinationsOf = (port: number) => {
    if (apiPorts.includes(port)) return ['any'];
    // a flag can make etcd advertise a different address
    const isElsewhere = etcd.some((place) => place.port === port && !node.addresses.includes(place.host));
    return isElsewhere ? ['any'] : addresses;
  };

  return traffic.flatMap((each) => {
    const [, port, protocol] = /^port=(\d+)\/(\w+)$/.exec(each) ?? [];
    if (port) return destinationsOf(Number(port)).map((to) => `ufw allow to ${to} port ${port} proto ${protocol}`);

    // ufw knows the protocol VRRP only since 0.36.2, and Ubuntu 22.04 has 0.36.1
    return cluster.controlPlaneNodes.map(
      ({ addresses: [peer] }) => `{ ufw allow from ${peer} proto vrrp || ufw allow from ${peer}; }`,
    );
  });
}
