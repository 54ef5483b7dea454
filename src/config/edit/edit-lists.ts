import { isDeepStrictEqual } from 'node:util';
import {
  isCollection,
  isMap as isMapNode,
  isPair,
  parse,
  parseDocument,
  stringify,
  type YAMLMap,
  type YAMLSeq,
} from 'yaml';
import { joinReference } from '../../kubernetes/values/image-references.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, describeOrigin, errorAt, type Origin } from '../../util/errors.ts';
import { below, isList, isMap, type Json, type JsonMap, listAt, sameJson, withEntries } from '../../util/json.ts';
import type { Cluster } from '../cluster.ts';
import type { ImagePins } from '../sections/images.ts';
import { at, itemsOf, LIST_FORMS, type Segment, type Tree } from '../tree.ts';

/**
 * Edits the text of the user's cluster file, for commands that add or remove nodes, pods and images. Comments and formatting are
 * preserved, so the functions splice the text at the offsets that the YAML parser reports. `edited` then checks the result.
 *
 * "Flow" is YAML in brackets (`[a, b]`, `{a: 1}`), and "block" has one item on each line. A "list form" is `{append: […]}` or
 * `{replace: […]}`, which decides how a list is merged with that of the profiles.
 */

/** The exact text of a cluster file on disk, including byte-order mark and line endings, and its name in messages. */
export interface ClusterFileText {
  readonly shown: string;
  readonly text: string;
}

/** Lists of the spec that `bootstrap` commands can edit. */
interface Lists {
  readonly staticPods: {
    readonly source: string;
    readonly name?: string;
    readonly nodes?: readonly string[];
    readonly via?: 'http';
  };
  readonly nodes: {
    readonly name: string;
    readonly role?: 'worker';
    readonly group?: string;
    readonly addresses: readonly string[];
    readonly ssh?: { readonly user: string };
  };
}

type List = keyof Lists;

/** An entry to add. */
export type NewEntry<L extends List = 'staticPods'> = Lists[L];

/** New values for fields of an entry; undefined removes the field. */
export interface EntryFields {
  readonly nodes?: readonly string[] | undefined;
  readonly stopped?: true | readonly string[] | undefined;
  readonly addresses?: readonly string[];
  readonly providerID?: string | undefined;
}

/** A value to set in the cluster file; undefined removes it, together with a list or map that is then empty. */
export type Edit = readonly [path: readonly Segment[], value: Json | undefined];

/**
 * Adds an entry at the end of a list of the spec. All other bytes of the file are preserved: `Document.toString()` would move
 * comments of other lines.
 * @throws BootstrapError `cluster-file` if the file is written in a way that cannot be edited safely (aliases)
 */
export function withEntry<L extends List>(list: L, file: ClusterFileText, entry: NewEntry<L>): string {
  const added = { ...entry } as JsonMap;
  const path = pathOfList(list, file);
  const index = listAt(dataOf(file.text), ...path).length;
  const byHand = `add \`- {${fieldsOf(added, '').join(', ')}}\` to spec.${list} in an editor, then run ${suggest('bootstrap apply')}`;
  return edited(file, [[[...path, index], added]], byHand);
}

/** The path of a list. It ends with `append` or `replace` if the file uses such a list form: `staticPods: {append: […]}`. */
function pathOfList(list: string, { text }: ClusterFileText): readonly string[] {
  const forms = LIST_FORMS.filter((form) => text.includes(form) && below(dataOf(text), 'spec', list, form));
  return ['spec', list, ...forms];
}

/** Whether the path of a list ends with `append` or `replace`. */
const hasListForm = (path: readonly Segment[]): boolean => path.length > 2;

/** Removes the entry with this index. If it was the only entry, the list is removed too. */
export function withoutEntry(list: List, file: ClusterFileText, index: number): string {
  const path = pathOfList(list, file);
  // an empty list form is kept: without `replace: []`, the entries of profiles would apply again
  const keepsForm = hasListForm(path) && listAt(dataOf(file.text), ...path).length === 1;
  const edit: Edit = keepsForm ? [path, []] : [[...path, index], undefined];
  return edited(file, [edit]);
}

/** Changes fields of the entry with this index. */
export function withFields(list: List, file: ClusterFileText, index: number, fields: EntryFields): string {
  const edits = Object.entries(fields).map(([key, value]): Edit => [[...pathOfList(list, file), index, key], value]);
  return edited(file, edits);
}

/**
 * Adds to `spec.extraImages`.
 * @param current all extra images, including those of profiles. A plain list replaces those, so it must repeat them.
 */
