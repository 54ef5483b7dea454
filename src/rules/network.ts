import type { Cluster } from '../config/cluster.ts';
import { nameOf, readManifest } from '../kubernetes/api/manifest.ts';
import type { Node } from '../kubernetes/api/objects.ts';
import { lastFlag } from '../kubernetes/flags/command-line.ts';
import { cidrsIn, contains, nthAddress, overlaps, parseCidr } from '../kubernetes/values/addresses.ts';
import { below, type Json, listAt, parseJson, sameJson, textAt } from '../util/json.ts';
import { listed } from '../util/text.ts';
import { isAlreadyInUse, type LiveChange, type ProcessChange, type Rejection, type Rule } from './rejection.ts';
import { apiServerFlag } from './releases.ts';
import type { Running } from './running.ts';

/**
 * Rules against changes of the subnets, the DNS domain or the network plugin, which existing Services, Nodes and pods
 * depend on.
 */

export type Networking = Cluster['networking'];

/**
 * Checks the subnets as `subnetsInUse` does, but compares the flags of the components instead of querying the API.
 * @param nodes the Node objects; without them, any range of the old pod subnet may be in use
 */
export function subnetRejections(
  { controlPlane, running }: ProcessChange,
  nodes?: readonly Node[],
): readonly Rejection[] {
  const rejectionsPerNode = controlPlane.map(({ now, wanted }): readonly Rejection[] => {
    const from = readSubnets(now);
    const to = readSubnets(wanted);
    const hasSubnets = (other: Running) => sameJson(readSubnets(other), to);
    if (!to.serviceSubnets.length || isAlreadyInUse({ running }, hasSubnets)) return [];

    const services = serviceRejections(apiAddress(from.serviceSubnets), to);
    if (nodes && to.podSubnets.length)
      return [...services, ...podRejections(nodes, to), ...overlapRejections(nodes, to)];
    if (!losesPodRanges(from, to)) return services;
    const message = `nodes have pod ranges in ${from.podSubnets.join()}, and kube-controller-manager exits if one is outside of ${to.podSubnets.join()}`;
    return [...services, { field: 'spec.networking.podSubnet', message }];
  });

  return rejectionsPerNode.find((rejections) => rejections.length) ?? [];
}

/**
 * Rejects a new `dnsDomain`, which shows in the names of the API server certificate. A new `clusterDomain` of only the kubelets
 * is allowed. The domain is cluster-wide, so checking one node is enough.
 */
export const otherDomain: Rule<ProcessChange> = ({ controlPlane }) =>
  controlPlane.slice(0, 1).flatMap(({ now, wanted }) => {
    const domain = textAt(now.kubelet, 'clusterDomain');
    const isServed = ({ reachable }: Running) => reachable.names.includes(`kubernetes.default.svc.${domain}`);
    if (!isServed(now) || isServed(wanted)) return [];
    return domainRejections(domain, { dnsDomain: textAt(wanted.kubelet, 'clusterDomain') });
  });

/** The networks of a cluster according to its API objects, which are live, stored in etcd data, or rendered. What is unknown is left out. */
export interface NetworkObjects {
  readonly desired: Networking;
  /** The address of the Service `kubernetes`. */
  readonly serviceAddress?: string | undefined;
  readonly podSubnet?: Json | undefined;
  readonly dnsDomain?: Json | undefined;
  /** They matter only if a subnet changes. */
  readonly nodes?: readonly Node[];
  readonly plugin?: (typeof PLUGINS)[number] | undefined;
  /** flannel's `net-conf.json`, if `apply` would replace it. */
  readonly flannelConfig?: string | undefined;
}

/** Services and nodes keep the addresses that they were created with. */
export function subnetsInUse({ desired, serviceAddress, podSubnet, nodes = [] }: NetworkObjects): readonly Rejection[] {
  return [
    ...serviceRejections(serviceAddress, desired),
    ...(podSubnet === desired.podSubnets.join() ? [] : podRejections(nodes, desired)),
    ...overlapRejections(nodes, desired),
  ];
}

