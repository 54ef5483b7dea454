import {
  CST,
  type Document,
  isNode,
  isPair,
  isScalar,
  Lexer,
  type Pair,
  parseDocument,
  type Scalar,
  visit,
} from 'yaml';
import { readKubernetesYaml, readYamlForPython, type YamlResult } from '../../../config/read/read-yaml.ts';
import { mapValues, type Tree } from '../../../config/tree.ts';
import { lineCounterOf } from '../../../kubernetes/yaml/data.ts';
import { Scanner } from '../../../kubernetes/yaml/scanner.ts';
import { errorAt } from '../../../util/errors.ts';
import type { Problem } from '../../../util/problem.ts';
import { resolvePlain } from './pyyaml-values.ts';

/** Parses a user's cloud-config as the machine will, so that errors show up before it boots. */

/** Valid YAML 1.2 that PyYAML rejects, or reads differently. */
interface Difference extends Problem {
  readonly offset: number;
  readonly hint: string;
}

const QUOTE = 'write it in quotes';
const MAX_ERRORS = 20;

/**
 * Reads a file like cloud-init, whose PyYAML has the syntax and the values of YAML 1.1: `yes` is true, and `0644` is 420. cloud-init
 * ignores all of a file that PyYAML rejects.
 */
export function readLikePyYaml(file: string, text: string): YamlResult {
  const read = readYamlForPython({ file, text });
  const [tree, second] = read.documents;
  // a file without exactly one document is not checked further
  if (!tree || second) return read;

  const { values, differences } = readNodes(parseDocument(text, { uniqueKeys: false }), text);
  const all = [...characterDifferences(text), ...tokenDifferences(text), ...differences];
  if (!all.length) {
    // the YAML parser of Kubernetes descends from PyYAML, so it finds the indentation that PyYAML rejects
    const likeGo = readKubernetesYaml({ file, text });
    return likeGo.diagnostics.length ? likeGo : { documents: [withValues(tree, values)], diagnostics: [] };
  }

  const lines = lineCounterOf(text);
  const diagnostics = all.slice(0, MAX_ERRORS).map(({ offset, message, hint }) => {
    const { line, col: column } = lines.linePos(offset);
    const origin = { kind: 'file', place: { file, line, column } } as const;
    return errorAt({ path: '', origin }, `cloud-init cannot read ${message}`, hint);
  });
  return { documents: [], diagnostics };
}

/** Control characters, a byte-order mark, and the line breaks of YAML 1.1. */
const SPECIAL = /[^\t\n\r\x20-\x7e\xa0-\ufffd]|[\u2028\u2029\ufeff]|\r(?!\n)/g;

function* characterDifferences(text: string): Generator<Difference> {
  for (const { index: offset } of text.matchAll(SPECIAL)) {
    const code = text.charCodeAt(offset).toString(16).toUpperCase().padStart(4, '0');
    yield { offset, message: `the character U+${code}`, hint: `remove it, or write \\u${code} in double quotes` };
  }
}

interface Token {
  readonly type: CST.TokenType | 'plain' | 'block' | null;
  readonly source: string;
  readonly offset: number;
  readonly isInBrackets: boolean;
}

function* tokensOf(text: string): Generator<Token> {
  let offset = 0;
  let depth = 0;
  let isScalarNext = false;
  let scalarType: Token['type'] = 'plain';
  for (const source of new Lexer().lex(text)) {
    // the lexer emits a marker `scalar` before the text of an unquoted scalar; after a block header, that text is a block
    const type: Token['type'] = isScalarNext ? scalarType : CST.tokenType(source);
    isScalarNext = type === 'scalar';
    // markers of the lexer, which are not in the text
    if (type === 'scalar' || type === 'doc-mode') continue;

    if (type === 'block-scalar-header') scalarType = 'block';
    if (type === 'block') scalarType = 'plain';
    depth += depthChange(type);

    yield { type, source, offset, isInBrackets: depth > 0 };
    offset += source.length;
  }
}

function depthChange(type: Token['type']): number {
  if (type === 'flow-seq-start' || type === 'flow-map-start') return 1;
  if (type === 'flow-seq-end' || type === 'flow-map-end') return -1;
  return 0;
}

const MAY_CONTAIN_TABS: readonly Token['type'][] = ['comment', 'block', 'single-quoted-scalar', 'double-quoted-scalar'];

/** What the tokens before the current one contained. */
interface Earlier {
  readonly anchors: Set<string>;
  hasContent: boolean;
}

function* tokenDifferences(text: string): Generator<Difference> {
  const earlier: Earlier = { anchors: new Set(), hasContent: false };
  for (const token of tokensOf(text)) {
    yield* differencesOf(token, earlier, text);

    if (token.type === 'anchor') earlier.anchors.add(token.source);
    if (token.type !== 'comment' && token.source.trim()) earlier.hasContent = true;
  }
}

