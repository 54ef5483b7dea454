/** Derives from the cluster file what the preflight script must test on a machine. */

import { allNodes, type Cluster, type ClusterNode } from '../../config/cluster.ts';
import { isAddress } from '../../kubernetes/values/addresses.ts';
import type { PreflightQuestions } from '../../machines/preflight.ts';
import { placesIn, portsOf } from '../../render/machine/node-ports.ts';
import { apiServiceAddress } from '../../render/view/kubelet.ts';

/**
 * The checks to run on a machine.
 * @param among the machines that can be reached; each connection is only checked by the machine that opens it
 */
export function questionsFor(
  cluster: Cluster,
  node: ClusterNode,
  among: readonly ClusterNode[] = allNodes(cluster),
): PreflightQuestions {
  const { isControlPlane, hasMember, own } = portsOf(cluster, node);
  const hasServices = !cluster.proxy.disabled && cluster.controlPlaneNodes.length > 0;

  const externalEtcd = isControlPlane && cluster.etcd.kind === 'external' ? placesIn(cluster.etcd.endpoints) : [];
  const otherNodes = among
    .filter(({ name }) => name !== node.name)
    .flatMap((other) => {
      const { apiServer, etcd, kubelet } = portsOf(cluster, other);
      return isControlPlane ? [...apiServer, ...etcd, kubelet] : apiServer;
    });

  return {
    etcdDataDir: hasMember ? node.etcd.dataDir : undefined,
    criSocket: node.kubelet.criSocket,
    name: nameToResolve(cluster),
    service: hasServices ? apiServiceAddress(cluster) : undefined,
    ports: own,
    peers: [...externalEtcd, ...otherNodes],
  };
}

/** The DNS name of the API endpoint. Nodes with a local load balancer do not use it. */
function nameToResolve({ loadBalancer, endpoint }: Cluster): string | undefined {
  if (loadBalancer.type === 'local' || !endpoint || isAddress(endpoint.host)) return undefined;
  return endpoint.host;
}
