import { allNodes, type Cluster, type ClusterNode } from '../../config/cluster.ts';
import { asText, at, child, entriesOf, isNull, locate, mergeTrees, type Tree } from '../../config/tree.ts';
import { formatHostPort } from '../../kubernetes/values/addresses.ts';
import type { Located } from '../../util/errors.ts';
import { apiEndpoint, apiPlace, hasApi, securePort } from '../view/common.ts';
import { SpelledNumber } from './helpers.ts';
import { keyName, readName } from './names.ts';

/** The variables that every template of the user gets in addition to its view: `values`, and facts about the cluster and the node. */

/** What a template is filled for. API objects and kubeconfigs belong to no node. */
export interface Scope {
  readonly cluster: Cluster;
  readonly node?: ClusterNode;
}

/** A profile's template for the cluster file is filled before the cluster is built, when only its name and values are known. */
export interface EarlyScope {
  readonly cluster: Pick<Cluster, 'name' | 'spec' | 'originalValues'>;
  readonly node?: undefined;
}

/** What templates know about each node. Its settings, files and values are left out, because they can contain secrets. */
function factsOf(node: ClusterNode) {
  const { name, role, addresses, labels } = node;
  const isControlPlane = role === 'control-plane';
  return {
    name,
    address: addresses[0],
    addresses,
    urlHost: formatHostPort({ host: addresses[0], port: 0 }).replace(/:0$/, ''),
    hostname: node.hostname ?? name,
    role,
    isControlPlane,
    apiPort: isControlPlane ? securePort(node) : null,
    group: node.group ?? null,
    providerID: node.providerID ?? null,
    labels,
    taints: node.taints.map(({ key, value = '', effect }) => ({ key, value, effect })),
  };
}

/**
 * Whether a node represents all machines of a pool, instead of one machine. Such a node is either not in `spec.nodes`, or
 * `groupEntry` has added it there with `--set`, with a kubelet that joins by a bootstrap token.
 */
function isPlaceholder({ spec }: Cluster, { name, index, kubelet }: ClusterNode): boolean {
  const listed = at(spec, ['nodes', index, 'name']);
  if (asText(listed) !== name) return true;
  return listed?.origin.kind === 'option' && kubelet.extraArgs.some((flag) => flag.name === 'bootstrap-kubeconfig');
}

const OF_CLUSTER = {
  kubernetesVersion: ({ version }: Cluster) => version.text,
  // during an upgrade, the API servers only offer the APIs of the previous minor version
  emulatedVersion: ({ version, upgradedFrom }: Cluster) => `1.${(upgradedFrom ?? version).minor}`,
  imageRepository: (cluster: Cluster) => cluster.imageRepository,
  clusterName: (cluster: Cluster) => cluster.name,
  controlPlaneEndpoint: (cluster: Cluster) => (hasApi(cluster) ? apiEndpoint(cluster) : null),
  endpointHost: (cluster: Cluster) => (hasApi(cluster) ? apiPlace(cluster).host : null),
  endpointPort: (cluster: Cluster) => (hasApi(cluster) ? apiPlace(cluster).port : null),
  podSubnets: ({ networking }: Cluster) => networking.podSubnets,
  serviceSubnets: ({ networking }: Cluster) => networking.serviceSubnets,
  dnsDomain: ({ networking }: Cluster) => networking.dnsDomain,
  controlPlaneNodes: (cluster: Cluster) => cluster.controlPlaneNodes.map(factsOf),
  nodes: (cluster: Cluster) => allNodes(cluster).flatMap((node) => (isPlaceholder(cluster, node) ? [] : factsOf(node))),
};

const OF_NODE = {
  nodeName: (node: ClusterNode) => node.name,
  nodeAddress: (node: ClusterNode) => node.addresses[0],
  isControlPlane: (node: ClusterNode) => node.role === 'control-plane',
};

/** The template variables that exist only in the files of a node. */
export const NODE_NAMES: readonly string[] = Object.keys(OF_NODE);

