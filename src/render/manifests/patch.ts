import fastJsonPatch from 'fast-json-patch';
import type { Patch, PatchTarget } from '../../config/cluster.ts';
import type { Segment } from '../../config/tree.ts';
import { type Diagnostic, errorAt, type Located } from '../../util/errors.ts';
import { below, isList, isMap, type Json, type JsonMap, mapOf, sameJson, textAt } from '../../util/json.ts';

/** Applies `spec.patches` to the control-plane manifests and to the kubelet's configuration. */

interface Patched {
  readonly data: JsonMap;
  /** The patches that were applied, in order. */
  readonly applied: readonly Patch[];
  readonly diagnostics: readonly Diagnostic[];
}

/** Applies the patches for `target` to `data`, one after another; patches that fail are skipped and reported. */
export function applyPatches(data: JsonMap, target: PatchTarget, patches: readonly Patch[]): Patched {
  const applied: Patch[] = [];
  const diagnostics: Diagnostic[] = [];
  let patched = data;
  // the maps that earlier merge patches have copied; later patches change them in place, which is faster for thousands of patches
  const copiedMaps = new Set<Json>();

  for (const patch of patches.filter((p) => p.target === target)) {
    try {
      const next =
        patch.type === 'json' ? jsonPatch(patched, patch.patch) : mergePatch(patched, patch.patch, copiedMaps);
      if (!isMap(next)) {
        diagnostics.push(errorAt(patch.at, `changes ${target} to something other than a map`));
        continue;
      }
      patched = next;
      applied.push(patch);
    } catch (error) {
      if (!(error instanceof JsonPatchError)) throw error;
      const place = patch.placeOf?.([error.operation - 1]) ?? patch.at;
      diagnostics.push(errorAt(place, `operation ${error.operation} on ${target}: ${error.message}`));
    }
  }

  return { data: patched, applied, diagnostics };
}

/** A problem that may belong to one field of a patched document. */
export interface FieldDiagnostic extends Diagnostic {
  readonly field?: readonly Segment[];
}

/** The place in a patch template that sets this field of its target; otherwise the place of the patch. */
export function placeInPatch({ patch, placeOf, at }: Patch, field: readonly Segment[] | undefined): Located {
  if (!placeOf || !field) return at;
  if (!isList(patch)) return placeOf(field);

  // A list is a JSON patch. For each operation whose pointer leads to the field or to one of its parents, this is the path at
  // which the patch would contain the field. The step `-` means the end of a list, so it matches any index.
  const paths = patch.flatMap((operation, index) => {
    const steps = textAt(operation, 'path').split('/').slice(1).map(fastJsonPatch.unescapePathComponent);
    const matches = steps.every((step, i) => step === '-' || step === String(field[i]));
    return matches ? [[index, 'value', ...field.slice(steps.length)]] : [];
  });
  // the last operation that really contains the field; otherwise the last one that could have changed it
  const path = paths.findLast((each) => below(patch, ...each) !== undefined) ?? paths.at(-1);
  return path ? placeOf(path) : at;
}

export class JsonPatchError extends Error {
  /** The number of the operation that failed, from 1. */
  operation = 1;
}

/**
 * Applies a JSON patch (RFC 6902) to a copy of `document`. The library makes the changes, but each operation is checked here first: the
 * library accepts invalid indexes and escapes, and its errors do not say which part of a path is wrong.
 * @throws JsonPatchError for the first operation that fails
 */
export function jsonPatch(document: Json, patch: Json): Json {
  if (!isList(patch)) throw new JsonPatchError('a JSON patch is a list of operations');

  let patched = bareCopy(document);
  for (const [i, operation] of patch.entries()) {
    try {
      patched = apply(patched, operation);
    } catch (error) {
      if (error instanceof JsonPatchError) error.operation = i + 1;
      throw error;
    }
  }
  return structuredClone(patched);
}

/** A copy whose maps have no prototype, so that `__proto__` is an ordinary key. The library's copies fail for long integers. */
function bareCopy(value: Json): Json {
  if (isList(value)) return value.map(bareCopy);
  if (!isMap(value)) return value;
  return Object.setPrototypeOf(mapOf(Object.entries(value).map(([key, item]) => [key, bareCopy(item)])), null);
}

function change(document: Json, op: 'add' | 'remove' | 'replace', { path }: Target, value: Json = null): Json {
  if (op === 'remove' && !path) throw new JsonPatchError('the entire document cannot be removed');
  // the three booleans: skip the library's validation, change the document in place, do not ban `__proto__`
  return fastJsonPatch.applyOperation(document, { op, path, value: bareCopy(value) }, false, true, false).newDocument;
}

