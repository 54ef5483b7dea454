import type { Patch, PatchTarget } from '../config/cluster.ts';
import { type Diagnostic, errorAt } from '../util/errors.ts';
import { below, isList, isMap, type Json, type JsonMap, mapOf, sameJson } from '../util/json.ts';

interface Patched {
  readonly data: JsonMap;
  /** The patches that were applied, in order. */
  readonly applied: readonly Patch[];
  readonly faults: readonly Diagnostic[];
}

/** Applies the patches for `target` to `data`, one after another; patches that fail are skipped and reported. */
export function applyPatches(data: JsonMap, target: PatchTarget, patches: readonly Patch[]): Patched {
  const applied: Patch[] = [];
  const faults: Diagnostic[] = [];
  let patched = data;
  // maps that earlier merge patches have copied can be changed, which is faster with thousands of patches
  const own = new Set<Json>();
  for (const patch of patches.filter((p) => p.target === target)) {
    try {
      const next = patch.type === 'json' ? jsonPatch(patched, patch.patch) : mergePatch(patched, patch.patch, own);
      if (!isMap(next)) {
        faults.push(errorAt(patch.at, `changes ${target} to something other than a map`));
        continue;
      }
      patched = next;
      applied.push(patch);
    } catch (error) {
      if (!(error instanceof JsonPatchError)) throw error;
      faults.push(errorAt(patch.at, `operation ${error.operation} on ${target}: ${error.message}`));
    }
  }
  return { data: patched, applied, faults };
}

export class JsonPatchError extends Error {
  /** The number of the operation that failed, from 1. */
  operation = 1;
}

/**
 * Applies a JSON patch (RFC 6902) to a copy of `document`.
 * @throws JsonPatchError for the first operation that fails
 */
export function jsonPatch(document: Json, patch: Json): Json {
  if (!isList(patch)) throw new JsonPatchError('a JSON patch is a list of operations');
  // so that the document has a parent too
  const root = { document: structuredClone(document) };
  for (const [i, operation] of patch.entries()) {
    try {
      apply(root, operation);
    } catch (error) {
      if (error instanceof JsonPatchError) error.operation = i + 1;
      throw error;
    }
  }
  return root.document;
}

/** A value that exists or is to be added, and the map or list that contains it. */
interface Slot {
  readonly parent: Record<string, Json> | Json[];
  readonly key: string;
  readonly path: readonly string[];
}

type Locate = (key: 'path' | 'from') => Slot;

const OPERATIONS: Readonly<Record<string, (at: Locate, operation: JsonMap) => void>> = {
  add: (at, operation) => insert(at('path'), operand(operation)),
  remove: (at) => remove(at('path')),
  replace(at, operation) {
    read(at('path'));
    put(at('path'), operand(operation));
  },
  move(at) {
    const from = at('from');
    const value = read(from);
    remove(from);
    insert(at('path'), value);
  },
  copy: (at) => insert(at('path'), structuredClone(read(at('from')))),
  test(at, operation) {
    const slot = at('path');
    if (!sameJson(read(slot), operand(operation)))
      throw new JsonPatchError(`the value at ${show(slot.path)} is different`);
  },
};

function apply(root: { document: Json }, operation: Json): void {
  if (!isMap(operation)) throw new JsonPatchError('an operation is a map with "op" and "path"');
  const { op = null } = operation;
  readPointer(operation, 'path');
  const run = typeof op === 'string' && Object.hasOwn(OPERATIONS, op) ? OPERATIONS[op] : undefined;
  if (!run) {
    const known = Object.keys(OPERATIONS).join(', ');
    throw new JsonPatchError(`${JSON.stringify(op)} is not an operation; the operations are ${known}`);
  }
  if (op === 'move' && `${operation['path']}`.startsWith(`${operation['from']}/`))
    throw new JsonPatchError('"from" cannot be moved into itself');
  run((key) => slotAt(root, readPointer(operation, key)), operation);
}

function operand({ value }: JsonMap): Json {
  if (value === undefined) throw new JsonPatchError('"value" is missing');
  return structuredClone(value);
}

/** RFC 6901: `/a~1b/0` → `a/b`, `0`. */
function readPointer(operation: JsonMap, key: 'path' | 'from'): readonly string[] {
  const text = operation[key];
  if (typeof text !== 'string') throw new JsonPatchError(`"${key}" is missing`);
  if (text !== '' && !text.startsWith('/')) throw new JsonPatchError(`"${key}" must begin with "/"`);
  if (/~(?![01])/.test(text)) throw new JsonPatchError(`"${key}" contains a "~" that is not part of "~0" or "~1"`);
  const steps = text.split('/').slice(1);
  return steps.map((step) => step.replaceAll('~1', '/').replaceAll('~0', '~'));
}

const show = (path: readonly string[]) =>
  path.map((step) => `/${step.replaceAll('~', '~0').replaceAll('/', '~1')}`).join('') || 'the root';

function slotAt(root: { document: Json }, path: readonly string[]): Slot {
  return path.reduce<Slot>(
    (outer, step, i) => {
      const parent = read(outer);
      if (!isList(parent) && !isMap(parent)) throw new JsonPatchError(`${show(outer.path)} is not a map or a list`);
      const here = path.slice(0, i + 1);
      const key = isList(parent) && step === '-' ? String(parent.length) : step;
      if (isList(parent) && !/^(?:0|[1-9]\d*)$/.test(key))
        throw new JsonPatchError(`${JSON.stringify(step)} in ${show(here)} is not an index into a list`);
      if (isList(parent) && Number(key) > parent.length)
        throw new JsonPatchError(`nothing exists at ${show(here)}: the list has ${parent.length} items`);
      // the copy of the document can be changed
      return { parent: parent as Slot['parent'], key, path: here };
    },
    { parent: root, key: 'document', path: [] },
  );
}

function read({ parent, key, path }: Slot): Json {
  const value = below(parent, Array.isArray(parent) ? Number(key) : key);
  if (value === undefined) throw new JsonPatchError(`nothing exists at ${show(path)}`);
  return value;
}

function remove(slot: Slot): void {
  read(slot);
  if (!slot.path.length) throw new JsonPatchError('the entire document cannot be removed');
  if (Array.isArray(slot.parent)) slot.parent.splice(Number(slot.key), 1);
  else delete slot.parent[slot.key];
}

function insert(slot: Slot, value: Json): void {
  if (Array.isArray(slot.parent)) slot.parent.splice(Number(slot.key), 0, value);
  else put(slot, value);
}

/** Unlike an assignment, this also works for the key __proto__. */
function put({ parent, key }: Pick<Slot, 'parent' | 'key'>, value: Json): void {
  Object.defineProperty(parent, key, { value, enumerable: true, configurable: true, writable: true });
}

/**
 * Applies a JSON merge patch to `target` (RFC 7386 section 2): maps are merged, null removes, everything else replaces.
 * @param own maps that may be changed instead of copied; new ones are added
 */
export function mergePatch(target: Json | undefined, patch: Json, own = new Set<Json>()): Json {
  if (!isMap(patch)) return patch;
  const merged: Record<string, Json> =
    isMap(target) && own.has(target) ? target : mapOf(isMap(target) ? Object.entries(target) : []);
  own.add(merged);
  for (const [key, value] of Object.entries(patch)) {
    if (value === null) delete merged[key];
    else {
      const before = Object.hasOwn(merged, key) ? merged[key] : undefined;
      put({ parent: merged, key }, mergePatch(before, value, own));
    }
  }
  return merged;
}
