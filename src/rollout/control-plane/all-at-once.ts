import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { anyTimedOut, errorCheck, type Pending, pendingLine } from '../../util/failed-check.ts';
import { retryable } from '../../util/wait.ts';
import { runAction, withoutGates } from '../disrupt-node.ts';
import { commitStep } from '../end-transaction.ts';
import { lastLogLines, whyNotRunning } from '../failure-logs.ts';
import type { Mode } from '../plan/types.ts';
import { buildActivationAction, buildContainerdActions, type NodeChecks, type RevisionStep } from '../step.ts';
import { interrupted } from '../take-steps.ts';
import type { ApplyContext } from './observer.ts';
import { controlPlaneChecks } from './steps.ts';

/**
 * The rollout for all modes except `rolling` (`Mode` in `../plan/types.ts`): a first boot, a cold start, or the renewal
 * of expired certificates.
 */

/**
 * Why the gates (the safety checks before a restart) are skipped, and all nodes change at the same time: the cluster is new, or
 * its control plane is already down. The result is an `Exception` of `../disrupt-node.ts`.
 */
export const exceptionOf = (mode: Mode) => (mode === 'first-boot' ? 'new' : 'dead');

/** Seconds that the pods of a new cluster usually need at most. Asking the container runtime earlier would only delay them. */
const FIRST_START_SECONDS = 30;

const NOT_STARTED = {
  failure: 'the control plane did not start',
  hint: `nothing was rolled back, so that you can find the cause; fix it and run ${suggest('bootstrap apply')} again`,
};
const NOT_HEALTHY = {
  failure: 'the new files are installed, but the control plane is not healthy',
  hint: `nothing was rolled back; ${suggest('bootstrap status')} shows the problem, ${suggest('bootstrap apply')} resumes`,
};

/**
 * Updates all control-plane nodes at once. Only for clusters without a quorum: the initial etcd members need each other to start,
 * and members with new certificates cannot connect to members with expired ones. Nodes that fail are not rolled back. The next
 * run resumes from there.
 * @throws BootstrapError `failed` with the failed checks of each node
 */
export async function startAllAtOnce(context: ApplyContext, steps: readonly RevisionStep[], mode: Mode): Promise<void> {
  const began = performance.now();
  const renewsExpired = mode === 'renewal';

  // no automatic rollback: there is no working revision to return to
  const withoutRollback = { ...context, confirmSeconds: 0 };

  let hasAnyNodeFailed = false;
  const start = async (staged: RevisionStep) => {
    const step = { ...staged, permit: withoutGates(exceptionOf(mode)) };
    const { name } = step.node;
    try {
      const checks = startupChecks(context, step, mode, () => hasAnyNodeFailed);
      for (const action of buildContainerdActions(withoutRollback, checks, step)) {
        const pending = await runAction(context, name, action);
        if (pending.length)
          throw new BootstrapError('failed', pendingLine(pending), { timedOut: anyTimedOut(pending) });
      }

      const activation = buildActivationAction(withoutRollback, checks, step, 'all');
      return { step, pending: await runAction(context, name, activation) };
    } catch (error) {
      // ends the wait on the other nodes, whose etcd members may never get a quorum without this one
      hasAnyNodeFailed = true;
      if (!(error instanceof BootstrapError) && !context.signal.aborted) throw error;
      return { step, pending: [errorCheck(name, error)] };
    }
  };
  const outcomes = await Promise.all(steps.map(start));

  const failed = outcomes.filter(({ pending }) => pending.length);
  if (context.signal.aborted && failed.length) throw interrupted([{ node: 'the cluster', confirmSeconds: 0 }]);

  // a renewal is committed on every healthy node. In the other modes, nothing is committed unless all nodes are healthy
  if (renewsExpired || !failed.length) {
    // a commit that fails on one node must not end the commits on the others
    const healthy = outcomes.filter(({ pending }) => !pending.length);
    const commits = await Promise.allSettled(healthy.map(({ step }) => commitStep(withoutRollback, step, began)));
    const failedCommit = commits.find((commit) => commit.status === 'rejected');
    if (failedCommit) throw failedCommit.reason;
  }
  if (!failed.length) return;

  const reports = await Promise.all(
    failed.map(({ step, pending }) => describeFailure(step, pending, hasAnyNodeFailed)),
  );
  const timedOut = failed.some(({ pending }) => anyTimedOut(pending));
  const { failure, hint } = renewsExpired ? NOT_HEALTHY : NOT_STARTED;
  throw new BootstrapError('failed', [failure, ...reports].join('\n'), { hint, timedOut });
}

/** @param isCutShort a node has failed and ended the wait, so the checks may not have queried the container runtime yet */
async function describeFailure({ node }: RevisionStep, pending: readonly Pending[], isCutShort: boolean) {
  const why = isCutShort && !pending.some(isFromRuntime) ? await whyNotRunning(node, pending) : '';
  return [`${node.name}: ${pendingLine(pending)}`, why, await lastLogLines(node, pending)].filter(Boolean).join('\n');
}

const isFromRuntime = (check: Pending): boolean =>
  typeof check !== 'string' && (check.code === 'start-error' || check.component === 'container runtime');

/** @param givesUp whether checks that are still pending count as failed */
function startupChecks(
  { observer, readySeconds }: ApplyContext,
  { node }: RevisionStep,
  mode: Mode,
  givesUp: () => boolean,
): NodeChecks {
  const standardChecks = controlPlaneChecks(observer, node, { heartbeat: false });
  return {
    ...standardChecks,
    begin: (expected) => {
      // at first boot there was no kube-apiserver for the kubelet to connect to
      const heartbeat = expected.heartbeat && mode === 'renewal';
      const isFirstBoot = mode === 'first-boot';
      // a short --timeout must still leave time to find out why a pod does not start
      const startSeconds = isFirstBoot ? Math.min(FIRST_START_SECONDS, readySeconds / 2) : 0;
      return standardChecks.begin({ ...expected, heartbeat, isFirstBoot, startSeconds });
    },

    isReady: async () => {
      const result = await retryable(node.name, standardChecks.isReady, ['unreachable', 'failed']);
      return result.kind === 'pending' && givesUp() ? { ...result, kind: 'failed' } : result;
    },
  };
}
