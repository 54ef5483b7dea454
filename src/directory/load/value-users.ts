import type { Cluster } from '../../config/cluster.ts';
import { variablesIn } from '../../config/profiles/uses.ts';
import { asList, at, entriesOf, itemsOf, type Tree } from '../../config/tree.ts';
import type { RenderContext } from '../../render/context.ts';
import { type Diagnostic, warningAt } from '../../util/errors.ts';
import type { Workspace } from '../workspace.ts';
import { templateFiles, templateFolders } from './template-files.ts';

/** Finds the templates that use an entry of `values`, to explain that value and to warn about overrides without effect. */

const contains = (outer: string, inner: string): boolean => `${inner}.`.startsWith(`${outer}.`);

/**
 * Where a value is used.
 * @param name such as `values.audit.level`
 * @returns `lines`: `FILE:LINE` in templates; `fields`: those that the templates of profiles set with it
 */
export function usersOfValue(workspace: Workspace, cluster: Cluster, name: string) {
  const isUse = (variable: string) => contains(variable, name) || contains(name, variable);

  const inFolders = templateFolders(workspace, cluster.layers).flatMap((folder) => templateFiles(workspace, folder));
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

/**
 * Warns about values of nodes and groups that only `cluster.yaml.hbs` uses: it is filled once for the cluster.
 * @param inProfiles the variables in the `cluster.yaml.hbs` of all profiles
 */
export function overridesWithoutEffect(
  { spec }: Cluster,
  inProfiles: readonly string[],
  { sourceNames = [], templates }: RenderContext,
): readonly Diagnostic[] {
  if (!inProfiles.length) return [];

  const inOthers = [...sourceNames, ...[...templates.values()].flatMap(({ names = [] }) => names)];
  const check = (tree: Tree | undefined, name: string): readonly Diagnostic[] => {
    if (tree?.kind === 'map') return entriesOf(tree).flatMap(([key, value]) => check(value, `${name}.${key}`));

    const isUse = (variable: string) => contains(variable, name) || contains(name, variable);
    if (!tree || !inProfiles.some(isUse) || inOthers.some(isUse)) return [];
    const message = 'has no effect, because cluster.yaml.hbs is filled once, with spec.values';
    return [warningAt(tree, message, `set spec.${name}, or override the field that it goes into`)];
  };

  const groups = entriesOf(at(spec, ['nodeGroups'])).map(([, group]) => group);
  return [...groups, ...asList(at(spec, ['nodes']))].flatMap((owner) => check(at(owner, ['values']), 'values'));
}
