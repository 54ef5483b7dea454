/**
 * Keeps `nodes replace --user-data` (see prepare.ts) from connecting to the API server of the node that it replaces.
 */

import { allNodes, type Cluster } from '../../../config/cluster.ts';
import { sameAddress } from '../../../kubernetes/values/addresses.ts';

/**
 * The cluster without this node, and without the endpoint if that leads only to this node. Use it to connect during a replacement:
 * the node's API server stops working when its etcd member is removed.
 * @param cluster with the addresses of the old machine
 */
export async function withoutApiOf(cluster: Cluster, node: string): Promise<Cluster> {
  const withoutNode = { ...cluster, controlPlaneNodes: cluster.controlPlaneNodes.filter(({ name }) => name !== node) };
  if (!cluster.endpoint) return withoutNode;

  const { lookup } = await import('node:dns/promises');
  const resolved = await lookup(cluster.endpoint.host, { all: true }).catch(() => []);
  const belongsOnlyToNode = ({ address }: { readonly address: string }) => {
    const owners = allNodes(cluster).filter(({ addresses }) => addresses.some((each) => sameAddress(each, address)));
    return owners.length > 0 && owners.every(({ name }) => name === node);
  };
  return resolved.length && resolved.every(belongsOnlyToNode) ? { ...withoutNode, endpoint: undefined } : withoutNode;
}
