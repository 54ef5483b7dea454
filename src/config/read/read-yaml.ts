import { basename } from 'node:path';
import {
  type Alias,
  type Document,
  isAlias,
  isMap,
  isScalar,
  isSeq,
  Lexer,
  type Node,
  type Pair,
  parseAllDocuments,
  type Scalar,
  visit,
  type YAMLError,
  type YAMLMap,
  YAMLParseError,
} from 'yaml';
import { parseYamlScalar } from '../../kubernetes/values/go-values.ts';
import { lineCounterOf } from '../../kubernetes/yaml/data.ts';
import { NO_ANCHOR, parseKubernetesYaml } from '../../kubernetes/yaml/parser.ts';
import {
  BootstrapError,
  type Diagnostic,
  errorAt,
  type Located,
  type Origin,
  type Place,
  placedError,
  warningAt,
} from '../../util/errors.ts';
import { HIDDEN } from '../../util/known-secrets.ts';
import { bytesInWords, quote } from '../../util/text.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import { fieldPaths } from '../schema/schema.ts';
import { childPath, copyToPath, type MapTree, type ScalarTree, type Tree } from '../tree.ts';

/** Parses the user's YAML into a `Tree`, and explains syntax errors without quoting possible secrets. */

/** Enough for thousands of nodes; an anchor bomb exceeds it within its first few levels. */
const MAX_VALUES = 200_000;
const MAX_DEPTH = 64;
/** The length of all values, and of all their paths, after resolving aliases. */
const MAX_TEXT = 16 << 20;
const MAX_SYNTAX_FAULTS = 20;

export interface YamlSource {
  readonly file: string;
  readonly text: string;
  /** The origin of a value at a position; default: the file. */
  readonly origin?: (place: Place) => Origin;
}

export interface YamlResult {
  /** One tree for each document; empty if there are problems. */
  readonly documents: readonly Tree[];
  readonly diagnostics: readonly Diagnostic[];
  /** Only for files of Kubernetes: parts that have no effect. */
  readonly warnings?: readonly Diagnostic[];
}

/** Caches the last parsed file. Most commands read the cluster file more than once. */
let lastParsed: { readonly source: YamlSource; readonly result: YamlResult } | undefined;

/** Parses YAML 1.2 into trees. Never throws on invalid input: returns problems with their positions. */
export function readYaml(source: YamlSource): YamlResult {
  if (source.origin) return parseWith(source, yaml12Trees);
  if (lastParsed?.source.file !== source.file || lastParsed.source.text !== source.text)
    lastParsed = { source, result: parseWith(source, yaml12Trees) };
  return lastParsed.result;
}

/** Like `readYaml`, for a file that was written for Kubernetes: with its syntax and its values, such as `yes` for true. */
export function readKubernetesYaml(source: YamlSource): YamlResult {
  return parseWith({ ...source, text: source.text.replace(/\r\n?/g, '\n').replace(/^\ufeff/, '') }, kubernetesTrees);
}

/** Like `readYaml`, with two rules of PyYAML: the last of several merge keys takes precedence, and `!!binary` is allowed. */
export function readYamlForPython(source: YamlSource): YamlResult {
  return parseWith(source, (text, at) => yaml12Trees(text, at, true));
}

/** Plain values that Kubernetes reads as a boolean or a number, but YAML 1.2 as a text: `on`, `1_000`, `0b1`. */
const TEXT_IN_YAML_12 = /^(?:y|yes|on|n|no|off)$|_|^[-+]?0b|^[-+]0[ox]/i;

/** For a field that must be a text: keeps a value such as `on` or `1_000` as it is written. */
export function wordAsText(tree: Tree): Tree {
  return tree.kind === 'scalar' && TEXT_IN_YAML_12.test(tree.source) ? { ...tree, value: tree.source } : tree;
}

/** Converts an offset in the text to its place. */
type At = (offset: number) => Located;

