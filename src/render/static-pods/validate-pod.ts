import { asList, itemsOf, type Tree } from '../../config/tree.ts';
import type { PodField } from '../../kubernetes/api/pod-fields.ts';
import { errorFrom, prefixed } from '../../kubernetes/problem.ts';
import type { Diagnostic } from '../../util/errors.ts';
import { quote } from '../../util/text.ts';
import { eachField } from './field-problems.ts';
import { duplicates, keysIn, locateKey } from './parts.ts';
import { OBJECT_RULES } from './rules/objects.ts';
import { KEY_RULES, UNIQUE_FIELDS, VALUE_RULES } from './rules/values.ts';

/**
 * Checks the values of a pod like the kubelet, which ignores a pod with any of these errors. Unknown fields and wrong types are reported
 * when the manifest is read.
 * @param minor the minor version of the kubelet
 */
export function validatePod(pod: Tree, minor: number): readonly Diagnostic[] {
  const diagnostics: Diagnostic[] = [];
  eachField(pod, 'Pod', (value, field, type) => {
    const objectRule = OBJECT_RULES[field.type.replace(/^\[\]/, '')];
    const objects = (value.kind === 'list' ? value.items : [value]).filter(({ kind }) => kind === 'map');
    const ofObjects = objectRule ? objects.flatMap((object) => objectRule(object, { pod, minor })) : [];

    const id = `${type}.${field.name}`;
    const found = [...checkValues(id, value, field, minor), ...checkEntries(id, value, minor), ...ofObjects];
    for (const diagnostic of found) diagnostics.push(diagnostic);
  });
  return diagnostics;
}

/** @param id type and field, such as `Container.name` */
function checkValues(id: string, tree: Tree, { type }: PodField, minor: number): readonly Diagnostic[] {
  const rule = VALUE_RULES[id];
  if (!rule) return [];

  return (tree.kind === 'scalar' ? [tree] : itemsOf(tree)).flatMap((item) => {
    const value = item.kind === 'scalar' ? item.value : undefined;
    // an empty string counts as not set
    if ((typeof value !== 'string' && typeof value !== 'number') || (value === '' && type === 'string')) return [];

    const problem = rule(value, minor);
    return problem ? errorFrom(item, prefixed(typeof value === 'string' ? quote(value) : String(value), problem)) : [];
  });
}

/** Checks the keys of a map, and that the items of a list differ. */
function checkEntries(id: string, tree: Tree, minor: number): readonly Diagnostic[] {
  const uniqueField = UNIQUE_FIELDS[id];
  if (uniqueField) return duplicates(asList(tree), uniqueField, (value) => `${value} is listed twice`);

  const rule = KEY_RULES[id];
  if (!rule) return [];
  return keysIn(tree).flatMap((key) => {
    const problem = rule(key, minor);
    return problem ? errorFrom(locateKey(tree, key), prefixed(quote(key), problem)) : [];
  });
}
