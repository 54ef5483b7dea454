import { nearest } from '../../util/text.ts';
import { EMITTERS } from './helpers.ts';
import { problemAt, TAGS, type TemplateProblem } from './limits.ts';
import type { TemplateKind } from './template.ts';

/** Converts a name of Helm, Jinja or plain Handlebars. */
function translateName(name: string): string {
  if (/^(?:\$?\.|\$\w+)$/.test(name)) return 'this';
  if (/^\$?\.?(?:Capabilities\.KubeVersion|Chart\.(?:App)?Version)/.test(name)) return 'kubernetesVersion';
  if (/^\$?\.?(?:Release|Chart)\.Name$/.test(name)) return 'clusterName';
  return name
    .replace(/^(?:\$|@root)\./, '../')
    .replace(/^(?:this|\$\w+)?\.(?![./])/, '')
    .replace(/^((?:\.\.\/)*)(?:Values|spec\.values)\b/, '$1values');
}

const wordsOf = (tag: string): readonly string[] =>
  tag.replace(/^\{+[-~&#]?|[-~]?\}+$/g, '').match(/"(?:\\"|[^"])*"|'[^']*'|[^\s()|]+|\|/g) ?? [];

/** The name that a tag most likely refers to. */
function nameIn(tag: string): string {
  const names = wordsOf(tag.split('|')[0] ?? '').filter((word) => /^[$.@A-Za-z]/.test(word));
  return translateName(names.find((word) => word.includes('.')) ?? names.at(-1) ?? 'values.NAME');
}

/** The arguments with which `yaml` or `word` inserts what this tag means. */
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

/** The numbers of the lines in block scalars, except for those that look like YAML, where a value can be inserted. */
export function findTextLines(lines: readonly string[]): ReadonlySet<number> {
  const found = new Set<number>();
  let parent = Number.POSITIVE_INFINITY;
  for (const [i, line] of lines.entries()) {
    if (/^\s*(?:$|\{\{(?:[#/!]|else))/.test(line)) continue;
    if (line.search(/\S/) <= parent)
      parent = /[:-] [|>][-+\d]{0,2}(?: +#.*| *)$/.test(line) ? line.search(/[^ -]|- [|>]/) : Number.POSITIVE_INFINITY;
    else if (line.includes('{{') && !/^ *(?:-|\S+:) /.test(line)) found.add(i + 1);
  }
  return found;
}

/** The right form for a tag that inserts a value. In YAML, it includes the text around the tag. */
export function suggestInsertion(line: string, tag: string, kind: TemplateKind): string {
  const alone = `write {{${EMITTERS[kind][0]} ${argumentsOf(tag).join(' ')}}}`;
  if (kind === 'words' && wordsOf(tag)[0] === 'yaml')
    return `if this is the source of a YAML or JSON file, end its name with .yaml.hbs or .json.hbs; otherwise ${alone}`;
  if (kind !== 'yaml') return alone;

  const [, start = '', rest = ''] = /^ *((?:- +)*(?:(?:[\w./-]+|"[^"{]*"|\{\{[^{}]*\}\}): +)?)(.*)$/.exec(line) ?? [];
  if (!rest.includes(tag)) return alone;
  if (rest.startsWith('#')) return 'remove it from the comment, or write the comment as {{!-- … --}}';
  if (/^(?:\[|\{(?!\{))/.test(rest)) {
    const item = rest.match(FLOW_ITEM)?.find((each) => each.includes(tag));
    return `put each item on its own line, and ${item ? suggestInsertion(item.trim(), tag, kind) : alone} there`;
  }

  const value = rest
    .replace(/ #[^}]*$/, '')
    .trim()
    .replace(/^(["'])(.*)\1$/, '$2');
  const [prefix = '', flag] = (/^(?:- +)*$/.test(start) && /^--([a-z0-9][a-z0-9-]*)=/.exec(value)) || [];
  const parts = value
    .slice(prefix.length)
    .split(/(\{\{[^{}]*\}\}|\{\{\{[^{}]*\}\}\})/)
    .flatMap((part, i, all) => {
      if (i % 2) return argumentsOf(part);
      return part || (i > 0 && i < all.length - 1) ? `"${part.replaceAll('"', '\\"')}"` : [];
    });
  const form = flag ? `- {{flag "${flag}" ${parts.join(' ')}}}` : `{{yaml ${parts.join(' ')}}}`;
  return `write ${form}${/ #[^}]*$/.test(rest) ? ', and move the comment to its own line' : ''}`;
}

const NO_FUNCTIONS = 'there are no functions or pipes, so put the finished value or its default in spec.values';

function suggestForHelm(line: string, tag: string, kind: TemplateKind, open: string[]): string {
  const words = wordsOf(tag);
  const [first = '', second] = words;
  const name = nameIn(tag);

  if (first.startsWith('/*')) return 'write a comment as {{! text }}';
  if (first === 'end') return `write {{/${open.pop() ?? 'if'}}}`;
  if (first === 'else') return second ? `write {{else if ${name}}}` : 'write {{else}}';
  if (/^(?:include|template|define|block|tpl)$/.test(first))
    return 'a template cannot include others, so write the text here';
  if (/^(?:if|unless|with|range|each)$/.test(first)) {
    const block = /range|each/.test(first) ? 'each' : second === 'not' || first === 'unless' ? 'unless' : 'if';
    open.push(block);
    const compares = words.some((word) => /^(?:eq|ne|[lg][te]|and|or)$/.test(word));
    return `write {{#${block} ${name}}} on its own line${compares ? ', with a value that is true or false: there are no comparisons' : ''}`;
  }

  if (words.includes(':=')) return `there are no variables, so write ${name} where you need it`;
  if (/^(?:Release|Chart|Files|Template|Capabilities)\b/.test(name))
    return `add it to spec.values, and write {{${EMITTERS[kind][0]} values.NAME}}`;
  if (first === 'printf') return `join values and texts as in {{${EMITTERS[kind][0]} ${name} ":" values.OTHER}}`;
  if (first === 'flag') return `write {{flag ${second} ${name}}}`;

  const functions = words.filter((word) => /^[a-z]\w*$/.test(word) && word !== name);
  const isFormatting = functions.every((word) => /^(?:yaml|word|s?quote|toYaml|toJson|n?indent)$/.test(word));
  return `${suggestInsertion(line, tag, kind)}${isFormatting ? '' : `; ${NO_FUNCTIONS}`}`;
}

const HELM =
  /^\{\{-|\s-\}\}$|^\{\{\s*(?:\/\*|(?:if|with|range|end|include|template|define)\b)|[\s{(](?:\$|\.(?![./]))|^(?!.* as \|).*\|/;

/** Finds tags in the syntax of Helm, and blocks that do not match. Handlebars would only list the tokens that it expects. */
export function findSyntaxProblems(source: string, kind: TemplateKind): readonly TemplateProblem[] {
  const problems: TemplateProblem[] = [];
  const ofHelm: string[] = [];
  const open: { readonly name: string; readonly index: number }[] = [];
  for (const { 0: tag, index } of source.matchAll(TAGS)) {
    if (problems.length >= 20) break;
    if (/^\{\{~?!/.test(tag)) continue;
    const report = (message: string) => problems.push(problemAt(source, index, message));
    const bare = tag.replace(/"(?:\\"|[^"])*"|'[^']*'/g, '""');
    const [, sign, name = ''] = /^\{\{~?([#^/])[>*]?\s*(\w+)/.exec(tag) ?? [];
    if (!tag.endsWith('}}') || bare.includes('{{', 3))
      report('this tag is not closed; end it with }}, or write \\{{ for the text "{{"');
    else if (HELM.test(bare)) {
      const [line = ''] = source.slice(source.lastIndexOf('\n', index) + 1).split('\n', 1);
      report(`this is the syntax of Helm; ${suggestForHelm(line, tag, kind, ofHelm)}`);
    } else if (sign === '/') {
      const block = open.pop();
      if (block?.name !== name && !problems.length)
        report(
          block
            ? `${tag} does not close {{#${block.name}}}; write {{/${block.name}}}`
            : `${tag} closes no block; remove it`,
        );
    } else if (sign) open.push({ name, index });
  }
  if (problems.length) return problems;
  return open.map(({ name, index }) =>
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