function parseWith(source: YamlSource, read: (text: string, at: At) => YamlResult): YamlResult {
  const { file, text, origin = (place) => ({ kind: 'file', place }) } = source;
  const lines = lineCounterOf(text);
  const at: At = (offset) => {
    const { line, col } = lines.linePos(offset);
    return { path: '', origin: origin({ file, line, column: col }) };
  };

  try {
    rejectTooManyValues(text, at);
    return read(text, at);
  } catch (error) {
    if (error instanceof BootstrapError) return { documents: [], diagnostics: error.diagnostics };
    if (error instanceof YAMLParseError) return withSyntaxErrors([error], text, at);

    // recursion limit of the parser or of this file: caused by the input, not a bug
    const message =
      error instanceof RangeError ? 'is nested too deeply' : `cannot be read as YAML: ${(error as Error).message}`;
    return { documents: [], diagnostics: [errorAt(at(0), message)] };
  }
}

const TOO_MANY_VALUES = `contains more than ${MAX_VALUES} values`;

/** Counts the separators of values first, because parsing so many would take seconds, and hundreds of megabytes. */
function rejectTooManyValues(text: string, at: At): void {
  // a quick upper limit: it also counts these characters in strings and comments
  if (text.replace(/[^,:-]+/g, '').length <= MAX_VALUES) return;

  const counts = { ',': 0, ':': 0, '-': 0 };
  for (const token of new Lexer().lex(text)) {
    if (token !== ',' && token !== ':' && token !== '-') continue;
    counts[token]++;
    // a value in braces has both a colon and a comma
    if (counts['-'] + Math.max(counts[','], counts[':']) > MAX_VALUES)
      throw placedError(at(0), TOO_MANY_VALUES, 'shorten its longest lists');
  }
}

function yaml12Trees(text: string, at: At, forPython = false): YamlResult {
  // `treesOf` finds duplicate keys instead of the library, whose check takes quadratic time
  const documents: readonly Document.Parsed[] = parseAllDocuments(text, { prettyErrors: false, uniqueKeys: false });
  // an unknown tag is an error here: the library only warns and drops it, so an unquoted `!password` would lose text
  const errors = documents.flatMap(({ errors, warnings }) => [...errors, ...warnings.filter(isLocalTag)]);
  if (errors.length) return withSyntaxErrors(errors, text, at);

  const roots = documents.map(({ contents }) => contents);
  const { trees, duplicates } = treesOf(roots, new Map(documents.flatMap(aliasTargets)), at, forPython);
  const diagnostics = duplicates
    .slice(0, MAX_SYNTAX_FAULTS)
    .map(({ key, offset }) => errorAt(at(offset), `duplicate key ${quote(key)}`, 'remove one of them'));
  return { documents: diagnostics.length ? [] : trees, diagnostics };
}

const isLocalTag = ({ code, message }: YAMLError) => code === 'TAG_RESOLVE_FAILED' && message.includes(': !');

function kubernetesTrees(text: string, at: At): YamlResult {
  const documents = [...parseKubernetesYaml(text)];
  const roots = documents.map(({ contents }) => contents);
  const { trees, duplicates } = treesOf(roots, new Map(), at);
  const warnings = [
    ...duplicates.map(({ key, offset }) => duplicateKeyWarning(at(offset), key)),
    ...documents.flatMap(({ ignored }) => (ignored === undefined ? [] : ignoredTextWarning(at(ignored)))),
  ];
  return { documents: trees, diagnostics: [], warnings };
}

export const duplicateKeyWarning = (at: Located, key: string): Diagnostic =>
  warningAt(at, `duplicate key ${quote(key)}: the last one applies`);

/** Marked as an unsafe setting, which a later check rejects unless `spec.exceptions` accepts it. */
export const ignoredTextWarning = (at: Located): Diagnostic =>
  asUnsafe(
    'ignored-yaml',
    'place' in at.origin ? basename(at.origin.place.file) : at.path,
    warningAt(at, 'the rest of this document is ignored', 'check the indentation and the brackets before it'),
  );

