import { hexEscape, PLAIN, systemdWord } from '../machine/systemd-word.ts';
import { type Argument, discourage, FillError, type FillState, joinItems, SLOT, textsOf } from './helpers.ts';
import { lineOfText, type Quote } from './quote.ts';

/** Quotes the values of a filled template (`fill.ts`) for systemd, whose settings have different rules for quotes, `%` and `$`. */

// Each setting has its own parser in systemd (src/core/load-fragment.c). These are the groups with the same rules for quoting.
const COMMAND = /^Exec(?:Condition|Start|StartPre|StartPost|Reload|Stop|StopPost|StopPre)$/;
/** The rest of the line, with specifiers but without quotes. */
const TEXT =
  /^(?:Description|SyslogIdentifier|EnvironmentFile|PIDFile|What|Where|(?:Working|Root)Directory|(?:Condition|Assert)(?:Path|File|Directory)\w+)$/;
/** Words that can be in quotes, with specifiers. */
const WORDS =
  /^(?:Documentation|(?:Requires|Wants)MountsFor|(?:ReadWrite|ReadOnly|Inaccessible|Exec|NoExec|Bind|BindReadOnly)Paths|(?:Runtime|State|Cache|Logs|Configuration)Directory|LogExtraFields|UnsetEnvironment|TemporaryFileSystem)$/;
const ENVIRONMENT = /^(?:Default|Manager)?Environment$/;
/** Names of units, in which `\x2d` is kept. */
const UNITS =
  /^(?:After|Before|Wants|Requires|Requisite|BindsTo|PartOf|Upholds|Conflicts|On(?:Failure|Success)|Propagates\w+To|\w+PropagatedFrom|JoinsNamespaceOf|Unit|Slice|Service)$/;
const COMMA_LIST = /^(?:CPUAffinity|NUMAMask|Options|\w*Allowed(?:CPUs|MemoryNodes))$/;

/** The state of systemd's parser at a place in a unit. It decides how a value that is inserted there must be quoted. */
interface Position {
  /** The name of the setting; undefined before its `=`. */
  key: string | undefined;
  isComment: boolean;
  /** The open quotation mark, or ''. */
  quote: string;
  /** The current word so far, without quotation marks. */
  word: string;
  /** The first word of the setting, once it is complete. */
  first: string | undefined;
  isLineStart: boolean;
  isEscaped: boolean;
}

const START: Position = {
  key: undefined,
  isComment: false,
  quote: '',
  word: '',
  first: undefined,
  isLineStart: true,
  isEscaped: false,
};

/** Moves the position past one character. This follows systemd.syntax(7), in which comments can be between continued lines. */
function advance(at: Position, char: string): void {
  if (at.isComment || (at.isLineStart && '#;'.includes(char))) {
    at.isComment = char !== '\n';
    return;
  }

  const followsBackslash = at.isEscaped;
  at.isLineStart = char === '\n' || (at.isLineStart && isBlank(char));
  at.isEscaped = char === '\\' && !followsBackslash;
  if (at.isEscaped) return;

  if (char === '\n' && !followsBackslash) Object.assign(at, START);
  else if (at.key === undefined) advanceInKey(at, char);
  else if (followsBackslash && char !== '\n') at.word += char;
  else advanceInValue(at, char);
}

const isBlank = (char: string): boolean => /\s/.test(char);

function advanceInKey(at: Position, char: string): void {
  if (char === '=') {
    at.key = at.word.trim();
    at.word = '';
  } else {
    at.word += char;
  }
}

function advanceInValue(at: Position, char: string): void {
  if (char === at.quote) {
    at.quote = '';
  } else if (!at.quote && `"'`.includes(char)) {
    at.quote = char;
  } else if (at.quote || !isBlank(char)) {
    at.word += char;
  } else if (at.word) {
    at.first ??= at.word;
    at.word = '';
  }
}

/** A value to insert, with the parser's state at its place. `after` is the text up to the next value. */
interface Slot extends Position {
  readonly argument: Argument;
  /** It is a complete word without quotes. */
  readonly isWord: boolean;
  readonly after: string;
}

/** Beyond this length, `Position.word` gets a placeholder instead of each value, because the word is searched again at each slot. */
const LONGEST_TRACKED_WORD = 200;

