import { nearest } from '../../util/text.ts';
import { EMITTERS } from './helpers.ts';
import { COMMENT_TAG, problemAt, TAGS, type TemplateProblem } from './limits.ts';
import type { TemplateKind } from './template.ts';

/** Converts a name of Helm, Jinja or plain Handlebars to the one that our templates use: `.Values.a` → `values.a`. */
function translateName(name: string): string {
  if (/^(?:\$?\.|\$\w+)$/.test(name)) return 'this';
  if (/^\$?\.?(?:Capabilities\.KubeVersion|Chart\.(?:App)?Version)/.test(name)) return 'kubernetesVersion';
  if (/^\$?\.?(?:Release|Chart)\.Name$/.test(name)) return 'clusterName';
  return name
    .replace(/^(?:\$|@root)\./, '../')
    .replace(/^(?:this|\$\w+)?\.(?![./])/, '')
    .replace(/^((?:\.\.\/)*)(?:Values|spec\.values)\b/, '$1values');
}

/** The quoted texts, words and pipes in a tag. */
const wordsOf = (tag: string): readonly string[] =>
  tag.replace(/^\{+[-~&#]?|[-~]?\}+$/g, '').match(/"(?:\\"|[^"])*"|'[^']*'|[^\s()|]+|\|/g) ?? [];

/** The name that a tag most likely refers to. */
function nameIn(tag: string): string {
  const names = wordsOf(tag.split('|')[0] ?? '').filter((word) => /^[$.@A-Za-z]/.test(word));
  return translateName(names.find((word) => word.includes('.')) ?? names.at(-1) ?? 'values.NAME');
}

/** The arguments that `{{yaml …}}` or `{{word …}}` needs to insert the value that this tag was meant to insert. */
function argumentsOf(tag: string): readonly string[] {
  const [helper = '', ...words] = wordsOf(tag);
  if (!/^(?:yaml|word|flag)$/.test(helper) || !words.length || words.includes('|')) return [nameIn(tag)];

  const [first = '', ...rest] = words.map(translateName);
  if (helper !== 'flag') return [first, ...rest];
  return [first.startsWith('"') ? first.replace(/^"-*(.*)"$/, '"--$1="') : `"--" ${first} "="`, ...rest];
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

const YAML_LINE = /^ *((?:- +)*(?:(?:[\w./-]+|"[^"{]*"|\{\{[^{}]*\}\}): +)?)(.*)$/;

/** The right form for a tag that inserts a value. In YAML, it includes the text around the tag. */
export function suggestInsertion(line: string, tag: string, kind: TemplateKind): string {
  const tagAdvice = `write {{${EMITTERS[kind][0]} ${argumentsOf(tag).join(' ')}}}`;
  if (kind === 'words' && wordsOf(tag)[0] === 'yaml')
    return `if this is the source of a YAML or JSON file, end its name with .yaml.hbs or .json.hbs; otherwise ${tagAdvice}`;
  if (kind !== 'yaml') return tagAdvice;

  // `start` has the dashes and the key
  const [, start = '', rest = ''] = YAML_LINE.exec(line) ?? [];
  if (!rest.includes(tag)) return tagAdvice;
  if (rest.startsWith('#')) return 'remove it from the comment, or write the comment as {{!-- … --}}';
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

const NO_FUNCTIONS = 'there are no functions or pipes, so put the finished value or its default in spec.values';

/** @param open the names of the blocks that were suggested and are not closed yet; it is updated */
function suggestForHelm(line: string, tag: string, kind: TemplateKind, open: string[]): string {
  const words = wordsOf(tag);
  const [first = '', second] = words;
  const name = nameIn(tag);

  if (first.startsWith('/*')) return 'write a comment as {{! text }}';
  if (first === 'end') return `write {{/${open.pop() ?? 'if'}}}`;
  if (first === 'else') return second ? `write {{else if ${name}}}` : 'write {{else}}';
  if (/^(?:include|template|define|block|tpl)$/.test(first))
    return 'a template cannot include others, so write the text here';
  if (/^(?:if|unless|with|range|each)$/.test(first)) return suggestBlock(words, name, open);

  if (words.includes(':=')) return `there are no variables, so write ${name} where you need it`;
  if (/^(?:Release|Chart|Files|Template|Capabilities)\b/.test(name))
    return `add it to spec.values, and write {{${EMITTERS[kind][0]} values.NAME}}`;
  if (first === 'printf') return `join values and texts as in {{${EMITTERS[kind][0]} ${name} ":" values.OTHER}}`;
  if (first === 'flag') return `write {{flag ${second} ${name}}}`;

  const functions = words.filter((word) => /^[a-z]\w*$/.test(word) && word !== name);
  const isFormatting = functions.every((word) => /^(?:yaml|word|s?quote|toYaml|toJson|n?indent)$/.test(word));
  return `${suggestInsertion(line, tag, kind)}${isFormatting ? '' : `; ${NO_FUNCTIONS}`}`;
}

function suggestBlock(words: readonly string[], name: string, open: string[]): string {
  const block = blockFor(words);
  open.push(block);

  const compares = words.some((word) => /^(?:eq|ne|[lg][te]|and|or)$/.test(word));
  return `write {{#${block} ${name}}} on its own line${compares ? ', with a value that is true or false: there are no comparisons' : ''}`;
}

function blockFor([first, second]: readonly string[]): string {
  if (first === 'range' || first === 'each') return 'each';
  return first === 'unless' || second === 'not' ? 'unless' : 'if';
}

const MOST_PROBLEMS = 20;

/** What only Helm has: `{{-` and `-}}`, its comments and keywords, names that begin with `$` or `.`, and pipes. */
const HELM =
  /^\{\{-|\s-\}\}$|^\{\{\s*(?:\/\*|(?:if|with|range|end|include|template|define)\b)|[\s{(](?:\$|\.(?![./]))|^(?!.* as \|).*\|/;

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
  if (name.startsWith('@')) return 'in a loop, use this for the item, or the name of one of its fields';
  const [first = '', ...rest] = name.split('.');
  if (nearest(first, ['values']) && first !== 'values') return `write ${['values', ...rest].join('.')}`;
  return 'write values.NAME, with letters, digits, _ and - in NAME';
}
