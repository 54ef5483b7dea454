import { existsSync } from 'node:fs';
import type { Cluster } from '../../config/cluster.ts';
import { CLUSTER_SCHEMA, resolveReference, type SchemaNode } from '../../config/schema/schema.ts';
import { childPath, entriesOf, type Tree } from '../../config/tree.ts';
import { type ClusterOptions, load } from '../../directory/load/load-cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { loadCatalogue } from '../../kubernetes/catalogue.ts';
import { COMPONENTS } from '../../kubernetes/component.ts';
import { DEFAULT_VERSION, parseVersion } from '../../kubernetes/versions/version.ts';
import { BLOCK_OF } from '../../render/layout.ts';

/** The search of `explain WORD`. */

/** `set`: the merged cluster file has a value at this path. */
export type Match = { readonly path: string; readonly set: boolean };

/** The fields, values and flags whose names contain a word, then the fields whose descriptions do. Works without a cluster file. */
export async function search(workspace: Workspace, options: ClusterOptions, given: string): Promise<readonly Match[]> {
  const word = given.toLowerCase().replace(/^-+/, '');
  const cluster = existsSync(workspace.clusterFile) ? load(workspace, options).cluster : undefined;
  const set = new Set(cluster ? pathsIn(cluster.spec) : []);
  const fields = fieldsOf(CLUSTER_SCHEMA as SchemaNode, '');

  const nameHasWord = (path: string) =>
    path
      .slice(path.lastIndexOf('.') + 1)
      .toLowerCase()
      .includes(word);
  const descriptionHasWord = (description: string) =>
    description
      .toLowerCase()
      .split(/[^a-z\d-]+/)
      .includes(word);
  const paths = [
    ...[...set, ...fields.map(({ path }) => path), ...(await flagPaths(cluster))].filter(nameHasWord),
    ...fields.filter(({ description }) => descriptionHasWord(description)).map(({ path }) => path),
  ];
  return [...new Set(paths)].map((path) => ({ path, set: set.has(path) }));
}

/** The paths of all values in the tree, without the items of lists. */
const pathsIn = (tree: Tree): readonly string[] =>
  entriesOf(tree).flatMap(([, value]) => [value.path, ...pathsIn(value)]);

function fieldsOf(schema: SchemaNode, parent: string): readonly { path: string; description: string }[] {
  const { properties = {}, items } = resolveReference(schema);
  // a node repeats many fields of the cluster, so only its own level is searched
  const isBelowNode = parent.startsWith('spec.nodes[0].');
  if (isBelowNode) return [];
  if (items) return fieldsOf(items, childPath(parent, 0));

  return Object.entries(properties).flatMap(([name, field]) => {
    const path = childPath(parent, name);
    const own = path.startsWith('spec.') ? [{ path, description: resolveReference(field).description ?? '' }] : [];
    return [...own, ...fieldsOf(field, path)];
  });
}

async function flagPaths(cluster: Cluster | undefined): Promise<readonly string[]> {
  const version = cluster?.version ?? parseVersion(DEFAULT_VERSION);
  if ('error' in version) return [];

  const catalogue = await loadCatalogue(version.minor);
  return COMPONENTS.flatMap((component) => {
    const block = component === 'etcd' ? 'etcd.local' : BLOCK_OF[component];
    return catalogue.flags(component).map(({ name }) => `spec.${block}.extraArgs.${name}`);
  });
}
