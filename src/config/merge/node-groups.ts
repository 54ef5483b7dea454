import { type Diagnostic, errorAt } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import { asList, asText, at, entriesOf, type MapTree, mapValues, mergeTrees, setAt, type Tree } from '../tree.ts';

/** The fields that a node inherits from its group, and can override. */
const INHERITED_FIELDS: ReadonlySet<unknown> = new Set(['labels', 'taints', 'kubelet']);

/** The entry in `spec.nodeGroups` of a node. */
export const groupOf = (spec: Tree, node: Tree): Tree | undefined =>
  at(spec, ['nodeGroups', asText(at(node, ['group'])) ?? '']);

/** Gives each node the labels, taints and kubelet settings of its group. */
export function withGroups(spec: MapTree): MapTree {
  const nodes = at(spec, ['nodes']);
  if (!nodes || !at(spec, ['nodeGroups'])) return spec;

  const merged = mapValues(nodes, (node) => {
    const group = groupOf(spec, node);
    if (!group) return node;

    const inherited = mapValues(group, (value, field) => (INHERITED_FIELDS.has(field) ? value : undefined));
    return mergeTrees(inherited, node);
  });
  return setAt(spec, ['nodes'], merged) as MapTree;
}

/** Reports nodes whose group does not exist, and files of a group that have their own `nodes` field. */
export function* checkGroups(spec: MapTree): Generator<Diagnostic> {
  const groups = entriesOf(at(spec, ['nodeGroups']));
  const names = groups.map(([name]) => name);
  for (const tree of asList(at(spec, ['nodes'])).flatMap((node) => at(node, ['group']) ?? [])) {
    const name = asText(tree);
    const hint = didYouMean(name ?? '', names) ?? 'add it to spec.nodeGroups';
    if (name && !names.includes(name)) yield errorAt(tree, `group ${JSON.stringify(name)} does not exist`, hint);
  }

  for (const file of groups.flatMap(([, group]) => asList(at(group, ['files'])))) {
    const nodes = at(file, ['nodes']);
    if (nodes)
      yield errorAt(nodes, 'all nodes of the group get its files', 'remove it, or move the file to spec.files');
  }
}
