import type { Cluster } from '../../config/cluster.ts';
import { formatHostPort } from '../../kubernetes/values/addresses.ts';
import { below, textAt } from '../../util/json.ts';
import { PORTS } from '../layout.ts';
import { portArg } from '../manifests/flag-use.ts';
import { imageOf } from '../own-images.ts';
import { etcdProbe, loopback, securePort } from '../view/common.ts';
import type { ClusterObject } from './object.ts';

/** The variables and conditions for the API objects that expose the metrics of the control plane (`spec.monitoring`). */

const PREFIX = 'bootstrap-metrics';

/** The view for all objects, also unused ones. A Service has one port for all nodes: that of the first control-plane node. */
export function monitoringView(cluster: Cluster) {
  const [node] = cluster.controlPlaneNodes;
  if (!node) throw new Error('a cluster without control-plane nodes has no API');

  const proxy = (name: string, port: number, upstream: number) => ({
    name: `${PREFIX}-${name}`,
    // the brackets are for IPv6; Go also accepts them around an IPv4 address
    address: `[$(NODE_IP)]:${port}`,
    image: imageOf(cluster, 'kube-rbac-proxy'),
    isControlPlane: name === 'etcd',
    port,
    upstream: `http://${formatHostPort({ host: loopback(node), port: upstream })}/`,
  });
  const kubeProxyPort = /:(\d+)$/.exec(textAt(cluster.proxy.config, 'metricsBindAddress'))?.[1];
  const etcdProxy = proxy('etcd', PORTS.etcdMetricsProxy, etcdProbe(node).port);
  const nodeProxy = proxy('nodes', PORTS.nodeMetricsProxy, Number(kubeProxyPort ?? PORTS.proxyMetrics));

  // all these pods are in the host network, so their addresses are those of the nodes
  const service = (job: string, port: number, daemonSet?: string) => ({
    name: `${PREFIX}-${job}`,
    cluster: cluster.name,
    job,
    port,
    selector: daemonSet ? { 'k8s-app': daemonSet } : { component: job, tier: 'control-plane' },
  });

  return {
    proxies: [etcdProxy, nodeProxy],
    readers: (cluster.monitoring?.serviceAccounts ?? []).map((account) => {
      const [namespace, name] = account.split('/');
      return { kind: 'ServiceAccount', name, namespace };
    }),
    services: [
      service('etcd', etcdProxy.port, etcdProxy.name),
      service('kube-apiserver', securePort(node)),
      service(
        'kube-controller-manager',
        portArg(node.controllerManager.extraArgs, 'secure-port', PORTS.controllerManager),
      ),
      service('kube-scheduler', portArg(node.scheduler.extraArgs, 'secure-port', PORTS.scheduler)),
      service('kube-proxy', nodeProxy.port, nodeProxy.name),
      service('kubelet', Number(below(cluster.common.kubelet.config, 'port') ?? PORTS.kubelet), nodeProxy.name),
    ],
  };
}

/** Whether this cluster needs an object of the template. */
export function isMonitored({ monitoring, etcd, proxy }: Cluster, { name }: ClusterObject): boolean {
  if (name === `${PREFIX}-etcd` && etcd.kind !== 'local') return false;
  if (name === `${PREFIX}-kube-proxy` && proxy.disabled) return false;
  return monitoring !== undefined;
}

/** Whether an unused object may be deleted. A custom template can also contain objects that others use, such as a Namespace. */
export const isDeletable = ({ name }: ClusterObject): boolean => name.startsWith(PREFIX);
