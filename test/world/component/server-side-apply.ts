import { canonical, isMap, type Json, type JsonMap, listAt, mapAt, textAt } from '../json.ts';

/** Fields as lists of keys. A container has the key `[name="x"]`; all other lists are a single field (`x-kubernetes-list-type: atomic`). */
type Fields = ReadonlyMap<string, readonly string[]>;

interface Owner {
  readonly manager: string;
  readonly operation: string;
  readonly fields: Fields;
}

/** Fields without an owner (structured-merge-diff removes them). */
const SERVERS_OWN = ['name', 'namespace', 'uid', 'resourceVersion', 'creationTimestamp', 'managedFields'];

export type Applied =
  | { readonly kind: 'object'; readonly object: JsonMap }
  | { readonly kind: 'conflict'; readonly with: readonly { readonly manager: string; readonly field: string }[] };

/**
 * Server-side apply (kubernetes.io/docs/reference/using-api/server-side-apply): merges the applied
 * object and removes fields that this manager no longer applies, unless they have another owner. A field with a different value from
 * another manager is a conflict, unless forced.
 */
export function applyTo(stored: JsonMap | undefined, given: JsonMap, manager: string, force: boolean): Applied {
  const [live, applied] = [stored && keyContainers(stored), keyContainers(given)];
  const owners = live ? ownersOf(live) : [];
  const fields = fieldsOf(applied);
  const isMine = (owner: Owner) => owner.manager === manager && owner.operation === 'Apply';
  const others = owners.filter((owner) => !isMine(owner));
  const differs = (path: readonly string[]) => !same(valueAt(live, path), valueAt(applied, path));
  const conflicts = others.flatMap(({ manager: other, fields: theirs }) =>
    [...fields]
      .filter(([name, path]) => theirs.has(name) && differs(path))
      .map(([, path]) => ({ manager: other, field: formatField(path) })),
  );
  if (conflicts.length && !force) return { kind: 'conflict', with: conflicts };
  const lost = new Set(conflicts.map(({ field }) => field));
  const kept = others.map((owner) => ({
    ...owner,
    fields: new Map([...owner.fields].filter(([, path]) => !lost.has(formatField(path)))),
  }));
  let object = overlaid(live ?? {}, applied) as JsonMap;
  for (const [name, path] of owners.find(isMine)?.fields ?? []) {
    if (!fields.has(name) && !kept.some((owner) => owner.fields.has(name))) object = without(object, path);
  }
  return { kind: 'object', object: owned(listContainers(object), [...kept, { manager, operation: 'Apply', fields }]) };
}

/** Sets the owner of changed fields after a create, update or patch. */
export function updated(stored: JsonMap | undefined, given: JsonMap, manager: string): JsonMap {
  const [live, object] = [stored && keyContainers(stored), keyContainers(given)];
  const owners = live ? ownersOf(live) : [];
  const now = fieldsOf(object);
  const changed = new Map([...now].filter(([, path]) => !same(valueAt(live, path), valueAt(object, path))));
  const isMine = (owner: Owner) => owner.manager === manager && owner.operation === 'Update';
  const rest = owners.map((owner) => ({
    ...owner,
    fields: new Map([...owner.fields].filter(([name]) => now.has(name) && (isMine(owner) || !changed.has(name)))),
  }));
  const before = rest.find(isMine)?.fields ?? new Map<string, readonly string[]>();
  return owned(given, [
    ...rest.filter((owner) => !isMine(owner)),
    { manager, operation: 'Update', fields: new Map([...before, ...changed]) },
  ]);
}

const formatField = (path: readonly string[]): string =>
  path.map((key) => (key.startsWith('[') ? key : `.${key}`)).join('');

function mapContainers(
  object: JsonMap,
  change: (containers: Json) => Json,
  path = ['spec', 'template', 'spec', 'containers'],
): JsonMap {
  const [key = '', ...rest] = path;
  const value = object[key];
  if (value === undefined) return object;
  if (!rest.length) return { ...object, [key]: change(value) };
  return isMap(value) ? { ...object, [key]: mapContainers(value, change, rest) } : object;
}

/** Turns the containers of a workload into a map, which is merged like any other. */
export const keyContainers = (object: JsonMap): JsonMap =>
  mapContainers(object, (list) =>
    Object.fromEntries(listAt(list).map((each) => [`[name="${textAt(each, 'name')}"]`, each])),
  );

export const listContainers = (object: JsonMap): JsonMap =>
  mapContainers(object, (map) => Object.values(mapAt(map)).filter((each) => textAt(each, 'name')));

function fieldsOf(object: JsonMap): Fields {
  const found = new Map<string, readonly string[]>();
  const walk = (value: Json, path: readonly string[]): void => {
    if (path.length === 2 && path[0] === 'metadata' && SERVERS_OWN.includes(path[1] ?? '')) return;
    if (path.length === 1 && (path[0] === 'apiVersion' || path[0] === 'kind')) return;
    if (isMap(value) && Object.keys(value).length) {
      for (const [key, part] of Object.entries(value)) walk(part, [...path, key]);
    } else if (path.length > 1 || !isMap(value)) found.set(JSON.stringify(path), path);
  };
  walk(object, []);
  return found;
}

function ownersOf(object: JsonMap): readonly Owner[] {
  return listAt(object, 'metadata', 'managedFields').map((entry) => {
    const fields = new Map<string, readonly string[]>();
    const walk = (value: JsonMap, path: readonly string[]): void => {
      const keys = Object.keys(value);
      if (!keys.length && path.length) fields.set(JSON.stringify(path), path);
      for (const key of keys) walk(mapAt(value, key), [...path, key.replace(/^f:/, '')]);
    };
    walk(mapAt(entry, 'fieldsV1'), []);
    return { manager: textAt(entry, 'manager'), operation: textAt(entry, 'operation'), fields };
  });
}

function owned(object: JsonMap, owners: readonly Owner[]): JsonMap {
  const managedFields = owners
    .filter(({ fields }) => fields.size)
    .map(({ manager, operation, fields }) => {
      const fieldsV1: Record<string, Json> = {};
      for (const path of fields.values()) {
        let here = fieldsV1;
        for (const key of path) {
          here[`f:${key}`] ??= {};
          here = here[`f:${key}`] as Record<string, Json>;
        }
      }
      return { manager, operation, apiVersion: textAt(object, 'apiVersion'), fieldsType: 'FieldsV1', fieldsV1 };
    });
  return { ...object, metadata: { ...mapAt(object, 'metadata'), managedFields } };
}

function overlaid(below: Json | undefined, above: Json): Json {
  if (!isMap(above)) return above;
  const result: Record<string, Json> = isMap(below) ? { ...below } : {};
  for (const [key, value] of Object.entries(above)) result[key] = overlaid(result[key], value);
  return result;
}

function valueAt(object: Json | undefined, path: readonly string[]): Json | undefined {
  return path.reduce<Json | undefined>((here, key) => (isMap(here) ? here[key] : undefined), object);
}

const same = (a: Json | undefined, b: Json | undefined) => canonical(a ?? null) === canonical(b ?? null);

function without(object: JsonMap, [key = '', ...rest]: readonly string[]): JsonMap {
  const { [key]: part, ...others } = object;
  return rest.length && isMap(part) ? { ...object, [key]: without(part, rest) } : others;
}