export function withImages(file: ClusterFileText, current: readonly string[], added: readonly string[]): string {
  if (!added.length) return file.text;
  const path = pathOfList('extraImages', file);
  const kept = hasListForm(path) ? listAt(dataOf(file.text), ...path) : current;
  return edited(file, [[path, [...kept, ...added]]]);
}

/**
 * Writes the entries of `spec.images` that differ from those of the cluster, one reference on each line.
 * @throws BootstrapError `usage` if such an entry comes from an option
 */
export function withPins(
  file: ClusterFileText,
  { spec, images }: Pick<Cluster, 'spec' | 'images'>,
  pins: ImagePins,
): string {
  const edits: Edit[] = [];
  for (const [name, parts] of pins) {
    const references = parts.map(joinReference);
    if (isDeepStrictEqual(references, images.get(name)?.map(joinReference))) continue;

    const origin = at(spec, ['images', name])?.origin;
    if (origin?.kind === 'option') throw notInFileError('images', origin, file.shown);
    const path = ['spec', 'images', name];
    const isListed = references.length > 1 || isList(below(dataOf(file.text), ...path));
    edits.push([path, isListed ? references : references[0]]);
  }
  return edited(file, edits, undefined, withReferences);
}

/** Like `withValue`, for an entry of `spec.images`. Each comment stays with its reference. */
function withReferences(text: string, edit: Edit): string {
  const [path, value = ''] = edit;
  const parent = path.slice(0, -1);
  const name = String(path.at(-1));
  const images = collectionAt(text, parent);
  const isFlow = images?.items.length ? images.isFlow : collectionAt(text, ['spec'])?.isFlow;
  const entry = images?.items.find(({ key }) => key === name);
  // flow style, and a single reference for an existing entry, need no special handling
  if (isFlow || (entry && !isList(value))) return withValue(text, edit);

  const items = isList(value) ? value.map((each) => `  - ${each}`) : [];
  const lines = isList(value) ? [`${name}:`, ...items] : [`${name}: ${value}`];
  // `spec.images` is missing or empty: write it anew at the end of the spec
  if (!images?.items.length)
    return withItem(without(text, parent), ['spec'], ['images:', ...lines.map((line) => `  ${line}`)]);
  if (!entry) return withItem(text, parent, lines);

  const list = collectionAt(text, path);
  if (list?.items.length)
    return (value as readonly string[]).reduce((all, each, i) => withReference(all, path, i, each), text);

  // a single reference becomes the first item of a list
  const old = text.slice(entry.start, entry.textEnd);
  const asItem = old.replace(/:\s+(?=[^\s#]+$)/, `:${lineBreakOf(text)}${' '.repeat(entry.column)}  - `);
  if (list || asItem === old) return withValue(text, edit);
  return withReferences(spliced(text, entry.start, entry.textEnd, asItem), edit);
}

/** Replaces the item with this index in a list of references, or appends it. */
function withReference(text: string, path: readonly Segment[], index: number, reference: string): string {
  const { items = [], isFlow } = collectionAt(text, path) ?? {};
  const item = items[index];
  if (item) {
    const old = String(below(dataOf(text), ...path, index));
    return spliced(text, item.start, item.textEnd, text.slice(item.start, item.textEnd).replace(old, reference));
  }

  const last = items.at(-1);
  if (isFlow && last) return spliced(text, last.end, last.end, `, ${reference}`);
  return withItem(text, path, [reference]);
}

/** Fields of the spec that commands change; undefined changes nothing. */
export interface SpecFields {
  readonly imageRepository?: string | undefined;
  readonly thirdPartyImages?: 'mirrored' | undefined;
  /** Entries to set; the others are kept. */
  readonly registryMirrors?: Readonly<Record<string, string>>;
  readonly kubernetesVersion?: string | undefined;
  /** Fields of `upgrade` to change; undefined removes the field. */
  readonly upgrade?: Readonly<Partial<Record<'from' | 'since' | 'finished', string | undefined>>>;
}

/** Changes fields of the spec in the text of the cluster file. */
export function withSpec(file: ClusterFileText, { upgrade = {}, registryMirrors = {}, ...fields }: SpecFields): string {
  const given = Object.entries(fields).filter(([, value]) => value !== undefined);
  return edited(file, [
    ...given.map(([key, value]): Edit => [['spec', key], value]),
    ...Object.entries({ upgrade, registryMirrors }).flatMap(([field, entries]) =>
      Object.entries(entries).map(([key, value]): Edit => [['spec', field, key], value]),
    ),
  ]);
}

/**
 * Sets any fields.
 * @param byHand what to do if the file cannot be edited
 */
export const withEdits = (file: ClusterFileText, edits: readonly Edit[], byHand?: string): string =>
  edited(file, edits, byHand, (text, edit) => withReplaceForm(text, edit) ?? withValue(text, edit));

/** The edits that add these entries to a list of the spec. */
export function appendingTo(list: string, file: ClusterFileText, entries: readonly JsonMap[]): readonly Edit[] {
  const path = pathOfList(list, file);
  const { length } = listAt(dataOf(file.text), ...path);
  return entries.map((entry, i) => [[...path, length + i], entry]);
}

/** Puts `replace:` before a list that has these items, so that their comments are kept. Undefined for any other edit. */
function withReplaceForm(text: string, [path, value]: Edit): string | undefined {
  const list = collectionAt(text, path);
  const [first, last] = [list?.items[0], list?.items.at(-1)];
  if (!list || !first || !last || !isDeepStrictEqual(value, { replace: below(dataOf(text), ...path) }))
    return undefined;
  if (list.isFlow)
    return spliced(text, list.start, list.end, `{${inline('replace', text)}: ${text.slice(list.start, list.end)}}`);

  const start = first.start - first.column;
  const lines = `${' '.repeat(first.column)}replace:${lineBreakOf(text)}${text.slice(start, last.end)}`;
  return spliced(text, start, last.end, lines.replace(/^(?=.)/gm, '  '));
}

/**
 * The entries of a list that is written in the cluster file itself.
 * @param clusterFile its name in messages
 * @throws BootstrapError if the list comes from a profile or an option: editing the file would have no effect, or would hide it
 */
export function itemsInFile(list: List, spec: Tree, clusterFile: string): readonly Tree[] {
  const tree = at(spec, [list]);
  if (tree?.kind !== 'list') return [];

  // A list that the file appends to also has entries of profiles. These are skipped instead of rejected, except for nodes.
  const mayAppend = list !== 'nodes' && tree.origin.kind === 'file';
  const items = tree.items.filter(({ origin }) => !(mayAppend && origin.kind === 'profile'));

  const foreign = items.length ? externalOrigin({ ...tree, items }) : undefined;
  if (foreign) throw notInFileError(list, foreign, clusterFile);
  return items;
}

/** The origin of the first part of a tree that is not from the cluster file. */
function externalOrigin(tree: Tree): Origin | undefined {
  if (tree.origin.kind === 'profile' || tree.origin.kind === 'option') return tree.origin;
  return itemsOf(tree).map(externalOrigin).find(Boolean);
}

/** The error for a list that comes from a profile or an option. */
function notInFileError(list: List | 'images', origin: Origin, clusterFile: string): BootstrapError {
  if (origin.kind === 'profile') {
    const append =
      list === 'staticPods' ? `. To add other pods, first write \`staticPods: {append: []}\` in ${clusterFile}` : '';
    return new BootstrapError(
      'cluster-file',
      `spec.${list} is set in the profile ${origin.profile} (${describeOrigin(origin)}), not in ${clusterFile}`,
      {
        hint: `a list in the cluster file would replace it: edit the profile, then run ${suggest('bootstrap apply')}${append}`,
      },
    );
  }

  return new BootstrapError(
    'usage',
    `spec.${list} is set by ${describeOrigin(origin)}, which applies only to this run and is not written to ${clusterFile}`,
    { hint: 'run the command without that option' },
  );
}

/**
 * Edits the text, then verifies that the new text parses to exactly the intended values. So the edit functions do not need to
 * handle unusual formatting: their result is rejected if it is wrong.
 */
function edited(
  { shown, text }: ClusterFileText,
  edits: readonly Edit[],
  byHand = `change it in an editor, then run ${suggest('bootstrap apply')}`,
  write = withValue,
): string {
  const addedLineBreak = text.endsWith('\n') ? '' : lineBreakOf(text);
  const written = edits.reduce(write, text + addedLineBreak);
  const result = written.slice(0, written.length - addedLineBreak.length);

  const intended = edits.reduce((data, [path, value]) => editedData(data, path, value), dataOf(text));
  // compared as JSON, which omits undefined fields
  if (isDeepStrictEqual(dataOf(result), JSON.parse(JSON.stringify(intended ?? null)))) return result;

  // the error points to the first field of the spec whose edit has failed
  const isLost = ([path]: Edit) =>
    !sameJson(below(dataOf(result), ...path.slice(0, 2)), below(intended, ...path.slice(0, 2)));
  const [failedPath] = edits.find(isLost) ?? edits.at(-1) ?? [];
  const field = String(failedPath?.[1] ?? '');
  const key = collectionAt(text, ['spec'])?.items.find((item) => item.key === field);
  const place = { file: shown, line: text.slice(0, key?.start).split('\n').length, column: (key?.column ?? 0) + 1 };
  const why = 'it uses aliases, or comments within brackets, which bootstrap cannot edit safely';
  throw new BootstrapError('cluster-file', `${shown} cannot be edited automatically here`, {
    diagnostics: [errorAt({ path: `spec.${field}`, origin: { kind: 'file', place } }, why)],
    hint: byHand,
  });
}

/** Makes one edit in parsed data, like `withValue` does in the text. */
function editedData(data: Json | undefined, path: readonly Segment[], value: Json | undefined): Json | undefined {
  const [segment, ...rest] = path;
  if (segment === undefined) return value;

  const next = editedData(below(data, segment), rest, value);
  if (typeof segment === 'string') {
    const fields = withEntries(isMap(data) ? data : {}, { [segment]: next });
    return Object.keys(fields).length ? fields : undefined;
  }

  const items = isList(data) ? data : [];
  const all = [...items.slice(0, segment), ...(next === undefined ? [] : [next]), ...items.slice(segment + 1)];
  return all.length ? all : undefined;
}

/** The parsed data; undefined if the text is not valid YAML. */
function dataOf(text: string): Json | undefined {
  try {
    return parse(text, { merge: true, logLevel: 'error' }) as Json;
  } catch {
    return undefined;
  }
}

/** Makes one edit in the text. If a comment would be lost, the text is unchanged, and `edited` rejects the result. */
function withValue(text: string, [path, value]: Edit): string {
  const parent = path.slice(0, -1);
  const key = path.at(-1);
  if (value === undefined || key === undefined) return without(text, path);
  // an index means a new entry at the end of a list
  if (typeof key === 'number') {
    const fields = fieldsOf(value as JsonMap, text);
    return hasListForm(parent) ? withItem(text, parent, fields) : withListEntry(text, String(parent.at(-1)), fields);
  }

  const { items = [], isMap: hasParentMap } = collectionAt(text, parent) ?? {};
  const [field = ''] = fieldsOf({ [key]: value }, text);
  // the parent is missing or has no value yet: give it this first field, or create it
  if (!hasParentMap) return withFirstField(text, parent, field) ?? withValue(text, [parent, { [key]: value }]);

  const existing = items.find((item) => item.key === key);
  if (!existing) return withItem(text, parent, [field]);
  return hasComment(text, existing.start, existing.textEnd)
    ? text
    : spliced(text, existing.start, existing.textEnd, field);
}

/** Adds a line below a key without a value, such as `networking:`. Undefined if there is no such key. */
function withFirstField(text: string, path: readonly Segment[], field: string): string | undefined {
  const owner = collectionAt(text, path.slice(0, -1));
  const entry = owner?.items.find(({ key }) => key === path.at(-1));
  if (!entry || owner?.isFlow || !text.slice(entry.start, entry.textEnd).endsWith(':')) return undefined;

  const end = text.indexOf('\n', entry.start) + 1;
  return spliced(text, end, end, ' '.repeat(entry.column + 2) + field + lineBreakOf(text));
}

/** Adds an entry to a list, which is created at the end of the spec if it is missing or empty. */
function withListEntry(text: string, list: string, fields: readonly string[]): string {
  const path = ['spec', list];
  if (collectionAt(text, path)?.items.length) return withItem(text, path, fields);

  const rest = without(text, path);
  if (collectionAt(rest, ['spec'])?.isFlow)
    return withItem(rest, ['spec'], [`${inline(list, text)}: [{${fields.join(', ')}}]`]);

  // same indentation as the first list of the file
  const indent = /^( *)[\w"']+:[ \t]*(?:#.*)?\r?\n\1( *)- /m.exec(text)?.[2] ?? '  ';
  return withItem(rest, ['spec'], [`${list}:`, ...listItem(fields).map((line) => indent + line)]);
}

/** Appends an item with these fields to the list at `path`, or the fields to the map there. */
function withItem(text: string, path: readonly Segment[], fields: readonly string[]): string {
  const collection = collectionAt(text, path);
  const last = collection?.items.at(-1);
  if (collection?.isFlow) {
    const item = collection.isMap ? fields.join(', ') : `{${fields.join(', ')}}`;
    if (!last) return spliced(text, collection.start + 1, collection.start + 1, item);
    if (hasComment(text, last.end, collection.end)) return text;
    const gap = /\s*$/.exec(text.slice(0, last.start))?.[0] ?? '';
    return spliced(text, last.end, last.end, `,${gap.includes('\n') ? gap : ' '}${item}`);
  }

  if (!collection || !last) return text;
  const end = collection.isMap ? endOfLines(text, last.end - 1, last.column) : last.end;
  const lines = collection.isMap ? fields : listItem(fields);
  return spliced(text, end, end, lines.map((line) => ' '.repeat(last.column) + line + lineBreakOf(text)).join(''));
}

/** Removes an item from a list or a field from a map; a list or map is removed with its last item. */
function without(text: string, path: readonly Segment[]): string {
  const parent = path.slice(0, -1);
  const key = path.at(-1);
  const { items = [], isFlow } = collectionAt(text, parent) ?? {};
  const index = items.findIndex((item) => item.key === key);
  const item = items[index];
  if (!item) return text;

  // `spec` itself is never removed
  const isOnlyItem = items.length === 1 && parent.length > 1;
  if (isFlow && isOnlyItem) return without(text, parent);
  if (isFlow) {
    // one comma is removed too: the one after the item, or the one before the last item
    const next = items[index + 1]?.start;
    const start = next ? item.start : (items[index - 1]?.end ?? item.start);
    const end = next || item.end;
    return hasComment(text, start, end) ? text : spliced(text, start, end);
  }

  const start = item.start - item.column;
  // first field of a list item: the next field moves up to the dash
  if (text.slice(start, item.start).trim()) return text.slice(0, item.start) + text.slice(item.end).trimStart();

  const rest = spliced(text, start, item.end);
  if (!isOnlyItem) return rest;

  // remove the line with the name of the empty list or map
  const owner = collectionAt(text, parent.slice(0, -1))?.items.find((field) => field.key === parent.at(-1));
  return owner ? spliced(rest, owner.start - owner.column, text.indexOf('\n', owner.start) + 1) : rest;
}

/**
 * The map or list at a path; undefined if there is none, or if the path contains an alias. Each item has offsets in the text:
 * `start`, `textEnd` after its value, and `end`, which in block style is after its last line and the comments that belong to it.
 */
function collectionAt(text: string, path: readonly Segment[]) {
  const found = parseDocument(text, { keepSourceTokens: true }).getIn(path, true);
  if (!isCollection(found)) return undefined;

  const collection = found as YAMLMap.Parsed | YAMLSeq.Parsed;
  const isFlow = collection.flow === true;
  const items = collection.items.map((item, i) => {
    const first = isPair(item) ? item.key : item;
    const last = isPair(item) ? (item.value ?? item.key) : item;
    const dash = collection.srcToken?.items[i]?.start.find(({ type }) => type === 'seq-item-ind');
    const start = dash?.offset ?? first.range[0];
    const column = start - text.lastIndexOf('\n', start - 1) - 1;
    const textEnd = text.slice(0, last.range[1]).trimEnd().length;
    // in block style, an item ends after its last line and any comments below it that are indented further
    const end = isFlow ? textEnd : endOfLines(text, textEnd, column + 1);
    return { key: isPair(item) ? String(item.key) : i, start, column, textEnd, end };
  });

  const [start, end] = collection.range;
  return { isMap: isMapNode(collection), isFlow, start, end, items };
}

/** The end of the line, and of the comments below it that are indented by at least `column`. */
function endOfLines(text: string, offset: number, column: number): number {
  const lines = new RegExp(`[^\\n]*\\n(?:(?:[ \\t]*\\r?\\n)* {${column},}#[^\\n]*\\n)*`, 'y');
  lines.lastIndex = offset;
  return offset + (lines.exec(text)?.[0].length ?? 0);
}

const hasComment = (text: string, start: number, end: number) => /\s#/.test(text.slice(start, end));

const lineBreakOf = (text: string) => /\r?\n/.exec(text)?.[0] ?? '\n';

const spliced = (text: string, start: number, end: number, put = '') => text.slice(0, start) + put + text.slice(end);

const listItem = (fields: readonly string[]) => fields.map((field, i) => `${i ? ' ' : '-'} ${field}`);

/** Formats each field as `key: value`, in the style of the file `text`. */
function fieldsOf(value: JsonMap, text: string): readonly string[] {
  return Object.entries(value).map(([key, item]) => `${inline(key, text)}: ${inline(item, text)}`);
}

/** Formats a value on one line, as in flow style; as JSON if the file is JSON. */
function inline(value: Json, text: string): string {
  const type = /^\s*\{\s*"/.test(text) ? 'QUOTE_DOUBLE' : 'PLAIN';
  const style = { collectionStyle: 'flow', flowCollectionPadding: false, lineWidth: 0, compat: 'yaml-1.1' } as const;
  return stringify([value], { ...style, defaultKeyType: type, defaultStringType: type })
    .trimEnd()
    .slice(1, -1);
}
