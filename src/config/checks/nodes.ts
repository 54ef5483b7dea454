import { canonicalHost, type Family, familyOf, isAddress, unusableAddress } from '../../kubernetes/values/addresses.ts';
import { type Diagnostic, errorAt, warningAt } from '../../util/errors.ts';
import { controlPlaneTrees } from '../node-entries.ts';
import { asList, asStrings, asText, at, locate, type MapTree, type Tree } from '../tree.ts';

/**
 * Names and addresses of the nodes: unique, usable, with matching IP families.
 * @param hasTooFew a profile already reports too few nodes, so the number of etcd members is not checked: that advice could
 * contradict the profile's
 */
export function* checkNodes(spec: MapTree, hasTooFew = false): Generator<Diagnostic> {
  const list = at(spec, ['nodes']);
  if (!list) {
    const message = 'is missing: a cluster needs at least one node';
    yield errorAt(locate(spec, ['nodes']), message, 'add `nodes: [{name: cp1, addresses: [10.0.0.11]}]`');
    return;
  }

  const nodes = asList(list);
  const valuesOf = (field: string) => nodes.flatMap((node) => at(node, [field]) ?? []);
  yield* duplicates(valuesOf('name'), 'node name');
  yield* duplicates(valuesOf('hostname'), 'host name');
  yield* duplicates(valuesOf('addresses').flatMap(asList), 'address');
  yield* duplicateProviderIds(spec, nodes);

  const [first] = nodes;
  for (const node of nodes) {
    yield* checkAddresses(node, first);
    yield* duplicateTaints(node);
  }

  yield* checkTransport(spec, nodes);
  if (!hasTooFew) yield* checkMembers(spec, list);
}

/** Reports duplicates. Addresses are compared by value: `fd00::1` equals `fd00:0::1`. */
function* duplicates(values: readonly Tree[], what: string): Generator<Diagnostic> {
  const firstUse = new Map<string, Tree>();
  for (const value of values) {
    const text = asText(value);
    if (text === undefined) continue;

    const earlier = firstUse.get(canonicalHost(text));
    const owner = earlier?.path.replace(/\.(name|hostname)$/, '');
    if (earlier) yield errorAt(value, `${JSON.stringify(text)} is already the ${what} of ${owner}`);
    else firstUse.set(canonicalHost(text), value);
  }
}

/** Reports nodes with the same provider ID. Besides `providerID`, a kubelet setting can set it: for all nodes, or for a group. */
function* duplicateProviderIds(spec: MapTree, nodes: readonly Tree[]): Generator<Diagnostic> {
  const idIn = (owner: Tree) =>
    at(owner, ['kubelet', 'extraArgs', 'provider-id']) ?? at(owner, ['kubelet', 'config', 'providerID']);

  const owners = new Map<string, Tree>();
  for (const node of nodes) {
    const id = at(node, ['providerID']) ?? idIn(node) ?? idIn(spec);
    const text = asText(id);
    if (!text) continue;

    const first = owners.get(text);
    if (first)
      yield errorAt(
        id,
        `${first.path} and ${node.path} have the same provider ID`,
        'give each node its own providerID',
      );
    else owners.set(text, node);
  }
}

/** @param first the first node, whose addresses decide the order of the IP families */
function* checkAddresses(node: Tree, first: Tree | undefined): Generator<Diagnostic> {
  const addresses = asList(at(node, ['addresses']));
  for (const tree of addresses) {
    const text = asText(tree) ?? '';
    const why = isAddress(text) ? unusableAddress(text) : undefined;
    // kubeadm and etcd have the same rule
    if (why) yield errorAt(tree, `${JSON.stringify(text)} is ${why}; other nodes cannot connect to it`);
  }

  const [family, secondFamily] = families(node);
  const [, secondAddress] = addresses;
  if (isAddress(asText(secondAddress) ?? '') && family === secondFamily) {
    const message = `${JSON.stringify(asText(secondAddress))} is a second IPv${family} address`;
    yield errorAt(secondAddress, message, 'the second address is for dual stack and must be of the other family');
  }

  const [clusterFamily] = families(first);
  if (family !== undefined && clusterFamily !== undefined && family !== clusterFamily) {
    const message = `is IPv${family}, but the first address of ${first?.path} is IPv${clusterFamily}`;
    yield errorAt(addresses[0], message, 'list the same family first on all nodes');
  }
}

function families(node: Tree | undefined): readonly Family[] {
  return asStrings(at(node, ['addresses']))
    .filter(isAddress)
    .map(familyOf);
}

/** At most one node can be the machine that `bootstrap` runs on. */
function* checkTransport(spec: MapTree, nodes: readonly Tree[]): Generator<Diagnostic> {
  const common = at(spec, ['transport']);
  const [first, second] = nodes.filter((node) => asText(at(node, ['transport']) ?? common) === 'local');
  if (!first || !second) return;

  const message = `${first.path} and ${second.path} both have transport "local", which is only for the machine that bootstrap runs on`;
  yield errorAt(at(second, ['transport']) ?? common ?? second, message, 'remove it from one of them');
}

function* duplicateTaints(node: Tree): Generator<Diagnostic> {
  const seen = new Set<string>();
  for (const taint of asList(at(node, ['taints']))) {
    const name = asText(at(taint, ['key']));
    const effect = asText(at(taint, ['effect']));
    if (name === undefined || effect === undefined) continue;

    const key = `${name}:${effect}`;
    if (seen.has(key)) yield errorAt(taint, `the taint ${key} is listed twice`);
    seen.add(key);
  }
}

/** An even number of etcd members tolerates no more failures than one member less. */
function* checkMembers(spec: MapTree, nodes: Tree): Generator<Diagnostic> {
  const count = controlPlaneTrees(spec).length;
  if (count === 0 || at(spec, ['etcd', 'external'])) return;

  if (count % 2 === 0) {
    const message = `${count} control-plane nodes are ${count} etcd members, which tolerate no more failures than ${count - 1}`;
    const better = count === 2 ? '1 or 3' : `${count - 1} or ${count + 1}`;
    yield errorAt(nodes, message, `use ${better} control-plane nodes, or an external etcd (spec.etcd.external)`);
  } else if (count > 7) {
    yield warningAt(nodes, `${count} etcd members slow down every write; etcd recommends at most 7`);
  }
}
