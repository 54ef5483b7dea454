import { exactInteger } from '../../util/json.ts';

/** How Go programs read values, such as booleans, numbers, URLs and regular expressions. A parser returns undefined if Go rejects the value. */

const BOOLS = new Map([
  ...['1', 't', 'T', 'TRUE', 'true', 'True'].map((word) => [word, true] as const),
  ...['0', 'f', 'F', 'FALSE', 'false', 'False'].map((word) => [word, false] as const),
]);

/** strconv.ParseBool. */
export function parseGoBool(text: string): boolean | undefined {
  return BOOLS.get(text);
}

const decimal = /^[+-]?(0|[1-9](_?\d)*)$/;
const octal = /^[+-]?0(_?[0-7])+$/;
const prefixed = /^[+-]?0(?:[xX](_?[0-9a-fA-F])+|[oO](_?[0-7])+|[bB](_?[01])+)$/;

/** strconv.ParseInt with base 0: decimal, `0x`, `0o`, `0b`, and a leading zero for octal. */
export function parseGoInt(text: string): bigint | undefined {
  const negative = text.startsWith('-');
  const digits = text.replace(/^[+-]/, '').replaceAll('_', '');

  let value: bigint;
  if (decimal.test(text) || prefixed.test(text)) value = BigInt(digits);
  else if (octal.test(text)) value = BigInt(`0o${digits.slice(1)}`);
  else return undefined;
  return negative ? -value : value;
}

function parseGoDecimal(text: string): number | undefined {
  return /^[+-]?(\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?$/.test(text) ? Number(text) : undefined;
}

/** strconv.ParseFloat, without hexadecimal numbers. */
export function parseGoFloat(text: string): number | undefined {
  const decimal = parseGoDecimal(text);
  if (decimal !== undefined) return Number.isFinite(decimal) ? decimal : undefined;
  if (/^[+-]?inf(inity)?$/i.test(text)) return text.startsWith('-') ? -Infinity : Infinity;
  return undefined;
}

const YAML_WORDS = new Map<string, boolean | number | null>([
  ...['.inf', '.Inf', '.INF'].flatMap((word) => [
    [word, Infinity] as const,
    [`+${word}`, Infinity] as const,
    [`-${word}`, -Infinity] as const,
  ]),
  ...['.nan', '.NaN', '.NAN'].map((word) => [word, NaN] as const),
  ...['', '~', 'null', 'Null', 'NULL'].map((word) => [word, null] as const),
  ...['y', 'Y', 'yes', 'Yes', 'YES', 'true', 'True', 'TRUE', 'on', 'On', 'ON'].map((word) => [word, true] as const),
  ...['n', 'N', 'no', 'No', 'NO', 'false', 'False', 'FALSE', 'off', 'Off', 'OFF'].map((word) => [word, false] as const),
]);

/** The value of a YAML scalar without quotes for kubectl (sigs.k8s.io/yaml, goyaml.v2/resolve.go). Dates and times are strings. */
export function parseYamlScalar(text: string): string | number | bigint | boolean | null {
  const word = YAML_WORDS.get(text);
  if (word !== undefined) return word;
  if (!/^[-+.\d]/.test(text)) return text;

  const digits = text.replaceAll('_', '');
  const integer = digits.length > 100 ? undefined : parseGoInt(digits);
  if (integer !== undefined && integer >= -(2n ** 63n) && integer < 2n ** 64n) return exactInteger(integer);

  // after a leading dot, underscores must be between digits
  const float = /^\.(?:.*\D)?_|^\..*_(?!\d)/.test(text) ? undefined : parseGoDecimal(digits);
  return float !== undefined && Number.isFinite(float) ? float : text;
}

/** Parses a CSV record like encoding/csv, which pflag uses for comma-separated lists; undefined if it is invalid. */
export function parseCsvRecord(text: string): readonly string[] | undefined {
  if (text === '') return [];

  const fields: string[] = [];
  const field = /(?:"((?:[^"]|"")*)"|([^",]*))(,|$)/y;
  let end = false;
  while (!end) {
    const found = field.exec(text);
    if (!found) return undefined;

    const [, quoted, plain = '', comma] = found;
    fields.push(quoted?.replaceAll('""', '"') ?? plain);
    end = comma === '';
  }
  return fields;
}

/** pflag's stringToString: a single pair can contain commas, several pairs are a CSV record. Undefined if it is invalid. */
export function parseStringMap(text: string): ReadonlyMap<string, string> | undefined {
  const isSinglePair = text.split('=').length === 2;
  const pairs = isSinglePair ? [text.replace(/^"+|"+$/g, '')] : parseCsvRecord(text);
  if (!pairs?.length || !pairs.every((pair) => pair.includes('='))) return undefined;
  return new Map(pairs.map((pair) => [pair.replace(/=.*$/s, ''), pair.replace(/^[^=]*=/, '')]));
}

/** Whether both JavaScript and Go's net/url parse the URL. Go does not accept or repair braces, spaces and wrong escapes in a host. */
export function isGoUrl(text: string): boolean {
  const host = /^[^:]+:\/\/(?:[^/?#]*@)?([^/?#]*)/.exec(text)?.[1] ?? '';
  const hasWrongEscape = host !== '' && /%(?![0-9a-f]{2})/i.test(text.replace(/\?[^#]*/, ''));
  const hasBlanks = /^ |[\t\r\n]/.test(text);
  const hasWrongHost = /[ {}|^`\\]|%(?!25)[0-7]/.test(host);
  return URL.canParse(text) && !hasBlanks && !hasWrongHost && !hasWrongEscape;
}

/** Why Go's regexp rejects an expression. Both languages have the same syntax, except for a few groups and escapes. */
export function goRegexpProblem(text: string): string | undefined {
  // escaped backslashes and \Q…\E are literal text, so a plain letter replaces them
  const withoutLiterals = text.replaceAll('\\\\', 'x').replace(/\\Q.*?(?:\\E|$)/gs, 'x');
  if (/\(\?<?[=!]|\\(?![aAbBdDfnpPrsStvwWxz])[A-Za-z1-9]/.test(withoutLiterals))
    return 'uses a group or an escape that Go lacks';

  // JavaScript writes named groups differently, and has no flags such as `(?i)`
  const translated = withoutLiterals
    .replaceAll('(?P<', '(?<')
    .replace(/\(\?[imsU-]+(\)|:)/g, (_, end) => (end === ')' ? '' : '(?:'));
  try {
    new RegExp(translated);
    return undefined;
  } catch {
    return 'is not a regular expression';
  }
}
