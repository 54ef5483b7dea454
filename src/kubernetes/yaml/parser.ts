import { isScalar, Pair, Scalar, YAMLMap, YAMLSeq } from 'yaml';
import { withHint } from '../problem.ts';
import { parseYamlScalar } from '../values/go-values.ts';
import { Scanner } from './scanner.ts';

/** The structure of YAML as Kubernetes reads it: documents, maps, lists and anchors. `scanner.ts` reads the scalars. */

/** A value in the classes of the `yaml` library. An alias is the same object as its anchor. */
export type YamlNode = Scalar | YAMLMap<YamlNode, YamlNode> | YAMLSeq<YamlNode>;

export interface YamlDocument {
  readonly contents: YamlNode;
  /** The offset of text after the end of `contents`, which Kubernetes ignores. */
  readonly ignored: number | undefined;
}

/** Go allows 10,000 levels, which would overflow the stack here. */
export const MAX_NESTING = 1000;
export const TOO_DEEP = `is nested more than ${MAX_NESTING} levels deep`;
/** The message omits the alias's name, which may be the rest of a password. */
export const NO_ANCHOR = 'no anchor before this alias (write a text that starts with "*" in quotes)';

/**
 * Parses YAML or JSON like Kubernetes (go.yaml.in/yaml/v2). The `yaml` library follows the specification instead, and rejects files that
 * work with kubectl, such as those with unindented lines in brackets or quotes. Text that only the specification allows is accepted too.
 * @param text with LF as line ending
 * @returns the documents; each is parsed when it is requested, because most programs read only the first
 * @throws YAMLParseError
 */
export function* parseKubernetesYaml(text: string): Generator<YamlDocument, undefined> {
  const scanner = new Scanner(text);
  for (;;) {
    do scanner.skip();
    while (scanner.take(DIRECTIVE_OR_END));
    if (!scanner.char) return;

    if (scanner.isAtDocumentEnd) scanner.take(/---/y);
    yield new Parser(scanner).document();
  }
}

const DIRECTIVE_OR_END = /(?<=^|\n)(?:%[^\n]*|\.\.\.(?=[ \t\n]))/y;
const DASH = /-(?=[ \t\n])/y;
const QUESTION_MARK = /\?(?=[ \t\n])/y;
const COLON = /[ \t]*:(?=[ \t\n])/y;
const AFTER_VALUE = /[,\]}]|:[ \t\n]/y;
const NOT_PLAIN = /[,[\]{}#|>%@`]|[-?:][ \t\n]/y;
const TAG = /![^ \t\n{}]*/y;
/** The name as Go reads it, or otherwise as the specification allows it. */
const ANCHOR_OR_ALIAS = /[&*](?:[\w-]+(?=[ \t\n?:,\]}])|[^ \t\n,[\]{}]*)/y;

