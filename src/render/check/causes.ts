import type { Cluster, Patch } from '../../config/cluster.ts';
import { maskedJson } from '../../config/edit/masked.ts';
import { parsePath } from '../../config/merge/set-option.ts';
import { itemsOf, type Tree } from '../../config/tree.ts';
import { type Diagnostic, errorAt } from '../../util/errors.ts';
import { below, isList, isMap, type Json, listAt, textAt } from '../../util/json.ts';
import { flowValue } from '../../util/yaml-emit.ts';
import type { NodeInput } from '../context.ts';
import type { PatchedPod } from '../manifests/draft-pods.ts';
import { placeOfField } from '../template/fill.ts';
import { type Template, templatePlace } from '../template/template.ts';
import type { SettingPlace } from './place.ts';

/** Reports the cause of a problem instead of its consequences: a template of the user, or a patch that replaces a list. */

/**
 * Checks report a wrong value at the field of the cluster file that could set it. If the user has not set that field, one of
 * the user's templates may be the cause. To find out, this repeats the checks with the built-in template instead. If the
 * problem disappears, its report is moved to the user's template.
 * @param check returns the problems of the node with other templates
 */
export function blameTemplates(
  input: NodeInput,
  diagnostics: readonly Diagnostic[],
  check: (input: NodeInput) => readonly Diagnostic[],
): readonly Diagnostic[] {
  if (!diagnostics.length) return diagnostics;

  const isAtUnsetField = ({ at }: Diagnostic) =>
    at?.path.startsWith('spec') && !fieldsSetByUser(input.cluster).has(at.path);
  const keyOfProblem = ({ at, message }: Diagnostic) => `${at?.path} ${message}`;

  let found = diagnostics;
  for (const template of input.templates.values()) {
    if (template.builtin || !found.some(isAtUnsetField)) continue;

    const templates = new Map(input.templates).set(template.name, originalOf(template));
    const withOriginal = new Set(check({ ...input, templates }).map(keyOfProblem));
    const isCausedByTemplate = (each: Diagnostic) => isAtUnsetField(each) && !withOriginal.has(keyOfProblem(each));
    found = found.map((each) => (isCausedByTemplate(each) ? inTemplate(each, template) : each));
  }
  return found;
}

/** Returns `causes`, and those of `others` that have no cause at the same place. A warning never hides an error. */
export function withoutConsequences(
  causes: readonly Diagnostic[],
  others: readonly Diagnostic[],
): readonly Diagnostic[] {
  const isExplained = ({ at, severity }: Diagnostic) =>
    causes.some((cause) => cause.at === at && (cause.severity === 'error' || severity === 'warning'));
  return [...causes, ...others.filter((other) => !isExplained(other))];
}

const originalOf = (template: Template): Template => (template.replaces ? originalOf(template.replaces) : template);

const userFieldsCache = new WeakMap<Cluster, ReadonlySet<string>>();

/** The paths of the fields that the user has set. The version is left out, because checks use it if they find no better place. */
function fieldsSetByUser(cluster: Cluster): ReadonlySet<string> {
  const paths = (tree: Tree): readonly string[] => [
    ...(tree.origin.kind === 'default' || tree.path === 'spec.kubernetesVersion' ? [] : [tree.path]),
    ...itemsOf(tree).flatMap(paths),
  ];

  const fields = userFieldsCache.get(cluster) ?? new Set(paths(cluster.spec));
  userFieldsCache.set(cluster, fields);
  return fields;
}

/** Moves a diagnostic into the template: to its field, or otherwise to the first line with its volume or flag. */
function inTemplate(diagnostic: Diagnostic, template: Template): Diagnostic {
  const { file, text = '' } = template;
  const place: SettingPlace | undefined = diagnostic.at;
  const path = place?.path ?? '';

  const [, field] = /\.config\.(.+)$/.exec(path) ?? [];
  if (field)
    return { ...diagnostic, message: `${field}: ${diagnostic.message}`, at: placeOfField(template, parsePath(field)) };

  const [resources] = /resources\..+$/.exec(path) ?? [];
  if (resources) return { ...diagnostic, at: placeOfField(template, parsePath(`spec.containers[0].${resources}`)) };

  const searchText = place?.searchText;
  const index = searchText ? text.split('\n').findIndex((line) => line.includes(searchText)) : 0;
  return { ...diagnostic, at: templatePlace(file, Math.max(index, 0) + 1, 1) };
}

