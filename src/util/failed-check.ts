/** The reasons why a wait (`wait.ts`) is not over yet, and their text in progress lines and errors. */

import { errorTextOn, isTimeout, placedMessage } from './errors.ts';
import type { Problem } from './problem.ts';

/** Why a check does not pass. */
type CheckCode =
  /** The check itself failed, so the state is unknown. */
  | 'unchecked'
  /** A process does not respond, or reports a problem. */
  | 'unhealthy'
  /** A pod or container does not exist yet, or is not ready yet. */
  | 'starting'
  /** The container runtime reports an error that prevents a pod from starting. */
  | 'start-error'
  | 'crashing'
  /** The pod of the previous manifest still exists. */
  | 'old-pod'
  /** A pod still exists, although its manifest was removed. */
  | 'lingering'
  /** A process does not serve the certificate that is installed. */
  | 'certificate'
  /** The kubelet has not renewed its Lease since its restart. */
  | 'no-heartbeat'
  /** The processes respond, but do not do their work. */
  | 'not-working'
  /** It works, but not for long enough yet. */
  | 'settling'
  /** Changing the node now would endanger the cluster. */
  | 'unsafe';

/** A check that does not pass. Decisions read its fields; only people read `message`. */
export interface FailedCheck extends Problem {
  readonly code: CheckCode;
  /** `kubelet`, `etcd`, `default/static-web`; left out if no single component of the node is at fault. */
  readonly component?: string;
  /** The evidence, without `component`: `crashes (3 restarts)`. */
  readonly message: string;
  readonly timedOut?: boolean;
}

/** What a wait is waiting for. Plain text is enough if no decision depends on it, and it can follow "waiting for". */
export type Pending = FailedCheck | string;

/** As users see it: `etcd: crashes (3 restarts)`. */
export function pendingText(item: Pending): string {
  return typeof item === 'string' ? item : placedMessage(item);
}

/** All items in one line. */
export const pendingLine = (pending: readonly Pending[]): string => pending.map(pendingText).join('; ');

/**
 * Whether the first item is a check without a component. Its text is a sentence such as `cannot connect to …`, which cannot
 * follow "waiting for".
 */
export function startsWithSentence([first]: readonly Pending[]): boolean {
  return typeof first === 'object' && first.component === undefined;
}

/**
 * The progress line of a wait. It is normally `usual`, such as `waiting for etcd`. If the first item is a sentence such as
 * `cannot connect to …`, the line shows the items instead.
 */
export const waitingText = (pending: readonly Pending[], usual: string): string =>
  startsWithSentence(pending) ? `waiting: ${pendingLine(pending)}` : usual;

/** Whether one of the checks timed out; for `timedOut` of the error that reports them. */
export const anyTimedOut = (pending: readonly Pending[]): boolean =>
  pending.some((item) => typeof item !== 'string' && item.timedOut);

/** Whether one of the checks is about this component. */
export const isBlamed = (component: string, pending: readonly Pending[]): boolean =>
  pending.some((item) => typeof item !== 'string' && item.component === component);

/** Attributes a failure to a component; plain text counts as `unhealthy`. Empty if there is no failure. */
export function blame(component: string, failure: Pending | undefined): readonly FailedCheck[] {
  if (failure === undefined) return [];
  return [typeof failure === 'string' ? { component, code: 'unhealthy', message: failure } : { ...failure, component }];
}

/** An error that prevented a check of this node. */
export const errorCheck = (node: string, error: unknown): FailedCheck => ({
  code: 'unchecked',
  message: errorTextOn(node, error),
  timedOut: isTimeout(error),
});

/** Puts words before the message of a check, for lists about several nodes. */
export const prefixed = (words: string, check: FailedCheck): FailedCheck => ({
  code: check.code,
  message: `${words}: ${pendingText(check)}`,
  timedOut: check.timedOut ?? false,
});