/** Checks the subnets that a rollback would restore. They are read from the component flags of the previous revision. */
export async function earlierSubnets(change: LiveChange): Promise<readonly Rejection[]> {
  const { controlPlane, rollback, appliesObjects } = change;
  // if API objects are applied too, `subnetsInUse` judges the subnets
  if (!rollback || appliesObjects) return [];

  const rejectionsPerNode = controlPlane.map(async ({ now, wanted, hasServed }) => {
    const from = readSubnets(now);
    const to = readSubnets(wanted);
    const services = to.serviceSubnets.length ? serviceRejections(apiAddress(from.serviceSubnets), to) : [];
    if (!losesPodRanges(from, to)) return services;

    // the Nodes are optional, because the API may be down until this rollback repairs it
    const nodes = await change.listNodes();
    const rejections = [...services, ...podRejections(nodes, to)];

    // If some Nodes have a pod range and others have none, the previous subnet has run out of ranges. The others may get one
    // from the new subnet before the node's rollback timer fires. The timer cannot check that, so the rollback is rejected now.
    const withoutRange = hasServed ? nodes.filter(({ spec }) => !spec?.podCIDRs?.length).map(nameOf) : [];
    const isExhausted = withoutRange.length > 0 && withoutRange.length < nodes.length;
    if (isExhausted) {
      const message = `${listed(withoutRange, 2)} may have got a pod range outside of ${to.podSubnets.join()}`;
      rejections.push({ field: 'spec.networking.podSubnet', message });
    }
    return rejections;
  });

  return (await Promise.all(rejectionsPerNode)).find((rejections) => rejections.length) ?? [];
}

/**
 * The networks according to the API objects that were rendered before.
 * @param previous returns the last rendered text of an API object that has changed since
 */
export function networkInRendered(
  previous: (object: string) => string | undefined,
  desired: Networking,
): NetworkObjects {
  const dataOf = (name: string) => below(readManifest(previous(`ConfigMap ${name}`) ?? ''), 'data');
  return {
    desired,
    dnsDomain: below(dataOf('kube-system/kubeadm-config'), 'ClusterConfiguration', 'networking', 'dnsDomain'),
    plugin: PLUGINS.find(([, namespace, name]) => previous(`DaemonSet ${namespace}/${name}`)),
    flannelConfig: listAt(dataOf('kube-flannel/kube-flannel-cfg'), 'net-conf.json').join('\n'),
  };
}

const losesPodRanges = (from: Subnets, to: Subnets): boolean =>
  to.podSubnets.length > 0 && from.podSubnets.some((range, i) => !isWithin(range, to.podSubnets[i] ?? ''));

type Subnets = Pick<Networking, 'serviceSubnets' | 'podSubnets'>;

export const readSubnets = (running: Running): Subnets => ({
  serviceSubnets: apiServerFlag(running, 'service-cluster-ip-range')?.split(',') ?? [],
  podSubnets:
    lastFlag(running.processes.get('kube-controller-manager')?.flags ?? [], 'cluster-cidr')?.value?.split(',') ?? [],
});

/** The DaemonSets of network plugins, where their manifests and charts create them. */
export const PLUGINS = [
  ['flannel', 'kube-flannel', 'kube-flannel-ds'],
  ['cilium', 'kube-system', 'cilium'],
  ['calico', 'calico-system', 'calico-node'],
  ['calico', 'kube-system', 'calico-node'],
] as const;

export function otherPlugin({ plugin: found, desired: { plugin } }: NetworkObjects): readonly Rejection[] {
  if (!found) return [];
  const [running, namespace, name] = found;
  if (plugin === running || plugin === 'none') return [];
  const message = `the cluster runs ${running} (DaemonSet ${namespace}/${name}), whose pods could not connect to those of ${plugin}`;
  const hint = `keep ${running}, or set \`plugin: none\` and migrate by hand, as the documentation of ${plugin} describes`;
  return [{ field: 'spec.networking.plugin', message, hint }];
}

