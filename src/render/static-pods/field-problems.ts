import { isEnvValue, show } from '../../config/edit/masked.ts';
import { wordAsText } from '../../config/read/read-yaml.ts';
import { childPath, isNull, itemsOf, type MapTree, mapValues, type ScalarTree, type Tree } from '../../config/tree.ts';
import { fieldsOf, type PodField } from '../../kubernetes/api/pod-fields.ts';
import { isOnlyUnit, isQuantity } from '../../kubernetes/values/quantity.ts';
import { type Diagnostic, errorAt } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';

/** Compares the fields of a pod manifest with the Pod schema of Kubernetes. `validate-pod.ts` checks their values. */

/** Types whose fields are often set on the wrong level, and where they belong. */
const HOMES: Readonly<Record<string, string>> = {
  ObjectMeta: 'metadata',
  PodSpec: 'the spec of the pod',
  Container: 'a container',
  ContainerPort: 'a port of a container',
  PodSecurityContext: 'the securityContext of the pod',
  SecurityContext: 'the securityContext of a container',
};

/** `T` for the type of a list, `[]T`, or of a map, `{}T`. */
const itemTypeOf = (type: string): string | undefined => /^(?:\[\]|\{\})(.*)/.exec(type)?.[1];

/** Calls `visit` for every known field of the document. */
export function eachField(
  tree: Tree,
  type: string,
  visit: (value: Tree, field: PodField, type: string, parent: Tree) => void,
): void {
  const itemType = itemTypeOf(type);
  if (itemType !== undefined) {
    for (const item of itemsOf(tree)) eachField(item, itemType, visit);
    return;
  }

  if (tree.kind !== 'map') return;
  for (const [name, value] of tree.entries) {
    const field = fieldsOf(type).get(name);
    if (!field) continue;
    visit(value, field, type, tree);
    eachField(value, field.type, visit);
  }
}

/** Reads words such as `on` and `no` as strings, not as booleans, in fields that take a string. The rendered manifest quotes them. */
export function withTexts(tree: Tree, type: string): Tree {
  if (tree.kind === 'scalar') {
    const isText = type === 'string' || (type === 'int-or-string' && typeof tree.value === 'boolean');
    return isText ? wordAsText(tree) : tree;
  }

  const itemType = itemTypeOf(type);
  return mapValues(tree, (value, name) =>
    withTexts(value, itemType ?? fieldsOf(type).get(String(name))?.type ?? 'any'),
  );
}

/**
 * Errors in the structure of a document: unknown fields, which the kubelet silently drops, missing fields, and values of a wrong type,
 * for which it rejects the entire pod.
 * @param type an object such as `Pod`, one of `SCALARS`, a list `[]T`, a map `{}T`, an enumeration `=Always|Never`, or `any`
 */
export function fieldProblems(value: Tree, type: string): readonly Diagnostic[] {
  if (type === 'any') return infinities(value);
  if (type.startsWith('=') || SCALARS[type]) return scalarProblems(value, type);
  if (type.startsWith('[]') && value.kind !== 'list') return [wrongType(value, 'a list', 'begin each entry with "- "')];
  if (!type.startsWith('[]') && value.kind !== 'map') return [wrongType(value, 'a map')];

  const itemType = itemTypeOf(type);
  if (itemType !== undefined) return itemsOf(value).flatMap((item) => fieldProblems(item, itemType));
  return value.kind === 'map' ? objectProblems(value, type) : [];
}

/** Infinite numbers, which JSON cannot contain, in fields without a type. */
function infinities(value: Tree): readonly Diagnostic[] {
  if (value.kind !== 'scalar') return itemsOf(value).flatMap(infinities);
  if (typeof value.value !== 'number' || Number.isFinite(value.value)) return [];
  return [errorAt(value, `${show(value)} is not a valid JSON number`)];
}