function* differencesOf(
  { type, source, offset, isInBrackets }: Token,
  earlier: Earlier,
  text: string,
): Generator<Difference> {
  if (source.includes('\t') && !MAY_CONTAIN_TABS.includes(type))
    yield { offset: offset + source.indexOf('\t'), message: 'a tab here', hint: 'use spaces' };

  if (type === 'plain' && isInBrackets && /^:|\?/.test(source))
    yield { offset, message: 'a value in brackets with "?", or with ":" at its start', hint: QUOTE };

  if (type === 'anchor' && (earlier.anchors.has(source) || !/^&[\w-]+$/.test(source)))
    yield { offset, message: 'this anchor', hint: 'use a unique name of letters, digits, - and _' };

  const nextCharacter = text[offset + source.length] ?? ' ';
  if (type === 'tag' && !/\s/.test(nextCharacter)) yield { offset, message: 'this tag', hint: 'add a space after it' };

  if (type === 'directive-line' && (earlier.hasContent || !/^%YAML +1\.[12]$/.test(source)))
    yield { offset, message: 'this directive', hint: 'remove it' };
}

type Value = ReturnType<typeof resolvePlain>['value'];

const STANDARD_TAG = 'tag:yaml.org,2002:';

/** Checks all nodes of the document, and returns in `values` what PyYAML reads for each scalar, by its offset in the text. */
function readNodes(document: Document, text: string) {
  const values = new Map<number, Value>();
  const differences: Difference[] = [];
  const add = (node: unknown, message: string, hint: string) =>
    differences.push({ offset: offsetOf(node), message, hint });

  visit(document, {
    Scalar(role, node, path) {
      if (isBinaryContent(node, path.at(-1))) return;

      const value = role === 'key' ? keyOf(node, text) : scalarValue(node, text);
      if (value === undefined) add(node, 'this value', node.tag ? 'remove its tag' : QUOTE);
      // a key with an anchor is recorded too, because an alias can use it as a value
      if (role !== 'key' || node.anchor) values.set(offsetOf(node), value);
    },
    Seq(_, node) {
      if (node.tag && node.tag !== `${STANDARD_TAG}seq`) add(node, 'this list', 'remove its tag');
    },
    Map(_, node) {
      if (node.tag && node.tag !== `${STANDARD_TAG}map`) add(node, 'this map', 'remove its tag');
    },
    Pair(_, pair) {
      if (!hasSimpleKey(pair, text)) add(pair.key, 'this key', 'write a short name and its colon on one line');
    },
  });
  return { values, differences };
}

function offsetOf(node: unknown): number {
  return isNode(node) && node.range ? node.range[0] : 0;
}

const BASE64 = /^[A-Za-z0-9+/]*={0,2}$/;

/** Whether this is valid `!!binary` in a field that takes bytes. cloud-init fails if it gets bytes as a command or a path. */
function isBinaryContent(node: Scalar, parent: unknown): boolean {
  if (node.tag !== `${STANDARD_TAG}binary` || !isPair(parent) || !isScalar(parent.key)) return false;

  const encoded = (node.source ?? '').replace(/[ \t\r\n]/g, '');
  return ['content', 'data'].includes(parent.key.source ?? '') && BASE64.test(encoded) && encoded.length % 4 === 0;
}

const MAX_KEY_LENGTH = 1000;

/** Whether PyYAML accepts a key: unless it follows `?`, it must be short, and on the same line as its colon. */
function hasSimpleKey({ key, value }: Pair, text: string): boolean {
  if (!isNode(key) || !key.range) return false;
  const [start, end] = key.range;
  if (start === end) return false;
  const isExplicit = /\? +$/.test(text.slice(Math.max(0, start - 10), start));
  if (isExplicit || !value) return true;

  const upToColon = text.slice(start, text.indexOf(':', end));
  const afterKey = upToColon.slice(end - start);
  return upToColon.length <= MAX_KEY_LENGTH && !upToColon.includes('\n') && /^ *$/.test(afterKey);
}

/** `<<` and `=` are valid only as keys. */
function keyOf(node: Scalar, text: string): Value {
  const isSpecial = !node.tag && !node.anchor && resolvePlain(node.source ?? '').type === 'key';
  return isSpecial ? node.source : scalarValue(node, text);
}

/** Undefined if PyYAML rejects it. */
function scalarValue(node: Scalar, text: string): Value {
  const { type, tag } = node;
  const source = textOf(node, text);
  if (!tag) return type === 'PLAIN' ? resolvePlain(source).value : source;
  if (tag === `${STANDARD_TAG}str`) return source;

  const resolved = resolvePlain(source);
  const isIntegerAsFloat = tag === `${STANDARD_TAG}float` && /^[1-9]\d*$/.test(source);
  return isIntegerAsFloat || tag === STANDARD_TAG + resolved.type ? resolved.value : undefined;
}

function textOf({ type, source = '', range }: Scalar, text: string): string {
  const written = text.slice(range?.[0], range?.[1]);
  // the library loses empty lines after an escaped line break
  if (type === 'QUOTE_DOUBLE' && written.includes('\\\n')) return new Scanner(written).quoted();
  // the library also adds a line break to a block scalar at the end of the file
  const isUnterminated = type?.startsWith('BLOCK') && !/\n *$/.test(written);
  return isUnterminated ? source.replace(/\n$/, '') : source;
}

function withValues(tree: Tree, values: ReadonlyMap<number, Value>): Tree {
  if (tree.kind !== 'scalar') return mapValues(tree, (value) => withValues(value, values));
  const value = tree.range && values.get(tree.range[0]);
  return value === undefined ? tree : { ...tree, value };
}
