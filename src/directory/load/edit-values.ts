import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import type { ValuesSchema } from '../../config/profiles/values-schema.ts';
import { schemasOf } from '../../config/secrets.ts';
import { at, entriesOf, type MapTree, setAt, type Tree } from '../../config/tree.ts';

/** A hook with which `plan --base` replaces secret `values` by placeholders while a cluster is loaded. */

/** Gets each map of `values` after the schemas have checked it, and before any template is filled with it. */
export interface ValuesEditor {
  edit(values: Tree, schemas: readonly ValuesSchema[]): Tree;
  /** See {@link Cluster.originalValues}. */
  readonly originals?: ReadonlyMap<string, string>;
}

/** Edits the values of the cluster, its node groups and its nodes. */
export function withEditedValues(cluster: Cluster, editor: ValuesEditor | undefined): Cluster {
  if (!editor) return cluster;

  // the nodes of a group share its values
  const edited = new Map<Tree, Tree>();
  const edit = (values: Tree) =>
    edited.getOrInsertComputed(values, () => editor.edit(values, schemasOf(cluster.layers)));
  const editNode = (node: ClusterNode): ClusterNode => ({ ...node, values: node.values.map(edit) });

  let { spec } = cluster;
  const ofGroups = entriesOf(at(spec, ['nodeGroups'])).map(([name]) => ['nodeGroups', name, 'values']);
  for (const path of [['values'], ...ofGroups]) {
    const values = at(spec, path);
    if (values) spec = setAt(spec, path, edit(values)) as MapTree;
  }

  return {
    ...cluster,
    spec,
    controlPlaneNodes: cluster.controlPlaneNodes.map(editNode),
    workers: cluster.workers.map(editNode),
    originalValues: editor.originals,
  };
}