const OPERATIONS: Readonly<Record<string, (document: Json, operation: JsonMap) => Json>> = {
  add: (document, operation) => change(document, 'add', locate(document, operation), operand(operation)),
  remove: (document, operation) => change(document, 'remove', locateExisting(document, operation)),
  replace: (document, operation) =>
    change(document, 'replace', locateExisting(document, operation), operand(operation)),
  move(document, operation) {
    if (`${operation['path']}`.startsWith(`${operation['from']}/`))
      throw new JsonPatchError('"from" cannot be moved into itself');
    const from = locateExisting(document, operation, 'from');
    const rest = change(document, 'remove', from);
    return change(rest, 'add', locate(rest, operation), from.value);
  },
  copy: (document, operation) =>
    change(document, 'add', locate(document, operation), locateExisting(document, operation, 'from').value),
  test(document, operation) {
    const { path, value } = locateExisting(document, operation);
    if (sameJson(value, operand(operation))) return document;
    throw new JsonPatchError(`the value at ${path || 'the root'} is different`);
  },
};

function apply(document: Json, operation: Json): Json {
  if (!isMap(operation)) throw new JsonPatchError('an operation is a map with "op" and "path"');
  const { op = null } = operation;
  // called only to reject an invalid path first
  readPointer(operation, 'path');

  const run = typeof op === 'string' && Object.hasOwn(OPERATIONS, op) ? OPERATIONS[op] : undefined;
  if (run) return run(document, operation);

  const known = Object.keys(OPERATIONS).join(', ');
  throw new JsonPatchError(`${JSON.stringify(op)} is not an operation; the operations are ${known}`);
}

function operand({ value }: JsonMap): Json {
  if (value === undefined) throw new JsonPatchError('"value" is missing');
  return value;
}

/** The steps of a pointer (RFC 6901), with their escapes. */
function readPointer(operation: JsonMap, key: 'path' | 'from'): readonly string[] {
  const text = operation[key];
  if (typeof text !== 'string') throw new JsonPatchError(`"${key}" is missing`);
  if (text !== '' && !text.startsWith('/')) throw new JsonPatchError(`"${key}" must begin with "/"`);
  if (/~(?![01])/.test(text)) throw new JsonPatchError(`"${key}" contains a "~" that is not part of "~0" or "~1"`);
  return text.split('/').slice(1);
}

/** A pointer, and the value there if it exists. */
interface Target {
  readonly path: string;
  readonly value: Json | undefined;
}

/** Follows a pointer whose last step does not need to exist. */
function locate(document: Json, operation: JsonMap, key: 'path' | 'from' = 'path'): Target {
  return readPointer(operation, key).reduce<Target>(stepInto, { path: '', value: document });
}

/** Follows a pointer to an existing value. */
const locateExisting = (...args: Parameters<typeof locate>): Target => requireValue(locate(...args));

function requireValue(target: Target): Target {
  if (target.value === undefined) throw new JsonPatchError(`nothing exists at ${target.path}`);
  return target;
}

function stepInto(outer: Target, escaped: string): Target {
  const { value: parent } = requireValue(outer);
  const path = `${outer.path}/${escaped}`;
  const step = fastJsonPatch.unescapePathComponent(escaped);
  if (isMap(parent)) return { path, value: below(parent, step) };
  if (!isList(parent)) throw new JsonPatchError(`${outer.path || 'the root'} is not a map or a list`);

  if (!/^(?:-|0|[1-9]\d*)$/.test(step))
    throw new JsonPatchError(`${JSON.stringify(step)} in ${path} is not an index into a list`);
  if (Number(step) > parent.length)
    throw new JsonPatchError(`nothing exists at ${path}: the list has ${parent.length} items`);
  return { path, value: parent[Number(step)] };
}

const NORMAL_PROPERTY: PropertyDescriptor = { enumerable: true, configurable: true, writable: true };

/**
 * Applies a JSON merge patch to `target` (RFC 7386 section 2): maps are merged, null removes, everything else replaces.
 * @param own maps that earlier calls have already copied, so they may be changed in place. This call adds its own copies.
 */
export function mergePatch(target: Json | undefined, patch: Json, own = new Set<Json>()): Json {
  if (!isMap(patch)) return patch;

  const base = isMap(target) ? target : {};
  const merged: Record<string, Json> = own.has(base) ? base : mapOf(Object.entries(base));
  own.add(merged);

  for (const [key, value] of Object.entries(patch)) {
    if (value === null) delete merged[key];
    else {
      const before = Object.hasOwn(merged, key) ? merged[key] : undefined;
      // unlike an assignment, this also works for the key __proto__
      Object.defineProperty(merged, key, { ...NORMAL_PROPERTY, value: mergePatch(before, value, own) });
    }
  }
  return merged;
}
