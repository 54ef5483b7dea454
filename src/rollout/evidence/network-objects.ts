import { type ApiClient, bodyOf, isSuccess } from '../../clients/api-client.ts';
import { type ObjectApi, readObject, requestWithRetry, retryFor } from '../../clients/api-retry.ts';
import { PROXY_CONFIG } from '../../health/endpoints/clients.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { nameOf, readManifest } from '../../kubernetes/api/manifest.ts';
import { type ApiPath, type ConfigMap, PATHS } from '../../kubernetes/api/objects.ts';
import { serverIn } from '../../render/credentials/kubeconfig.ts';
import { PORTS } from '../../render/layout.ts';
import type { Balancers } from '../../rules/api-endpoint.ts';
import { isWithin, type Networking, type NetworkObjects, PLUGINS, usesDefaultPort } from '../../rules/network.ts';
import { suggest } from '../../util/advice.ts';
import { below, type JsonMap } from '../../util/json.ts';
import { listed } from '../../util/text.ts';

/**
 * Reads the subnets, the DNS domain, the network plugin and the load balancers of a running cluster from its API
 * objects, for the rules in `src/rules`. Also warns of configured ranges that are not in effect.
 */

/** The part of the API client that can also be implemented by reading etcd's data, without an API server. */
export type ObjectReader = Pick<ApiClient, 'what' | 'request' | 'list'>;

/**
 * Reads what the rules need to judge this networking.
 * @throws as `readObject` if the API does not respond
 */
export async function readNetwork(api: ObjectReader, desired: Networking): Promise<NetworkObjects> {
  const read = <T extends JsonMap>(path: ApiPath<T>, name: string) => readObject(api, path, name, retryFor(10));
  const [service, configMap] = await Promise.all([
    read(PATHS.services.named('default', 'kubernetes'), 'Service default/kubernetes'),
    read(PATHS.configMaps.named('kube-system', 'kubeadm-config'), 'ConfigMap kube-system/kubeadm-config'),
  ]);

  const text = configMap?.data?.['ClusterConfiguration'];
  const before = below(text === undefined ? undefined : readManifest(text), 'networking');
  const podSubnet = below(before, 'podSubnet');
  const changesSubnet =
    podSubnet !== desired.podSubnets.join() || below(before, 'serviceSubnet') !== desired.serviceSubnets.join();

  return {
    desired,
    serviceAddress: service?.spec?.clusterIP,
    podSubnet,
    dnsDomain: below(before, 'dnsDomain'),
    nodes: changesSubnet && desired.podSubnets.length ? await listNodes(api) : [],
    plugin: await findPlugin(api, desired),
    flannelConfig: usesDefaultPort(desired) ? await readFlannelConfig(api) : undefined,
  };
}

/** The network plugin whose DaemonSet exists; the desired one if there are several. */
async function findPlugin(api: ObjectApi, { plugin }: Networking): Promise<NetworkObjects['plugin']> {
  if (plugin === 'none') return undefined;

  const exists = async ([, namespace, name]: (typeof PLUGINS)[number]) =>
    isSuccess(await requestWithRetry(api, 'GET', PATHS.daemonSets.named(namespace, name), {}, retryFor(10)));
  const desiredFirst = PLUGINS.toSorted(([a], [b]) => Number(b === plugin) - Number(a === plugin));
  for (const each of desiredFirst) {
    if (await exists(each)) return each;
  }
  return undefined;
}

async function readFlannelConfig(api: ObjectApi): Promise<string | undefined> {
  const path = PATHS.configMaps.named('kube-flannel', 'kube-flannel-cfg');
  const response = await requestWithRetry(api, 'GET', path, {}, retryFor(10));
  const config = isSuccess(response) ? bodyOf<ConfigMap>(response) : undefined;

  // `apply` does not overwrite a port that the user has edited into the ConfigMap
  const managers = config?.metadata?.managedFields ?? [];
  const isEdited = managers.some(
    (each) => each.manager !== 'bootstrap' && below(each.fieldsV1, 'f:data', 'f:net-conf.json'),
  );
  return isEdited ? undefined : config?.data?.['net-conf.json'];
}

/**
 * Service ranges in the cluster file that are not in effect. kube-apiserver creates the ServiceCIDR `kubernetes` from its flag only once,
 * and later only adds a second address family (pkg/controlplane/controller/defaultservicecidr).
 */
export async function serviceRangeWarnings(api: Pick<ApiClient, 'list'>, { serviceSubnets }: Networking) {
  const serviceCidrs = await api.list(PATHS.serviceCidrs.all);
  const defaultRanges = serviceCidrs.find((each) => nameOf(each) === 'kubernetes')?.spec?.cidrs ?? [];
  const ranges = serviceCidrs.flatMap(({ spec }) => spec?.cidrs ?? []);

  return defaultRanges.flatMap((range, i) => {
    const desired = serviceSubnets[i] ?? '';
    const start = `spec.networking.serviceSubnet: the ServiceCIDR \`kubernetes\` cannot change, and Services still get addresses in ${range}`;
    if (!isWithin(range, desired)) return [`${start}. Restore that range in the cluster file`];
    if (ranges.some((each) => isWithin(desired, each))) return [];
    return [`${start} only. To use all of ${desired}, add a ServiceCIDR object with that range`];
  });
}

/** The pod ranges of a Node cannot change, so it gets none of an address family that is added later. */
export async function podRangeWarnings(
  api: Pick<ApiClient, 'list'>,
  { podSubnets: [, secondFamilySubnet] }: Networking,
) {
  if (secondFamilySubnet === undefined) return [];
  const nodes = (await listNodes(api)).filter(({ spec }) => spec?.podCIDRs?.length === 1).map(nameOf);
  if (!nodes.length) return [];

  const instead = `Drain each of these nodes, delete its Node object and reboot it; then run ${suggest('bootstrap apply')}`;
  return [
    `spec.networking.podSubnet: existing nodes get no pod range in ${secondFamilySubnet} (${listed(nodes)}). ${instead}`,
  ];
}

/**
 * Call this if kube-proxy should use an HAProxy on its own machine. Returns the nodes and the load-balancer pods, so that a rule
 * can check that each node has one. Undefined if kube-proxy's configuration does not change.
 * @param served nodes that get their HAProxy in this run
 */
export async function readBalancers(api: ObjectReader, served: readonly string[]): Promise<Balancers | undefined> {
  const path = PATHS.configMaps.named('kube-system', 'kube-proxy');
  const proxy = await readObject(api, path, PROXY_CONFIG, retryFor(10));
  const server = serverIn(proxy?.data?.['kubeconfig.conf'] ?? '');
  // kube-proxy has no kubeconfig with a server, or already uses the HAProxy
  if (!server || server.port === PORTS.ownBalancer) return undefined;

  const [nodes, pods] = await Promise.all([
    listNodes(api),
    api.list(PATHS.pods.in('kube-system'), { query: { labelSelector: 'component in (haproxy,keepalived)' } }),
  ]);
  return { nodes: nodes.map(nameOf), pods: pods.map(nameOf), served };
}
