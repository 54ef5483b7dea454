import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { at, child, entriesOf, isNull, locate, mergeTrees, type Tree } from '../../config/tree.ts';
import type { Located } from '../../util/errors.ts';
import { SpelledNumber } from './helpers.ts';

/** What a template is filled for. API objects and kubeconfigs belong to no node. */
export interface Scope {
  readonly cluster: Cluster;
  readonly node?: ClusterNode;
}

const OF_CLUSTER = {
  kubernetesVersion: ({ version }: Cluster) => version.text,
  // during an upgrade, the API servers only offer the APIs of the previous minor version
  emulatedVersion: ({ version, upgradedFrom }: Cluster) => `1.${(upgradedFrom ?? version).minor}`,
  imageRepository: (cluster: Cluster) => cluster.imageRepository,
  clusterName: (cluster: Cluster) => cluster.name,
};

const OF_NODE = {
  nodeName: (node: ClusterNode) => node.name,
  nodeAddress: (node: ClusterNode) => node.addresses[0],
  isControlPlane: (node: ClusterNode) => node.role === 'control-plane',
};

/** The template variables that exist only in the files of a node. */
export const NODE_NAMES: readonly string[] = Object.keys(OF_NODE);

/** The names that every template of the user can use besides `values`, with their values. */
export function sharedNames({ cluster, node }: Scope): object {
  return Object.fromEntries([
    ...Object.entries(OF_CLUSTER).map(([name, valueFor]) => [name, valueFor(cluster)]),
    ...(node ? Object.entries(OF_NODE).map(([name, valueFor]) => [name, valueFor(node)]) : []),
  ]);
}

export const isForNodes = (template: string): boolean => !/^(?:cluster\/|kubeconfig)/.test(template);

/** The names of {@link sharedNames} for this template. */
export const sharedNamesOf = (template: string): readonly string[] => [
  ...Object.keys(OF_CLUSTER),
  ...(isForNodes(template) ? NODE_NAMES : []),
];

/** Finds a name such as `values.audit.level`. Only this value is merged, because there can be thousands of values and nodes. */
function findValue({ cluster, node }: Scope, name: string): Tree | undefined {
  const [first, ...keys] = name.split('.');
  if (first !== 'values') return undefined;

  let layers = [at(cluster.spec, ['values']) ?? [], node?.values ?? []].flat();
  for (const key of keys) {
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
export function valuesOf(scope: Scope, names: readonly string[]): Readonly<Record<string, unknown>> {
  const values: Record<string, unknown> = {};
  for (const name of names) {
    const tree = findValue(scope, name);
    if (tree && !isNull(tree)) values[name] = toValue(tree);
  }
  return values;
}

/** The values in a map, by their names in templates. Keys with dots, such as those of labels, are only inserted with their map. */
export const valuesBelow = (tree: Tree | undefined, name: string): readonly (readonly [string, Tree])[] =>
  entriesOf(tree)
    .filter(([, value]) => !isNull(value))
    .map(([key, value]) => [key.includes('.') ? `${name}[${JSON.stringify(key)}]` : `${name}.${key}`, value]);

/** The names of all of `spec.values`: `values.audit`, `values.audit.level`. */
export function valueNames({ spec }: Cluster): readonly string[] {
  const below = (tree: Tree | undefined, name: string): readonly string[] =>
    valuesBelow(tree, name).flatMap(([inner, value]) => [inner, ...below(value, inner)]);
  return below(at(spec, ['values']), 'values');
}

/** Where a name such as `values.level` is set, or could be set; undefined for other names. */
export function placeOfValue(scope: Scope, name: string): Located | undefined {
  if (!name.startsWith('values.')) return undefined;
  const { path, origin } = findValue(scope, name) ?? locate(scope.cluster.spec, name.split('.'));
  return { path, origin };
}
