import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { familyOf, outermost } from '../../kubernetes/values/addresses.ts';
import { admittedSources, apiPorts, inboundTraffic, restrictedPorts } from './firewall.ts';
import { portsOf } from './node-ports.ts';

/** The commands for ufw, Ubuntu's firewall, that open the ports in `firewall.ts`. */

/** Open ports are not enough: ufw also drops packets that are forwarded for pods (flannel#2055). */
export const ufwPodCommands = (podSubnets: readonly string[]): readonly string[] =>
  podSubnets.flatMap((subnet) => [
    `ufw allow from ${subnet}`,
    `ufw route allow from ${subnet}`,
    `ufw route allow to ${subnet}`,
  ]);

/** Marks the rules for restricted ports, so that `apply` can update them. */
export const UFW_MARK = 'comment bootstrap';

interface UfwOptions {
  /** A part of {@link inboundTraffic}. */
  readonly traffic?: readonly string[];
  /** Addresses or ranges at which other nodes connect to this one; `any` if they are unknown. */
  readonly addresses?: readonly string[];
  /** What the restricted ports admit. */
  readonly sources?: readonly string[];
}

/**
 * The commands that open ports in ufw. Only the API is opened on all addresses of the machine: VXLAN has no authentication, so a
 * cluster in a private network must not accept it on a public address.
 */
export function ufwPortCommands(cluster: Cluster, node: ClusterNode, options: UfwOptions = {}): readonly string[] {
  const {
    traffic = inboundTraffic(cluster, node),
    addresses = node.addresses,
    sources = admittedSources(cluster),
  } = options;
  const { etcd } = portsOf(cluster, node);
  const restricted = restrictedPorts(cluster, node);
  const destinationsOf = (port: number) => {
    if (apiPorts(cluster, node).includes(port)) return ['any'];
    // a flag can make etcd advertise a different address
    const isElsewhere = etcd.some((place) => place.port === port && !node.addresses.includes(place.host));
    return isElsewhere ? ['any'] : addresses;
  };

  return traffic.flatMap((each) => {
    const [, port, protocol] = /^port=(\d+)\/(\w+)$/.exec(each) ?? [];
    // traffic without a port is keepalived's VRRP. ufw knows that protocol only since 0.36.2, and Ubuntu 22.04 has 0.36.1,
    // so the fallback allows everything from the peer
    if (!port)
      return cluster.controlPlaneNodes.map(
        ({ addresses: [peer] }) => `{ ufw allow from ${peer} proto vrrp || ufw allow from ${peer}; }`,
      );

    const destinations = destinationsOf(Number(port));
    if (!restricted.includes(`${port}/${protocol}`))
      return destinations.map((to) => `ufw allow to ${to} port ${port} proto ${protocol}`);

    return sources.flatMap((from) => {
      // the pod network can use an address of the other family, which the cluster file does not list
      const to = destinations.find((address) => address !== 'any' && familyOf(address) === familyOf(from)) ?? 'any';
      return `ufw allow from ${from} to ${canonicalRange(to)} port ${port} proto ${protocol} ${UFW_MARK}`;
    });
  });
}

const canonicalRange = (text: string): string => outermost([text])[0] ?? text;

/** Whether a rule is about this port or protocol. `8472/tcp` is not about UDP. */
export function namesTraffic(rule: string, traffic: string): boolean {
  const [, port, protocol] = /^port=(\d+)\/(\w+)$/.exec(traffic) ?? [];
  // traffic without a port is keepalived's VRRP, which has the protocol number 112
  if (!port) return /\b(?:vrrp|112)\b/.test(rule);

  const protocols: readonly string[] = rule.match(/\b(?:tcp|udp)\b/g) ?? [];
  if (protocols.length && !protocols.includes(protocol ?? '')) return false;
  const ranges = [...rule.matchAll(/(?<![\w.:/])(\d+)(?:[:-](\d+))?(?![\w.:])/g)];
  return ranges.some(([, first, last = first]) => Number(first) <= Number(port) && Number(port) <= Number(last));
}

/** Those of the ports, such as `2379/tcp`, that a command of ufw opens to all sources on all interfaces. */
export function portsOpenToAll(command: string, ports: readonly string[]): readonly string[] {
  const rule = command.replace(/ comment .*/, '');
  const allows = /\bufw (?!.*\b(?:route|out|delete|on)\b).*\b(?:allow|limit)\b/.test(rule);
  if (!allows || /\bfrom (?!any\b|0\.0\.0\.0\/0|::\/0)/.test(rule)) return [];
  return ports.filter((port) => namesTraffic(rule, `port=${port}`));
}
