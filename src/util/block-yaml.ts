import { type Json, mapOf } from './json.ts';
import { emitYaml, flowValue } from './yaml-emit.ts';

/**
 * Parses the subset of YAML that the templates use: block maps and lists, scalars that all versions of YAML read in the same way, and JSON
 * for everything else. It exists because parsing twelve manifests takes 110 ms of CPU with `yaml` (js-yaml: 35 ms; this: 2 ms), more than
 * the rest of a run. For any other syntax it returns undefined, and the caller uses the library. Tests compare the results of both.
 */
export function readBlockYaml(text: string): Json | undefined {
  try {
    return new Reader(text).document();
  } catch (error) {
    if (error instanceof GiveUp) return undefined;
    throw error;
  }
}

/**
 * Parses a text that `emitYaml` has written, which Go and all other parsers read in the same way. Undefined for any other text, and for
 * deep nesting, which parsers limit.
 */
export function readOwnYaml(text: string): Json | undefined {
  const mayBeDeep = /^[ -]{100}|[[{][^\n]{200}/m.test(text);
  if (mayBeDeep) return undefined;

  const data = readBlockYaml(text);
  return data !== undefined && emitYaml(data) === text ? data : undefined;
}

/** Thrown for syntax outside of the supported subset. */
class GiveUp extends Error {}

interface Line {
  readonly indent: number;
  readonly text: string;
}

const KEY = /^(?:("(?:[^"\\]|\\.)*")|([A-Za-z$][\w./-]*)):(?: +(.*))?$/;
const WORD_WITH_MEANING = /^(?:true|false|yes|no|on|off|y|n|null)$/i;
/** Without ": ", " #" or other syntax, and not readable as a number. */
const PLAIN_TEXT = /^(?:[A-Za-z/]|--[A-Za-z])[\w./@+=,*:-]*(?<!:)$/;
const QUANTITY = /^[1-9]\d*(?:m|Ki|Mi|Gi)$/;
const INTEGER = /^(?:0|[1-9]\d{0,14})$/;
/** Addresses in the templates; `yaml` reads them as strings because of the three dots. */
const IPV4 = /^\d{1,3}(?:\.\d{1,3}){3}$/;

class Reader {
  readonly #lines: readonly string[];
  /** Index of the line after `#line`. */
  #next = 0;
  /** The current line with content; undefined at the end. */
  #line: Line | undefined;

  constructor(text: string) {
    // any white space other than space, tab and LF
    if (/[^\S \t\n]|\u0085/.test(text)) throw new GiveUp();
    this.#lines = text.split('\n');
    this.#advance();
  }

  document(): Json {
    const value = this.#block(0);
    if (this.#line) throw new GiveUp();
    return value;
  }

  /** Moves to the next line with content. */
  #advance(): void {
    for (;;) {
      const line = this.#lines[this.#next++];
      const indent = line?.search(/[^ ]/) ?? -1;
      if (line !== undefined && (indent < 0 || line[indent] === '#')) continue;
      if (line?.includes('\t')) throw new GiveUp();
      this.#line = line === undefined ? undefined : { indent, text: line.slice(indent).trimEnd() };
      return;
    }
  }

  #block(indent: number): Json {
    const line = this.#line;
    if (line?.indent !== indent) throw new GiveUp();
    return isItem(line) ? this.#list(indent) : this.#map(indent);
  }

  #list(indent: number): Json {
    const items: Json[] = [];
    for (let line = this.#line; line?.indent === indent && isItem(line); line = this.#line) {
      const rest = line.text.slice(2);
      if (rest.startsWith(' ') || rest === '') throw new GiveUp();

      if (KEY.test(rest) || rest.startsWith('- ')) {
        // a block that starts on the line of its dash is parsed as if the dash were indentation
        this.#line = { indent: indent + 2, text: rest };
        items.push(this.#block(indent + 2));
      } else items.push(this.#scalar(rest, indent));
    }

    this.#mustEnd(indent);
    return items;
  }

  #map(indent: number): Json {
    const entries = new Map<string, Json>();
    for (let line = this.#line; line?.indent === indent && !isItem(line); line = this.#line) {
      const [, quoted, plain, rest] = KEY.exec(line.text) ?? [];
      const key = quoted === undefined ? plain : json(quoted);
      if (typeof key !== 'string' || entries.has(key) || (plain && WORD_WITH_MEANING.test(plain))) throw new GiveUp();
      entries.set(key, rest && !rest.startsWith('#') ? this.#scalar(rest, indent) : this.#belowKey(indent));
    }

    this.#mustEnd(indent);
    return mapOf(entries);
  }

  /** A list below a key can have the same indentation as the key. */
  #belowKey(indent: number): Json {
    this.#advance();
    const line = this.#line;
    if (line && line.indent > indent) return this.#block(line.indent);
    if (line?.indent === indent && isItem(line)) return this.#list(indent);
    return null;
  }

  /** A block is followed by less indentation; a list below a key is followed by the next key. */
  #mustEnd(indent: number): void {
    if (this.#line && this.#line.indent > indent) throw new GiveUp();
  }

  /** @param parent the indentation of the key or dash before the scalar */
  #scalar(source: string, parent: number): Json {
    const [, style, chomp = ''] = /^([|>])(-?)$/.exec(source) ?? [];
    if (style) return this.#literal(parent, style === '>', chomp === '-');

    if (source.startsWith("'")) {
      // quotes within the text are doubled, so a line with an odd number of quotes opens or closes the scalar
      const all = this.#quoted(source, parent, (line, isOpen) => (line.split("'").length % 2 === 0) !== isOpen);
      if (!/^'(?:[^']|'')*'$/.test(all)) throw new GiveUp();
      return all.slice(1, -1).replaceAll("''", "'");
    }

    if (source.startsWith('"')) {
      const all = this.#quoted(source, parent, (line, isOpen) => !CLOSED.test(isOpen ? `"${line}` : line));
      return json(all.replaceAll('\n', '\\n'));
    }

    if (/^[[{]/.test(source)) {
      this.#advance();
      return json(source);
    }

    if (/^[\]},#&*!|>%@`?]|^-(?: |$)/.test(source)) throw new GiveUp();
    const comment = source.search(/ +#/);
    if (comment > 0) this.#advance();
    const all = comment > 0 ? source.slice(0, comment) : this.#plain(source, parent);
    if (/:(?:\s|$)|\s#/.test(all)) throw new GiveUp();
    return unambiguous(all);
  }

  /** Reads all lines of a scalar without quotes. */
  #plain(first: string, parent: number): string {
    const lines = [first];
    for (;;) {
      const content = this.#continuation(parent);
      if (content === undefined || content.startsWith('#')) break;
      lines.push(content);
      this.#next++;
    }

    this.#advance();
    return lines.length === 1 ? first : fold(lines.join('\n').trimEnd());
  }

  /**
   * Reads all lines of a scalar in quotes.
   * @param staysOpen whether the quotes are still open after this line, given whether they were before it
   */
  #quoted(first: string, parent: number, staysOpen: (line: string, isOpen: boolean) => boolean): string {
    const lines = [first];
    let isOpen = staysOpen(first, false);
    while (isOpen) {
      const content = this.#continuation(parent);
      const isBreakEscaped = lines.at(-1)?.endsWith('\\');
      if (content === undefined || isBreakEscaped) throw new GiveUp();

      lines.push(content);
      this.#next++;
      isOpen = staysOpen(content, true);
    }

    this.#advance();
    return lines.length === 1 ? first : fold(lines.join('\n').trimEnd());
  }

  /** The text of the next line, if it can continue a scalar: it is empty, or indented more than the parent. */
  #continuation(parent: number): string | undefined {
    const line = this.#lines[this.#next];
    if (line === undefined) return undefined;
    if (line.includes('\t')) throw new GiveUp();

    const content = line.trim();
    return content === '' || line.search(/[^ ]/) > parent ? content : undefined;
  }

  /** A block scalar. */
  #literal(parent: number, isFolded: boolean, isStripped: boolean): string {
    const lines = this.#literalLines(parent);
    const all = lines.join('\n');
    const content = all.replace(/\n+$/, '');
    // without a final line break, or with lines that are not folded, the rules are different
    const lacksFinalBreak = this.#next === this.#lines.length && lines.at(-1);
    if (!content || /\n +$/.test(all) || lacksFinalBreak) throw new GiveUp();
    if (isFolded && /^[ \t]/m.test(content)) throw new GiveUp();

    this.#advance();
    const text = isFolded ? fold(content) : content;
    return isStripped ? text : `${text}\n`;
  }

  /** The lines of a block scalar, without the indentation of the first one. */
  #literalLines(parent: number): readonly string[] {
    const lines: string[] = [];
    let indent: number | undefined;
    for (; this.#next < this.#lines.length; this.#next++) {
      const line = this.#lines[this.#next] ?? '';
      const lineIndent = line.search(/[^ ]/);
      const hasText = lineIndent >= 0;
      if (hasText && lineIndent <= parent) break;

      if (hasText) indent ??= lineIndent;
      if (indent === undefined || (hasText && lineIndent < indent)) throw new GiveUp();
      lines.push(line.slice(indent));
    }
    return lines;
  }
}

