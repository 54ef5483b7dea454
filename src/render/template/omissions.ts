import { type Diagnostic, unlessInvalid, warningAt } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { showBuiltin } from './origin.ts';
import type { Scope } from './scope.ts';
import { type Template, templatePlace } from './template.ts';

/** The lines of a built-in template that the user's lacks, by the name of their value or flag. */
type Omissions = Map<string, readonly string[]>;

/** The arguments with which a template was filled. */
export interface Filling {
  readonly view: object;
  readonly scope: Scope;
}

/**
 * Warns if a template of the user ignores values or flags which the built-in one uses for this cluster. A copy of a
 * template from an earlier version still works, but lacks what was added since, and other templates may rely on that.
 */
export function checkOmissions(
  template: Template,
  original: Template,
  fillings: readonly Filling[],
): readonly Diagnostic[] {
  const omissions: Omissions = new Map(
    fillings.flatMap((filling) => [...(unlessInvalid(() => compareResults(template, original, filling)) ?? [])]),
  );
  return omissions.size ? [warningFor(template, omissions)] : [];
}

const mentions = (text: string, name: string) => new RegExp(`\\b${name}\\b`).test(text);

/** Fills both templates, and finds the missing lines that belong to a flag, or to a name that the copy does not use. */
function compareResults(template: Template, original: Template, { view, scope }: Filling) {
  const originalLines = linesOf(original.fill(view, scope));
  // images have their own check
  const missing = without(originalLines, linesOf(template.fill(view, scope))).filter(
    (line) => !line.startsWith('image: '),
  );
  const omissions: Omissions = new Map();
  if (!missing.length) return omissions;

  // a line belongs to a name if a different value changes it
  const missingLinesOf = (name: string, value: unknown) => {
    const withOtherValue = unlessInvalid(() => original.fill({ ...view, [name]: otherValue(value) }, scope));
    const affected = new Set(withOtherValue === undefined ? [] : without(originalLines, linesOf(withOtherValue)));
    return missing.filter((line) => affected.has(line));
  };

  // a name in a comment, such as `{{! without NAME }}`, is omitted on purpose
  const comments = template.text?.match(/\{\{!.*?\}\}/gs)?.join() ?? '';
  const ignored = Object.entries(view).filter(([name]) => !template.names?.includes(name));
  for (const [name, value] of ignored) {
    const lines = missingLinesOf(name, value);
    if (lines.length && !mentions(comments, name)) omissions.set(name, lines);
  }

  for (const [flag, { uses }] of Object.entries(original.flags)) {
    const lines = missing.filter((line) => line.includes(`--${flag}=`));
    // only flags that depend on no name: the loop above covers the others. A flag that the copy mentions was changed on purpose
    if (lines.length && !uses.length && !mentions(template.text ?? '', flag)) omissions.set(flag, lines);
  }

  return omissions;
}

/** Helpers quote many values that a user writes without quotes. */
const unquoted = (line: string): string => line.replace(/["']/g, '');

/** Subtracts `others` from `lines`, one for one: `- get` in one rule does not replace it in another. */
function without(lines: readonly string[], others: readonly string[]): readonly string[] {
  const unmatched = others.map(unquoted);
  return lines.filter((line) => {
    const index = unmatched.indexOf(unquoted(line));
    if (index >= 0) unmatched.splice(index, 1);
    return index < 0;
  });
}

/** A value that disables the blocks which depend on this one, or changes the lines that contain it. */
function otherValue(value: unknown): unknown {
  if (Array.isArray(value)) return [];
  return typeof value === 'number' ? value + 1 : false;
}

/**
 * The lines to compare, without indentation, list markers and comments. The name and value of an environment variable
 * are joined to one line, because many variables have the same value.
 */
const linesOf = (text: string): readonly string[] =>
  text
    .replace(/- name: (\S+)\n +value: /g, '$1: ')
    .split('\n')
    .map((line) => line.replace(/^\s*(?:- )?|(?<![\s\\])[\s\\]*$/g, ''))
    .filter((line) => line !== '' && !line.startsWith('#'));

/** Maximum number of lines in a warning. */
const MOST_LINES = 6;

function warningFor(template: Template, omissions: Omissions): Diagnostic {
  const lines = [...new Set([...omissions.values()].flat())].map((line) => `\`${line}\``);
  const message = `lacks lines that the built-in template has for this cluster: ${listed(lines, MOST_LINES)}`;
  const hint = `if it is a copy from an earlier version, update it: ${showBuiltin(template)}. To omit them on purpose, add the comment {{! without ${[...omissions.keys()].join(', ')} }}`;
  return warningAt(templatePlace(template.file, 1, 1), message, hint);
}
