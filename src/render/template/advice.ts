import { EMITTERS } from './helpers.ts';
import { COMMENT_TAG, problemAt, TAGS, type TemplateProblem } from './limits.ts';
import type { TemplateKind } from './template.ts';

/** Converts a name of Helm or Jinja to the one that our templates use: `.Values.a` → `values.a`. */
export function translateName(name: string): string {
  if (name === '.') return 'this';
  if (/^\$?\.?(?:Capabilities\.KubeVersion|Chart\.(?:App)?Version)/.test(name)) return 'kubernetesVersion';
  if (/^\$?\.?(?:Release|Chart)\.Name$/.test(name)) return 'clusterName';
  return name
    .replace(/^\$\./, '@root.')
    .replace(/^\.(?![./])|^\$(?=\w)/, '')
    .replace(/^((?:\.\.\/)*|@root\.)(?:Values|spec\.values)\b/, '$1values');
}

const contentOf = (tag: string): string => tag.replace(/^\{+~?[-{&#]?|[-~]?\}+~?\}*$/g, '').trim();

/** The quoted texts, words and pipes in a tag. */
const wordsOf = (tag: string): readonly string[] => contentOf(tag).match(/"(?:\\"|[^"])*"|'[^']*'|[^\s()|]+|\|/g) ?? [];

/** An expression with our names, and with its parentheses. */
const translated = (expression: string): string =>
  expression.replace(/"(?:\\"|[^"])*"|'[^']*'|[^\s()]+/g, (word) => translateName(word));

const FUNCTION = /^(?:eq|ne|and|or|not|default|join|lookup)\s/;

/** An expression as one argument: a call needs parentheses. */
const asArgument = (expression: string): string =>
  FUNCTION.test(expression) ? `(${translated(expression)})` : translated(expression);

/** The name that a tag most likely refers to. */
function nameIn(tag: string): string {
  const names = wordsOf(tag.split('|')[0] ?? '').filter((word) => /^[$.@A-Za-z]/.test(word));
  return translateName(names.find((word) => word.includes('.')) ?? names.at(-1) ?? 'values.NAME');
}

/** The arguments that `{{yaml …}}` or `{{word …}}` needs to insert the value that this tag was meant to insert. */
function argumentsOf(tag: string): readonly string[] {
  const content = contentOf(tag);
  const [helper = '', ...words] = wordsOf(tag);
  if (words.includes('|')) return [withPipes(nameIn(tag), words)];
  if (FUNCTION.test(content) || content.startsWith('(')) return [asArgument(content)];
  if (!/^(?:yaml|word|text|flag)$/.test(helper) || !words.length) return [nameIn(tag)];

  const all = translated(content.slice(helper.length).trim());
  if (helper !== 'flag') return [all];
  return [all.startsWith('"') ? all.replace(/^"-*([^"]*)"/, '"--$1="') : all.replace(/^\S+/, '"--" $& "="')];
}

/** Converts `| default 1` and `| join ","` to subexpressions. */
function withPipes(name: string, words: readonly string[]): string {
  let expression = name;
  for (const [i, word] of words.entries()) {
    const isConverted = words[i - 1] === '|' && (word === 'default' || word === 'join');
    if (isConverted) expression = `(${word} ${expression} ${translateName(words[i + 1] ?? '""')})`;
  }
  return expression;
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
  const tagAdvice = `write {{${EMITTERS[kind][0]} ${argumentsOf(tag).join(' ')}}}`;
  if (kind === 'words' && wordsOf(tag)[0] === 'yaml')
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

const NO_FUNCTIONS = 'there are no other functions, so put the finished value in spec.values';

/** @param open the names of the blocks that were suggested and are not closed yet; it is updated */
function suggestForHelm(line: string, tag: string, kind: TemplateKind, open: string[]): string {
  const words = wordsOf(tag);
  const [first = '', second] = words;
  const name = nameIn(tag);

  if (first.startsWith('/*')) return 'write a comment as {{! text }}';
  if (first === 'end') return `write {{/${open.pop() ?? 'if'}}}`;
  if (first === 'else')
    return second ? `write {{else if ${asArgument(contentOf(tag).replace(/^else\s+\w+\s*/, ''))}}}` : 'write {{else}}';
  if (/^(?:include|template|define|block)$/.test(first)) {
    const partial = second?.replace(/\W+/g, '-').replace(/^-|-$/g, '');
    return `put the text in templates/partials/${partial}.hbs, and write {{> ${partial}}}`;
  }
  if (/^(?:if|unless|with|range|each)$/.test(first)) return suggestBlock(first, tag, open);

  if (words.includes(':=')) return `write {{#with ${name} as |${translateName(first)}|}} … {{/with}}`;
  if (/^(?:Release|Chart|Files|Template|Capabilities)\b/.test(name))
    return `add it to spec.values, and write {{${EMITTERS[kind][0]} values.NAME}}`;
  if (first === 'printf') return `join values and texts as in {{${EMITTERS[kind][0]} ${name} ":" values.OTHER}}`;
  if (first === 'flag') return `write {{flag ${second} ${name}}}`;

  const functions = words.filter((word) => /^[a-z]\w*$/.test(word) && word !== name);
  const isFormatting = functions.every((word) =>
    /^(?:yaml|word|text|default|join|s?quote|toYaml|toJson|n?indent)$/.test(word),
  );
  return `${suggestInsertion(line, tag, kind)}${isFormatting ? '' : `; ${NO_FUNCTIONS}`}`;
}

function suggestBlock(keyword: string, tag: string, open: string[]): string {
  const block = keyword === 'range' ? 'each' : keyword;
  open.push(block);

  // `range $key, $item := .Values.map`
  const [subject = '', variables = ''] = contentOf(tag).slice(keyword.length).split(':=').reverse();
  const aliases = (variables.match(/\w+/g) ?? []).reverse().join(' ');
  const isConvertible = FUNCTION.test(subject.trim()) && !subject.includes('|');
  const argument = isConvertible ? asArgument(subject.trim()) : withPipes(nameIn(tag), wordsOf(tag));
  const form = `write {{#${block} ${argument}${aliases && ` as |${aliases}|`}}}`;
  return /\b[lg][te]\s/.test(subject) ? `${form} with a value that is true or false: only eq and ne compare` : form;
}

const MOST_PROBLEMS = 20;

/** What only Helm has: `{{-` and `-}}`, its comments and keywords, names that begin with `$` or `.`, and pipes. */
const HELM =
  /^\{\{-|\s-\}\}$|^\{\{\s*(?:\/\*|(?:if|with|range|end|include|template|define)\b)|[\s{(](?:\$|\.[A-Za-z])|^\{\{\s*\.\s*\}|^(?!.* as \|).*\|/;

/** Finds tags in the syntax of Helm, and blocks that do not match. Handlebars would only list the tokens that it expects. */
export function findSyntaxProblems(source: string, kind: TemplateKind): readonly TemplateProblem[] {
  const problems: TemplateProblem[] = [];
  const openHelmBlocks: string[] = [];
  const openBlocks: { readonly name: string; readonly index: number }[] = [];

  const problemOf = (tag: string, index: number): string | undefined => {
    const withoutTexts = tag.replace(/"(?:\\"|[^"])*"|'[^']*'/g, '""');
    // the search for another `{{` starts after the tag's own braces, of which there may be three
    if (!tag.endsWith('}}') || withoutTexts.includes('{{', 3))
      return 'this tag is not closed; end it with }}, or write \\{{ for the text "{{"';
    if (HELM.test(withoutTexts)) {
      const [line = ''] = source.slice(source.lastIndexOf('\n', index) + 1).split('\n', 1);
      return `this is the syntax of Helm; ${suggestForHelm(line, tag, kind, openHelmBlocks)}`;
    }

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
  if (translateName(name) !== name) return `write ${translateName(name)}`;
  if (name.startsWith('@')) return 'write @index, @key, @first, @last or @root';
  return 'write values.NAME, with letters, digits, _ and - in NAME';
}
