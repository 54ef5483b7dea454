import { type ErrorCode, YAMLParseError } from 'yaml';
import { asProblem, type Problem, problemText, withHint } from '../problem.ts';

/** Reads the white space, comments and scalars of YAML text for `parser.ts`. */

/** kubectl also splits a file at `---#`. */
const DOCUMENT_MARKER = /(?<=^|\n)(?:---(?=[ \t\n#])|\.\.\.(?=[ \t\n]))/y;
const BLANKS = /[ \t]*/y;
const SPACES = / */y;
const WHITE_SPACE = /[ \t\n]*/y;
const COMMENT = /#[^\n]*/y;
const REST_OF_LINE = /[^\n]*/y;
const PLAIN_END = /:[ \t\n]|[ \t]#|\n/g;
const PLAIN_END_IN_BRACKETS = /:[ \t\n[{]|[ \t]#|[\n,[\]{}]/g;
const SINGLE_QUOTED_TEXT = /[^' \t\n]*/y;
const DOUBLE_QUOTED_TEXT = /[^"\\ \t\n]*/y;
const CODE_POINT = /x[\da-fA-F]{2}|u[\da-fA-F]{4}|U00(?:0[\da-fA-F]|10)[\da-fA-F]{4}/y;
const BLOCK_HEADER = /[|>](?:[1-9][+-]?|[+-][1-9]?)?/y;

/** The character code of `#`. White space has lower codes, so a character with a higher code is never skipped. */
const HASH = 0x23;

const ESCAPES: Readonly<Record<string, string>> = {
  '0': '\0',
  a: '\x07',
  b: '\b',
  t: '\t',
  n: '\n',
  v: '\v',
  f: '\f',
  r: '\r',
  e: '\x1b',
  N: '\u0085',
  _: '\u00a0',
  L: '\u2028',
  P: '\u2029',
};
const ESCAPED_AS_ITSELF = /["'\\/ \t]/y;

/** An error like those of the `yaml` library, which also has its message and its hint as separate values. */
export class YamlSyntaxError extends YAMLParseError {
  readonly problem: Problem;

  constructor(offset: number, code: ErrorCode, problem: Problem) {
    super([offset, offset + 1], code, problemText(problem));
    this.problem = problem;
  }
}

/** A position in YAML text, which reads white space and scalars by the rules of go.yaml.in/yaml/v2 (scannerc.go). */
export class Scanner {
  readonly #text: string;
  offset = 0;

  constructor(text: string) {
    // kubectl terminates the last line, which matters for a block scalar
    this.#text = text.endsWith('\n') ? text : `${text}\n`;
  }

  /** The next character; '' at the end. */
  get char(): string {
    return this.#text.charAt(this.offset);
  }

  get column(): number {
    return this.offset === 0 ? 0 : this.offset - this.#text.lastIndexOf('\n', this.offset - 1) - 1;
  }

  /** The white space before the position; undefined if the line has other text before it. */
  get indentation(): string | undefined {
    let start = this.offset;
    while (isBlank(this.#text[start - 1])) start--;
    return start === 0 || this.#text[start - 1] === '\n' ? this.#text.slice(start, this.offset) : undefined;
  }

  get isAtDocumentEnd(): boolean {
    const { char } = this;
    return char === '' || ((char === '-' || char === '.') && this.sees(DOCUMENT_MARKER));
  }

  /** @param pattern must be sticky */
  sees(pattern: RegExp): boolean {
    pattern.lastIndex = this.offset;
    return pattern.test(this.#text);
  }

  /** Consumes the text that matches a sticky pattern; '' if it does not match. */
  take(pattern: RegExp): string {
    const start = this.offset;
    if (!this.sees(pattern)) return '';
    this.offset = pattern.lastIndex;
    return this.#text.slice(start, this.offset);
  }

  /** Skips white space and comments. After a quote or a bracket, a comment needs no space before it. */
  skip(): void {
    // the parser calls this several times for each value, mostly with nothing to skip
    if (this.#text.charCodeAt(this.offset) > HASH) return;
    do this.take(WHITE_SPACE);
    while (this.char === '#' && this.take(COMMENT));
  }

  error(problem: Problem | string, offset = this.offset, code: ErrorCode = 'UNEXPECTED_TOKEN'): YAMLParseError {
    return new YamlSyntaxError(offset, code, asProblem(problem));
  }

  /**
   * A text without quotes, which can continue on further lines.
   * @param parent the indentation that further lines must exceed; undefined in brackets, where any is allowed
   */
  plain(parent: number | undefined): string {
    let text = this.#plainLine(parent);
    for (;;) {
      const end = this.offset;
      const gap = this.take(WHITE_SPACE);
      const continues = gap.includes('\n') && this.char !== '#' && !this.isAtDocumentEnd;
      const isIndented = continues && (parent === undefined || this.#spacesBefore() > parent);
      const line = isIndented ? this.#plainLine(parent) : '';
      if (!line) {
        this.offset = end;
        return text;
      }
      text += folded(gap) + line;
    }
  }

  /** The number of spaces at the start of the line, up to the first tab. */
  #spacesBefore(): number {
    return `${this.indentation}\t`.indexOf('\t');
  }

  #plainLine(parent: number | undefined): string {
    const start = this.offset;
    const end = parent === undefined ? PLAIN_END_IN_BRACKETS : PLAIN_END;
    end.lastIndex = start;
    this.offset = end.exec(this.#text)?.index ?? start;
    while (this.offset > start && isBlank(this.#text[this.offset - 1])) this.offset--;
    return this.#text.slice(start, this.offset);
  }

  /** A text in single or double quotes. Its lines can have any indentation. */
  quoted(): string {
    const start = this.offset;
    const quote = this.char;
    this.offset++;

    let text = '';
    for (;;) {
      if (this.isAtDocumentEnd) throw this.error(`the closing ${quote} is missing`, start);
      text += this.take(quote === '"' ? DOUBLE_QUOTED_TEXT : SINGLE_QUOTED_TEXT);
      if (this.char === '\\') text += this.#escape();
      else if (this.char !== quote) text += folded(this.take(WHITE_SPACE));
      else {
        this.offset++;
        // in single quotes, '' stands for one quote
        if (quote === '"' || !this.take(/'/y)) return text;
        text += "'";
      }
    }
  }

  #escape(): string {
    this.offset++;
    // An escaped line break is dropped, but each empty line after it remains a line break.
    if (this.char === '\n') return '\n'.repeat(lineBreaks(this.take(WHITE_SPACE)) - 1);

    const code = this.take(CODE_POINT);
    if (code) return String.fromCodePoint(Number.parseInt(code.slice(1), 16));

    const named = ESCAPES[this.char];
    if (named !== undefined) this.offset++;
    const char = named ?? this.take(ESCAPED_AS_ITSELF);
    if (char) return char;
    throw this.error(
      withHint(`\\${this.char} is not a valid escape sequence`, 'write \\\\ for a backslash'),
      this.offset - 1,
    );
  }

  /**
   * A text after `|` or `>`.
   * @param parent the indentation of the key or dash before it
   */
  blockScalar(parent: number): string {
    const header = this.take(BLOCK_HEADER);
    this.take(BLANKS);
    this.take(COMMENT);
    if (!this.take(/\n/y)) throw this.error(`the text after ${header} must start on the next line`);

    const explicitIndent = Number(/\d/.exec(header)?.[0] ?? 0);
    const indent = explicitIndent
      ? Math.max(parent, 0) + explicitIndent
      : Math.max(this.#firstIndentation(), parent + 1, 1);

    const { text, gap } = this.#blockLines(indent, header.startsWith('>'));
    // `+` keeps all line breaks at the end, `-` keeps none, and the default keeps one.
    if (header.includes('+')) return text + gap;
    return header.includes('-') || !text ? text : `${text}\n`;
  }

  /** The text of a block scalar, and the line breaks after its last line. */
  #blockLines(indent: number, folds: boolean): { readonly text: string; readonly gap: string } {
    let text = '';
    let previous = '';
    let gap = '';
    while (this.char) {
      const start = this.offset;
      const spaces = this.take(SPACES).length;
      if (spaces < indent && this.char !== '\n') {
        this.offset = start;
        break;
      }

      this.offset = start + Math.min(spaces, indent);
      const line = this.take(REST_OF_LINE);
      if (line) {
        const isFolded = folds && previous !== '' && !isBlank(previous[0]) && !isBlank(line[0]);
        text += (isFolded ? folded(gap) : gap) + line;
        previous = line;
        gap = '';
      }
      gap += '\n';
      this.offset++;
    }

    return { text, gap };
  }

  /** The widest indentation up to the first line with text. */
  #firstIndentation(): number {
    const start = this.offset;
    let widest = 0;
    do widest = Math.max(widest, this.take(SPACES).length);
    while (this.take(/\n/y));
    this.offset = start;
    return widest;
  }
}

const isBlank = (char: string | undefined): boolean => char === ' ' || char === '\t';

const lineBreaks = (gap: string): number => gap.split('\n').length - 1;

/** White space between words: one line break becomes a space, and each empty line a line break. */
function folded(gap: string): string {
  if (!gap.includes('\n')) return gap;

  const breaks = lineBreaks(gap);
  return breaks === 1 ? ' ' : '\n'.repeat(breaks - 1);
}
