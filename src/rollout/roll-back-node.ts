import { isReady } from '../kubernetes/api/objects.ts';
import { isOfPki } from '../rules/renewal.ts';
import { suggest } from '../util/advice.ts';
import { BootstrapError, errorTextOn, ignoreBootstrapError } from '../util/errors.ts';
import { type Pending, pendingLine, pendingText } from '../util/failed-check.ts';
import { scaled } from '../util/timeouts.ts';
import { checkResult, waitFor } from '../util/wait.ts';
import { keepStep, withRetries } from './end-transaction.ts';
import type { NodeChecks, RevisionStep, StepContext, StepWithPermit } from './step.ts';

/**
 * Rolls back one node whose new revision has failed during its own step (`step.ts`), and describes the result. Nodes
 * that have already confirmed the change are rolled back by `workflows/apply/rollback`.
 */

/** Timeout in seconds for a node to become healthy after a rollback. */
export const ROLLBACK_TIMEOUT_SECONDS = scaled(120);

/** Timeout in seconds for its Node to become ready after that. It may never do so, for example without a pod network. */
const NODE_READY_TIMEOUT_SECONDS = scaled(60);

/** Whether the node became ready, but then failed the functional tests (`NodeTests`). */
const hasTestFailure = (pending: readonly Pending[]): boolean =>
  pending.some((each) => typeof each !== 'string' && each.code === 'not-working');

/**
 * Checks whether the cluster can do without the node during a rollback. A node that fails only its tests still serves, so the
 * cluster may depend on it.
 * @returns why a rollback is unsafe; undefined if it is safe
 */
async function findRollbackBlocker(checks: NodeChecks): Promise<string | undefined> {
  try {
    await checks.awaitSafe?.();
    return undefined;
  } catch (error) {
    if (!(error instanceof BootstrapError) || error.code !== 'refused') throw error;
    return error.message;
  }
}

/**
 * Rolls back a failed revision, if possible.
 * @returns what happened to the node, and whether the rollback timed out
 */
export async function rollBackNode(
  context: StepContext,
  checks: NodeChecks,
  step: StepWithPermit,
  pending: readonly Pending[],
): Promise<{ readonly lines: readonly string[]; readonly timedOut?: boolean; readonly hint?: string }> {
  const { onEvent, confirmSeconds } = context;
  const { name, agent } = step.node;
  if (!step.hasRollbackTarget) {
    const why = 'because it has no working revision, and so that you can find the cause';
    return { lines: [`${name} was not rolled back, ${why}`] };
  }

  let keptFiles: readonly string[];
  try {
    const why = await keepIfRollbackIsUnsafe(checks, step, pending);
    if (why !== undefined) return { lines: [`${name} was not rolled back: ${why}`] };

    onEvent({ kind: 'rolling-back', node: name, why: pending.map(pendingText) });
    const code = hasTestFailure(pending) ? 'not-working' : 'not-ready';
    // the rollback was judged at the activation, but the cluster may have changed since
    const guards = await step.findGuards?.();
    const result = await withRetries(name, () => step.permit.use(agent).rollBack(pendingLine(pending), code, guards));
    if (result.rejection !== undefined) {
      await keepStep(context, step, pending);
      return { lines: [`${name} was not rolled back: ${result.rejection}`], hint: FIX_FORWARD_HINT };
    }
    keptFiles = describeKeptFiles(name, result.kept);
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    const lines = [`${name} could not be rolled back: ${errorTextOn(name, error)}`];
    if (confirmSeconds)
      lines.push(
        `it automatically rolls back within ${confirmSeconds} s, unless you run ${suggest('bootstrap apply')} before`,
      );
    return { lines, timedOut: error.timedOut };
  }

  context.tests?.onRolledBack(name);
  return { lines: [...keptFiles, await verifyRollback(context, checks, step)] };
}