/** The default of Linux, which flannel uses if its configuration has no port. */
const VXLAN_PORT = 8472;

export const usesDefaultPort = ({ plugin, vxlanPort }: Networking): boolean =>
  plugin === 'flannel' && vxlanPort === undefined;

/** Without a port in its configuration, flannel keeps an existing network interface with any port (device.go, vxlanLinksIncompat). */
export function removedVxlanPort({ desired, flannelConfig = '' }: NetworkObjects): readonly Rejection[] {
  if (!usesDefaultPort(desired)) return [];
  const port = below(parseJson(flannelConfig), 'Backend', 'Port');
  if (typeof port !== 'number' || port === VXLAN_PORT) return [];
  const message = `nodes would keep the port ${port} until they reboot, and then use ${VXLAN_PORT}`;
  return [{ field: 'spec.networking.vxlanPort', message }];
}

/** The API gets the first address of the first range (kubernetes, pkg/controlplane: ServiceIPRange). */
export function apiAddress([range = '']: readonly string[]): string | undefined {
  const cidr = parseCidr(range);
  return 'error' in cidr ? undefined : nthAddress(cidr, 1);
}

function serviceRejections(address: string | undefined, { serviceSubnets }: Subnets): readonly Rejection[] {
  const desired = apiAddress(serviceSubnets);
  if (address === undefined || address === desired) return [];
  const message = `the Service \`kubernetes\` has the address ${address}; with ${serviceSubnets.join()} it would need ${desired}`;
  return [{ field: 'spec.networking.serviceSubnet', message }];
}

/**
 * The n-th pod range of a node must be within the n-th range of the cluster (pkg/controller/nodeipam/ipam/range_allocator.go,
 * occupyCIDRs).
 */
function podRejections(nodes: readonly Node[], { podSubnets }: Subnets): readonly Rejection[] {
  const outside = nodes.flatMap((node) => {
    const range = node.spec?.podCIDRs?.find((each, i) => !isWithin(each, podSubnets[i] ?? ''));
    return range === undefined ? [] : [`${nameOf(node)} has ${range}`];
  });
  if (!outside.length) return [];
  return [{ field: 'spec.networking.podSubnet', message: `${listed(outside, 2)}, outside of ${podSubnets.join()}` }];
}

/** A service subnet may be within the pod subnet, but only new nodes get their pod ranges outside of it. */
function overlapRejections(nodes: readonly Node[], { podSubnets, serviceSubnets }: Subnets): readonly Rejection[] {
  const nested = serviceSubnets.filter((range) => podSubnets.some((subnet) => isWithin(range, subnet)));
  const services = nested.flatMap(cidrsIn);
  const overlapping = nodes.flatMap((node) => {
    const range = node.spec?.podCIDRs?.flatMap(cidrsIn).find((pods) => services.some((each) => overlaps(pods, each)));
    return range ? [`${nameOf(node)} has the pod range ${range.text}`] : [];
  });
  if (!overlapping.length) return [];

  const message = `${listed(overlapping, 2)}, so Services in ${nested.join()} could get the addresses of pods`;
  return [{ field: 'spec.networking.serviceSubnet', message }];
}

export function isWithin(range: string, subnet: string): boolean {
  const inner = parseCidr(range);
  const outer = parseCidr(subnet);
  if ('error' in inner || 'error' in outer) return false;

  const [address = ''] = range.split('/');
  return inner.bits >= outer.bits && contains(outer, address);
}

export function domainRejections(
  before: Json | undefined,
  { dnsDomain }: Pick<Networking, 'dnsDomain'>,
): readonly Rejection[] {
  if (typeof before !== 'string' || before === dnsDomain) return [];
  return [
    { field: 'spec.networking.dnsDomain', message: `pods use names in ${before}, which CoreDNS would not resolve` },
  ];
}
