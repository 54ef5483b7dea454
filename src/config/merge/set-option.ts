import { type Document, isMap, isSeq, parseDocument } from 'yaml';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, type Origin } from '../../util/errors.ts';
import { HIDDEN } from '../../util/known-secrets.ts';
import { NUMBERS_AS_WRITTEN } from '../../util/yaml-document.ts';
import { withoutLogin } from '../edit/masked.ts';
import { readYaml } from '../read/read-yaml.ts';
import { isHidden, secretsInText } from '../secrecy/secrecy.ts';
import {
  asList,
  at,
  childPath,
  copyToPath,
  fromJson,
  LIST_FORMS,
  mergeTrees,
  readListForm,
  type Segment,
  setAt,
  type Tree,
} from '../tree.ts';
import { isTemplateValue, withListForms } from './layers.ts';

/** The option `--set path=value`, which overrides one value of the cluster file from the command line. */

/**
 * Parses a path in the notation of messages: `spec.nodes[0].labels["a.b/c"]`.
 * @throws BootstrapError `usage`
 */
export function parsePath(text: string): readonly Segment[] {
  const segments: Segment[] = [];
  const part = /\.?([A-Za-z_][A-Za-z0-9_-]*)|\[(\d{1,5})\]|\[("(?:[^"\\]|\\.)*")\]/y;
  while (part.lastIndex < text.length) {
    const start = part.lastIndex;
    const [match, name, index, quoted = '""'] = part.exec(text) ?? [];
    const hasDot = text[start] === '.';
    const needsDot = start > 0;
    if (!match || (name !== undefined && hasDot !== needsDot)) {
      throw new BootstrapError('usage', `${JSON.stringify(text)} is not a path (character ${start + 1})`, {
        hint: 'example: spec.nodes[0].labels["example.com/zone"]',
      });
    }

    if (name !== undefined) segments.push(name);
    else if (index !== undefined) segments.push(Number(index));
    else segments.push(JSON.parse(quoted) as string);
  }
  return segments;
}

/**
 * Matches the names of fields that take any text, and so may contain secrets. Only entire words match, so that a flag such as
 * `kube-api-content-type` does not.
 */
const FREE_TEXT = /(?<![\w-])(?:env|extraEnvs|content|credentials|values)(?![\w-])/i;

/** The `=` between the path and the value: the first one that is not followed by the `]` of an open bracket. */
const EQUALS = /=(?![^[]*\])/;

/** The argument of `--set` for messages, with possible secrets hidden. */
function shownSet(option: string): string {
  const start = option.search(EQUALS) + 1;
  const raw = option.slice(start);
  const isSecret = start > 0 && mayContainSecret(option.slice(0, start - 1), raw);
  return option.slice(0, start) + (isSecret ? HIDDEN : withoutLogin(raw));
}

