import {
  type Argument,
  discourage,
  FillError,
  type FillState,
  isValueMap,
  joinItems,
  SLOT,
  textsOf,
} from './helpers.ts';

/**
 * Quotes the values of a filled template (`fill.ts`) for formats that have no general quoting, and has what `quote-yaml.ts` and
 * `quote-systemd.ts` share. A "slot" is the placeholder for one value.
 */

/**
 * Returns the text for the next slot.
 * @param before the text since the previous slot
 * @param after the text up to the next one
 */
export type Quote = (argument: Argument, before: string, after: string) => string;

/** Wraps `quote` so that it also gets its line up to the slot, with a `SLOT` for each earlier value. */
export function withLine(quote: (argument: Argument, before: string, after: string, line: string) => string): Quote {
  let line = '';
  return (argument, before, after) => {
    const start = before.lastIndexOf('\n') + 1;
    line = start ? before.slice(start) : line + before;
    // a loop can make a line so long that searching it for each value would take minutes
    if (line.length > LONGEST_TRACKED_LINE) line = SLOT + line.slice(-LONGEST_TRACKED_LINE / 2);

    const text = quote(argument, before, after, line);
    line += SLOT;
    return text;
  };
}

const LONGEST_TRACKED_LINE = 1000;

/** The value for `text`: one line without control characters. */
export function lineOfText(state: FillState, argument: Argument): string {
  const { value, of } = argument;
  if (Array.isArray(value)) throw new FillError(argument, `is a list; write {{text (join ${of} ", ")}}`);
  if (isValueMap(value)) throw new FillError(argument, `is a map, not text; use {{#each ${of}}}`);

  const text = textsOf(state, argument).join();
  if (/(?!\t)[\p{Cc}\p{Cs}\p{Zl}\p{Zp}\p{Noncharacter_Code_Point}\ufeff]/u.test(text))
    throw new FillError(argument, 'has a line break or a control character; use a list of lines with {{#each}}');
  return text;
}

/** Files that are only displayed, such as `/etc/motd`. */
const PLAIN_TEXT = /(?:^|\/)(?:motd|issue)(?:\.d\/[^/]*|\.net|\.tail)?$|\.(?:txt|md)$/;
/** Paths with an extension, and well-known configuration files and directories without one, such as `crontab` or `sudoers`. */
const WITH_EXTENSION_OR_SYNTAX =
  /[^/]\.\w+$|\.d\/|\/\.?\w*(?:tab|rc|conf|config|file|env|_keys|hosts)$|\/(?:cron[^/]*|default|sysconfig|s?bin|ssh|security)\/|\/(?:environment|sudoers|passwd|shadow|group|exports|aliases|modules|hostname|interfaces)$/;

/** Whether programs parse this file, judging by its path and its first line. The name of a template can say that they do not. */
function hasSyntax(name: string, file: string, text: string): boolean {
  if (text.startsWith('#!')) return true;
  return !PLAIN_TEXT.test(name) && !file.endsWith('.txt.hbs') && WITH_EXTENSION_OR_SYNTAX.test(name);
}

/** The characters besides letters and digits that have no meaning in the syntax of a file. */
function punctuationOf(name: string): string {
  if (name.endsWith('haproxy.cfg')) return '_.:/[]@+=,*?&-';
  return name.endsWith('Corefile') ? '_.:/[]@%+=,*-' : '_.:/[]@%+=,-';
}

