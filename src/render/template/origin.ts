import { suggest } from '../../util/advice.ts';
import { type Diagnostic, warningAt } from '../../util/errors.ts';
import { sha256 } from '../../util/sha256.ts';
import { templatePlace } from './template.ts';

/** A user's copy of a template records the digest of its original, so that a later change of the original can be reported. */

const ORIGIN = /^\{\{! origin: (built-in|common|profile \S+) ([0-9a-f]+) \}\}\r?(?:\n|$)/m;

const TEMPLATE_COMMENT = /^\{\{!.*?(?:\}\}\n?|$(?!.))/gms;

/** Identifies a version of a template. Comments for the reader of the template do not count. */
export function digestOf(text: string): string {
  const content = text.replace(TEMPLATE_COMMENT, '').trimEnd();
  return sha256(content).slice(0, 12);
}

/**
 * The comment with which a copy records its original.
 * @param source `built-in`, `common` or `profile NAME`
 */
const originComment = (source: string, digest: string): string => `{{! origin: ${source} ${digest} }}`;

/** The text for a new copy of a template. */
export const withOrigin = (source: string, text: string): string =>
  `${originComment(source, digestOf(text))}\n${text.replace(ORIGIN, '')}`;

/** The original that a copy has recorded, and the line of that comment. */
function readOrigin(text: string) {
  const found = ORIGIN.exec(text);
  if (!found) return undefined;
  return { source: found[1], digest: found[2], line: text.slice(0, found.index).split('\n').length };
}

/** One of the templates with the same name. */
export interface Version {
  readonly name: string;
  readonly file: string;
  readonly source: string;
  readonly digest: string;
  readonly text?: string;
  readonly replaces?: Version | undefined;
}

/** Warns if the original of a copy has changed. If the original is itself a copy, it is checked too. */
export function checkOrigin(copy: Version): readonly Diagnostic[] {
  const recorded = readOrigin(copy.text ?? '');
  let original = copy.replaces;
  while (original && original.source !== recorded?.source) original = original.replaces;
  if (!recorded || !original) return [];
  if (recorded.digest === original.digest) return checkOrigin(original);

  const isBuiltin = original.source === 'built-in';
  const message = `its original, ${isBuiltin ? 'the built-in template' : original.file}, has changed since this copy was made`;
  const update = `the changes to the copy, then replace this line with ${originComment(original.source, original.digest)}`;
  const hint = isBuiltin ? `${showBuiltin(copy)}. Add ${update}` : `add ${update}`;
  return [warningAt(templatePlace(copy.file, recorded.line, 1), message, hint)];
}

export const showBuiltin = ({ name }: Version): string =>
  `outside of the cluster directory, ${suggest(`bootstrap templates show ${name}.hbs`)} prints the built-in one`;
