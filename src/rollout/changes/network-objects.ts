import {
  apiAddress,
  customPortRejections,
  domainRejections,
  isWithin,
  losesPodRanges,
  type Networking,
  overlapRejections,
  PLUGINS,
  pluginChangeRejections,
  podRejections,
  readSubnets,
  serviceRejections,
  usesDefaultPort,
} from '../../changes/network.ts';
import { type AskingRule, isTaken, type Rejection } from '../../changes/rejection.ts';
import { type ApiClient, bodyOf, isSuccess } from '../../clients/api-client.ts';
import { type ObjectApi, readObject, requestWithRetry, retryFor } from '../../clients/api-retry.ts';
import { PROXY_CONFIG } from '../../health/endpoints/clients.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { nameOf, readManifest } from '../../kubernetes/api/manifest.ts';
import { type ApiPath, type ConfigMap, PATHS } from '../../kubernetes/api/objects.ts';
import { serverIn } from '../../render/credentials/kubeconfig.ts';
import { PORTS } from '../../render/layout.ts';
import { unlessRejected } from '../../util/errors.ts';
import { below, type JsonMap } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import type { ClusterChange } from './cluster-change.ts';

/** These rules need only a part of the API client, so that they can also read the objects from etcd data. */
type NetworkChange = Omit<ClusterChange, 'api'> & {
  readonly api: () => Promise<Pick<ApiClient, 'what' | 'request' | 'list'> | undefined>;
};

/** Rejects changes of the IP ranges and the DNS domain: Services, nodes and pods keep the values that they were created with. */
export const networks: AskingRule<NetworkChange> = async (change) => {
  const { networking, api, running } = change;
  if (!networking) return change.rollback ? rejectEarlierSubnets(change) : [];

  const client = await api();
  if (!client) {
    // a cluster that is down starts with its old addresses
    const addresses = [...running.values()].map((each) => apiAddress(readSubnets(each).serviceSubnets));
    if (addresses.includes(apiAddress(networking.serviceSubnets))) return [];
    return serviceRejections(addresses.find(Boolean), networking);
  }

  const isDomainTaken = isTaken(change, ({ kubelet }) => kubelet?.['clusterDomain'] === networking.dnsDomain);
  const rejections = await networkRejections(client, networking);
  return rejections.filter(({ field }) => !isDomainTaken || field !== 'spec.networking.dnsDomain');
};

/** Checks the subnets that a rollback would restore. They are read from the component flags of the previous revision. */
async function rejectEarlierSubnets({ controlPlane, api }: NetworkChange): Promise<readonly Rejection[]> {
  const rejectionsPerNode = controlPlane.map(async ({ now, wanted, hasServed }) => {
    const from = readSubnets(now);
    const to = readSubnets(wanted);
    const services = to.serviceSubnets.length ? serviceRejections(apiAddress(from.serviceSubnets), to) : [];
    if (!losesPodRanges(from, to)) return services;

    // the Nodes are optional, because the API may be down until this rollback repairs it
    const listing = api().then((client) => client && listNodes(client));
    const nodes = (await listing.catch(unlessRejected)) ?? [];
    const rejections = [...services, ...podRejections(nodes, to)];

    // if only some Nodes lack a pod range, the previous subnet is exhausted. They may get a range from the new subnet before
    // the node's rollback timer fires, and the timer cannot check that
    const withoutRange = hasServed ? nodes.filter(({ spec }) => !spec?.podCIDRs?.length).map(nameOf) : [];
    const isExhausted = withoutRange.length > 0 && withoutRange.length < nodes.length;
    if (isExhausted) {
      const what = `${listed(withoutRange, 2)} may have got a pod range outside of ${to.podSubnets.join()}`;
      rejections.push({ field: 'spec.networking.podSubnet', what });
    }
    return rejections;
  });

  return (await Promise.all(rejectionsPerNode)).find((rejections) => rejections.length) ?? [];
}

/**
 * The check of `networks` for commands that only apply API objects.
 * @throws as `readObject` if the API does not respond
 */
export async function networkRejections(
  api: Pick<ApiClient, 'what' | 'request' | 'list'>,
  networking: Networking,
): Promise<readonly Rejection[]> {
  const read = <T extends JsonMap>(path: ApiPath<T>, name: string) => readObject(api, path, name, retryFor(10));
  const [service, configMap] = await Promise.all([
    read(PATHS.services.named('default', 'kubernetes'), 'Service default/kubernetes'),
    read(PATHS.configMaps.named('kube-system', 'kubeadm-config'), 'ConfigMap kube-system/kubeadm-config'),
  ]);

  const text = configMap?.data?.['ClusterConfiguration'];
  const before = below(text === undefined ? undefined : readManifest(text), 'networking');
  const changesPodSubnet = below(before, 'podSubnet') !== networking.podSubnets.join();
  const changesServiceSubnet = below(before, 'serviceSubnet') !== networking.serviceSubnets.join();
  const nodes = (changesPodSubnet || changesServiceSubnet) && networking.podSubnets.length ? await listNodes(api) : [];

  return [
    ...serviceRejections(service?.spec?.clusterIP, networking),
    ...(changesPodSubnet ? podRejections(nodes, networking) : []),
    ...overlapRejections(nodes, networking),
    ...domainRejections(below(before, 'dnsDomain'), networking),
    ...(await pluginRejections(api, networking)),
    ...(await vxlanRejections(api, networking)),
  ];
}

