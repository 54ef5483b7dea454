/** Limits the size and complexity of the user's templates, so that a mistake causes an error instead of exhausting time or memory. */

/** Limits of one template with its partials. The built-in ones need less than a twentieth of each; docs/reference/templates.md lists them. */
export const LIMITS = {
  characters: 1024 * 1024,
  tags: 4000,
  /** Names and texts in all tags. */
  arguments: 8000,
  /** Blocks and partials, or parentheses, inside each other; each `else if` is one more. */
  depth: 64,
  /** Files and inline partials. Handlebars copies their list whenever it enters a block with an inline partial. */
  partials: 50,
  /** Characters in a line with a tag. */
  line: 4096,
  /** Spaces and line breaks in a row, for which Handlebars needs quadratic time. */
  blanks: 500,
  /** Tags and loop items that are evaluated for one result. */
  steps: 200_000,
  outputBytes: 1024 * 1024,
} as const;

/** An error in a template; line and column count from 1. */
export interface TemplateProblem {
  readonly line: number;
  readonly column: number;
  readonly message: string;
}

/** Finds unescaped tags without the parser: `{{!-- … --}}`, `{{! … }}` and all others. An unclosed tag extends to the end of the text. */
export const TAGS = /(?<!(?<!\\)\\)\{\{(?:~?!--.*?(?:--~?\}\}|$)|~?!.*?(?:\}\}|$)|(?:"[^"\n]{0,200}"|.)*?(?:\}\}|$))/gs;

export const COMMENT_TAG = /^\{\{~?!/;
const OPENING_TAG = /^\{\{~?(?:#|\^\s*\w)/;
const ELSE_IF_TAG = /^\{\{~?\s*else\s+\w/;
const CLOSING_TAG = /^\{\{~?\//;
const WORDS_IN_TAG = /"[^"]*"|'[^']*'|[^\s"'({}]{1,100}|\(/g;

export function problemAt(source: string, offset: number, message: string): TemplateProblem {
  const lines = source.slice(0, offset).split('\n');
  return { line: lines.length, column: (lines.at(-1)?.length ?? 0) + 1, message };
}

/** How much of the limits a template and its partials have used so far. `words` counts toward `LIMITS.arguments`. */
export interface Tally {
  characters: number;
  tags: number;
  words: number;
}

export const newTally = (): Tally => ({ characters: 0, tags: 0, words: 0 });

/**
 * The first limit that the text exceeds. This runs before the parser, which would need too much time or memory.
 * @param tally is updated
 */
export function findExcess(source: string, tally: Tally): TemplateProblem | undefined {
  return findExcessInText(source, tally) ?? findExcessInTags(source, tally);
}

const excess = (source: string, offset: number, what: string, hint: string) =>
  problemAt(source, offset, `exceeds the limit of ${what}; ${hint}`);

function findExcessInText(source: string, tally: Tally): TemplateProblem | undefined {
  tally.characters += source.length;
  if (tally.characters > LIMITS.characters)
    return excess(source, 0, '1 MiB for a template with its partials', 'split the template');

  for (const { 0: blanks, index } of source.matchAll(/\s{2,}/g))
    if (blanks.length > LIMITS.blanks) return excess(source, index, `${LIMITS.blanks} blanks in a row`, 'remove some');

  for (const { 0: line, index } of source.matchAll(/[^\n]+/g))
    if (line.length > LIMITS.line && line.includes('{{'))
      return excess(source, index, `${LIMITS.line} characters in a line with a tag`, 'move long texts to spec.values');

  for (const { index } of source.matchAll(/\{\{/g)) {
    tally.tags++;
    if (tally.tags > LIMITS.tags)
      return excess(source, index, `${LIMITS.tags} tags`, 'use {{#each}} with a list in spec.values');
  }
  return undefined;
}

function findExcessInTags(source: string, tally: Tally): TemplateProblem | undefined {
  /** The depth before each open block. */
  const open: number[] = [];
  let depth = 0;
  for (const { 0: tag, index } of source.matchAll(TAGS)) {
    if (COMMENT_TAG.test(tag)) continue;

    if (OPENING_TAG.test(tag)) {
      open.push(depth);
      depth++;
    } else if (ELSE_IF_TAG.test(tag)) {
      depth++;
    } else if (CLOSING_TAG.test(tag)) {
      depth = open.pop() ?? 0;
    }
    if (depth > LIMITS.depth) return excess(source, index, `${LIMITS.depth} nested blocks`, 'close some blocks first');

    const inArguments = findExcessInArguments(tag, tally);
    if (inArguments) return excess(source, index, inArguments, 'split the template');
  }
  return undefined;
}

/** @returns the exceeded limit, as text for the message */
function findExcessInArguments(tag: string, tally: Tally): string | undefined {
  if (hasDeepParentheses(tag)) return `${LIMITS.depth} nested parentheses`;

  // the first word is the helper
  tally.words += (tag.match(WORDS_IN_TAG)?.length ?? 1) - 1;
  return tally.words > LIMITS.arguments ? `${LIMITS.arguments} arguments in all tags` : undefined;
}

function hasDeepParentheses(tag: string): boolean {
  let depth = 0;
  for (const [token] of tag.matchAll(/"(?:\\"|[^"])*"|'(?:\\'|[^'])*'|\[[^\]]*\]|[()]/g)) {
    if (token === '(') depth++;
    if (token === ')') depth--;
    if (depth > LIMITS.depth) return true;
  }
  return false;
}