/** Resolves all aliases in one pass; the library searches the document for each of them. */
function aliasTargets(document: Document): readonly (readonly [Alias, Node | undefined])[] {
  const anchors = new Map<string, Node>();
  const targets: [Alias, Node | undefined][] = [];
  visit(document, {
    Node: (_, node) => {
      if (isAlias(node)) targets.push([node, anchors.get(node.source)]);
      else if (node.anchor) anchors.set(node.anchor, node);
    },
  });
  return targets;
}

function withSyntaxErrors(errors: readonly YAMLError[], text: string, at: At): YamlResult {
  const first = errors.slice(0, MAX_SYNTAX_FAULTS);
  return {
    documents: [],
    diagnostics: markerProblems(text, at) ?? first.map((error) => syntaxProblem(error, at, text)),
  };
}

/** Conflict markers left by git after a merge. */
function markerProblems(text: string, at: (offset: number) => Located): readonly Diagnostic[] | undefined {
  const markers = [...text.matchAll(/^<{7}(?: .*)?$/gm)];
  if (!markers.length || !/^>{7}(?: |$)/m.test(text)) return undefined;
  const hint = 'keep one side, and remove the lines with <<<<<<<, ======= and >>>>>>>';
  return markers.map(({ index }) => errorAt(at(index), 'unresolved merge conflict', hint));
}

/**
 * Explains an error of the YAML parser, without `prettyErrors`.
 * @param place converts an offset in the text
 */
export function syntaxProblem(
  { code, message, pos }: YAMLError,
  place: (offset: number) => Located,
  text: string,
): Diagnostic {
  const here = text.slice(pos[0]);
  const start = text.lastIndexOf('\n', pos[0] - 1) + 1;
  const space = spaceProblem(/^.*/.exec(text.slice(start))?.[0] ?? '', (index) => place(start + index));
  if (space) return space;

  const at = place(pos[0]);
  const spaced = code === 'MULTILINE_IMPLICIT_KEY' || code === 'MISSING_CHAR' ? withSpace(here) : undefined;
  return spaced ? errorAt(at, NO_SPACE, `write ${spaced}`) : errorAt(at, yamlMessage(code, message));
}

/** Characters that look like a space but are not one in YAML, as copied from web pages and chats. */
const FALSE_SPACE = '[\\u00a0\\u1680\\u2000-\\u200b\\u202f\\u205f\\u2060\\u3000]';
const MISPLACED_FALSE_SPACE = new RegExp(`^ *(?:- +)*(?:-|["'\\w./-]+:)?${FALSE_SPACE}|${FALSE_SPACE}(?=#|$)`);

/** Reports such a character where YAML has indentation, or a space after a colon or dash, or before a comment. */
function spaceProblem(line: string, place: (index: number) => Located): Diagnostic | undefined {
  const found = MISPLACED_FALSE_SPACE.exec(line);
  if (!found) return undefined;

  const index = found.index + found[0].length - 1;
  const code = `U+${line.charCodeAt(index).toString(16).toUpperCase().padStart(4, '0')}`;
  const name = code === 'U+00A0' ? `a no-break space (${code})` : `the character ${code}, which is not a space`;
  return errorAt(place(index), `contains ${name}`, 'replace it with a normal space');
}

export const NO_SPACE = 'a space is missing after the colon';

/** For a hint: `name: cp1` instead of `name:cp1`, which YAML reads as one word. Hides possible secrets. Undefined for other texts. */
export function withSpace(text: string): string | undefined {
  const [, key, value = ''] = /^([A-Za-z][\w-]*):([^\s/].*)/.exec(text) ?? [];
  if (key === undefined) return undefined;
  // the value is shown only if it is a simple word, and the key is a known field that cannot contain a secret
  const isPublic = /^[\w.-]+$/.test(value) && fieldPaths(key).length > 0 && !FREE_TEXT.test(key);
  return `\`${key}: ${isPublic ? value : '…'}\``;
}

/** Fields of the cluster file that can contain a secret. */
const FREE_TEXT = /^(?:content|values?|credentials|command)$/;