async function pluginRejections(api: ObjectApi, { plugin }: Networking): Promise<readonly Rejection[]> {
  if (plugin === 'none') return [];

  const exists = async ([, namespace, name]: (typeof PLUGINS)[number]) =>
    isSuccess(await requestWithRetry(api, 'GET', PATHS.daemonSets.named(namespace, name), {}, retryFor(10)));
  const desiredFirst = PLUGINS.toSorted(([a], [b]) => Number(b === plugin) - Number(a === plugin));
  for (const each of desiredFirst) {
    if (await exists(each)) return pluginChangeRejections(each, plugin);
  }
  return [];
}

/** Without a port in its configuration, flannel keeps an existing network interface with any port (device.go, vxlanLinksIncompat). */
async function vxlanRejections(api: ObjectApi, networking: Networking): Promise<readonly Rejection[]> {
  if (!usesDefaultPort(networking)) return [];

  const path = PATHS.configMaps.named('kube-flannel', 'kube-flannel-cfg');
  const answer = await requestWithRetry(api, 'GET', path, {}, retryFor(10));
  const config = isSuccess(answer) ? bodyOf<ConfigMap>(answer) : undefined;

  // `apply` does not overwrite a port that the user has edited into the ConfigMap
  const managers = config?.metadata?.managedFields ?? [];
  const isEdited = managers.some(
    (each) => each.manager !== 'bootstrap' && below(each.fieldsV1, 'f:data', 'f:net-conf.json'),
  );
  return isEdited ? [] : customPortRejections(config?.data?.['net-conf.json'] ?? '');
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
    const wanted = serviceSubnets[i] ?? '';
    const start = `spec.networking.serviceSubnet: the ServiceCIDR \`kubernetes\` cannot change, and Services still get addresses in ${range}`;
    if (!isWithin(range, wanted)) return [`${start}. Restore that range in the cluster file`];
    if (ranges.some((each) => isWithin(wanted, each))) return [];
    return [`${start} only. To use all of ${wanted}, add a ServiceCIDR object with that range`];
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

  const instead = 'Drain each of these nodes, delete its Node object and reboot it; then run `bootstrap apply`';
  return [
    `spec.networking.podSubnet: existing nodes get no pod range in ${secondFamilySubnet} (${listed(nodes)}). ${instead}`,
  ];
}

/** Applies `balancerRejections` if kube-proxy is going to connect to the API through an HAProxy on its own machine. */
export const ownBalancers: AskingRule<NetworkChange> = async ({ controlPlane, networking, served, api }) => {
  if (!networking || !controlPlane.some(({ wanted }) => wanted.hasOwnBalancer)) return [];
  const client = await api();
  return client ? balancerRejections(client, served) : [];
};

/**
 * Every node must run its own HAProxy before kube-proxy is configured to use it.
 * @param served nodes that get their HAProxy in this run
 */
export async function balancerRejections(
  api: Pick<ApiClient, 'what' | 'request' | 'list'>,
  served: readonly string[],
): Promise<readonly Rejection[]> {
  const path = PATHS.configMaps.named('kube-system', 'kube-proxy');
  const proxy = await readObject(api, path, PROXY_CONFIG, retryFor(10));
  const server = serverIn(proxy?.data?.['kubeconfig.conf'] ?? '');
  // kube-proxy does not use this HAProxy, or uses it already
  if (!server || server.port === PORTS.ownBalancer) return [];

  const [nodes, pods] = await Promise.all([
    listNodes(api),
    api.list(PATHS.pods.in('kube-system'), { query: { labelSelector: 'component in (haproxy,keepalived)' } }),
  ]);

  const gettingBalancer = new Set(served.map((name) => name.toLowerCase()));
  const hasStaticPod = (pod: string, node: string) => pods.some((each) => nameOf(each) === `${pod}-${node}`);
  // with keepalived, HAProxy listens on a different port
  const hasOwn = (node: string) => hasStaticPod('haproxy', node) && !hasStaticPod('keepalived', node);
  const withoutBalancer = nodes.map(nameOf).filter((node) => !gettingBalancer.has(node) && !hasOwn(node));
  if (!withoutBalancer.length) return [];

  const what = `${listed(withoutBalancer, 9)} would lose access to the API: kube-proxy would use an HAProxy on the same machine, which does not exist there`;
  const way =
    'run `bootstrap apply` for all nodes together, without --node and --objects, while all are reachable; add missing nodes with `bootstrap nodes add`. Or keep the type';
  return [{ field: 'spec.loadBalancer', what, way }];
}
