import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { at, entriesOf, isNull, locate, type Tree, toJson } from '../../config/tree.ts';
import type { Located } from '../../util/errors.ts';

/** What a template is filled for. API objects and kubeconfigs belong to no node. */
export interface Scope {
  readonly cluster: Cluster;
  readonly node?: ClusterNode;
}

const OF_NODE = {
  nodeName: (node: ClusterNode) => node.name,
  nodeAddress: (node: ClusterNode) => node.addresses[0],
  isControlPlane: (node: ClusterNode) => node.role === 'control-plane',
};

/** The names that every template of the user can use, with their values. */
export function sharedNames({ cluster, node }: Scope): object {
  return {
    clusterName: cluster.name,
    ...(node && Object.fromEntries(Object.entries(OF_NODE).map(([name, valueFor]) => [name, valueFor(node)]))),
    // Handlebars cannot compare maps that have no prototype
    ...Object.fromEntries([...namedValues(cluster)].map(([name, tree]) => [name, structuredClone(toJson(tree))])),
  };
}

/** The names of {@link sharedNames} for this template, except for those of `spec.values`. */
export const sharedNamesOf = (template: string): readonly string[] => [
  'clusterName',
  ...(/^(?:cluster\/|kubeconfig)/.test(template) ? [] : Object.keys(OF_NODE)),
];

/** `spec.values` by their names in templates: `values.audit`, `values.audit.level`. An empty value counts as missing. */
export function namedValues({ spec }: Cluster): ReadonlyMap<string, Tree> {
  const below = (tree: Tree | undefined, name: string): readonly (readonly [string, Tree])[] =>
    entriesOf(tree).flatMap(([key, value]) => {
      // keys with dots, such as those of labels, are only inserted with their map
      const child = key.includes('.') ? `${name}[${JSON.stringify(key)}]` : `${name}.${key}`;
      return isNull(value) ? [] : [[child, value] as const, ...below(value, child)];
    });
  return new Map(below(at(spec, ['values']), 'values'));
}

/** Where a name such as `values.level` is set, or could be set; undefined for other names. */
export const placeOfValue = ({ spec }: Cluster, name: string): Located | undefined =>
  name.startsWith('values.') ? locate(spec, name.split('.')) : undefined;
