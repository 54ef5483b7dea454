import { type Cluster, type ClusterNode, isPoolPlaceholder } from '../../config/cluster.ts';
import { familyOf, outermost } from '../../kubernetes/values/addresses.ts';
import { portsOf } from '../../render/machine/node-ports.ts';
import { posixQuoted } from '../../util/posix-quote.ts';

/**
 * Before a worker from user-data joins, a script checks that no firewall of the cluster blocks it. This file provides the input of that
 * script.
 */

/**
 * The values for templates/user-data/admission.sh, as lines of shell. Only the machine knows the address of a pool's worker, and whether
 * firewalld runs on machines from user-data.
 * @returns undefined if there is nothing to check
 */
export function admissionValues(cluster: Cluster, node: ClusterNode): string | undefined {
  const { firewallSources } = cluster.networking;
  if (!firewallSources || node.role === 'control-plane') return undefined;

  // the networks that the firewalls admit, if the machine must compare its own address with them. That is the case in a pool
  // without nodeSubnets, where the address is unknown until the machine boots
  const choosesAddress = isPoolPlaceholder(node) && !node.nodeSubnets.length;
  const stated = choosesAddress && firewallSources !== 'interface' ? outermost(firewallSources) : [];
  const networks = stated.filter((network) => familyOf(network) === familyOf(node.addresses[0]));
  // the control-plane nodes whose firewalld could block the worker, each as ADDRESS@API_PORT@KUBELET_PORT
  const peers = (cluster.packages?.openFirewalld ? cluster.controlPlaneNodes : []).map((peer) => {
    const { apiServer, kubelet } = portsOf(cluster, peer);
    return [kubelet.host, apiServer[0]?.port, kubelet.port].join('@');
  });

  if (!networks.length && !peers.length) return undefined;
  const values = { networks: networks.join(' '), cloud: cluster.hasCloudProvider ? 'yes' : '', peers: peers.join(' ') };
  return Object.entries(values)
    .map(([name, value]) => `${name}=${posixQuoted(value)}\n`)
    .join('');
}
