import type { Cluster } from '../config/cluster.ts';
import { variablesIn } from '../config/profiles/uses.ts';
import { itemsOf, type Tree } from '../config/tree.ts';
import type { Workspace } from './load-cluster.ts';
import { templateFiles, templateFolders } from './template-files.ts';

const contains = (outer: string, inner: string): boolean => `${inner}.`.startsWith(`${outer}.`);

/**
 * Where a value is used.
 * @param name such as `values.audit.level`
 * @returns `lines`: `FILE:LINE` in templates; `fields`: those that the templates of profiles set with it
 */
export function usersOfValue(space: Workspace, cluster: Cluster, name: string) {
  const isUse = (variable: string) => contains(variable, name) || contains(name, variable);

  const inFolders = templateFolders(space, cluster.layers).flatMap((folder) => templateFiles(space, folder));
  // a later template replaces an earlier one with the same name
  const effective = [...new Map(inFolders.map((file) => [file.name, file])).values()];
  const templates = [
    ...cluster.layers.flatMap(({ template }) => template ?? []),
    ...cluster.sourceTemplates.map(({ template }) => template).filter(({ isFilled }) => isFilled),
    ...effective.map(({ file, read }) => ({ file, text: read() })),
  ];
  const lines = templates.flatMap(({ file, text }) =>
    text.split('\n').flatMap((line, i) => (variablesIn(line).some(isUse) ? `${file}:${i + 1}` : [])),
  );

  const fieldsIn = (tree: Tree): readonly string[] => {
    if (tree.kind !== 'scalar') return itemsOf(tree).flatMap(fieldsIn);
    const uses = tree.origin.kind === 'profile' ? (tree.origin.uses ?? []) : [];
    return uses.some(({ path }) => isUse(path.replace(/^spec\./, ''))) ? [tree.path.replace(/\[\d+\].*/, '')] : [];
  };
  return { lines: [...new Set(lines)], fields: [...new Set(fieldsIn(cluster.spec))] };
}