/** A key without `?` is on one line, and has at most 1024 characters. */
const PROPERTIES = /(?:[&!][^ \t\n]*[ \t]+){0,2}/;
const QUOTED_KEY = /"(?:[^"\\\n]|\\[^\n]){0,1024}"|'(?:[^'\n]|''){0,1024}'/;
const PLAIN_KEY = /(?![ \t"'[{|>#&!])(?:[^ \t\n]|[ \t](?!#)){0,1024}?/;
const KEY = new RegExp(`${PROPERTIES.source}(?:${QUOTED_KEY.source}|${PLAIN_KEY.source})${COLON.source}`, 'y');

/** What comes before a value outside of brackets. */
interface Parent {
  /** The column of its key or dash; -1 at the top. */
  readonly indent: number;
  /** A list below a key can have the same indentation as the key. */
  readonly isMap?: boolean;
  /** A map or list can start on the same line, as after a dash. */
  readonly isCompact?: boolean;
}

/** Parses one document. */
class Parser {
  readonly #scanner: Scanner;
  readonly #anchors = new Map<string, YamlNode>();
  #depth = 0;

  constructor(scanner: Scanner) {
    this.#scanner = scanner;
  }

  document(): YamlDocument {
    const scanner = this.#scanner;
    const contents = this.#block({ indent: -1 });
    scanner.skip();

    // JSON objects can follow each other without a separator
    const isJsonStream = !isScalar(contents) && contents.flow && scanner.char === '{';
    if (scanner.isAtDocumentEnd || isJsonStream) return { contents, ignored: undefined };
    if (isScalar(contents)) throw this.#unexpected(contents);

    // Kubernetes ignores text after a complete map or list, so the rest of the document is skipped.
    const ignored = scanner.offset;
    while (!scanner.isAtDocumentEnd) scanner.take(/[^\n]*\n/y);
    return { contents, ignored };
  }

  /** A value outside of brackets. */
  #block(parent: Parent): YamlNode {
    const scanner = this.#scanner;
    const start = scanner.offset;
    scanner.skip();

    const isBlockScalar = scanner.char === '|' || scanner.char === '>';
    const column = this.#lineIndent();
    // `column` is undefined if the value starts on its parent's line. On a later line, it must be indented more than the parent,
    // except for a block scalar and for a list below a key. Otherwise the value is empty.
    const mayAlignWithParent = isBlockScalar || (parent.isMap && scanner.sees(DASH));
    const minimumColumn = mayAlignWithParent ? parent.indent : parent.indent + 1;
    if (scanner.isAtDocumentEnd || (column !== undefined && column < minimumColumn)) return empty(start);

    const mayBeCollection = column !== undefined || parent.isCompact;
    const collection = mayBeCollection ? this.#blockCollection() : undefined;
    if (collection) return collection;

    if (isBlockScalar) return this.#scalar(Scalar.BLOCK_LITERAL, () => scanner.blockScalar(parent.indent));
    return this.#withProperty(() => this.#block({ ...parent, isCompact: false })) ?? this.#inline(parent.indent);
  }

  /** The list or map that starts here; undefined if none does. */
  #blockCollection(): YamlNode | undefined {
    const scanner = this.#scanner;
    if (scanner.sees(DASH)) return this.#collection(() => this.#blockList());
    if (scanner.sees(QUESTION_MARK) || scanner.sees(KEY)) return this.#collection(() => this.#blockMap());
    return undefined;
  }

  /** The column, if the position is the first text of its line. */
  #lineIndent(): number | undefined {
    const scanner = this.#scanner;
    const { indentation } = scanner;
    // JSON can be indented with tabs
    if (indentation?.includes('\t') && scanner.char !== '{' && scanner.char !== '[')
      throw scanner.error('tab used as indentation', scanner.offset - indentation.length, 'TAB_AS_INDENT');
    return indentation?.length;
  }

  #blockList(): YamlNode {
    const scanner = this.#scanner;
    const list = new YAMLSeq<YamlNode>();
    const indent = scanner.column;
    while (scanner.take(DASH)) {
      const item = this.#block({ indent, isCompact: true });
      list.items.push(item);
      if (!this.#continues(indent, item)) break;
    }
    return list;
  }

  #blockMap(): YamlNode {
    const map = new YAMLMap<YamlNode, YamlNode>();
    const indent = this.#scanner.column;
    for (;;) {
      const [key, value] = this.#scanner.take(QUESTION_MARK) ? this.#explicitEntry(indent) : this.#entry(indent);
      map.items.push(new Pair(key, value));
      if (!this.#continues(indent, value)) return map;
    }
  }

  #entry(indent: number): readonly [YamlNode, YamlNode] {
    const scanner = this.#scanner;
    const start = scanner.offset;
    // no line exceeds an infinite indentation, so the key cannot continue on the next line
    const key = scanner.sees(KEY) ? this.#inline(Number.POSITIVE_INFINITY) : undefined;
    if (!key || !scanner.take(COLON))
      throw scanner.error(withHint('expected a key with a colon', 'check the indentation'), start, 'MISSING_CHAR');
    return [key, this.#block({ indent, isMap: true })];
  }

  /** `? key`, and `: value` on the next line. */
  #explicitEntry(indent: number): readonly [YamlNode, YamlNode] {
    const parent = { indent, isMap: true, isCompact: true };
    const key = this.#block(parent);
    const hasValue = this.#continues(indent, key) && this.#scanner.take(COLON);
    return [key, hasValue ? this.#block(parent) : empty(this.#scanner.offset)];
  }

  /** Moves to the next line with text, and returns whether it has this indentation. */
  #continues(indent: number, last: YamlNode): boolean {
    this.#scanner.skip();
    if (this.#scanner.isAtDocumentEnd) return false;
    const column = this.#lineIndent();
    if (column === undefined || column > indent) throw this.#unexpected(last);
    return column === indent;
  }

  /** The error for text after a complete value. */
  #unexpected(last: YamlNode): Error {
    const scanner = this.#scanner;
    if (scanner.indentation !== undefined) return scanner.error('the indentation does not match the lines above');
    if (scanner.char !== ':') return scanner.error(`unexpected ${JSON.stringify(scanner.char)} after a value`);
    const problem = withHint('a colon follows this value', 'check the indentation, or write the value in quotes');
    return scanner.error(problem, last.range?.[0], 'MULTILINE_IMPLICIT_KEY');
  }

  /**
   * A scalar, an alias, or a value in brackets.
   * @param indent the indentation that further lines of a plain scalar must exceed; undefined in brackets
   */
  #inline(indent: number | undefined): YamlNode {
    const scanner = this.#scanner;
    scanner.skip();
    const { char } = scanner;
    if (char === '[' || char === '{') return this.#collection(() => this.#brackets());
    if (char === '"' || char === "'") return this.#scalar(Scalar.QUOTE_DOUBLE, () => scanner.quoted());
    if (char === '*') return this.#alias();
    if (scanner.isAtDocumentEnd || scanner.sees(AFTER_VALUE)) return empty(scanner.offset);
    if (scanner.sees(NOT_PLAIN))
      throw scanner.error(withHint(`a value cannot start with ${char}`, 'write it in quotes'));
    return this.#withProperty(() => this.#inline(indent)) ?? this.#scalar(Scalar.PLAIN, () => scanner.plain(indent));
  }

  #brackets(): YamlNode {
    const scanner = this.#scanner;
    const start = scanner.offset;
    const close = scanner.take(/[[{]/y) === '[' ? ']' : '}';
    const node = close === ']' ? new YAMLSeq<YamlNode>() : new YAMLMap<YamlNode, YamlNode>();
    node.flow = true;

    for (scanner.skip(); scanner.char !== close; scanner.skip()) {
      if (scanner.isAtDocumentEnd) throw scanner.error(`the closing ${close} is missing`, start + 1);
      if (scanner.char === ',') throw scanner.error('a value is missing before the comma');

      this.#addBracketItem(node);
      scanner.skip();
      if (!scanner.take(/,/y) && scanner.char !== close && !scanner.isAtDocumentEnd)
        throw scanner.error(`expected a comma or ${close}`);
    }

    scanner.offset++;
    return node;
  }

  #addBracketItem(node: YAMLSeq<YamlNode> | YAMLMap<YamlNode, YamlNode>): void {
    const scanner = this.#scanner;
    const isExplicit = scanner.take(/\?/y);
    const key = this.#inline(undefined);
    scanner.skip();
    const value = scanner.take(/:/y) ? this.#inline(undefined) : undefined;

    const pair = new Pair(key, value ?? empty(scanner.offset));
    if (node instanceof YAMLMap) node.items.push(pair);
    else node.items.push(isExplicit || value ? mapWith(pair) : key);
  }

  #collection(read: () => YamlNode): YamlNode {
    const start = this.#scanner.offset;
    const node = this.#deeper(read);
    node.range = [start, this.#scanner.offset, this.#scanner.offset];
    return node;
  }

  #deeper(read: () => YamlNode): YamlNode {
    if (++this.#depth > MAX_NESTING) throw this.#scanner.error(TOO_DEEP, undefined, 'RESOURCE_EXHAUSTION');
    const node = read();
    this.#depth--;
    return node;
  }

  #scalar(type: Scalar.Type, read: () => string): Scalar {
    const start = this.#scanner.offset;
    return scalar(type, read(), start, this.#scanner.offset);
  }

  #alias(): YamlNode {
    const start = this.#scanner.offset;
    const name = this.#scanner.take(ANCHOR_OR_ALIAS).slice(1);
    const node = this.#anchors.get(name);
    if (!node) throw this.#scanner.error(NO_ANCHOR, start);
    return node;
  }

  /** Reads an anchor or a tag, and the value after it. Undefined if there is neither. */
  #withProperty(read: () => YamlNode): YamlNode | undefined {
    const scanner = this.#scanner;
    const start = scanner.offset;
    if (scanner.char !== '&' && scanner.char !== '!') return undefined;

    const property = scanner.take(scanner.char === '!' ? TAG : ANCHOR_OR_ALIAS);
    const node = this.#deeper(read);
    // an alias returns the node of its anchor, which starts earlier in the text
    const isAlias = (node.range?.[0] ?? start) < start;
    if (isAlias) throw scanner.error('an alias cannot have an anchor or a tag', start);

    if (property.startsWith('&')) this.#setAnchor(property.slice(1), node, start);
    else if (isScalar(node) && !applyTag(node, property))
      throw scanner.error(`the value does not match its tag ${property}`, start);
    return node;
  }

  /** The last anchor with a name wins. One inside `node` is later in the text, but was set first, so it is not replaced. */
  #setAnchor(name: string, node: YamlNode, offset: number): void {
    const other = this.#anchors.get(name)?.range?.[0] ?? -1;
    if (other <= offset) this.#anchors.set(name, node);
  }
}