function mayContainSecret(path: string, raw: string): boolean {
  if (/^(?:true|false|null)$/.test(raw)) return false;

  const outer = path.match(/[\w-]+/g)?.filter((name) => !/^\d+$/.test(name)) ?? [];
  const name = outer.pop() ?? '';
  // A single template value, such as `spec.values.logLevel=4`, is not hidden just because its path contains `values`:
  // `config show` prints such values too.
  const isOneValue = isTemplateValue(path) && name !== 'values' && !/^[[{]/.test(raw);
  if (FREE_TEXT.test(`${isOneValue ? path.replace('.values', '') : path}=${raw}`)) return true;

  // of a URL, only the password is hidden
  const value = withoutLogin(raw);
  if (isOneValue && isHidden({ kind: 'value', names: [...outer, name], value, isWriteOnly: false })) return true;
  return isHidden({ kind: 'setting', name, value, outer }) || secretsInText(value).length > 0;
}

/** A parsed `--set` option. */
export interface SetOption {
  readonly segments: readonly Segment[];
  readonly raw: string;
  /** Whether to parse the value as YAML; false for text that YAML would misread (`--set x=a: b`). */
  readonly yaml: boolean;
}

/**
 * Parses `path=value`. The value is YAML, such as `[a, b]`, `{a: 1}` or `null`; text with a colon before a space or at its end
 * is used literally, and so is text that YAML would read as a comment, a tag, an anchor or an alias.
 * @throws BootstrapError `usage`
 */
export function parseSet(option: string): SetOption {
  const text = `--set ${shownSet(option)}`;
  const equals = option.search(EQUALS);
  if (equals < 1) throw new BootstrapError('usage', `${text}: must have the form path=value`);

  const segments = parsePath(option.slice(0, equals));
  if (segments[0] !== 'spec' && segments[0] !== 'metadata') {
    throw new BootstrapError('usage', `${text}: the path must start with "spec." or "metadata."`, {
      hint: `${suggest(`bootstrap explain ${segments[0]}`)} finds the field. The values of templates are below spec.values`,
    });
  }

  const raw = option.slice(equals + 1);
  const isBracketedOrQuoted = /^[[{"']/.test(raw);
  const wouldBeMisread = /:(?:\s|$)|^(?:[#&*]|!(?!!))/.test(raw);
  return { segments, raw, yaml: isBracketedOrQuoted || !wouldBeMisread };
}

const isListForm = (segment: Segment | undefined): boolean => LIST_FORMS.some((form) => form === segment);

/**
 * Applies a `--set path=value` option to a document.
 * @throws BootstrapError `usage`
 */
export function applySet(document: Tree, option: string): Tree {
  const { segments: given, raw, yaml } = parseSet(option);
  // `patches.append[0]` is `patches[0]` in the parsed document
  const segments = given.filter((segment, i) => {
    const parent = at(document, given.slice(0, i));
    return !(parent?.kind === 'list' && parent.form === segment && i < given.length - 1);
  });

  const text = `--set ${shownSet(option)}`;
  const origin: Origin = { kind: 'option', text };
  const read = yaml ? readYaml({ file: text, text: raw, origin: () => origin }) : undefined;
  if (read?.diagnostics[0]) throw new BootstrapError('usage', `${text}: invalid value: ${read.diagnostics[0].message}`);

  checkAppendIndex(segments, text, (path) => at(document, path)?.kind === 'list');
  checkIndexes(document, segments, text);

  const path = segments.reduce<string>(childPath, '');
  const value = read?.documents[0];
  const tree = value ? copyToPath(value, path) : fromJson(yaml ? null : raw, path, origin);
  return withListForms(setOrAppend(document, segments, tree));
}

/** Like `setAt`, but `append` keeps the entries of the cluster file. */
function setOrAppend(document: Tree, segments: readonly Segment[], value: Tree): Tree {
  const changed = setAt(document, segments, value);
  const place = isListForm(segments.at(-1)) ? segments.slice(0, -1) : segments;
  const old = at(document, place);
  const updated = at(changed, place);
  if (!old || !updated || !readListForm(updated)) return changed;

  const oldList = readListForm(old) ?? old;
  if (oldList.kind !== 'list') return changed;

  const merged = mergeTrees(oldList, updated) ?? updated;
  return setAt(changed, place, copyToPath(merged, oldList.path));
}

/** Rejects a path such as `patches.append[0]` if that list is already written without `append`. */
function checkAppendIndex(
  segments: readonly Segment[],
  text: string,
  isListWithoutAppend: (path: readonly Segment[]) => boolean,
): void {
  const index = segments.slice(0, -1).indexOf('append');
  if (index < 0 || !isListWithoutAppend(segments.slice(0, index))) return;

  const list = segments.slice(0, index).reduce<string>(childPath, '');
  throw new BootstrapError('usage', `${text}: ${list} is already a list without "append"`, {
    hint: `to add entries, use --set '${list}.append=[…]'`,
  });
}

/** Items can be appended to a list, but must not leave gaps. */
function checkIndexes(document: Tree, segments: readonly Segment[], text: string): void {
  for (const [i, segment] of segments.entries()) {
    const { length } = asList(at(document, segments.slice(0, i)));
    if (typeof segment !== 'number' || segment <= length) continue;
    throw new BootstrapError('usage', `${text}: the list has ${length} entries; index ${segment} would leave a gap`);
  }
}

/** Writes `--set` options into the text of a new cluster file. */
export function withSets(content: string, sets: readonly string[]): string {
  if (!sets.length) return content;
  const doc = parseDocument(content, NUMBERS_AS_WRITTEN);
  for (const option of sets) writeSet(doc, option);
  return doc.toString({ lineWidth: 0, flowCollectionPadding: false });
}

/** Like {@link applySet}, but keeps comments and the spelling of values. */
function writeSet(doc: Document, option: string): void {
  const { segments: given, raw, yaml } = parseSet(option);

  // a list that is written with `append` or `replace` has its items one level deeper
  const pathOfItems = (path: readonly Segment[]) => [
    ...path,
    ...LIST_FORMS.filter((form) => isSeq(doc.getIn([...path, form]))),
  ];
  let segments: readonly Segment[] = [];
  for (const step of given) {
    const parent = typeof step === 'number' ? pathOfItems(segments) : segments;
    segments = [...parent, step];
  }

  const isList = (path: readonly Segment[]) => isSeq(doc.getIn(pathOfItems(path)));
  checkAppendIndex(segments, `--set ${shownSet(option)}`, (path) => isList(path) && !doc.hasIn([...path, 'append']));

  const value = yaml ? parseDocument(raw).contents : raw;
  const endsWithAppend = segments.at(-1) === 'append';
  const place = endsWithAppend ? segments.slice(0, -1) : segments;
  const added = endsWithAppend ? value : appendedIn(value);
  const list = doc.getIn(pathOfItems(place));
  if (isSeq(list) && isSeq(added)) {
    list.items.push(...added.items);
    return;
  }

  // a list in a different form is replaced
  const formIndex = segments.findIndex(isListForm);
  if (formIndex > 0 && isList(segments.slice(0, formIndex)) && !doc.hasIn(segments.slice(0, formIndex + 1)))
    doc.deleteIn(segments.slice(0, formIndex));
  doc.setIn(segments, value);
}

/** The value in `{append: …}`. */
const appendedIn = (node: unknown): unknown =>
  isMap(node) && node.items.length === 1 ? node.get('append') : undefined;
