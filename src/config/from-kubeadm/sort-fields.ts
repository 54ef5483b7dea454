import { parseDuration } from '../../kubernetes/values/duration.ts';
import { suggest } from '../../util/advice.ts';
import { type Diagnostic, errorAt, type Located } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import {
  asList,
  asText,
  child,
  childPath,
  isNull,
  type MapTree,
  namesBelow,
  type ScalarTree,
  type Tree,
} from '../tree.ts';
import { type Field, KUBEADM_FIELDS } from './fields.ts';
import type { KubeadmDocument } from './read-documents.ts';

/** Sorts the fields of one kubeadm document by the table in `fields.ts`: each is carried over to the cluster file, skipped or reported. */

/** A value and its path in the cluster file. */
interface FieldValue {
  readonly tree: Tree;
  /** The place of the field in the kubeadm configuration. */
  readonly at: Located;
  readonly to: string;
}

/** Values by their path in a kubeadm document. The prefix `controlPlane.` of a JoinConfiguration is removed. */
export type FieldValues = Map<string, FieldValue>;

/** A field of the kubeadm configuration that was not carried over. */
export interface NotCarried {
  readonly at: Located;
  readonly message: string;
}

/** What the conversion reports; filled while it runs. */
export interface Conversion {
  readonly notCarried: NotCarried[];
  readonly diagnostics: Diagnostic[];
  /** The `--set` option that overrides this field of the cluster file; undefined if none does. */
  readonly setBy: (path: string) => string | undefined;
}

/**
 * Finds the place of every field in the cluster file. Fields that have none, or are unknown, are recorded in `outcome`; fields that
 * match bootstrap's behavior are skipped. Types are not checked here, but in the finished cluster file, like all other values.
 */
export function sortFields({ kind, tree }: KubeadmDocument, outcome: Conversion): FieldValues {
  const fields = KUBEADM_FIELDS[kind];
  const values: FieldValues = new Map();

  function sortEntry(map: MapTree, parent: string, key: string, value: Tree): void {
    const path = childPath(parent, key);
    if (path === 'apiVersion' || path === 'kind') return;

    const at = placeOfField(map, key, value);
    // The table lists full paths, such as `etcd.local.dataDir`. A path that it does not list is either a block with listed fields
    // below it, such as `etcd`, or unknown.
    const field = fields.get(path);
    if (field) {
      sortKnownField(field, path, value, at);
    } else if (!namesBelow(fields.keys(), path).size) {
      const hint = didYouMean(key, namesBelow(fields.keys(), parent));
      const message = [`is not a field of ${kind}`, hint].filter(Boolean).join('; ');
      outcome.notCarried.push({ at, message });
    } else if (value.kind === 'map') {
      for (const [name, inner] of value.entries) sortEntry(value, path, name, inner);
    } else if (!isNull(value)) {
      outcome.diagnostics.push(errorAt(withoutValue(value), 'must be a map'));
    }
  }

  function sortKnownField(field: Field, path: string, value: Tree, at: Located): void {
    if (isDefault(value, field)) return;

    const message = whyNotCarried(field, outcome);
    if (message !== undefined) {
      outcome.notCarried.push({ at, message });
    } else if ('to' in field) {
      const carried = { tree: converted(value, field.as, outcome), at, to: field.to };
      values.set(path.replace(/^controlPlane\./, ''), carried);
    }
  }

  for (const [key, value] of tree.entries) sortEntry(tree, '', key, value);
  return values;
}

function whyNotCarried(field: Field, { setBy }: Conversion): string | undefined {
  if ('message' in field) return field.message;
  // a setting of a node can also be set for all nodes
  const option = setBy(field.to) ?? setBy(field.to.replace('nodes[].', ''));
  return option && `${option} is used instead`;
}

/**
 * Whether a value can be skipped: it is empty, zero, or one of `field.same`. An empty list of taints cannot, because it removes
 * the default taint.
 */
function isDefault(value: Tree, field: Field): boolean {
  const isTaints = 'to' in field && field.to.endsWith('.taints');
  if (value.kind === 'list') return value.items.length === 0 && !isTaints;
  if (value.kind === 'map') return value.entries.size === 0;

  const duration = parseDuration(String(field.same));
  const isSameTime = duration !== undefined && parseDuration(value.source) === duration;
  return isSameTime || [null, '', 0, field.same].flat().includes(value.value);
}

function converted(value: Tree, as: 'args' | 'lowercase' | 'tag' | undefined, outcome: Conversion): Tree {
  if (as === 'args') return flagMap(value, outcome);
  if (as === 'tag') return withoutDigest(value, outcome);
  if (as !== 'lowercase') return value;
  if (value.kind === 'list') return { ...value, items: value.items.map((item) => lowerCase(item)) };
  return lowerCase(value);
}

/** kubeadm appends the tag to the image's name unchecked, so users add a digest to it. */
function withoutDigest(value: Tree, { notCarried }: Conversion): Tree {
  const [tag, digest] = asText(value)?.split('@') ?? [];
  if (!tag || !digest) return value;

  const message = `only the tag is used; digests belong in spec.images, which ${suggest('bootstrap images pin')} fills`;
  notCarried.push({ at: withoutValue(value), message });
  return textTree(value, tag);
}

function lowerCase(value: Tree): Tree {
  const text = asText(value);
  return text === undefined ? value : textTree(value, text.toLowerCase());
}

/** Converts flags to a map, as in the cluster file. In v1beta4 they are a list of `{name, value}` that can repeat names; before, a map. */
function flagMap(value: Tree, outcome: Conversion): Tree {
  if (value.kind === 'scalar') return value;

  const args = new Map<string, readonly Tree[]>();
  if (value.kind === 'map') for (const [name, argument] of value.entries) args.set(name, [flagValue(argument)]);
  for (const item of asList(value)) {
    const name = asText(child(item, 'name'));
    if (name) args.set(name, [...(args.get(name) ?? []), flagValue(child(item, 'value') ?? textTree(item, ''))]);
    else outcome.diagnostics.push(errorAt(withoutValue(item), 'must be a map with the name and value of a flag'));
  }

  const entries = [...args].map(([name, values]): [string, Tree] => {
    const [first = value, ...others] = values;
    const path = childPath(value.path, name);
    return [name, others.length ? { kind: 'list', path, origin: first.origin, items: values } : first];
  });
  return { kind: 'map', ...withoutValue(value), entries: new Map(entries) };
}

/** The text of a number or boolean; null means an empty text, as in Go. */
function flagValue(value: Tree): Tree {
  return value.kind === 'scalar' ? textTree(value, isNull(value) ? '' : value.source) : value;
}

export function textTree(at: Located, value: string): ScalarTree {
  return { kind: 'scalar', ...withoutValue(at), value, source: value };
}

/** Only the path and origin: reports must not contain the value, which can be a token or a key. */
export function withoutValue({ path, origin }: Located): Located {
  return { path, origin };
}

/** The place of a field's key if known, otherwise of its value. */
export function placeOfField(map: MapTree, key: string, value: Tree): Located {
  return { path: childPath(map.path, key), origin: map.keys?.get(key) ?? value.origin };
}