/** Converts an error of the YAML parser to a message that follows the position. */
function yamlMessage(code: string, message: string): string {
  if (/call stack/i.test(message)) return 'is nested too deeply';
  if (code === 'RESOURCE_EXHAUSTION') return message;
  if (code === 'TAB_AS_INDENT') return 'tab used as indentation; YAML allows only spaces';
  if (code === 'TAG_RESOLVE_FAILED') return 'unknown YAML tag; write a text that starts with "!" in quotes';

  // the library ends its messages with an excerpt, which may be a secret
  const text = message
    .replace(/(?<=\w): .*|(?<=^Invalid escape sequence) .*/s, '')
    .replace(/\s+/g, ' ')
    .trim();
  return `not valid YAML: ${text.length > 200 ? `${text.slice(0, 197)}...` : text}`;
}

/**
 * Converts parsed documents. The last of duplicate keys applies.
 * @param targets the node that each alias refers to
 * @param forPython follow the rules of PyYAML; see `readYamlForPython`
 * @throws BootstrapError with the first problem
 */
function treesOf(
  roots: readonly (Node | null)[],
  targets: ReadonlyMap<Alias, Node | undefined>,
  at: At,
  forPython = false,
) {
  const originAt = (offset: number) => at(offset).origin;
  /** Duplicate keys by their offset, so that each is reported once even if aliases repeat its map. */
  const duplicates = new Map<number, string>();
  const aliased = new Set(targets.values());
  let valueCount = 0;
  let textLength = 0;
  let pathLength = 0;

  function treeAt(node: Node | null | undefined, path: string, parent: Origin, depth: number): Tree {
    const origin = node?.range ? originAt(node.range[0]) : parent;
    checkLimits(node, path, origin, depth);

    if (!node) return { kind: 'scalar', path, origin, value: null, source: '' };
    if (isAlias(node)) {
      const target = targets.get(node);
      if (!target) throw placedError({ path, origin }, NO_ANCHOR);
      return treeAt(target, path, origin, depth + 1);
    }
    if (isScalar(node)) return scalarAt(node, path, origin);
    if (isSeq(node)) {
      const items = node.items.map((item, i) => treeAt(item as Node, childPath(path, i), origin, depth + 1));
      return { kind: 'list', path, origin, items };
    }
    if (isMap(node)) return mapAt(node, path, origin, depth);
    throw placedError({ path, origin }, 'contains a value that is not a map, list or scalar');
  }

  /** Counts a value, and rejects a document that has become too large or too deep. */
  function checkLimits(node: Node | null | undefined, path: string, origin: Origin, depth: number): void {
    if (isScalar(node)) textLength += node.source?.length ?? 0;
    pathLength += path.length;
    if (Math.max(textLength, pathLength) > MAX_TEXT) {
      const message = `contains more than ${bytesInWords(MAX_TEXT)} of text after resolving its aliases and nested keys`;
      throw placedError({ path: '', origin }, message, 'use fewer aliases of long texts, and shorter keys');
    }

    valueCount++;
    if (valueCount > MAX_VALUES) {
      const message = targets.size ? `${TOO_MANY_VALUES} after resolving its aliases` : TOO_MANY_VALUES;
      throw placedError({ path, origin }, message);
    }

    if (depth > MAX_DEPTH) throw placedError({ path, origin }, `is nested more than ${MAX_DEPTH} levels deep`);
  }

  function mapAt(node: YAMLMap, path: string, origin: Origin, depth: number): MapTree {
    const entries = new Map<string, Tree>();
    const keys = new Map<string, Origin>();
    const merged: MapTree[] = [];
    for (const pair of node.items) {
      const key = keyOf(pair, path, origin);
      const value = treeAt(pair.value as Node | null, childPath(path, key.text), key.origin, depth + 1);
      if (key.text === '<<' && key.merge) {
        merged.splice(forPython ? 0 : merged.length, 0, ...mergedMaps(value, path));
        continue;
      }
      if (entries.has(key.text)) duplicates.set((pair.key as Node).range?.[0] ?? 0, key.text);
      entries.set(key.text, value);
      keys.set(key.text, key.origin);
    }

    addMissingEntries(entries, merged);
    return { kind: 'map', path, origin, entries, keys };
  }

  function keyOf(pair: Pair, path: string, parent: Origin): { text: string; origin: Origin; merge: boolean } {
    const key = isAlias(pair.key) ? targets.get(pair.key) : pair.key;
    if (!isScalar(key)) {
      const hint = isMap(key)
        ? 'if this is a {{tag}}, write the value itself: only .hbs files are templates'
        : undefined;
      throw placedError({ path, origin: parent }, 'a key must be a plain value, not a map or a list', hint);
    }

    const { origin } = scalarAt(key, path, key.range ? originAt(key.range[0]) : parent);
    return { text: scalarSource(key), origin, merge: key.type === 'PLAIN' };
  }

  function scalarAt(node: Scalar, path: string, origin: Origin): ScalarTree {
    let value = typeof node.value === 'bigint' ? Number(node.value) : node.value;
    if (forPython && value instanceof Uint8Array) value = Buffer.from(value).toString();
    rejectMistakes(node, path, origin);
    if (!isScalarValue(value)) throw placedError({ path, origin }, 'is not a text, number, boolean or null');

    const { range } = node;
    const source = scalarSource(node);
    const inYaml11 = node.type === 'PLAIN' && !node.tag ? parseYamlScalar(source) : value;
    const differs = typeof inYaml11 !== 'bigint' && !Object.is(inYaml11, value);
    return {
      kind: 'scalar',
      path,
      origin,
      value,
      source,
      ...(differs && { inYaml11 }),
      ...(range && { range: [range[0], range[1]] as const }),
    };
  }

  /** Rejects a scalar that is valid YAML, but cannot be what the user means. */
  function rejectMistakes(node: Scalar, path: string, origin: Origin): void {
    const { value, range } = node;
    if (value === HIDDEN) {
      const hint = 'write the secret itself, or take the value from the original file';
      throw placedError({ path, origin }, `is ${HIDDEN}, which bootstrap prints instead of secrets`, hint);
    }

    // YAML reads `password: &abc` as an anchor on an empty value; if no alias uses it, the user has meant a text
    const isEmptyAnchor = node.anchor && node.source === '' && value === null;
    if (isEmptyAnchor && !aliased.has(node))
      throw placedError(
        { path, origin },
        'is an anchor without a value',
        'write a text that starts with "&" in quotes',
      );

    if (typeof value === 'string' && node.type === 'PLAIN') {
      const space = spaceProblem(value, (index) => ({ path, origin: originAt((range?.[0] ?? 0) + index) }));
      if (space) throw new BootstrapError('cluster-file', space.message, { diagnostics: [space] });
    }
  }

  const trees = roots.map((root) => treeAt(root, '', originAt(0), 0));
  return { trees, duplicates: [...duplicates].map(([offset, key]) => ({ key, offset })) };
}

/** The maps referenced by a merge key (`<<: *a`, `<<: [*a, *b]`). */
function mergedMaps(value: Tree, path: string): readonly MapTree[] {
  const maps = value.kind === 'list' ? value.items : [value];
  return maps.map((map) => {
    const copy = copyToPath(map, path);
    if (copy.kind === 'map') return copy;
    throw placedError({ path, origin: map.origin }, 'a merge key (<<) needs a map or a list of maps');
  });
}

/** A map's own entries take precedence, then those of the earlier merged maps. */
function addMissingEntries(entries: Map<string, Tree>, merged: readonly MapTree[]): void {
  for (const map of merged) {
    for (const [key, value] of map.entries) if (!entries.has(key)) entries.set(key, value);
  }
}

const isScalarValue = (value: unknown): value is ScalarTree['value'] =>
  value === null || typeof value === 'string' || typeof value === 'number' || typeof value === 'boolean';

/** True, false and null in one spelling, everything else as written. */
function scalarSource({ value, source = String(value) }: Scalar): string {
  if (typeof value === 'string') return value;
  return value === null || /^(?:true|false)$/i.test(source) ? String(value) : source.trim();
}