/** The variables of each cluster are computed once, because there can be thousands of nodes. */
const clusterVariables = new WeakMap<Cluster, object>();

const variablesOf = <T>(table: Readonly<Record<string, (from: T) => unknown>>, from: T): object =>
  Object.fromEntries(Object.entries(table).map(([name, valueFor]) => [name, valueFor(from)]));

/** The names that every template of the user can use besides `values`, with their values. */
export function sharedNames({ cluster, node }: Scope | EarlyScope): object {
  // an `EarlyScope`
  if (!('version' in cluster)) return { clusterName: cluster.name };

  const ofCluster = clusterVariables.get(cluster) ?? variablesOf(OF_CLUSTER, cluster);
  clusterVariables.set(cluster, ofCluster);
  return { ...ofCluster, ...(node && variablesOf(OF_NODE, node)) };
}

export const isForNodes = (template: string): boolean => !/^(?:cluster\/|kubeconfig)/.test(template);

/** The names of {@link sharedNames} for this template. */
export const sharedNamesOf = (template: string): readonly string[] => [
  ...Object.keys(OF_CLUSTER),
  ...(isForNodes(template) ? NODE_NAMES : []),
];

/** Finds a name such as `values.audit.level`. Only this value is merged, because there can be thousands of values and nodes. */
function findValue({ cluster, node }: Scope | EarlyScope, name: string): Tree | undefined {
  const [first, ...keys] = readName(name).keys;
  if (first !== 'values') return undefined;

  let layers = [at(cluster.spec, ['values']) ?? [], node?.values ?? []].flat();
  for (const key of keys) {
    // `[0]` and `length` are parts of their list
    if (layers.at(-1)?.kind === 'list') break;

    // a value that is not a map replaces the layers before it
    const maps = layers.slice(layers.findLastIndex(({ kind }) => kind !== 'map') + 1);
    layers = maps.flatMap((map) => child(map, key) ?? []);
  }
  return layers.reduce<Tree | undefined>(mergeTrees, undefined);
}

const converted = new WeakMap<Tree, unknown>();

function toValue(tree: Tree): unknown {
  if (tree.kind === 'scalar') {
    if (typeof tree.value === 'number' && String(tree.value) !== tree.source) return new SpelledNumber(tree.value);
    return tree.value;
  }
  if (converted.has(tree)) return converted.get(tree);

  const value =
    tree.kind === 'list'
      ? tree.items.map(toValue)
      : Object.fromEntries([...tree.entries].map(([key, item]) => [key, toValue(item)]));
  converted.set(tree, value);
  return value;
}

/** The values with these names, after the overrides of the node and its group. An empty value counts as missing. */
export function valuesOf(scope: Scope | EarlyScope, names: readonly string[]): Readonly<Record<string, unknown>> {
  const values: Record<string, unknown> = {};
  for (const name of names) {
    const tree = findValue(scope, name);
    if (tree && !isNull(tree)) values[name] = toValue(tree);
  }
  return values;
}

/** The values in a map, by their names in templates. */
export const valuesBelow = (tree: Tree | undefined, name: string): readonly (readonly [string, Tree])[] =>
  entriesOf(tree)
    .filter(([, value]) => !isNull(value))
    .map(([key, value]) => [`${name}.${keyName(key)}`, value]);

/** The names of all of `spec.values`: `values.audit`, `values.audit.level`. */
export function valueNames({ spec }: Cluster): readonly string[] {
  const below = (tree: Tree | undefined, name: string): readonly string[] =>
    valuesBelow(tree, name).flatMap(([inner, value]) => [inner, ...below(value, inner)]);
  return below(at(spec, ['values']), 'values');
}

/** Where a name such as `values.level` is set, or could be set; undefined for other names. */
export function placeOfValue(scope: Scope | EarlyScope, name: string): Located | undefined {
  if (!name.startsWith('values.')) return undefined;
  const { path, origin } = findValue(scope, name) ?? locate(scope.cluster.spec, readName(name).keys);
  return { path, origin };
}
