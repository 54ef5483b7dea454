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
  return {
    etcdDataDir: hasMember ? node.etcd.dataDir : undefined,
    criSocket: node.kubelet.criSocket,
    // nodes with a local load balancer do not use the endpoint
    name:
      cluster.loadBalancer.type !== 'local' && cluster.endpoint && !isAddress(cluster.endpoint.host)
        ? cluster.endpoint.host
        : undefined,
    service: cluster.proxy.disabled || !cluster.controlPlaneNodes.length ? undefined : apiServiceAddress(cluster),
    ports: own,
    peers: [
      ...(isControlPlane && cluster.etcd.kind === 'external' ? placesIn(cluster.etcd.endpoints) : []),
      ...among
        .filter(({ name }) => name !== node.name)
        .flatMap((other) => {
          const { apiServer, etcd, kubelet } = portsOf(cluster, other);
          return [...apiServer, ...(isControlPlane ? [...etcd, kubelet] : [])];
        }),
    ],
  };
}
