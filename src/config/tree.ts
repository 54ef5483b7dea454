import type { Located, Origin } from '../util/errors.ts';
import type { Json } from '../util/json.ts';

/**
 * The form of the cluster file while it is merged and checked: like JSON, but each value knows where it was written, so errors can name
 * the line.
 */

/** A value parsed from YAML. Every part has its path in the document and its origin. */
export type Tree = ScalarTree | MapTree | ListTree;

export interface ScalarTree extends Located {
  readonly kind: 'scalar';
  readonly value: string | number | boolean | null;
  /** The text as written, so that `1.10` or `0x1F` does not change when it is used in a flag. */
  readonly source: string;
  /** What the YAML 1.1 of Kubernetes and Helm reads, if that differs: false for `no`, 256 for `0400`. */
  readonly inYaml11?: ScalarTree['value'];
  /** Start and end offset in the source text. */
  readonly range?: readonly [number, number];
}

export interface MapTree extends Located {
  readonly kind: 'map';
  readonly entries: ReadonlyMap<string, Tree>;
  /** The origins of the keys, if known: unknown fields are reported at their key. */
  readonly keys?: ReadonlyMap<string, Origin>;
}

interface ListTree extends Located {
  readonly kind: 'list';
  readonly items: readonly Tree[];
  /** Set if the list was written as `{append: […]}` or `{replace: […]}`. */
  readonly form?: ListForm | undefined;
}

export const LIST_FORMS = ['append', 'replace'] as const;
type ListForm = (typeof LIST_FORMS)[number];

export type Segment = string | number;

const plainKey = /^[A-Za-z_][A-Za-z0-9_-]*$/;

/** `spec.nodes` + `0` → `spec.nodes[0]`; keys with dots or similar characters are quoted: `labels["a.b/c"]`. */
export function childPath(path: string, segment: Segment): string {
  if (typeof segment === 'number') return `${path}[${segment}]`;
  if (!plainKey.test(segment)) return `${path}[${JSON.stringify(segment)}]`;
  return path ? `${path}.${segment}` : segment;
}