/** A text in double quotes, up to its closing quote. */
const CLOSED = /^"[^"\\]*(?:\\.[^"\\]*)*"/;

/** Joins the lines of a scalar: a line break is a space, and empty lines are line breaks. */
const fold = (lines: string): string => lines.replace(/\n(\n*)/g, (_, more: string) => more || ' ');

function isItem(line: Line): boolean {
  return line.text.startsWith('- ') || line.text === '-';
}

/** The value of an unquoted scalar, if all versions of YAML read it in the same way. */
function unambiguous(source: string): Json {
  if (INTEGER.test(source)) return Number(source);
  if (source === 'true' || source === 'false') return source === 'true';
  if (source === 'null') return null;
  if (WORD_WITH_MEANING.test(source)) throw new GiveUp();
  if (PLAIN_TEXT.test(source) || QUANTITY.test(source) || IPV4.test(source)) return source;
  throw new GiveUp();
}

/** Parses JSON, but rejects duplicate keys, which `JSON.parse` would ignore, by comparing it with its own output. */
function json(source: string): Json {
  let value: Json;
  try {
    value = JSON.parse(source) as Json;
  } catch {
    throw new GiveUp();
  }

  if (typeof value === 'object' && flowValue(value) !== source && JSON.stringify(value) !== source) throw new GiveUp();
  return value;
}
