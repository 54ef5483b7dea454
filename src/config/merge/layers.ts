import { type Diagnostic, describeOrigin, errorAt, warningAt } from '../../util/errors.ts';
import { groupByKey, listed, quote } from '../../util/text.ts';
import { show } from '../edit/masked.ts';
import { definition, type SchemaNode, schemaChild } from '../schema/schema.ts';
import {
  asList,
  asStrings,
  asText,
  at,
  child,
  entriesOf,
  isNull,
  mapValues,
  mergeTrees,
  readListForm,
  type Tree,
} from '../tree.ts';
import { groupOf } from './node-groups.ts';

/**
 * A layer is a profile or the cluster file; later layers override earlier ones. This file handles how their lists combine, and
 * reports overrides that are probably mistakes. A list replaces the list of an earlier layer, unless it is written as `{append:
 * […]}`. `{replace: […]}` says that replacing is intended. These two spellings are the "forms" of a list.
 * Below, `base` is the earlier value, and `over` or `own` the value that overrides it. An `owner` is a node or a node group.
 */

/**
 * Converts `{append: […]}` and `{replace: […]}` in a cluster file or profile to lists. `spec.values` can contain any map, so there
 * `mergeTrees` converts them if they override a list.
 */
export function withListForms(document: Tree): Tree {
  return mapValues(document, (value, key) => (key === 'spec' ? convertLists(value, definition('spec')) : value));
}

function convertLists(tree: Tree, schema: SchemaNode | undefined): Tree {
  const mayBeList = !schema || schema.items !== undefined;
  const converted = mayBeList ? (readListForm(tree) ?? tree) : tree;
  // the items of other lists are not merged with anything
  if (converted.kind === 'list' && converted.path !== 'spec.nodes') return converted;

  return mapValues(converted, (value, key) => {
    if (key !== 'values') return convertLists(value, schema && schemaChild(schema, key));
    // `spec.values` and other fields named `values` are left to `mergeTrees`
    const isOfNodeOrGroup = isTemplateValue(value.path) && value.path !== 'spec.values';
    return isOfNodeOrGroup ? convertLists(value, undefined) : value;
  });
}

/** The fields of the spec that a node or its group can override. */
const OVERRIDABLE_FIELDS = ['values', 'apiServer', 'controllerManager', 'scheduler', 'etcd', 'kubelet', 'taints'];

/** The spec with the complete list wherever a node or group appends to one. */
export function withCompleteLists(spec: Tree): Tree {
  const complete = (base: Tree | undefined, own: Tree): Tree | undefined =>
    own.kind === 'map' ? mapValues(own, (value, key) => complete(child(base, key), value)) : mergeTrees(base, own);

  const completeNodeOrGroup = (owner: Tree) =>
    mapValues(owner, (own, field) => {
      // the other fields of a node already include those of its group
      const ofGroup = field === 'values' ? child(groupOf(spec, owner), field) : undefined;
      return OVERRIDABLE_FIELDS.includes(String(field)) ? complete(mergeTrees(child(spec, field), ofGroup), own) : own;
    });

  return mapValues(spec, (value, key) =>
    NODES_AND_GROUPS.includes(String(key)) ? mapValues(value, completeNodeOrGroup) : value,
  );
}

/** The fields of the spec whose entries can have overrides. */
const NODES_AND_GROUPS = ['nodes', 'nodeGroups'];

/**
 * Reports layers that drop list entries of a profile, change the type of one of its values, or append to nothing.
 * @param layers the specs of the profiles and of the cluster file, in merge order
 */
export function* checkLayers(layers: readonly Tree[]): Generator<Diagnostic> {
  let spec: Tree | undefined;
  for (const layer of layers) {
    yield* compareLayers(spec, layer);
    spec = mergeTrees(spec, layer);
  }
  if (!spec) return;

  for (const [key, value] of entriesOf(spec))
    if (!NODES_AND_GROUPS.includes(key)) yield* checkAppends(undefined, value);
  for (const field of OVERRIDABLE_FIELDS) yield* checkOverridesOf(spec, field);

  // compare with the profiles directly too: if the cluster file overrides a value, the checks above do not see the profile's type
  const profileDefaults = layers.slice(0, -1).reduce<Tree | undefined>(mergeTrees, undefined);
  const groups = entriesOf(child(spec, 'nodeGroups')).map(([, group]) => group);
  for (const owner of [...groups, ...asList(child(spec, 'nodes'))])
    yield* compareTypes(child(profileDefaults, 'values'), child(owner, 'values'));
}

/** Compares a field of each group with the cluster-wide one, and that of each node with both. */
function* checkOverridesOf(spec: Tree, field: string): Generator<Diagnostic> {
  const common = child(spec, field);
  for (const [, group] of entriesOf(child(spec, 'nodeGroups'))) yield* checkOverride(common, child(group, field));
  for (const node of asList(child(spec, 'nodes'))) {
    const own = child(node, field);
    if (own) yield* checkOverride(mergeTrees(common, child(groupOf(spec, node), field)), own);
  }
}

