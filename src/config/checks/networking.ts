import {
  addressText,
  type Cidr,
  cidrsIn,
  contains,
  familyOf,
  isAddress,
  isCovered,
  overlaps,
  unusableAddress,
} from '../../kubernetes/values/addresses.ts';
import { suggest } from '../../util/advice.ts';
import { type Diagnostic, errorAt, warningAt } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import { isPoolPlaceholder } from '../cluster.ts';
import { controlPlaneTrees, isWorker } from '../node-entries.ts';
import { asBoolean, asList, asStrings, asText, at, entriesOf, type MapTree, type Tree } from '../tree.ts';

/** Service and pod networks: large enough, apart from each other and the nodes, with matching IP families. */
export function* checkNetworking(spec: MapTree): Generator<Diagnostic> {
  const port = at(spec, ['networking', 'vxlanPort']);
  if (port && asText(at(spec, ['networking', 'plugin'])) !== 'flannel')
    yield errorAt(port, 'has no effect without flannel', 'add `plugin: flannel`');

  const serviceTree = at(spec, ['networking', 'serviceSubnet']);
  const podTree = at(spec, ['networking', 'podSubnet']);
  const services = cidrsIn(asText(serviceTree) ?? '');
  const pods = cidrsIn(asText(podTree) ?? '');

  if (serviceTree) yield* checkServices(spec, serviceTree, services);
  if (podTree && pods.length) yield* checkPods(podTree, pods, services);
  for (const node of asList(at(spec, ['nodes']))) yield* checkNode(node, services, pods);
  yield* checkNetworkPolicy(spec, pods);
  yield* checkGroupSubnets(spec, services, pods);
  yield* checkFirewallSources(spec);
}

/** flannel has a tunnel for each family of the pods, even if the nodes list no address of that family. */
function* checkTunnelFamilies(spec: MapTree, list: Tree): Generator<Diagnostic> {
  if (asText(at(spec, ['networking', 'plugin'])) !== 'flannel') return;

  const families = asStrings(list).map(familyOf);
  for (const { text } of cidrsIn(asText(at(spec, ['networking', 'podSubnet'])) ?? '')) {
    if (families.includes(familyOf(text))) continue;
    const message = `has no IPv${familyOf(text)} network, so firewalls would block flannel's tunnel for the pods in ${text}`;
    yield errorAt(list, message, `add the IPv${familyOf(text)} networks of the nodes`);
  }
}

/**
 * If `firewallSources` is a list of networks, it must cover all nodes and worker pools, because firewalls would block the others.
 */
function* checkFirewallSources(spec: MapTree): Generator<Diagnostic> {
  const list = at(spec, ['networking', 'firewallSources']);
  const sources = asStrings(list);
  if (list?.kind !== 'list' || !sources.length) return;

  for (const tree of asList(list)) for (const cidr of cidrsIn(asText(tree) ?? '')) yield* checkHostBits(tree, cidr);
  yield* checkTunnelFamilies(spec, list);

  const ofNodes = asList(at(spec, ['nodes'])).flatMap((node) => {
    const addresses = asStrings(at(node, ['addresses'])).filter(isAddress);
    if (isPoolPlaceholder({ role: asText(at(node, ['role'])), addresses })) return [];
    return addresses.map((source) => ({ source, owner: asText(at(node, ['name'])) ?? node.path }));
  });
  const ofPools = entriesOf(at(spec, ['nodeGroups'])).flatMap(([name, group]) =>
    cidrsIn(asText(at(group, ['nodeSubnet'])) ?? '').map(({ text }) => ({ source: text, owner: `the pool ${name}` })),
  );
  const blocked = [...ofNodes, ...ofPools].filter(({ source }) => !isCovered(source, sources));
  if (!blocked.length) return;

  const names = listed(blocked.map(({ source, owner }) => `${source} (${owner})`));
  const hint = `use addresses in these networks, or add a network. On a running cluster, ${suggest('bootstrap apply')} then opens the firewalls`;
  yield errorAt(list, `does not contain ${names}, which firewalls would block`, hint);
}

/** Checks each `spec.nodeGroups.NAME.nodeSubnet`: the network in which the workers of that group's pool find their addresses. */
function* checkGroupSubnets(spec: MapTree, services: readonly Cidr[], pods: readonly Cidr[]): Generator<Diagnostic> {
  for (const [name, group] of entriesOf(at(spec, ['nodeGroups']))) {
    const tree = at(group, ['nodeSubnet']);
    const subnets = cidrsIn(asText(tree) ?? '');
    if (!tree || !subnets.length) continue;

    for (const subnet of subnets) yield* checkNodeSubnet(tree, subnet, services, pods);
    const needsPodFamilies = asBoolean(at(spec, ['networking', 'networkPolicy']));
    yield* checkNodeFamilies(tree, subnets, services, needsPodFamilies ? pods : []);
    yield* checkOtherAddresses(spec, name, subnets);
  }
}

