import { type Diagnostic, errorAt, type Located, warningAt } from '../util/errors.ts';

/** What the checks of flags, documents and pods return. A check knows only the value; its caller adds the place and the severity. */

export interface Problem {
  /** What is wrong: `is not a boolean`. */
  readonly message: string;
  /** What the user can do about it: `write true`. */
  readonly hint?: string;
}

/**
 * The result of a check. A string is a message without a hint. False, '' and undefined mean that the value is valid, so a check can be
 * written as `value < 0 && 'is negative'`.
 */
export type ValueProblem = Problem | string | false | undefined;

export const withHint = (message: string, hint: string | undefined): Problem =>
  hint === undefined ? { message } : { message, hint };

export const asProblem = (problem: Problem | string): Problem =>
  typeof problem === 'string' ? { message: problem } : problem;

/** Puts words before the message, and keeps the hint: `"yes"` and `is not a boolean` become `"yes" is not a boolean`. */
export function prefixed(prefix: string, problem: Problem | string): Problem {
  const { message, hint } = asProblem(problem);
  return withHint(`${prefix} ${message}`, hint);
}

/** Message and hint in one line, for a place that cannot show them separately. */
export const problemText = ({ message, hint }: Problem): string => (hint ? `${message}; ${hint}` : message);

export function errorFrom(at: Located, problem: Problem | string): Diagnostic {
  const { message, hint } = asProblem(problem);
  return errorAt(at, message, hint);
}

export function warningFrom(at: Located, problem: Problem | string): Diagnostic {
  const { message, hint } = asProblem(problem);
  return warningAt(at, message, hint);
}