/** The text up to the last line that has a setting or section header and is not continued. */
const COMPLETE_SETTINGS = /^.*\n[A-Za-z[][^\n]*[^\\\n]\n/s;

/** Quotes values for a unit or drop-in, as the parser of their setting needs it. */
export function quoteForSystemd(state: FillState): Quote {
  const at = { ...START };
  return (argument, before, after) => {
    // earlier settings do not affect the parser's state, so they are skipped
    const [skipped = ''] = COMPLETE_SETTINGS.exec(before) ?? [];
    if (skipped) Object.assign(at, START);
    for (const char of before.slice(skipped.length)) advance(at, char);

    const isWord = !at.word.trim() && !at.quote && /^(?:\s|\\\n)/.test(after);
    const text = quoteSlot(state, { ...at, argument, isWord, after });
    for (const char of at.word.length < LONGEST_TRACKED_WORD ? text : SLOT) advance(at, char);
    return text;
  };
}

function quoteSlot(state: FillState, slot: Slot): string {
  const { argument, key, word, isWord } = slot;
  if (argument.isText) return textInComment(state, slot);

  const texts = textsOf(state, argument);
  if (texts.some((text) => /[\0\p{Noncharacter_Code_Point}]/u.test(text)))
    throw new FillError(argument, 'contains a character that systemd cannot read');

  if (slot.isComment) return systemdWord(texts.join(','));
  if (key === undefined) return quoteSetting(state, slot, texts.join(','));

  // `%%` and `$$` are literal characters, which begin no expansion
  const openExpansion = COMMAND.test(key) ? /(?:%|\$\{?\w*)$/ : /%$/;
  if (slot.isEscaped || openExpansion.test(word.replace(/%%|\$\$/g, ' ')))
    throw new FillError(argument, 'would become part of a specifier, a variable or an escape; put a space before it');
  if (COMMAND.test(key)) return quoteArgument(slot, joinItems(state, argument));

  if (!texts.join('') && !word) {
    const problem = `is empty, which ${key}= does not take as a value; put the line inside {{#if ${argument.of}}}`;
    if (!isWord) throw new FillError(argument, problem);
    discourage(state, argument, problem);
    return '""';
  }

  // a list becomes separate words only if the setting takes words; otherwise its items are joined with commas
  const isOneVariable = ENVIRONMENT.test(key) && !texts.every((text) => text.includes('='));
  const isJoined = !isWord || isOneVariable || TEXT.test(key) || COMMA_LIST.test(key);
  const items = isJoined ? [joinItems(state, argument)] : texts;
  return items.map((text) => (ENVIRONMENT.test(key) ? quoteVariable(slot, text) : quoteValue(slot, text))).join(' ');
}

function textInComment(state: FillState, { argument, isComment }: Slot): string {
  if (!isComment)
    throw new FillError(argument, `needs quotes in a unit, which {{text}} does not add; write {{word ${argument.of}}}`);

  const text = lineOfText(state, argument);
  // older versions of systemd continue a comment after a backslash
  if (text.includes('\\')) throw new FillError(argument, `has a backslash; write {{word ${argument.of}}}`);
  return text;
}

/** For a value in front of the `=`, where it would become the name of the setting. */
function quoteSetting(state: FillState, { argument, isWord }: Slot, text: string): string {
  const problem = `would choose the setting; write its name in the template: Name={{word ${argument.of}}}`;
  if (!isWord || !PLAIN.test(text)) throw new FillError(argument, problem);
  discourage(state, argument, problem);
  return text;
}

/**
 * Quotes a text in a setting with C escapes and specifiers. In a part of a word, escapes work with and without quotes around it.
 * `$` is not doubled here, because only commands need that.
 */
function escapeText({ isWord }: Slot, text: string): string {
  if (isWord) return systemdWord(text).replaceAll('$$', '$');
  return text.replace(/[\u0001-\u0020\u007f"'\\;#]/g, hexEscape).replaceAll('%', '%%');
}

/** For a value in a command line, such as `ExecStart=`. While `first` is undefined, the value is part of the program's path. */
function quoteArgument(slot: Slot, text: string): string {
  const { argument, first, quote, word, isWord } = slot;
  if (first === undefined && !/^[\w@/:.,=+ -]+$/.test(text))
    throw new FillError(argument, 'is not the path of a program; insert each argument with its own {{word}}');
  if (quote && !PLAIN.test(text))
    throw new FillError(
      argument,
      'has special characters, which a shell could run; insert it as a separate argument, without quotes',
    );
  if (!text && !word && !isWord) throw new FillError(argument, `is empty; put the line inside {{#if ${argument.of}}}`);

  const escaped = escapeText(slot, text);
  // `$` is doubled, unless the program has the prefix ":", which turns off the substitution of variables (systemd.service(5))
  return /^[-@+!]*:/.test(first ?? '') ? escaped : escaped.replaceAll('$', '$$$$');
}

/** For a value in `Environment=`. It must be a variable's name, or be part of a word that begins with `NAME=`. */
function quoteVariable(slot: Slot, text: string): string {
  const { argument, key, word, after } = slot;
  const isName = after.startsWith('=') && !word.includes('=');
  const validForm = isName ? /^[A-Za-z_]\w*$/ : /^[A-Za-z_]\w*=/;
  if (validForm.test(word + text)) return escapeText(slot, text);
  throw new FillError(argument, `does not set a variable; write ${key}=NAME={{word ${argument.of}}}`);
}

/** For all other settings. No escapes are used there, so a text that systemd would not read unchanged is rejected. */
function quoteValue({ argument, key = '', isWord, quote, after }: Slot, text: string): string {
  if (PLAIN.test(UNITS.test(key) ? text.replace(/\\(?=x[\da-f]{2})/g, '') : text)) return text;

  const isLiteral = !/[\p{Cc}\\]|^[\s#;]|\s$/u.test(text);
  const escaped = text.replaceAll('%', '%%');
  if (TEXT.test(key) && isLiteral) return escaped;

  const staysOneWord = !/["']/.test(text) && (isWord || quote || !text.includes(' '));
  if (WORDS.test(key) && isLiteral && staysOneWord) return isWord ? `"${escaped}"` : escaped;

  // a "%" at the end of a line is not a specifier
  const isPercentage = /^[\d.]+%$/.test(text) && /^ *\n/.test(after);
  if (!WORDS.test(key) && isLiteral && (isPercentage || /^[\w@/:.,=+~*![\] -]*$/.test(text))) return text;

  throw new FillError(
    argument,
    `has characters that systemd would not read unchanged in ${key}=; remove quotes, backslashes, line breaks and other special characters`,
  );
}
