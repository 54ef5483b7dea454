import { Lexer } from 'yaml';
import { flowValue, type YamlValue } from '../../util/yaml-emit.ts';
import { OUTSIDE_OF_BLOCK } from './advice.ts';
import {
  type Argument,
  discourage,
  FillError,
  type FillState,
  joinItems,
  readNumber,
  SLOT,
  SpelledNumber,
} from './helpers.ts';
import { lineOfText, type Quote, withLine } from './quote.ts';

/** Quotes the values of a filled template (`fill.ts`) for YAML and JSON, so that no value can change the structure of the document. */

/** Whether a value between these parts of its line is complete: after `- ` or `key: `, or as a key. */
export function isCompleteValue(before: string, after: string): boolean {
  const isKey = /^ *(?:- )*$/.test(before) && /^:(?: |$)/.test(after);
  return isKey || (/^ *(?:- +)*(?:(?:[\w./\0-]+|"[\w./ -]+"): +)?$/.test(before) && !after.trim());
}

/**
 * Quotes values for YAML.
 * @param text the result with a `SLOT` for each value; undefined if every slot is known to be a complete YAML value
 */
export function quoteForYaml(state: FillState, text: string | undefined): Quote {
  if (text === undefined) return (argument) => completeValue(state, argument);

  const places = findYamlPlaces(text);
  let next = 0;
  return withLine((argument, before, after, line) => {
    const place = places[next++];
    if (argument.isText) return textInComment(state, argument, place);
    if (place === 'quoted') return inDoubleQuotes(state, argument, before);
    if (place === 'block' || place === 'scalar') checkInText(state, argument, place, line, after);
    return completeValue(state, argument);
  });
}

function textInComment(state: FillState, argument: Argument, place: YamlPlace | undefined): string {
  if (place === 'comment') return lineOfText(state, argument);
  if (place === 'block') throw new FillError(argument, `could change the meaning of its text; ${OUTSIDE_OF_BLOCK}`);
  throw new FillError(argument, 'needs quotes in YAML, which {{text}} does not add', 'misplaced');
}

/**
 * Checks a value that is part of a longer text, where its quotes would become part of that text. The text can itself be YAML, as
 * in a ConfigMap. So the value is allowed if it is complete in its line, as after `key: `. If it gets quotes, it must also be in
 * a block (`|` or `>`), and it is discouraged unless the line looks like YAML.
 */
function checkInText(state: FillState, argument: Argument, place: YamlPlace, line: string, after: string): void {
  const { value } = argument;
  const hasQuotes = typeof value === 'string' || (typeof value === 'object' && !(value instanceof SpelledNumber));
  // the line can continue with another value
  const isComplete = isCompleteValue(line, `${after}${SLOT}`.split('\n', 1).join());

  const problem = 'is inside a longer text, where its quotes would be kept';
  if (place === 'scalar' && (hasQuotes || !isComplete)) throw new FillError(argument, problem, 'misplaced');
  if (!isComplete) throw new FillError(argument, `${problem}; ${OUTSIDE_OF_BLOCK}`);

  const looksLikeYaml = /[:-] $/.test(line) || after.startsWith(':');
  if (hasQuotes && !looksLikeYaml) discourage(state, argument, `${problem}; ${OUTSIDE_OF_BLOCK}`);
}

/** Inserts a complete JSON value, or escaped text inside a string. */
export function quoteForJson(state: FillState): Quote {
  let isInString = false;
  return (argument, before) => {
    if (argument.isText)
      throw new FillError(argument, `needs quotes in JSON, which {{text}} does not add; write {{yaml ${argument.of}}}`);

    const quotes = withoutEscapes(argument, before).split('"').length - 1;
    if (quotes % 2 === 1) isInString = !isInString;
    return isInString ? escaped(state, argument) : completeValue(state, argument);
  };
}

/** @throws FillError if the text ends within an escape sequence */
function withoutEscapes(argument: Argument, before: string): string {
  const rest = before.replace(/\\(?:u\w{4}|[^u])/g, '');
  if (rest.includes('\\')) throw new FillError(argument, PART_OF_ESCAPE);
  return rest;
}

const PART_OF_ESCAPE = 'would become part of an escape; put a space before it';

function inDoubleQuotes(state: FillState, argument: Argument, before: string): string {
  const isInEscape = /\\(?:x\w?|u\w{0,3}|U\w{0,7})?$/.test(before.replaceAll('\\\\', ' '));
  if (isInEscape) throw new FillError(argument, PART_OF_ESCAPE);
  return escaped(state, argument);
}

const escaped = (state: FillState, argument: Argument): string => flowValue(joinItems(state, argument)).slice(1, -1);

function completeValue(state: FillState, argument: Argument): string {
  const value = plainValue(argument.value, (number) => readNumber(state, argument, number));
  try {
    return flowValue(value);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw new FillError(argument, 'contains a number that is not finite');
  }
}

function plainValue(value: unknown, read: (number: SpelledNumber) => number): YamlValue {
  if (value instanceof SpelledNumber) return read(value);
  if (typeof value !== 'object' || value === null) return value as YamlValue;
  if (Array.isArray(value)) return value.map((item) => plainValue(item, read));
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, plainValue(item, read)]));
}

/**
 * Where a slot is. `value`: it is a complete value. `quoted`: in double quotes on one line. `block`: in the text below `|` or
 * `>`. `scalar`: a part of any other token, such as a longer plain text.
 */
type YamlPlace = 'value' | 'quoted' | 'comment' | 'block' | 'scalar';

/** Finds out where each slot is. The lexer reads a slot like a letter, so it is a separate token only if it is a complete value. */
function findYamlPlaces(text: string): readonly YamlPlace[] {
  const places: YamlPlace[] = [];
  let isBlock = false;
  let isScalarContent = false;
  for (const token of new Lexer().lex(text)) {
    const place = isBlock && isScalarContent ? 'block' : placeOfToken(token, isScalarContent);
    for (let i = token.indexOf(SLOT); i >= 0; i = token.indexOf(SLOT, i + 1)) places.push(place);

    // a block lasts from its header, `|` or `>`, to the end of its content
    isBlock = !isScalarContent && (isBlock || /^[|>]/.test(token));
    // the lexer puts this character before the content of a plain or block scalar
    isScalarContent = token === '\x1f';
  }
  return places;
}

function placeOfToken(token: string, isPlainScalar: boolean): YamlPlace {
  if (isPlainScalar) return token === SLOT ? 'value' : 'scalar';
  if (token.startsWith('#')) return 'comment';
  return /^"[^\n]*"$/.test(token) ? 'quoted' : 'scalar';
}