function objectProblems(map: MapTree, type: string): readonly Diagnostic[] {
  const fields = fieldsOf(type);
  const diagnostics: Diagnostic[] = [];
  for (const [name, value] of map.entries) {
    const field = fields.get(name);
    // like in Kubernetes, a field without a value counts as missing
    if (!field) diagnostics.push(unknownField(map, name, type));
    else if (!isNull(value)) diagnostics.push(...fieldProblems(value, field.type));
    const needsText = field?.required && field.type === 'string';
    if (needsText && value.kind === 'scalar' && value.value === '')
      diagnostics.push(errorAt(value, 'must not be empty'));
  }

  for (const { name, required } of fields.values()) {
    const value = map.entries.get(name);
    if (!required || (value && !isNull(value))) continue;
    diagnostics.push(errorAt({ path: childPath(map.path, name), origin: value?.origin ?? map.origin }, 'is missing'));
  }
  return diagnostics;
}

function unknownField(map: MapTree, name: string, type: string): Diagnostic {
  const at = { path: childPath(map.path, name), origin: map.keys?.get(name) ?? map.origin };
  return errorAt(at, 'unknown field; the kubelet would silently ignore it', hintForUnknown(name, type));
}

const MOST_LISTED_FIELDS = 12;

function hintForUnknown(name: string, type: string): string | undefined {
  const home = Object.keys(HOMES).find((candidate) => candidate !== type && fieldsOf(candidate).has(name));
  if (home) return `it is a field of ${HOMES[home]}`;

  const known = [...fieldsOf(type).keys()];
  const allFields = known.length <= MOST_LISTED_FIELDS ? `fields here: ${known.join(', ')}` : undefined;
  return didYouMean(name, known) ?? allFields;
}

type Value = ScalarTree['value'];

const isInt32 = (value: Value) => Number.isSafeInteger(value) && Number(value) === (Number(value) | 0);
const isText = (value: Value) => typeof value === 'string';
/** Kubernetes ignores surrounding spaces, and reads a unit without a number as 0. */
const isPodQuantity = (value: Value) => isQuantity(String(value).trim()) || isOnlyUnit(String(value));
const TEXT = 'a text';
const BOOLEAN = 'true or false';
const INTEGER = 'a whole number';

/** What a message calls the type, and whether a value has it. */
const SCALARS: Readonly<Record<string, readonly [is: string, accepts: (value: Value) => boolean]>> = {
  string: [TEXT, isText],
  time: ['a time such as 2026-01-31T12:00:00Z', (value) => /^\d{4}-\d\d-\d\dT/.test(String(value))],
  boolean: [BOOLEAN, (value) => typeof value === 'boolean'],
  int32: [INTEGER, isInt32],
  int64: [INTEGER, Number.isSafeInteger],
  quantity: ['a quantity such as 500m or 64Mi', isPodQuantity],
  'int-or-string': ['a whole number or a text', (value) => isText(value) || isInt32(value)],
};

function scalarProblems(value: Tree, type: string): readonly Diagnostic[] {
  const [expected = TEXT, accepts] = SCALARS[type] ?? [];
  if (value.kind !== 'scalar') return [wrongType(value, expected)];
  if (accepts) return accepts(value.value) ? [] : [wrongType(value, expected)];

  // the type lists its values: `=Always|Never`
  const words = type.slice('='.length).split('|');
  if (words.includes(String(value.value))) return [];
  const message = `${show(value)} is not one of ${words.filter(Boolean).join(', ')}`;
  return [errorAt(value, message, didYouMean(value.source, words))];
}

function wrongType(value: Tree, expected: string, hint?: string): Diagnostic {
  if (isEnvValue(value) && value.kind === 'scalar' && value.value !== null)
    return errorAt(value, `must be ${expected}, not ${show(value)}`, 'write it in quotes');
  return errorAt(value, `must be ${expected}, not ${show(value)}`, hintFor(value, expected) ?? hint);
}

function hintFor(value: Tree, expected: string): string | undefined {
  if (value.kind !== 'scalar' || value.value === null) return undefined;
  if (expected === TEXT) return `write it in quotes: ${JSON.stringify(value.source)}`;
  if (expected === BOOLEAN && /^(?:y|yes|on|true)$/i.test(value.source)) return 'write true, without quotes';
  if (expected === BOOLEAN && /^(?:n|no|off|false)$/i.test(value.source)) return 'write false, without quotes';
  if (expected === INTEGER && /^\d+$/.test(value.source)) {
    return typeof value.value === 'string' ? 'write it without quotes' : 'it is too large';
  }
  return undefined;
}
