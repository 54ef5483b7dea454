import { manualPage } from '../../util/advice.ts';
import { EMITTERS } from './helpers.ts';
import { COMMENT_TAG, problemAt, TAGS, type TemplateProblem } from './limits.ts';
import type { TemplateKind } from './template.ts';

/** Messages and hints for mistakes in the syntax of a template. `hints.ts` has those for its values. */

export const OUTSIDE_OF_BLOCK =
  'the text below | or > cannot contain values, so pass the value in an environment variable, or move the text to its own template in spec.files';

/** How to insert a value. */
export function suggestInsertion(kind: TemplateKind, value: string): string {
  const [helper] = EMITTERS[kind];
  const forms = `write {{${helper} ${value}}}, or {{${helper} "text" ${value}}} to join it with a text`;
  if (kind === 'yaml') return `${forms}, as a whole value or in double quotes`;
  return kind === 'words' ? `${forms}. The source of a YAML or JSON file must end with .yaml.hbs or .json.hbs` : forms;
}

const MOST_PROBLEMS = 20;

/** What only Helm has: `{{-` and `-}}`, its comments and keywords, names that begin with `$` or `.`, and pipes. */
const HELM =
  /^\{\{-|\s-\}\}$|^\{\{\s*(?:\/\*|(?:if|with|range|end|include|template|define)\b)|[\s{(](?:\$|\.[A-Za-z])|^\{\{\s*\.\s*\}|^(?!.* as \|).*\|/;

/** Finds tags of Helm, and blocks that do not match. Handlebars would only list the tokens that it expects. */
export function findSyntaxProblems(source: string, kind: TemplateKind): readonly TemplateProblem[] {
  const problems: TemplateProblem[] = [];
  const openBlocks: { readonly name: string; readonly index: number }[] = [];

  // called for each tag in order; it also keeps `openBlocks` up to date
  const problemOf = (tag: string, index: number): string | undefined => {
    const withoutTexts = tag.replace(/"(?:\\"|[^"])*"|'[^']*'/g, '""');
    // the search for another `{{` starts after the tag's own braces, of which there may be three
    if (!tag.endsWith('}}') || withoutTexts.includes('{{', 3))
      return 'this tag is not closed; end it with }}, or write \\{{ for the text "{{"';
    if (HELM.test(withoutTexts))
      return `this is the syntax of Helm or Jinja; write {{${EMITTERS[kind][0]} values.NAME}}, or see ${manualPage('docs/reference/templates.md')}`;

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