function scalar(type: Scalar.Type, source: string, start: number, end: number): Scalar {
  const node = new Scalar(type === Scalar.PLAIN ? parseYamlScalar(source) : source);
  node.type = type;
  node.source = source;
  node.range = [start, end, end];
  return node;
}

const empty = (offset: number): Scalar => scalar(Scalar.PLAIN, '', offset, offset);

/** `[a: b]` is a list with a map. */
function mapWith(pair: Pair<YamlNode, YamlNode>): YamlNode {
  const map = new YAMLMap<YamlNode, YamlNode>();
  map.items.push(pair);
  map.range = pair.key.range ?? null;
  return map;
}

const TAG_ACCEPTS = new Map<string, (value: unknown) => boolean>([
  ['null', (value) => value === null],
  ['bool', (value) => typeof value === 'boolean'],
  ['int', (value) => typeof value === 'bigint' || Number.isInteger(value)],
  ['float', (value) => typeof value === 'bigint' || typeof value === 'number'],
]);

/**
 * Converts a scalar as its tag requires; with an unknown tag it is a string (resolve.go).
 * @returns false if that is impossible
 */
function applyTag(node: Scalar, tag: string): boolean {
  const name = /^(?:!!|!<tag:yaml\.org,2002:)(\w+)>?$/.exec(tag)?.[1] ?? '';
  const { source = '' } = node;
  const accepts = TAG_ACCEPTS.get(name);

  node.type = name === 'merge' ? Scalar.PLAIN : Scalar.QUOTE_DOUBLE;
  if (accepts) node.value = parseYamlScalar(source);
  else node.value = name === 'binary' ? Buffer.from(source, 'base64').toString() : source;
  return accepts?.(node.value) ?? true;
}
