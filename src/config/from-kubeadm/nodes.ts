import { familyOf, isAddress, sameAddress, unusableAddress } from '../../kubernetes/values/addresses.ts';
import { errorAt, type Located } from '../../util/errors.ts';
import { type Json, sameJson } from '../../util/json.ts';
import { asList, asText, at, fromJson, type Tree, toJson } from '../tree.ts';
import type { PlacedValue } from './documents.ts';
import type { KubeadmDocument } from './read-documents.ts';
import { type Conversion, type FieldValues, sortFields, textTree, withoutValue } from './sort-fields.ts';

/** Converts the nodes of a kubeadm configuration, which has one document for each, to `spec.nodes` of the cluster file. */

/** A node from the command line: `--node cp1=10.0.0.11`. */
export interface ExtraNode {
  readonly name: string;
  readonly addresses: readonly string[];
}

/** An InitConfiguration or JoinConfiguration. `name` and `address` are undefined if kubeadm would detect them on the machine. */
export interface NodeDocument {
  readonly document: KubeadmDocument;
  readonly values: FieldValues;
  readonly name: string | undefined;
  readonly address: string | undefined;
}

const NAME = 'nodeRegistration.name';
const ADDRESS = 'localAPIEndpoint.advertiseAddress';
const FLAGS = 'nodeRegistration.kubeletExtraArgs';

const NO_PROXY = { 'spec.proxy.disabled': true };
const NO_DNS = { 'spec.dns.disabled': true };
const NO_TAINTS = { 'spec.nodes[].taints': [] };

/** Phases of kubeadm that can be skipped, with the fields of the cluster file that have the same effect. */
const PHASES = new Map<string, Readonly<Record<string, Json>>>([
  ['addon', { ...NO_PROXY, ...NO_DNS }],
  ['addon/kube-proxy', NO_PROXY],
  ['addon/coredns', NO_DNS],
  ['mark-control-plane', NO_TAINTS],
  ['control-plane-join', NO_TAINTS],
  ['control-plane-join/mark-control-plane', NO_TAINTS],
]);

/** Maps the fields of a document that describes a control-plane node to their places in the cluster file. */
export function readNode(document: KubeadmDocument, outcome: Conversion): NodeDocument {
  const values = sortFields(document, outcome);

  const given = values.get(ADDRESS);
  const text = asText(given?.tree) ?? '';
  // kubeadm replaces such an address by one that it detects on the machine
  const isLeftToDetection = isAddress(text) && /wildcard|loopback/.test(unusableAddress(text) ?? '');
  if (isLeftToDetection) values.delete(ADDRESS);
  else if (given) {
    const items = [given.tree, ...takeSecondAddress(values, text)];
    values.set(ADDRESS, { ...given, tree: { kind: 'list', ...withoutValue(given.tree), items } });
  }

  for (const phase of asList(values.get('skipPhases')?.tree)) {
    const effect = PHASES.get(asText(phase) ?? '');
    if (!effect) outcome.notCarried.push({ at: phase, message: "bootstrap has none of kubeadm's phases" });
    for (const [to, value] of Object.entries(effect ?? {}))
      values.set(to, { tree: fromJson(value, phase.path, phase.origin), at: phase, to });
  }
  values.delete('skipPhases');

  return {
    document,
    values,
    name: asText(values.get(NAME)?.tree),
    address: isLeftToDetection ? undefined : text || undefined,
  };
}

/**
 * kubeadm configures dual stack by a `node-ip` flag of the kubelet with an address of each family. In the cluster file this is the
 * second address of the node, from which the flag is rendered.
 */
function takeSecondAddress(values: FieldValues, address: string): readonly Tree[] {
  const flags = values.get(FLAGS);
  const flag = at(flags?.tree, ['node-ip']);
  // the flag is replaced only if it has exactly two addresses: the node's address, and then one of the other family
  const [first = '', second = '', ...others] = (asText(flag) ?? '').split(',').map((part) => part.trim());
  if (flags?.tree.kind !== 'map' || !flag || others.length || !isAddress(second)) return [];
  if (!sameAddress(first, address) || familyOf(first) === familyOf(second)) return [];

  const entries = new Map([...flags.tree.entries].filter(([name]) => name !== 'node-ip'));
  if (entries.size) values.set(FLAGS, { ...flags, tree: { ...flags.tree, entries } });
  else values.delete(FLAGS);
  return [textTree(flag, second)];
}

/** Fields of a node's entry in the cluster file, such as `addresses` and `kubelet.extraArgs`. */
type NodeFields = ReadonlyMap<string, Tree>;

/**
 * The control-plane nodes of the documents, completed by `--node` options and followed by nodes that only these describe. Settings
 * that all nodes share become cluster-wide.
 * @param place where a missing node is reported
 */
export function placeNodes(
  documents: readonly NodeDocument[],
  extras: readonly ExtraNode[],
  place: Located,
  outcome: Conversion,
): { readonly count: number; readonly placed: readonly PlacedValue[] } {
  const matches = matchExtras(documents, extras);
  const nodes = documents.flatMap((document, i) => describedNode(document, matches[i], i, outcome) ?? []);
  for (const extra of extras) if (!matches.includes(extra)) nodes.push(addedNode(extra, documents[0]));
  if (!nodes.length) {
    const message = `contains no node: no InitConfiguration has ${NAME} and ${ADDRESS}`;
    const hint = 'pass --node NAME=ADDRESS, once for each control-plane node';
    if (outcome.setBy('spec.nodes') === undefined) outcome.diagnostics.push(errorAt(place, message, hint));
    nodes.push(placeholder(place, 0));
  }

  return { count: nodes.length, placed: placeFields(nodes) };
}