/** The names directly below `parent` in paths such as `conntrack.min`; '' for the top level. */
export function namesBelow(paths: Iterable<string>, parent: string): ReadonlySet<string> {
  const prefix = parent && `${parent}.`;
  const below = [...paths].filter((path) => path.startsWith(prefix));
  return new Set(below.flatMap((path) => path.slice(prefix.length).split(/[.[]/, 1)));
}

export function child(tree: Tree | undefined, segment: Segment): Tree | undefined {
  if (tree?.kind === 'map' && typeof segment === 'string') return tree.entries.get(segment);
  if (tree?.kind === 'list' && typeof segment === 'number') return tree.items[segment];
  return undefined;
}

export function at(tree: Tree | undefined, segments: readonly Segment[]): Tree | undefined {
  return segments.reduce<Tree | undefined>(child, tree);
}

/** Path and origin of the value at `segments`; for a missing value, the full path with the origin of its nearest ancestor. */
export function locate(tree: Tree, segments: readonly Segment[]): Located {
  let found: Tree = tree;
  for (const [i, segment] of segments.entries()) {
    const next = child(found, segment);
    if (!next) return { path: segments.slice(i).reduce(childPath, found.path), origin: found.origin };
    found = next;
  }
  return { path: found.path, origin: found.origin };
}

/** Whether the value is `null`, which includes a key without a value. */
export const isNull = (tree: Tree): boolean => tree.kind === 'scalar' && tree.value === null;

/** The values of a map or the items of a list; a scalar has none. */
export function itemsOf(tree: Tree): readonly Tree[] {
  if (tree.kind === 'scalar') return [];
  return tree.kind === 'list' ? tree.items : [...tree.entries.values()];
}

/** Copies a map or list with each of its values replaced; undefined removes the value. */
export function mapValues(tree: Tree, change: (value: Tree, segment: Segment) => Tree | undefined): Tree {
  if (tree.kind === 'scalar') return tree;
  if (tree.kind === 'list') return { ...tree, items: tree.items.flatMap((item, i) => change(item, i) ?? []) };

  const entries = new Map<string, Tree>();
  for (const [key, value] of tree.entries) {
    const changed = change(value, key);
    if (changed) entries.set(key, changed);
  }
  return { ...tree, entries };
}

/** The plain value. Maps become objects without a prototype, so that user-defined keys cannot access one. */
export function toJson(tree: Tree): Json {
  switch (tree.kind) {
    case 'scalar':
      return tree.value;
    case 'list':
      return tree.items.map(toJson);
    case 'map': {
      const out: Record<string, Json> = Object.create(null);
      for (const [key, value] of tree.entries) out[key] = toJson(value);
      return out;
    }
  }
}

/** Converts a generated value to a tree; all parts have the same origin. */
export function fromJson(value: Json, path: string, origin: Origin): Tree {
  if (Array.isArray(value)) {
    return { kind: 'list', path, origin, items: value.map((v: Json, i) => fromJson(v, childPath(path, i), origin)) };
  }
  if (value !== null && typeof value === 'object') {
    const entries = Object.entries(value).map(([k, v]) => [k, fromJson(v, childPath(path, k), origin)] as const);
    return { kind: 'map', path, origin, entries: new Map(entries) };
  }
  return { kind: 'scalar', path, origin, value: value as ScalarTree['value'], source: String(value) };
}

/** Copies a value to a different path. */
export function copyToPath(tree: Tree, path: string): Tree {
  return mapValues({ ...tree, path }, (value, segment) => copyToPath(value, childPath(path, segment)));
}

/** The list in `{append: […]}` or `{replace: […]}`; undefined for any other value. */
export function readListForm(tree: Tree): ListTree | undefined {
  if (tree.kind !== 'map' || tree.entries.size !== 1) return undefined;

  const form = LIST_FORMS.find((each) => tree.entries.has(each));
  const list = form && tree.entries.get(form);
  return list?.kind === 'list' ? { ...(copyToPath(list, tree.path) as ListTree), form } : undefined;
}

/** Merges `over` into `base`: maps recursively, with the keys of `base` first. Everything else is replaced, unless a list appends. */
export function mergeTrees(base: Tree | undefined, over: Tree | undefined): Tree | undefined {
  if (!base || !over) return over ?? base;

  const overriding = base.kind === 'list' ? (readListForm(over) ?? over) : over;
  if (overriding.kind === 'list' && overriding.form === 'append' && !isNull(base)) {
    // appending to a flag with a single value turns it into a list, which repeats the flag
    if (base.kind !== 'list') return { ...overriding, form: undefined, items: [base, ...overriding.items] };
    return { ...overriding, form: base.form, items: [...base.items, ...overriding.items] };
  }

  if (base.kind !== 'map' || over.kind !== 'map') return overriding;
  const entries = new Map(base.entries);
  for (const [key, value] of over.entries) entries.set(key, mergeTrees(entries.get(key), value) ?? value);
  const keys = new Map([...(base.keys ?? []), ...(over.keys ?? [])]);
  return { kind: 'map', path: over.path, origin: over.origin, entries, keys };
}

/** In these maps, null means that a flag, field or key is removed. */
const KEEPS_NULLS: ReadonlySet<string> = new Set(['extraArgs', 'config', 'patch', 'values']);

/** Removes keys without a value: as in Kubernetes, they mean the same as a missing key. */
export function pruneNulls(tree: Tree): Tree {
  return mapValues(tree, (value, segment) => {
    if (tree.kind === 'map' && isNull(value)) return undefined;
    return KEEPS_NULLS.has(String(segment)) ? value : pruneNulls(value);
  });
}

/** Sets `value` at `segments`, creating missing maps. A list index must exist or be the next one. */
export function setAt(tree: Tree | undefined, segments: readonly Segment[], value: Tree, path = ''): Tree {
  const [segment, ...rest] = segments;
  if (segment === undefined) return value;

  const ownPath = tree?.path ?? path;
  const origin = tree?.origin ?? value.origin;
  const below = setAt(child(tree, segment), rest, value, childPath(ownPath, segment));

  if (typeof segment === 'number') {
    const items = tree?.kind === 'list' ? [...tree.items] : [];
    items[segment] = below;
    if (tree?.kind === 'list') return { ...tree, items };
    return { kind: 'list', path: ownPath, origin, items };
  }

  const entries = new Map(tree?.kind === 'map' ? tree.entries : []);
  entries.set(segment, below);
  const keys = tree?.kind === 'map' && tree.keys ? { keys: tree.keys } : {};
  return { kind: 'map', path: ownPath, origin, entries, ...keys };
}

/**
 * The functions below read a value of one type. If it is missing or has another type, they return undefined, false or an empty
 * result.
 */

export function asText(tree: Tree | undefined): string | undefined {
  return tree?.kind === 'scalar' && typeof tree.value === 'string' ? tree.value : undefined;
}

export function asNumber(tree: Tree | undefined): number | undefined {
  return tree?.kind === 'scalar' && typeof tree.value === 'number' ? tree.value : undefined;
}

export function asBoolean(tree: Tree | undefined): boolean {
  return tree?.kind === 'scalar' && tree.value === true;
}

export function asList(tree: Tree | undefined): readonly Tree[] {
  return tree?.kind === 'list' ? tree.items : [];
}

export function entriesOf(tree: Tree | undefined): readonly (readonly [string, Tree])[] {
  return tree?.kind === 'map' ? [...tree.entries] : [];
}

export function asStrings(tree: Tree | undefined): readonly string[] {
  return asList(tree).flatMap((item) => asText(item) ?? []);
}

export function asObject(tree: Tree | undefined): { readonly [key: string]: Json } {
  return tree?.kind === 'map' ? (toJson(tree) as { readonly [key: string]: Json }) : {};
}

/** The value of a part that the schema has checked, with the type that the schema describes. */
export function asChecked<T>(tree: Tree | undefined): T {
  return asObject(tree) as T;
}
