import type { Diagnostic, Located } from '../util/errors.ts';

/** What is wrong, and after a semicolon what to do: `is not a boolean; write true`. False, '' or undefined = nothing. */
export type ValueProblem = string | false | undefined;

/** The last semicolon that is not in a quoted value. */
const HINT = /^((?:"(?:[^"\\]|\\.)*"|[^"])*); (.*)$/s;

export function readProblem(problem: string): Pick<Diagnostic, 'message' | 'hint'> {
  const [, message = problem, hint] = HINT.exec(problem) ?? [];
  return { message, ...(hint !== undefined && { hint }) };
}

export const errorFrom = (at: Located, problem: string): Diagnostic => ({
  ...readProblem(problem),
  severity: 'error',
  at,
});

export const warningFrom = (at: Located, problem: string): Diagnostic => ({
  ...errorFrom(at, problem),
  severity: 'warning',
});