/** @returns why the node keeps its failed revision; undefined if it may be rolled back */
async function keepIfRollbackIsUnsafe(
  checks: NodeChecks,
  { node, revision }: RevisionStep,
  pending: readonly Pending[],
): Promise<string | undefined> {
  const blocker = hasTestFailure(pending) ? await findRollbackBlocker(checks) : undefined;
  if (blocker === undefined) return checks.mustKeep?.(pending);

  // without a commit, the node's timer would roll the revision back
  await withRetries(node.name, () => node.agent.commit(revision, 'unproven'));
  return blocker;
}

/** Waits for a node that was rolled back, and describes its state. */
async function verifyRollback(
  context: StepContext,
  checks: NodeChecks,
  { node: { name }, plan, wasActive }: RevisionStep,
): Promise<string> {
  const { signal } = context;
  const hasHealthyComponents = await isHealthyAfterRollback(checks, signal);
  const healthy = await reportRollback(context, name, hasHealthyComponents);

  // node.sh does not restart a kubelet that another tool had set up when it restores the previous files
  const wasSetUpByOtherTool = wasActive && plan.currentRevision === undefined && plan.kubelet === 'start';
  if (wasSetUpByOtherTool) {
    const restart = 'its kubelet reads them only at startup: run `systemctl restart kubelet` there';
    return `${name} has its previous files again, but ${restart}`;
  }
  if (healthy) return `${name} was rolled back, and is healthy`;
  if (!hasHealthyComponents) return describeUnhealthyRollback(name, signal);
  return `${name} was rolled back, and its components run, but its Node is not ready: ${suggest('bootstrap status')} shows more`;
}

/**
 * Reports a node that was rolled back. It only counts as healthy once its Node is ready too.
 * @returns whether it is healthy
 */
export async function reportRollback(
  context: StepContext,
  node: string,
  hasHealthyComponents: boolean,
): Promise<boolean> {
  const healthy = hasHealthyComponents && (await awaitReadyNode(context, node));
  context.onEvent({ kind: 'rolled-back', node, healthy });
  return healthy;
}

/**
 * The pods of a node stay out of service until its kubelet has reported that it is ready.
 * @returns false if the API still shows it as not ready
 */
async function awaitReadyNode({ readNode, signal }: StepContext, name: string): Promise<boolean> {
  const check = async () => {
    const node = await readNode?.(name);
    return checkResult(node && !isReady(node) ? ['its Node is not ready'] : []);
  };
  const pending = await waitFor(check, { seconds: NODE_READY_TIMEOUT_SECONDS, signal }).catch(ignoreBootstrapError);
  return pending?.length === 0;
}

/** The advice if a rollback would do harm. */
export const FIX_FORWARD_HINT = `keep that part of the change in cluster.yaml, correct the other settings, and run ${suggest('bootstrap apply')}`;

/** Lines about the files that the rollback of a node does not restore. */
export const describeKeptFiles = (node: string, paths: readonly string[] = []): readonly string[] => [
  ...(paths.some(isOfPki) ? [`${node} keeps its renewed certificates`] : []),
  ...paths
    .filter((path) => !isOfPki(path))
    .map((path) => `${node} keeps the new ${path}, because data may be encrypted with its keys: do not remove them`),
];

/** The message for a node that is not healthy after its rollback (`isHealthyAfterRollback`). */
export function describeUnhealthyRollback(node: string, signal: AbortSignal): string {
  const when = signal.aborted ? 'when this was interrupted' : `within ${ROLLBACK_TIMEOUT_SECONDS} s`;
  return `${node} was rolled back, but did not become healthy ${when}: ${suggest('bootstrap status')} shows more`;
}

/** Waits until a node is healthy after its rollback. */
export async function isHealthyAfterRollback(
  checks: Pick<NodeChecks, 'isReadyAsBefore'>,
  signal: AbortSignal,
): Promise<boolean> {
  try {
    const options = { seconds: ROLLBACK_TIMEOUT_SECONDS, pauseMs: 500, signal };
    const pending = await waitFor(() => checks.isReadyAsBefore(), options);
    return !pending.length;
  } catch {
    // its state is unknown, which is reported as not healthy
    return false;
  }
}
