/**
 * Chooses the pod and Service address ranges of a new cluster, because the defaults may overlap with the network of its
 * nodes.
 */

import { POD_SUBNETS, SERVICE_SUBNETS } from '../../config/merge/default-values.ts';
import { controlPlaneTrees } from '../../config/node-entries.ts';
import { asList, asStrings, asText, at, type Tree } from '../../config/tree.ts';
import {
  type Cidr,
  cidrsIn,
  contains,
  type Family,
  familyOf,
  isAddress,
  overlaps,
  parseEndpoint,
  parseEtcdUrl,
} from '../../kubernetes/values/addresses.ts';

type RangeField = 'serviceSubnet' | 'podSubnet';

/** Fields of `spec.networking`. */
export type Ranges = Partial<Record<RangeField, string>>;

/** In order of preference. The second choice is in a different private block, because the nodes' network may fill the first one. */
const CANDIDATES = {
  serviceSubnet: {
    4: [SERVICE_SUBNETS[4], '172.30.0.0/16', '10.43.0.0/16', '100.65.0.0/16'],
    6: [SERVICE_SUBNETS[6], 'fd01:96::/112', 'fd02:96::/112'],
  },
  podSubnet: {
    4: [POD_SUBNETS[4], '172.28.0.0/16', '10.42.0.0/16', '100.66.0.0/16'],
    6: [POD_SUBNETS[6], 'fd01:10:244::/56', 'fd02:10:244::/56'],
  },
} as const;

/** Settings that repeat a range or one of its addresses. If one is set, no other range is chosen. */
const REPEATED_IN = {
  serviceSubnet: [
    'apiServer.extraArgs.service-cluster-ip-range',
    'controllerManager.extraArgs.service-cluster-ip-range',
    'kubelet.config.clusterDNS',
    'kubelet.extraArgs.cluster-dns',
  ],
  podSubnet: ['controllerManager.extraArgs.cluster-cidr', 'proxy.config.clusterCIDR'],
} as const;

/** kube-controller-manager rejects this flag with two pod ranges. */
const SINGLE_STACK_FLAG = 'controllerManager.extraArgs.node-cidr-mask-size';

/**
 * Chooses the pod and Service ranges that neither the user nor a profile has set. They are in the IP families of the nodes, and contain
 * none of their addresses.
 * @param spec with profiles and defaults; it may be invalid
 * @returns only the ranges that differ from the IPv4 default
 */
export function chooseRanges(spec: Tree): Ranges {
  if (!controlPlaneTrees(spec).length) return {};

  const families = familiesOf(spec);
  const addresses = addressesInUse(spec);
  const decided = [...decidedRanges(spec, 'serviceSubnet'), ...decidedRanges(spec, 'podSubnet')];
  const isFree = (range: Cidr) =>
    !addresses.some((address) => contains(range, address)) && !decided.some((other) => overlaps(range, other));
  // if none is free, the validation reports the collision
  const firstFree = (candidates: readonly string[]) => candidates.flatMap(cidrsIn).find(isFree)?.text ?? candidates[0];

  const ranges: Ranges = {};
  for (const field of ['serviceSubnet', 'podSubnet'] as const) {
    if (!isUndecided(spec, field)) continue;

    const [ipv4Default] = CANDIDATES[field][4];
    const chosen = families.map((family) => firstFree(CANDIDATES[field][family])).join(',');
    if (chosen && chosen !== ipv4Default) ranges[field] = chosen;
  }
  return ranges;
}

/**
 * The IP families of the cluster: those of the Service ranges, if these are given. Otherwise the family of the first node's
 * first address, and also its second family if all nodes, the pod ranges and the flags support that.
 */
function familiesOf(spec: Tree): readonly Family[] {
  const services = decidedRanges(spec, 'serviceSubnet');
  if (services.length) return services.map(({ family }) => family);

  const ofNodes = nodeAddresses(spec).map((addresses) => addresses.map(familyOf));
  const [first, second] = new Set(ofNodes[0]);
  if (!first) return [];
  if (!second || isSet(spec, SINGLE_STACK_FLAG)) return [first];

  const pods = decidedRanges(spec, 'podSubnet');
  const suitsPods = !pods.length || pods.some(({ family }) => family === second);
  const suitsNodes = ofNodes.every((families) => families.includes(second));
  return suitsPods && suitsNodes ? [first, second] : [first];
}

function isUndecided(spec: Tree, field: RangeField): boolean {
  const isDefault = at(spec, ['networking', field])?.origin.kind === 'default';
  return isDefault && !REPEATED_IN[field].some((path) => isSet(spec, path));
}

function decidedRanges(spec: Tree, field: RangeField): readonly Cidr[] {
  return isUndecided(spec, field) ? [] : cidrsIn(asText(at(spec, ['networking', field])) ?? '');
}

/** Whether a field is set for the cluster, or for one of its nodes. */
function isSet(spec: Tree, path: string): boolean {
  return [spec, ...asList(at(spec, ['nodes']))].some((owner) => at(owner, path.split('.')));
}

function nodeAddresses(spec: Tree): readonly (readonly string[])[] {
  return asList(at(spec, ['nodes'])).map((node) => asStrings(at(node, ['addresses'])).filter(isAddress));
}

/** The addresses of the nodes, the API endpoint and an external etcd. */
function addressesInUse(spec: Tree): readonly string[] {
  // only the host is used, so the default port does not matter
  const endpoint = parseEndpoint(asText(at(spec, ['controlPlaneEndpoint'])) ?? '', 0);
  const hosts = asStrings(at(spec, ['etcd', 'external', 'endpoints'])).flatMap((url) => parseEtcdUrl(url)?.host ?? []);
  if ('host' in endpoint) hosts.push(endpoint.host);
  return [...nodeAddresses(spec).flat(), ...hosts.filter(isAddress)];
}
