import type { Located } from '../../util/errors.ts';
import { locate, type Tree } from '../tree.ts';

/**
 * Finds the variables that a Handlebars template uses, by searching its text, so that messages can point to where they are set.
 */

/** A tag that is not a comment. Captures the sign that opens (`#`, `^`) or closes (`/`) a block, and the rest of the tag. */
const TAG = /\{\{(?!~?!)~?\s*([#^/]?)(.*?)\}\}/g;
const VARIABLE = /(?<![\w-])(?:clusterName|values(?:\.[A-Za-z][\w-]*)*)(?![\w-])/g;

/** The values and `clusterName` in the tags of one line of a template. */
export const variablesIn = (line: string): readonly string[] =>
  [...line.matchAll(TAG)].flatMap(([, , tag = '']) => tag.replace(/"[^"]*"|'[^']*'/g, '').match(VARIABLE) ?? []);

/** For each line of a template, the variables in its tags, then those of the blocks around it. */
export function variablesByLine(template: string): readonly (readonly string[])[] {
  // The variables of each open block, outermost first. `{{else if …}}` adds to those of the innermost block.
  const blocks: (readonly string[])[] = [];
  return template.split('\n').map((line) => {
    const found = [...variablesIn(line), ...blocks.toReversed().flat()];
    for (const [tag, sign, content = ''] of line.matchAll(TAG)) {
      if (sign === '/') blocks.pop();
      else if (sign && content.trim()) blocks.push(variablesIn(tag));
      else if (content.startsWith('else ')) blocks.push([...(blocks.pop() ?? []), ...variablesIn(tag)]);
    }
    return [...new Set(found)];
  });
}

/**
 * Where a variable is set, or could be set.
 * @param name `metadata.name`
 */
export function placeOfVariable(variable: string, values: Tree, name: Tree): Located {
  if (variable === 'clusterName') return { path: name.path, origin: name.origin };
  return locate(values, variable.split('.').slice(1));
}