/**
 * kubeadm merges the lists of a pod by the names of their items; a JSON merge patch replaces them. For a patch that was written
 * for kubeadm, reports this cause instead of the errors that follow from it.
 */
export function explainListPatches(
  { node }: NodeInput,
  pods: readonly PatchedPod[],
  diagnostics: readonly Diagnostic[],
): readonly Diagnostic[] {
  if (!diagnostics.some(({ severity }) => severity === 'error')) return diagnostics;

  const causes = new Map<Patch['at'] | undefined, Diagnostic>();
  // an error in a patch template is located in the template's file, so it is mapped back to the patch
  const patchPlaceByFile = new Map(node.patches.map(({ template, at }) => [template?.file, at]));
  const patchPlaceOf = ({ at }: Diagnostic) => {
    if (at?.origin.kind !== 'file') return at;
    return patchPlaceByFile.get(at.origin.place.file) ?? at;
  };
  const placesWithErrors = new Set(diagnostics.filter(({ severity }) => severity === 'error').map(patchPlaceOf));

  for (const { at, type, target, patch } of node.patches) {
    const pod = pods.find(({ component }) => component === target)?.unpatched;
    if (!pod || type === 'json' || !placesWithErrors.has(at)) continue;

    const list = ['containers', 'volumes'].find((name) =>
      isPartial(below(patch, 'spec', name), listAt(pod, 'spec', name)),
    );
    if (!list) continue;

    const message = `replaces the entire list spec.${list} of ${target}: unlike kubeadm's strategic merge patch, a merge patch does not merge lists`;
    const hint = `write it with \`type: json\` and \`patch: [${operations(pod, patch, '').join(', ')}]\``;
    causes.set(at, errorAt(at, message, hint));
  }

  return [...diagnostics.filter((each) => !causes.has(patchPlaceOf(each))), ...causes.values()];
}

/** Whether a list omits an existing item, or the image or command of one. */
const isPartial = (list: Json | undefined, existing: readonly Json[]): boolean =>
  isList(list) &&
  existing.some((item) => {
    const same = list.find((each) => keyOf(each) === keyOf(item));
    return !same || ['image', 'command'].some((field) => below(item, field) && !below(same, field));
  });

/** The `patchMergeKey` of a list item (k8s.io/api/core/v1); '' if its list is replaced. */
const keyOf = (item: Json): string => textAt(item, 'mountPath') || textAt(item, 'name');

/** The operations of a JSON patch that do the same as this strategic merge patch. */
function operations(old: Json | undefined, patch: Json, path: string): readonly string[] {
  if (isMap(old) && isMap(patch)) {
    if (patch['$patch'] === 'delete') return [`{op: remove, path: ${path}}`];
    return Object.entries(patch)
      .filter(([key, value]) => !key.startsWith('$') && below(old, key) !== value)
      .flatMap(([key, value]) => operations(below(old, key), value, `${path}/${escapePointer(key)}`));
  }

  if (isList(old) && isList(patch) && patch.every(keyOf)) {
    return patch.flatMap((item) => {
      const index = old.findIndex((each) => keyOf(each) === keyOf(item));
      return operations(old[index], item, `${path}/${index < 0 ? '-' : index}`);
    });
  }

  if (patch === null) return old === undefined ? [] : [`{op: remove, path: ${path}}`];

  // environment variables can contain passwords
  const value = /\/env(?:\/|$)/.test(path) ? '…' : flowValue(maskedJson(patch));
  return [`{op: add, path: ${path}, value: ${value}}`];
}

/** RFC 6901, section 3. */
const escapePointer = (key: string): string => key.replaceAll('~', '~0').replaceAll('/', '~1');