const OPEN_ESCAPE_OR_VARIABLE = /(?:\\|\$\{?\w*)$/;

/**
 * For HAProxy, CoreDNS, keepalived, scripts and unknown formats: accepts only values that need no quotes.
 * @param name the path of the result
 * @param file the path of the template
 */
export function quoteForWords(state: FillState, name: string, file: string, text: string): Quote {
  const punctuation = punctuationOf(name);
  const characters = `\\p{L}\\p{N}${punctuation.replace(']', '\\]')}`;
  const plainWord = new RegExp(`^[${characters}]+(?<!,)$`, 'u');
  const hasKeywords = /(?:haproxy\.cfg|keepalived\.conf|Corefile|\.sh)$/.test(name);

  let openQuote = '';
  const quoteText = (argument: Argument, line: string) => {
    const value = lineOfText(state, argument);
    if (!hasSyntax(name, file, text)) return value;

    checkTextPlace(argument, line, openQuote);
    if (new RegExp(`^[ ${characters}]*$`, 'u').test(value)) return value;
    const hint = `use letters, digits, spaces and ${punctuation} only`;
    throw new FillError(argument, `has characters that can be syntax in this file; ${hint}`);
  };

  return withLine((argument, before, after, lineBeforeSlot) => {
    openQuote = quoteAfter(openQuote, before);
    if (argument.isText) return quoteText(argument, lineBeforeSlot);

    const texts = argument.joined?.texts ?? textsOf(state, argument);
    if (!texts.length || texts.includes(''))
      throw new FillError(argument, `is empty; put the line inside {{#if ${argument.of}}}`);
    if (!texts.every((text) => plainWord.test(text))) {
      const hint = `use letters, digits and ${punctuation} only, a list for several words, or {{text}} for free text`;
      throw new FillError(argument, `is not a single word without special characters; ${hint}`);
    }
    checkNoOpenEscape(argument, lineBeforeSlot);

    // a value may begin a line if it is the zone of a CoreDNS server block, or continues a shell command
    const isZone = name.endsWith('Corefile') && lineBeforeSlot === '' && /^[^\n]*\{ *\n/.test(after);
    const isContinued = name.endsWith('.sh') && before.endsWith(`\\\n${lineBeforeSlot}`);
    if (hasKeywords && !lineBeforeSlot.trim() && !isZone && !isContinued) checkFirstWord(state, argument, texts);

    return joinWords(state, argument, lineBeforeSlot, after);
  });
}

function checkNoOpenEscape(argument: Argument, line: string): void {
  if (OPEN_ESCAPE_OR_VARIABLE.test(line))
    throw new FillError(argument, 'would become part of a variable or an escape; put a space before it');
}

/** The quotation mark that is open after `text`: '' for none, and `?` if a command substitution makes that unknown. */
function quoteAfter(earlier: string, text: string): string {
  const start = text.lastIndexOf('\n') + 1;
  let open = start ? '' : earlier;
  for (const [token] of text.slice(start).matchAll(/\\.|\$\(|[`'"]/g)) {
    if (open === '?' || /^[`$]/.test(token)) return '?';
    if (token === open) open = '';
    else if (!open && token.length === 1) open = token;
  }
  return open;
}

/** In a file with a syntax, spaces are harmless only in a comment and between double quotes. */
function checkTextPlace(argument: Argument, line: string, openQuote: string): void {
  checkNoOpenEscape(argument, line);
  if (openQuote === '"' || /^\s*#+\s/.test(line)) return;

  const forms = `write {{word ${argument.of}}}, or "{{text ${argument.of}}}" in double quotes`;
  const hint = `${forms}. If the file is plain text, end the name of the template with .txt.hbs`;
  throw new FillError(argument, `could change the structure of this file; ${hint}`);
}

const ADDRESS_OR_CIDR = /^(?=.*[.:])[\da-f.:/]+$/i;

/** The first word of a line is a keyword, unless it is an address in a block of addresses. */
function checkFirstWord(state: FillState, argument: Argument, [text = '', second]: readonly string[]): void {
  if (second === undefined && ADDRESS_OR_CIDR.test(text)) return;
  const problem = `would be the keyword of its line; write the keyword in the template: KEYWORD {{word ${argument.of}}}`;
  if (second !== undefined || !/^[A-Za-z0-9[][\w.:/[\]-]*$/.test(text)) throw new FillError(argument, problem);
  discourage(state, argument, problem);
}

/** Joins a list with spaces, or with commas after `=`. In `{{word servers}}:53`, only the last item would get the port. */
function joinWords(state: FillState, argument: Argument, lineBeforeSlot: string, after: string): string {
  const { joined, of } = argument;
  // `joined` is set if the template calls `join` with a literal separator, which is then inserted unchanged
  if (joined && /[\\$]/.test(joined.separator))
    throw new FillError(argument, `would become part of a variable or an escape; use another separator`);
  if (joined) return joined.texts.join(joined.separator);

  const texts = textsOf(state, argument);
  const isSeparateWord = !/\S/.test(lineBeforeSlot.slice(-1)) && /^(?:\s|$)/.test(after);
  if (isSeparateWord) return texts.join(' ');

  if (texts.length > 1 && !/=["']?$/.test(lineBeforeSlot)) {
    const hint = `write {{word (join ${of} " ")}}, or use {{#each ${of}}}`;
    throw new FillError(argument, `is a list, so it must be a separate word or follow "="; ${hint}`);
  }
  return joinItems(state, argument);
}
