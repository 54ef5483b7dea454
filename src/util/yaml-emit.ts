/** Writes YAML that all parsers read in the same way, and whose bytes depend only on the data. */

/** Data that YAML and JSON can represent. Keys with the value `undefined` are omitted. */
export type YamlValue = string | number | bigint | boolean | null | readonly YamlValue[] | YamlMap;

type YamlMap = { readonly [key: string]: YamlValue | undefined };

/** Starts with a letter, `/` or `--`; contains no syntax of YAML in block context; no trailing colon. */
const PLAIN = /^(?:[A-Za-z]|\/|--[A-Za-z])[A-Za-z0-9_./@+=,*-]*(?::[A-Za-z0-9_./@+=,*-]+)*$/;

/**
 * Booleans and null of YAML 1.1 and 1.2, and `e1`, which some parsers read as a number. Other numbers, dates and `<<` cannot match
 * `PLAIN`.
 */
const WORD_WITH_MEANING = /^(?:true|false|yes|no|on|off|y|n|null|e[-+]?\d+)$/i;

/**
 * Characters that JSON does not escape, but that YAML parsers reject, drop or treat as line breaks: DEL, C1 controls, NEL, LS, PS, the
 * byte-order mark and the two non-characters at the end of the BMP (YAML 1.2 section 5.1; go-yaml's reader).
 */
const NOT_PRINTABLE = /[\u007f-\u009f\u2028\u2029\ufeff\ufffe\uffff]/g;

/** UTF-8 cannot represent half a surrogate pair, and go-yaml rejects its escape sequence. */
const LONE_SURROGATE = /[\ud800-\udbff](?![\udc00-\udfff])|(?<![\ud800-\udbff])[\udc00-\udfff]/g;

/** Characters that JSON and YAML escape identically: a fast path for nearly all strings. */
const ASCII = /^[\u0000-\u007e]*$/;

/** An implicit key can have at most 1024 characters (YAML 1.2 section 7.4). */
const MAX_IMPLICIT_KEY_LENGTH = 1000;

/**
 * Formats a double-quoted scalar that every YAML 1.1 and 1.2 parser reads correctly: JSON with additional escapes for characters that
 * YAML cannot contain. Half a surrogate pair becomes U+FFFD, as in UTF-8.
 */
export function quotedScalar(text: string): string {
  if (ASCII.test(text)) return JSON.stringify(text);
  return JSON.stringify(text.replace(LONE_SURROGATE, '\ufffd')).replace(
    NOT_PRINTABLE,
    (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/** Formats a value on one line: JSON with strings as in {@link quotedScalar}. */
export function flowValue(value: YamlValue): string {
  if (typeof value === 'string') return quotedScalar(value);
  if (typeof value === 'number') return numberScalar(value);
  if (value === null || typeof value === 'boolean' || typeof value === 'bigint') return String(value);
  if (isList(value)) return `[${value.map(flowValue).join(', ')}]`;

  const fields = entriesOf(value).map(([key, item]) => `${quotedScalar(key)}: ${flowValue(item)}`);
  return `{${fields.join(', ')}}`;
}

/**
 * Formats a document in block style with a final newline. Like sigs.k8s.io/yaml, it sorts keys and does not indent lists, so that equal
 * data gives equal bytes. A string is unquoted only if every YAML 1.1 and 1.2 parser reads it as a string.
 * @throws RangeError for an infinite number or NaN
 */
export function emitYaml(value: YamlValue): string {
  const lines: string[] = [];
  if (isInline(value)) lines.push(inline(value));
  else block(value, '', '', lines);
  return `${lines.join('\n')}\n`;
}

/** @param first start of the first line: the indentation, or the `- ` of the list item that contains the block */
function block(value: YamlValue, first: string, indent: string, lines: string[]): void {
  if (isList(value)) blockList(value, first, indent, lines);
  else blockMap(value as YamlMap, first, indent, lines);
}

function blockList(list: readonly YamlValue[], first: string, indent: string, lines: string[]): void {
  let start = first;
  for (const item of list) {
    if (isInline(item)) lines.push(`${start}- ${inline(item)}`);
    else block(item, `${start}- `, `${indent}  `, lines);
    start = indent;
  }
}

function blockMap(map: YamlMap, first: string, indent: string, lines: string[]): void {
  let start = first;
  for (const [key, item] of entriesOf(map)) {
    const name = scalar(key);
    const explicit = name.length > MAX_IMPLICIT_KEY_LENGTH;
    if (explicit) lines.push(`${start}? ${name}`);

    const head = explicit ? `${indent}:` : `${start}${name}:`;
    if (isInline(item)) {
      lines.push(`${head} ${inline(item)}`);
    } else {
      lines.push(head);
      const below = isList(item) && !explicit ? indent : `${indent}  `;
      block(item, below, below, lines);
    }
    start = indent;
  }
}

function isList(value: YamlValue): value is readonly YamlValue[] {
  return Array.isArray(value);
}

function entriesOf(map: YamlMap): readonly (readonly [string, YamlValue])[] {
  return Object.keys(map)
    .sort()
    .flatMap((key) => {
      const value = map[key];
      return value === undefined ? [] : [[key, value] as const];
    });
}

/** Whether a value is written on the line of its key: a scalar, an empty list or an empty map. */
function isInline(value: YamlValue): boolean {
  if (value === null || typeof value !== 'object') return true;
  if (isList(value)) return value.length === 0;
  for (const key in value) if (value[key] !== undefined) return false;
  return true;
}

function inline(value: YamlValue): string {
  return typeof value === 'string' ? scalar(value) : flowValue(value);
}

function scalar(text: string): string {
  return PLAIN.test(text) && !WORD_WITH_MEANING.test(text) ? text : quotedScalar(text);
}

/** Adds a fraction to exponents: YAML 1.1 reads `1e+21` as a string. */
function numberScalar(value: number): string {
  if (!Number.isFinite(value)) throw new RangeError(`${value} cannot be written as YAML`);
  const text = String(Object.is(value, -0) ? 0 : value);
  return text.includes('e') && !text.includes('.') ? text.replace('e', '.0e') : text;
}
