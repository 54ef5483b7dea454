import type { Located } from './errors.ts';

/**
 * Something that is wrong, or may be: in a file, on a machine, in a cluster, or with a change. Decisions read its code and its place.
 * Only people read `message` and `hint`, so no code may parse them.
 *
 * Output for programs and stored data have their own keys, which must not change. Map the fields there, and never spread a problem.
 */
export interface Problem {
  /** The kind of problem. Each subtype has its own codes. Left out if neither a decision nor the output needs one. */
  readonly code?: string | undefined;
  /** The value in a file that has the problem. */
  readonly at?: Located | undefined;
  /** The node that has the problem. */
  readonly node?: string | undefined;
  /** The program or pod that has the problem: `kubelet`, `etcd`, `default/static-web`. */
  readonly component?: string | undefined;
  /** What is wrong, without the place in the fields above: `"10.0.0.999" is not an IP address`. */
  readonly message: string;
  /** What to do about it. */
  readonly hint?: string | undefined;
}

export type Severity = 'error' | 'warning';
