import { EMITTERS } from './helpers.ts';
import { COMMENT_TAG, problemAt, TAGS, type TemplateProblem } from './limits.ts';
import type { TemplateKind } from './template.ts';

const contentOf = (tag: string): string => tag.replace(/^\{+~?[-{&#]?|[-~]?\}+~?\}*$/g, '').trim();

/** The arguments that `{{yaml …}}` or `{{word …}}` needs to insert the value that this tag was meant to insert. */
function argumentsOf(tag: string): string {
  const content = contentOf(tag);
  const [, helper, rest = ''] = /^(yaml|word|text|flag)\s+(.*)/s.exec(content) ?? [];
  if (!helper) return /^\w+\s/.test(content) ? `(${content})` : content || 'values.NAME';
  if (helper !== 'flag') return rest;
  return rest.startsWith('"') ? rest.replace(/^"-*([^"]*)"/, '"--$1="') : rest.replace(/^\S+/, '"--" $& "="');
}

/** An item of `[a, b]` or `{a: b}`, with its tags and quoted texts. */
const FLOW_ITEM = /(?:\{\{[^{}]*\}\}|"(?:\{\{[^{}]*\}\}|[^"{])*"|'[^']*'|[^,[\]{}])+/g;

export const OUTSIDE_OF_BLOCK =
  'the text below | or > cannot contain values, so pass the value in an environment variable, or move the text to its own template in spec.files';

const BLANK_OR_BLOCK_TAG = /^\s*(?:$|\{\{(?:[#/!]|else))/;
/** `key: |` or `- >-`. */
const BLOCK_SCALAR_HEADER = /[:-] [|>][-+\d]{0,2}(?: +#.*| *)$/;
const YAML_ITEM_OR_KEY = /^ *(?:-|\S+:) /;

/** The numbers of the lines in block scalars, except for those that look like YAML, where a value can be inserted. */
export function findTextLines(lines: readonly string[]): ReadonlySet<number> {
  const found = new Set<number>();
  // the column of the key or dash that began the current block scalar; infinite outside of one
  let headerIndent = Number.POSITIVE_INFINITY;
  for (const [i, line] of lines.entries()) {
    if (BLANK_OR_BLOCK_TAG.test(line)) continue;

    const isInBlock = line.search(/\S/) > headerIndent;
    if (!isInBlock) {
      headerIndent = BLOCK_SCALAR_HEADER.test(line) ? line.search(/[^ -]|- [|>]/) : Number.POSITIVE_INFINITY;
    } else if (line.includes('{{') && !YAML_ITEM_OR_KEY.test(line)) {
      found.add(i + 1);
    }
  }
  return found;
}

const HAS_BLOCK_TAG = /\{\{~?\s*(?:[#/^>]|else\b)/;
const YAML_LINE = /^ *((?:- +)*(?:(?:[\w./-]+|"[^"{]*"|\{\{[^{}]*\}\}): +)?)(.*)$/;

/** The right form for a tag that inserts a value. In YAML, it includes the text around the tag. */
export function suggestInsertion(line: string, tag: string, kind: TemplateKind): string {
  const tagAdvice = `write {{${EMITTERS[kind][0]} ${argumentsOf(tag)}}}`;
  if (kind === 'words' && /^yaml\b/.test(contentOf(tag)))
    return `if this is the source of a YAML or JSON file, end its name with .yaml.hbs or .json.hbs; otherwise ${tagAdvice}`;
  if (kind !== 'yaml') return tagAdvice;
  if (HAS_BLOCK_TAG.test(line)) return `${tagAdvice} as a complete value, or in a text in double quotes`;

  // `start` has the dashes and the key
  const [, start = '', rest = ''] = YAML_LINE.exec(line) ?? [];
  if (!rest.includes(tag)) return tagAdvice;
  if (rest.startsWith('#')) return tagAdvice.replace('yaml', 'text');
  const isFlowCollection = /^(?:\[|\{(?!\{))/.test(rest);
  if (isFlowCollection) {
    const item = rest.match(FLOW_ITEM)?.find((each) => each.includes(tag));
    return `put each item on its own line, and ${item ? suggestInsertion(item.trim(), tag, kind) : tagAdvice} there`;
  }

  return suggestWholeValue(start, rest);
}

const TRAILING_COMMENT = / #[^}]*$/;

/** One tag that replaces `rest`, the value in a line of YAML. */
function suggestWholeValue(start: string, rest: string): string {
  const value = rest
    .replace(TRAILING_COMMENT, '')
    .trim()
    .replace(/^(["'])(.*)\1$/, '$2');
  const hasKey = !/^(?:- +)*$/.test(start);
  const flagMatch = hasKey ? null : /^--([a-z0-9][a-z0-9-]*)=/.exec(value);
  const [prefix = '', flag] = flagMatch ?? [];

  const textsAndTags = value.slice(prefix.length).split(/(\{\{[^{}]*\}\}|\{\{\{[^{}]*\}\}\})/);
  const parts = textsAndTags.flatMap((part, i) => {
    const isTag = i % 2 === 1;
    if (isTag) return argumentsOf(part);
    const isBetweenTags = i > 0 && i < textsAndTags.length - 1;
    return part || isBetweenTags ? `"${part.replaceAll('"', '\\"')}"` : [];
  });

  const form = flag ? `- {{flag "${flag}" ${parts.join(' ')}}}` : `{{yaml ${parts.join(' ')}}}`;
  return TRAILING_COMMENT.test(rest) ? `write ${form}, and move the comment to its own line` : `write ${form}`;
}

const MOST_PROBLEMS = 20;

/** What only Helm has: `{{-` and `-}}`, its comments and keywords, names that begin with `$` or `.`, and pipes. */
const HELM =
  /^\{\{-|\s-\}\}$|^\{\{\s*(?:\/\*|(?:if|with|range|end|include|template|define)\b)|[\s{(](?:\$|\.[A-Za-z])|^\{\{\s*\.\s*\}|^(?!.* as \|).*\|/;

/** Finds tags in the syntax of Helm, and blocks that do not match. Handlebars would only list the tokens that it expects. */
export function findSyntaxProblems(source: string, kind: TemplateKind): readonly TemplateProblem[] {
  const problems: TemplateProblem[] = [];
  const openBlocks: { readonly name: string; readonly index: number }[] = [];

  const problemOf = (tag: string, index: number): string | undefined => {
    const withoutTexts = tag.replace(/"(?:\\"|[^"])*"|'[^']*'/g, '""');
    // the search for another `{{` starts after the tag's own braces, of which there may be three
    if (!tag.endsWith('}}') || withoutTexts.includes('{{', 3))
      return 'this tag is not closed; end it with }}, or write \\{{ for the text "{{"';
    if (HELM.test(withoutTexts))
      return `this is the syntax of Helm or Jinja; write {{${EMITTERS[kind][0]} values.NAME}}, or see docs/reference/templates.md`;

    const [, sign, name = ''] = /^\{\{~?([#^/])[>*]?\s*(\w+)/.exec(tag) ?? [];
    if (!sign) return undefined;
    if (sign !== '/') {
      openBlocks.push({ name, index });
      return undefined;
    }

    const block = openBlocks.pop();
    // after another problem, the open blocks may be wrong
    if (block?.name === name || problems.length) return undefined;
    if (!block) return `${tag} closes no block; remove it`;
    return `${tag} does not close {{#${block.name}}}; write {{/${block.name}}}`;
  };

  for (const { 0: tag, index } of source.matchAll(TAGS)) {
    if (problems.length >= MOST_PROBLEMS) break;
    if (COMMENT_TAG.test(tag)) continue;

    const message = problemOf(tag, index);
    if (message) problems.push(problemAt(source, index, message));
  }

  if (problems.length) return problems;
  return openBlocks.map(({ name, index }) =>
    problemAt(source, index, `{{#${name}}} is not closed; add a line with {{/${name}}}`),
  );
}

/** The right form for an argument that is not a valid name. */
export function suggestName(name: string): string {
  if (name.startsWith('@')) return 'write @index, @key, @first, @last or @root';
  return 'write values.NAME, with letters, digits, _ and - in NAME';
}