/** A setting of a component, such as `kubelet.extraArgs`, becomes cluster-wide if all nodes have the same value. */
function placeFields(nodes: readonly NodeFields[]): readonly PlacedValue[] {
  const isShared = (field: string): boolean => {
    const values = nodes.map((node) => node.get(field)).map((tree) => tree && toJson(tree));
    return field.includes('.') && values.every((value) => value !== undefined && sameJson(value, values[0]));
  };

  const ofNodes: PlacedValue[] = [];
  const shared: PlacedValue[] = [];
  for (const [i, node] of nodes.entries()) {
    for (const [field, tree] of node) {
      if (!isShared(field)) ofNodes.push({ path: `spec.nodes[${i}].${field}`, tree });
      else if (i === 0) shared.push({ path: `spec.${field}`, tree });
    }
  }
  return [...ofNodes, ...shared];
}

/** Matches `--node` options to documents: by name, then by address, then in order. */
function matchExtras(documents: readonly NodeDocument[], extras: readonly ExtraNode[]) {
  const unmatched = new Set(extras);
  const claim = (test: (extra: ExtraNode) => boolean): ExtraNode | undefined => {
    const found = [...unmatched].find(test);
    if (found) unmatched.delete(found);
    return found;
  };

  const byNameOrAddress = documents.map(({ name, address }) =>
    claim((extra) =>
      name === undefined ? extra.addresses.some((own) => sameAddress(own, address)) : extra.name.toLowerCase() === name,
    ),
  );
  return documents.map(({ name, address }, i) => {
    const match = byNameOrAddress[i];
    const takesNextFree = !match && !name && !address;
    return takesNextFree ? claim(() => true) : match;
  });
}

/**
 * The fields of the node that a document describes; name and addresses of its `--node` option (`extra`) take precedence.
 * Undefined for a JoinConfiguration that has no name, no address and no such option.
 */
function describedNode(
  { document, values, name, address }: NodeDocument,
  extra: ExtraNode | undefined,
  index: number,
  outcome: Conversion,
): NodeFields | undefined {
  const given = values.get(ADDRESS);
  if (extra && given && !sameAddress(address, extra.addresses[0]))
    outcome.notCarried.push({ at: given.at, message: `${optionText(extra)} is used instead` });

  const missing = [NAME, ADDRESS].filter((field) => !extra && !values.has(field));
  if (missing.length === 2 && document.kind === 'JoinConfiguration') {
    const message = 'has no node name or address; pass --node NAME=ADDRESS for each additional control-plane node';
    outcome.notCarried.push({ at: document.at, message });
    return undefined;
  }
  if (missing.length && outcome.setBy('spec.nodes') === undefined) {
    const message = `needs an explicit ${missing.join(' and ')}; kubeadm would detect this on the machine that it runs on`;
    const hint = `pass --node ${name ?? 'NAME'}=${address ?? 'ADDRESS'}`;
    outcome.diagnostics.push(errorAt(document.at, message, hint));
  }

  return new Map([...placeholder(document.at, index), ...fieldsOf(values), ...(extra ? fieldsFromOption(extra) : [])]);
}

/** Replaces a missing name or address, so that everything else can still be checked (a documentation address of RFC 5737). */
function placeholder(place: Located, index: number): NodeFields {
  return nameAndAddresses({ name: `missing-${index + 1}`, addresses: [`192.0.2.${index + 1}`] }, place);
}

/**
 * A node that only `--node` describes. It gets the port and container runtime of the first node, or all settings of the first
 * document if that one has no node name or address.
 */
function addedNode(extra: ExtraNode, first: NodeDocument | undefined): NodeFields {
  const isForAllNodes = first && first.name === undefined && first.address === undefined;
  const copied = first ? fieldsOf(first.values) : [];
  const fields = copied.filter(
    ([field]) => isForAllNodes || /^(?:apiServer\.bindPort|kubelet\.criSocket)$/.test(field),
  );
  return new Map([...fieldsFromOption(extra), ...fields]);
}

function fieldsOf(values: FieldValues): readonly (readonly [string, Tree])[] {
  const prefix = 'spec.nodes[].';
  return [...values.values()]
    .filter(({ to }) => to.startsWith(prefix))
    .map(({ to, tree }) => [to.slice(prefix.length), tree]);
}

const optionText = (extra: ExtraNode) => `--node ${extra.name}=${extra.addresses.join(',')}`;

const fieldsFromOption = (extra: ExtraNode) =>
  nameAndAddresses(
    { ...extra, name: extra.name.toLowerCase() },
    { path: '', origin: { kind: 'option', text: optionText(extra) } },
  );

function nameAndAddresses({ name, addresses }: ExtraNode, place: Located): NodeFields {
  const items = addresses.map((address) => textTree(place, address));
  return new Map<string, Tree>([
    ['name', textTree(place, name)],
    ['addresses', { kind: 'list', ...withoutValue(place), items }],
  ]);
}
