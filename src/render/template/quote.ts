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
  textsOf,
} from './helpers.ts';

/**
 * Returns the text for the next slot.
 * @param before the text since the previous slot
 * @param after the text up to the next one
 */
export type Quote = (argument: Argument, before: string, after: string) => string;

/**
 * Quotes values for YAML.
 * @param text the result with a `SLOT` for each value; undefined if every slot is known to be a complete YAML value
 */
export function quoteForYaml(state: FillState, text: string | undefined): Quote {
  const places = text === undefined ? [] : findYamlPlaces(text);
  let next = 0;

  return (argument, before, after) => {
    const place = places[next++];
    const value = plainValue(argument.value, (number) => readNumber(state, argument, number));

    const isQuoted = typeof value === 'string' || typeof value === 'object';
    const problem = `is inside a longer text, where its quotes would be kept; write the whole text as {{yaml "text " ${argument.of}}}`;
    if (isQuoted && place === 'scalar') throw new FillError(argument, problem);
    // a block can contain YAML, in which the quotes after a key or dash are right
    const looksLikeYaml = /[:-] $/.test(before) || after.startsWith(':');
    if (isQuoted && place === 'block' && !looksLikeYaml)
      discourage(state, argument, `is inside a longer text, where its quotes would be kept; ${OUTSIDE_OF_BLOCK}`);

    try {
      return flowValue(value);
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      throw new FillError(argument, 'contains a number that is not finite');
    }
  };
}

/** Inserts a complete JSON value, or escaped text inside a string. */
export function quoteForJson(state: FillState): Quote {
  const quoteValue = quoteForYaml(state, undefined);
  let isInString = false;
  return (argument, before, after) => {
    const withoutEscapes = before.replace(/\\(?:u\w{4}|[^u])/g, '');
    if (withoutEscapes.includes('\\'))
      throw new FillError(argument, 'would become part of an escape; put a space before it');

    const quotes = withoutEscapes.split('"').length - 1;
    if (quotes % 2 === 1) isInString = !isInString;
    return isInString ? flowValue(joinItems(state, argument)).slice(1, -1) : quoteValue(argument, before, after);
  };
}

function plainValue(value: unknown, read: (number: SpelledNumber) => number): YamlValue {
  if (value instanceof SpelledNumber) return read(value);
  if (typeof value !== 'object' || value === null) return value as YamlValue;
  if (Array.isArray(value)) return value.map((item) => plainValue(item, read));
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, plainValue(item, read)]));
}

/** For each slot: whether it is a complete value, or a part of a block scalar or of another scalar with several lines. */
function findYamlPlaces(text: string): readonly ('value' | 'block' | 'scalar')[] {
  const places: ('value' | 'block' | 'scalar')[] = [];
  let isBlock = false;
  let isScalarContent = false;
  // each slot is put in quotes, so it is a separate token only if it is a complete value
  for (const token of new Lexer().lex(text.replaceAll(SLOT, `"${SLOT}"`))) {
    const scalarKind = isBlock ? 'block' : 'scalar';
    const place = token === `"${SLOT}"` ? 'value' : scalarKind;
    for (let i = token.indexOf(SLOT); i >= 0; i = token.indexOf(SLOT, i + 1)) places.push(place);

    // a block lasts from its header, `|` or `>`, to the end of its content
    isBlock = !isScalarContent && (isBlock || /^[|>]/.test(token));
    // the lexer puts this character before the content of a plain or block scalar
    isScalarContent = token === '\x1f';
  }
  return places;
}

/** The characters besides letters and digits that have no meaning in the syntax of a file. */
function punctuationOf(name: string): string {
  if (name.endsWith('haproxy.cfg')) return '_.:/[]@+=,*?&-';
  return name.endsWith('Corefile') ? '_.:/[]@%+=,*-' : '_.:/[]@%+=,-';
}

const OPEN_ESCAPE_OR_VARIABLE = /(?:\\|\$\{?\w*)$/;

/** For HAProxy, CoreDNS, keepalived, scripts and unknown formats: accepts only values that need no quotes. */
export function quoteForWords(state: FillState, name: string): Quote {
  const punctuation = punctuationOf(name);
  const plainWord = new RegExp(`^[\\p{L}\\p{N}${punctuation.replace(']', '\\]')}]+(?<!,)$`, 'u');
  const hasKeywords = /(?:haproxy\.cfg|keepalived\.conf|Corefile|\.sh)$/.test(name);

  let line = '';
  return (argument, before, after) => {
    line = (line + before).slice((line + before).lastIndexOf('\n') + 1);
    const lineBeforeSlot = line;
    line += SLOT;

    const texts = textsOf(state, argument);
    if (!texts.length || texts.includes(''))
      throw new FillError(argument, `is empty; put the line inside {{#if ${argument.of}}}`);
    if (!texts.every((text) => plainWord.test(text))) {
      const hint = `use letters, digits and ${punctuation} only, and a list for several words`;
      throw new FillError(argument, `is not a single word without special characters; ${hint}`);
    }
    if (OPEN_ESCAPE_OR_VARIABLE.test(lineBeforeSlot))
      throw new FillError(argument, 'would become part of a variable or an escape; put a space before it');

    // a value may begin a line if it is the zone of a CoreDNS server block, or continues a shell command
    const isZone = name.endsWith('Corefile') && lineBeforeSlot === '' && /^[^\n]*\{ *\n/.test(after);
    const isContinued = name.endsWith('.sh') && before.endsWith(`\\\n${lineBeforeSlot}`);
    if (hasKeywords && !lineBeforeSlot.trim() && !isZone && !isContinued) checkFirstWord(state, argument, texts);

    const isSeparateWord = /(?:^|\s)$/.test(lineBeforeSlot) && /^(?:\s|$)/.test(after);
    return isSeparateWord ? texts.join(' ') : joinList(state, argument, lineBeforeSlot);
  };
}

const ADDRESS_OR_CIDR = /^(?=.*[.:])[\da-f.:/]+$/i;

/** The first word of a line is a keyword, unless it is an address in a block of addresses. */
function checkFirstWord(state: FillState, argument: Argument, [text = '', second]: readonly string[]): void {
  if (second === undefined && ADDRESS_OR_CIDR.test(text)) return;
  const problem = `would be the keyword of its line; write the keyword in the template: KEYWORD {{word ${argument.of}}}`;
  if (second !== undefined || !/^[A-Za-z0-9[][\w.:/[\]-]*$/.test(text)) throw new FillError(argument, problem);
  discourage(state, argument, problem);
}

/** Joins a list with commas, but only after `=`: in `{{word servers}}:53`, only the last item would get the port. */
function joinList(state: FillState, argument: Argument, lineBeforeSlot: string): string {
  if (textsOf(state, argument).length > 1 && !/=["']?$/.test(lineBeforeSlot))
    throw new FillError(
      argument,
      `is a list, so it must be a separate word or follow "="; use {{#each ${argument.of}}}`,
    );
  return joinItems(state, argument);
}