function* checkNodeSubnet(
  tree: Tree,
  subnet: Cidr,
  services: readonly Cidr[],
  pods: readonly Cidr[],
): Generator<Diagnostic> {
  const hint = 'use only the network of the machines';
  const clash = [...services, ...pods].find((other) => overlaps(subnet, other));
  const why = unusableAddress(addressText(subnet.first, subnet.family));
  if (clash) {
    const network = `the ${services.includes(clash) ? 'service' : 'pod'} subnet ${clash.text}`;
    yield errorAt(tree, `${subnet.text} overlaps ${network}, so a worker could register an address from it`, hint);
  } else if (why) {
    yield errorAt(tree, `${subnet.text} starts with ${why}`, hint);
  }
  yield* checkHostBits(tree, subnet);
}

/**
 * A group's `nodeSubnet` needs a range for the IP family of the first service subnet, and for each family in `pods`.
 * @param pods the pod subnets if kube-router runs, which needs their families on each node; otherwise empty
 */
function* checkNodeFamilies(
  tree: Tree,
  subnets: readonly Cidr[],
  services: readonly Cidr[],
  pods: readonly Cidr[],
): Generator<Diagnostic> {
  const isMissing = ({ family }: Cidr) => !subnets.some((subnet) => subnet.family === family);
  const missing = [...services.slice(0, 1), ...pods].find(isMissing);
  if (!missing) return;

  const reason = services.includes(missing) ? 'the first service subnet' : 'spec.networking.networkPolicy';
  const hint = `add the IPv${missing.family} network of the machines, after a comma`;
  yield errorAt(tree, `has no IPv${missing.family} range, which ${reason} needs (${missing.text})`, hint);
}

/** Reports settings that contradict the `nodeSubnet` of a group: the flag `node-ip`, and addresses of its nodes outside of it. */
function* checkOtherAddresses(spec: MapTree, group: string, subnets: readonly Cidr[]): Generator<Diagnostic> {
  const flag = at(spec, ['nodeGroups', group, 'kubelet', 'extraArgs', 'node-ip']);
  if (flag) yield errorAt(flag, "conflicts with the group's nodeSubnet, which sets this flag", 'remove one of them');

  const nodes = asList(at(spec, ['nodes'])).filter((node) => asText(at(node, ['group'])) === group);
  // the entry that `user-data --workers` adds has the name of the group, and only placeholders as addresses
  const named = nodes.filter((node) => asText(at(node, ['name'])) !== group);
  for (const tree of named.flatMap((node) => asList(at(node, ['addresses'])))) {
    const address = asText(tree) ?? '';
    const subnet = subnets.find(({ family }) => family === familyOf(address));
    if (!isAddress(address) || !subnet || contains(subnet, address)) continue;

    const message = `${JSON.stringify(address)} is outside ${subnet.text}, the nodeSubnet of its group`;
    yield warningAt(
      tree,
      message,
      'the node uses this address anyway: nodeSubnet applies only to `user-data --workers`',
    );
  }
}

function* checkNetworkPolicy(spec: MapTree, pods: readonly Cidr[]): Generator<Diagnostic> {
  const setting = at(spec, ['networking', 'networkPolicy']);
  if (!setting || !asBoolean(setting)) return;
  if (asText(at(spec, ['networking', 'plugin'])) !== 'flannel') {
    const hint = 'remove the field, because Cilium and Calico enforce policies themselves, or set `plugin: flannel`';
    yield errorAt(setting, 'has no effect without flannel', hint);
    return;
  }

  const familiesOf = (node: Tree) =>
    asStrings(at(node, ['addresses']))
      .filter(isAddress)
      .map(familyOf);
  const [clusterFamily] = controlPlaneTrees(spec).flatMap(familiesOf);

  // kube-router needs a node address in each IP family of the pods (NewKRNode in its pkg/utils/node.go)
  for (const node of asList(at(spec, ['nodes']))) {
    const list = at(node, ['addresses']);
    const families = familiesOf(node);
    const missing = pods.find(({ family }) => !families.includes(family));
    if (!list || !families.length || !missing) continue;
    // Skip a control-plane node whose first address has another family than the first such node's. `checkNodes` reports that, and
    // the advice below would not help.
    if (!isWorker(node) && families[0] !== clusterFamily) continue;

    const message = `has no IPv${missing.family} address, which spec.networking.networkPolicy needs for the pods in ${missing.text}`;
    yield errorAt(list, message, `add the node's IPv${missing.family} address, or set that field to false`);
  }
}

