import type { Problem, Severity } from '../../util/problem.ts';

/** A problem of a machine or a running cluster. Without a `node`, it concerns the entire cluster. */
export interface ClusterProblem extends Problem {
  readonly severity: Severity;
  readonly hint: string;
}
