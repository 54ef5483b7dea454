/** Adds findings that explain the failed connections which other checks of `status` have found. */

import { allNodes } from '../../../config/cluster.ts';
import {
  cidrsIn,
  contains,
  familyOf,
  networkOf,
  networkText,
  outermost,
} from '../../../kubernetes/values/addresses.ts';
import { PORTS } from '../../../render/layout.ts';
import { admittedSources } from '../../../render/machine/firewall.ts';
import { ufwPodCommands, ufwPortCommands } from '../../../render/machine/ufw.ts';
import { groupByKey } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import type { ClusterObservation } from './observe.ts';

/** What explains these failed connections: ufw, or workers with an address in the wrong network. */
export function networkCauses(observed: ClusterObservation, failures: readonly Finding[]): readonly Finding[] {
  return [...ufwFindings(observed, failures), ...outsiderFindings(observed, failures)];
}

/** The nodes at both ends of the connections that a firewall can have blocked. */
function endsOf(found: Finding): readonly (string | undefined)[] {
  switch (found.cause) {
    case 'port-blocked':
      return [found.node, ...found.evidence.from, ...found.evidence.to];
    case 'packets-lost':
      return found.evidence.losses.flatMap(({ from, to }) => [from, ...to]);
    case 'pods-not-forwarded':
      return [found.node];
    default:
      return [];
  }
}

function ufwFindings({ cluster, nodes }: ClusterObservation, failures: readonly Finding[]): readonly Finding[] {
  const ends = new Set(failures.flatMap(endsOf).map((name) => name?.toLowerCase()));
  const withUfw = nodes
    .filter(({ node, machine }) => ends.has(node.toLowerCase()) && machine.get('firewall')?.[0]?.[0] === 'ufw')
    .map(({ node }) => node);
  // one list of commands serves all nodes: control-plane nodes come first, and their ports include all those of a worker
  const first = cluster && allNodes(cluster).find(({ name }) => withUfw.includes(name));
  if (!first) return [];

  const addresses = allNodes(cluster).flatMap((node) => node.addresses);
  const networks = [4, 6].flatMap((family) => networkOf(addresses.filter((each) => familyOf(each) === family)) ?? []);
  const own = cluster.networking.firewallSources === 'interface' ? attachedNetworks(nodes, addresses) : [];
  const sources = outermost([...own.map(networkText), ...admittedSources(cluster)]);
  const commands = [
    ...ufwPortCommands(cluster, first, { addresses: networks.map(networkText), sources }),
    ...ufwPodCommands(cluster.networking.podSubnets),
  ];
  return [finding('warning', 'ufw-blocks', { nodes: withUfw, commands })];
}

/** The networks of the interfaces that have these addresses. */
const attachedNetworks = (nodes: ClusterObservation['nodes'], addresses: readonly string[]) =>
  nodes
    .flatMap(({ machine }) => machine.get('address') ?? [])
    .flatMap(([, cidr = '']) => (addresses.includes(cidr.replace(/\/.*/, '')) ? cidrsIn(cidr) : []));

function outsiderFindings(observed: ClusterObservation, failures: readonly Finding[]): readonly Finding[] {
  const { podNetwork, nodes, cluster } = observed;
  const { outsiders = [] } = podNetwork ?? {};
  if (!outsiders.length) return [];

  // The network of the listed nodes was guessed from their addresses. Their interfaces show the real one, which can be larger,
  // and a worker in it is not an outsider.
  const listed = cluster ? allNodes(cluster).map(({ addresses: [first] }) => first) : [];
  const attached = attachedNetworks(nodes, listed);
  const outside = outsiders.filter(({ address }) => !attached.some((network) => contains(network, address)));

  const names = new Set(outside.map(({ node }) => node));
  const losses = failures.flatMap((each) => (each.cause === 'packets-lost' ? each.evidence.losses : []));
  const explainsLosses = losses.every(({ to }) => to.every((name) => names.has(name)));
  const vxlanPort =
    cluster?.networking.plugin === 'flannel' ? (cluster.networking.vxlanPort ?? PORTS.vxlan) : undefined;

  return [...groupByKey(outside.map((each) => [each.pool ?? '', each]))].map(([pool, workers]) => {
    const candidates = [...cidrsIn(workers[0]?.network ?? ''), ...attached];
    const [widest] = candidates.toSorted((a, b) => a.bits - b.bits);
    const network = widest ? networkText(widest) : '';
    return finding('error', 'address-outside', { pool, workers, network, explainsLosses, vxlanPort });
  });
}
