import type { Diagnostic } from '../../util/errors.ts';

/** A problem of a machine or a running cluster. Unlike a `Diagnostic`, it is not located in a file, but on a node. */
export interface ClusterProblem extends Pick<Diagnostic, 'severity'> {
  /** Undefined for a problem of the entire cluster. */
  readonly node?: string | undefined;
  readonly what: string;
  /** What to do about it. */
  readonly hint: string;
}
