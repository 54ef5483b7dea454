import type { ManagedNode } from '../health/connect/managed-node.ts';
import type { Permit } from '../machines/permit.ts';
import type { RollbackGuards } from '../machines/rollback-guards.ts';
import { suggest } from '../util/advice.ts';
import { BootstrapError, errorTextOn } from '../util/errors.ts';
import { type Pending, pendingText } from '../util/failed-check.ts';
import { scaled } from '../util/timeouts.ts';
import { type CheckResult, waitFor } from '../util/wait.ts';
import type { RevisionStep, StepContext, StepWithPermit } from './step.ts';

/**
 * Ends the transaction on a node. Activating a revision (a stored set of the node's files) opens one, which a commit or
 * a rollback ends. If neither happens within `confirmSeconds`, a timer on the node rolls the revision back.
 */

/** Seconds for which a commit or rollback is retried on an unreachable node. */
const COMMIT_RETRY_SECONDS = scaled(60);

/**
 * Text to append to a hint such as "run `bootstrap apply` to resume": when the node rolls back otherwise. Empty without a timer.
 */
export const rollbackHint = (node: string, confirmSeconds: number): string =>
  confirmSeconds ? `; otherwise ${node} automatically rolls back within ${confirmSeconds} s` : '';

/**
 * Commits a revision that is ready, even if the user has interrupted the run. It is marked `unproven` if components that
 * failed before (`failing`) were not checked.
 * @param began when the step began, from `performance.now()`
 */
export async function commitStep(
  { onEvent, confirmSeconds }: Pick<StepContext, 'onEvent' | 'confirmSeconds'>,
  { node: { name, agent }, revision, failing }: Pick<RevisionStep, 'node' | 'revision' | 'failing'>,
  began: number,
): Promise<void> {
  try {
    await withRetries(name, () => (failing?.length ? agent.commit(revision, 'unproven') : agent.commit(revision)));
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    const message = `revision ${revision} works on ${name}, but could not be confirmed there: ${errorTextOn(name, error)}`;
    const later = error.code === 'refused' ? '' : rollbackHint(name, confirmSeconds);
    throw new BootstrapError(error.code, message, {
      hint: `run ${suggest('bootstrap apply')} to resume${later}`,
      cause: error,
    });
  }

  onEvent({ kind: 'committed', node: name, revision, seconds: (performance.now() - began) / 1000 });
}

/** Commits a revision that is not ready, because a rollback is impossible or would do harm. */
export async function keepStep(
  { onEvent }: Pick<StepContext, 'onEvent'>,
  { node: { name, agent }, plan, revision, permit }: Pick<StepWithPermit, 'node' | 'plan' | 'revision' | 'permit'>,
  why: readonly Pending[],
): Promise<void> {
  onEvent({ kind: 'kept', node: name, why: why.map(pendingText) });
  await withRetries(name, async () => {
    // the kubelet may not have been restarted yet
    await permit.use(agent).activate(revision, { kubelet: plan.kubelet, confirmSeconds: 0 });
    await agent.commit(revision, 'unproven');
  });
}

/** Rolls back an unconfirmed revision that is no longer desired. */
export const rollBackUnwanted = ({ name, agent, keptPaths }: ManagedNode, permit: Permit, guards?: RollbackGuards) =>
  withRetries(name, () =>
    permit
      .use(agent)
      .rollBack('a different revision is desired', 'not-desired', { ...guards, certificates: keptPaths }),
  );

/**
 * Retries an idempotent operation while the node is unreachable, for up to `COMMIT_RETRY_SECONDS`.
 * @throws BootstrapError the last error
 */
export async function withRetries<T>(node: string, act: () => Promise<T>): Promise<T> {
  let done: { readonly result: T } | undefined;
  let lastError: BootstrapError | undefined;

  const attempt = async (): Promise<CheckResult> => {
    try {
      done = { result: await act() };
      return { kind: 'good' };
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      // the command may still be running on the node after the connection broke
      const isOwnLock = error.code === 'locked' && lastError?.code === 'unreachable';
      const isTemporary = error.code === 'unreachable' || isOwnLock;
      lastError = error;
      return { kind: isTemporary ? 'pending' : 'failed', pending: [errorTextOn(node, error)] };
    }
  };

  // this signal is never aborted: the operation must finish, so that the node is in a consistent state
  const { signal } = new AbortController();
  await waitFor(attempt, { seconds: COMMIT_RETRY_SECONDS, signal });
  if (!done) throw lastError;
  return done.result;
}