/** Whether this path is `values` of the spec, a node group or a node, or is below it. */
export const isTemplateValue = (path: string): boolean =>
  /^spec\.(?:nodes\[\d+\]\.|nodeGroups(?:\.[\w-]+|\["[^"]*"\])\.)?values(?:$|[.[])/.test(path);

function* checkOverride(base: Tree | undefined, over: Tree | undefined): Generator<Diagnostic> {
  yield* compareLayers(base, over);
  if (over) yield* checkAppends(base, over);
}

/**
 * Reports `append` without an earlier list in flags, configuration fields and values. These do not start as empty lists, and their
 * built-in values are not known here.
 */
function* checkAppends(base: Tree | undefined, over: Tree): Generator<Diagnostic> {
  if (base?.kind === 'list') return;

  const isValue = isTemplateValue(over.path);
  if (isValue && readListForm(over))
    yield warningAt(over, 'is used as a map, because no earlier list exists', 'if you mean a list, write only […]');
  for (const [key, value] of entriesOf(over)) yield* checkAppends(child(base, key), value);

  if (over.kind !== 'list' || over.form !== 'append') return;
  const message = 'has no earlier list to append to';
  if (isValue) yield errorAt(over, message, 'write only […], or set a default in spec.values');
  else if (/\.(?:extraArgs|config)[.[]/.test(over.path) && (!base || isNull(base)))
    yield errorAt(over, message, 'write the complete value, because it replaces the built-in one');
}

function* compareLayers(base: Tree | undefined, over: Tree | undefined): Generator<Diagnostic> {
  if (!base || !over) return;
  if (over.path.endsWith('.values') && isTemplateValue(over.path)) yield* compareTypes(base, over);

  // without `append` or `replace`, the user may not know that the earlier entries are lost
  const replacesSilently = isNull(over) || (over.kind === 'list' && !over.form);
  if (base.kind === 'list' && replacesSilently) yield* reportDropped(base, over);

  // a null in place of a map also drops all lists inside that map
  if (isNull(over)) for (const [, value] of entriesOf(base)) yield* compareLayers(value, over);
  for (const [key, value] of entriesOf(over)) yield* compareLayers(child(base, key), value);
}

function* reportDropped(base: Tree, over: Tree): Generator<Diagnostic> {
  // in these maps, null is an explicit removal
  if (isNull(over) && /\.(?:extraArgs|config|values)[.[]/.test(over.path)) return;

  const kept = new Set(asList(over).flatMap(identitiesOf));
  const isKept = (item: Tree) => identitiesOf(item).every((each) => kept.has(each));
  const dropped: [profile: string, item: Tree][] = [];
  for (const item of asList(base)) {
    if (item.origin.kind === 'profile' && !isKept(item)) dropped.push([item.origin.profile, item]);
  }

  const field = base.path.slice(base.path.lastIndexOf('.') + 1);
  const hint = `to keep the profile's entries, write \`${field}: {append: […]}\`; to drop them, write \`${field}: {replace: […]}\``;
  for (const [profile, items] of groupByKey(dropped))
    yield warningAt(over, `drops entries of profile "${profile}": ${listed(items.map(describeEntry), 10)}`, hint);
}

const textOf = (item: Tree, fields: readonly string[]) => fields.map((key) => asText(at(item, [key]))).find(Boolean);

/** Keys that identify a list entry across layers: its name, path or otherwise its content, once for each node that it is limited to. */
function identitiesOf(item: Tree): readonly string[] {
  const content = (tree: Tree): unknown => {
    if (tree.kind === 'scalar') return tree.value;
    if (tree.kind === 'list') return tree.items.map(content);
    return [...tree.entries].sort(([a], [b]) => (a < b ? -1 : 1)).map(([key, value]) => [key, content(value)]);
  };

  const name = textOf(item, ['name', 'path']) ?? JSON.stringify(content(item));
  const nodes = child(item, 'nodes');
  return nodes ? asStrings(nodes).map((node) => `${node}:${name}`) : [name];
}

function describeEntry(item: Tree): string {
  const place = describeOrigin(item.origin);
  // arguments and values can be secrets
  if (item.kind === 'scalar' && !/\.command\[|\.cilium\.values/.test(item.path)) return `${show(item)} (${place})`;

  const name =
    textOf(item, ['name', 'path', 'source', 'target', 'key', 'issuer', 'address']) ??
    asText(at(item, ['manifest', 'metadata', 'name']));
  return name ? `${quote(name)} (${place})` : `the entry at ${place}`;
}

function typeOf(tree: Tree): string {
  if (tree.kind !== 'scalar') return `a ${tree.kind}`;
  return typeof tree.value === 'string' ? 'a text' : `a ${typeof tree.value}`;
}

const TYPE_HINTS: Readonly<Record<string, string>> = {
  'a boolean': 'write true or false without quotes: {{#if}} treats every text that is not empty as true',
  'a number': 'write a number without quotes',
  'a text': 'write a text in quotes',
  'a list': 'write a list: […]',
  'a map': 'write `name: value` pairs',
};

/** Warns about values whose type differs from that of the profile's default, including the values in maps and lists. */
function* compareTypes(base: Tree | undefined, given: Tree | undefined): Generator<Diagnostic> {
  if (!base || !given || isNull(base) || isNull(given)) return;

  const over = base.kind === 'list' ? (readListForm(given) ?? given) : given;
  if (typeOf(base) !== typeOf(over) && base.origin.kind === 'profile') {
    const message = `is ${typeOf(over)}, but the default of profile "${base.origin.profile}" is ${typeOf(base)} (${describeOrigin(base.origin)})`;
    yield warningAt(over, message, TYPE_HINTS[typeOf(base)]);
  }

  for (const [key, value] of entriesOf(over)) yield* compareTypes(child(base, key), value);

  const hasOneItemType = new Set(asList(base).map(typeOf)).size === 1;
  if (!hasOneItemType) return;
  for (const item of asList(over)) yield* compareTypes(child(base, 0), item);
}