function* checkServices(spec: MapTree, tree: Tree, services: readonly Cidr[]): Generator<Diagnostic> {
  for (const cidr of services) {
    const why = unusableAddress(addressText(cidr.first, cidr.family));
    if (why) yield errorAt(tree, `${cidr.text} starts with ${why}`);

    const hostBits = (cidr.family === 4 ? 32 : 128) - cidr.bits;
    // kubeadm requires 10 addresses, because DNS uses the tenth; 16 is the next size of a subnet
    if (hostBits < 4) {
      const message = `${cidr.text} has ${2 ** hostBits} addresses; services need at least 16`;
      yield errorAt(tree, message, `use /${cidr.family === 4 ? 28 : 124} or larger`);
    }

    yield* checkHostBits(tree, cidr);
  }

  // the API server does not start if its advertise address and its first service range are of different families
  const address = asText(at(spec, ['nodes', 0, 'addresses', 0])) ?? '';
  const [first] = services;
  if (!first || !isAddress(address) || familyOf(address) === first.family) return;

  const family = `IPv${familyOf(address)}`;
  const message = `starts with an IPv${first.family} range (${first.text}), but the first addresses of the nodes are ${family}`;
  const hint = familyOf(address) === 6 ? ', for example fd00:96::/112' : '';
  yield errorAt(tree, message, `the API server needs the same family for both: put an ${family} range first${hint}`);
}

function* checkPods(tree: Tree, pods: readonly Cidr[], services: readonly Cidr[]): Generator<Diagnostic> {
  for (const pod of pods) {
    yield* checkHostBits(tree, pod);
    for (const service of services) yield* checkOverlap(tree, pod, service);
  }

  for (const [i, service] of services.entries()) {
    if (pods.some((pod) => pod.family === service.family)) continue;
    const message = `has no IPv${service.family} network, but the service subnet has one (${service.text})`;
    // such services never get endpoints; for the second family, this affects only Services that request it
    yield i === 0 ? errorAt(tree, message) : warningAt(tree, message);
  }
}

/**
 * kube-controller-manager gives no node a range that overlaps a service subnet (pkg/controller/nodeipam/ipam/range_allocator.go,
 * filterOutServiceRange). So a service subnet within the pod subnet works, as in kubeadm's guide to dual stack.
 */
function* checkOverlap(tree: Tree, pod: Cidr, service: Cidr): Generator<Diagnostic> {
  if (!overlaps(service, pod)) return;
  if (service.bits <= pod.bits) {
    yield errorAt(tree, `${pod.text} overlaps the service subnet ${service.text}`);
    return;
  }

  const message = `${pod.text} contains the service subnet ${service.text}: kube-controller-manager assigns that part to no new node, but a network plugin with its own address management may use it`;
  yield warningAt(tree, message, 'for a new cluster, choose separate ranges');
}

/** Warns of a CIDR such as 10.0.0.5/24, whose address is not the first one of its network. */
function* checkHostBits(tree: Tree, cidr: Cidr): Generator<Diagnostic> {
  const network = `${addressText(cidr.first, cidr.family)}/${cidr.bits}`;
  const [address = ''] = cidr.text.split('/');
  if (network === cidr.text || !isAddress(address)) return;

  // IPv6 addresses have several spellings
  const isFirstAddress = contains({ ...cidr, last: cidr.first }, address);
  if (isFirstAddress) return;
  yield warningAt(tree, `${cidr.text} has host bits set`, `the network is ${network}`);
}

function* checkNode(node: Tree, services: readonly Cidr[], pods: readonly Cidr[]): Generator<Diagnostic> {
  const name = asText(at(node, ['name'])) ?? '';
  const list = at(node, ['addresses']);
  for (const tree of asList(list)) {
    const text = asText(tree) ?? '';
    const clash = isAddress(text) ? [...services, ...pods].find((cidr) => contains(cidr, text)) : undefined;
    if (!clash) continue;

    const network = `the ${services.includes(clash) ? 'service' : 'pod'} subnet ${clash.text}`;
    // a running cluster works until a service or pod gets this address, which can take years
    const effect = 'a service or pod can get the same address, which makes the node unreachable';
    const hint = 'give the node another address; a new cluster can also use other ranges in spec.networking';
    const problem = warningAt(tree, `is in ${network}: ${effect}`, hint);
    // Only an address in the service subnet is an unsafe setting, which needs an entry in `spec.exceptions`. One in the pod
    // subnet stays a warning, because a network plugin may assign its own ranges.
    yield services.includes(clash) ? asUnsafe('node-in-service-subnet', name, problem) : problem;
  }

  // a node with one IP family in a dual-stack cluster works, but is seldom intended: its pods have only that family
  const nodeFamilies = new Set(asStrings(list).filter(isAddress).map(familyOf));
  const missing = services.length > 1 ? services.find((cidr) => !nodeFamilies.has(cidr.family)) : undefined;
  if (!list || !nodeFamilies.size || !missing) return;

  const message = `has no IPv${missing.family} address, but services have IPv${missing.family} ones (${missing.text})`;
  yield warningAt(list, message);
}
