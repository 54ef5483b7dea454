/** The end of `recover`: an `apply` that brings the rest of the cluster in line with the recovered etcd. */

import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { markChanged } from '../../util/changed.ts';
import { BootstrapError, replaceHint } from '../../util/errors.ts';
import { type ApplyClusterRequest, applyCluster } from '../apply/apply.ts';
import { rejectEditedTags, warnOfEditedTags } from '../apply/check/edited-tags.ts';
import { findDataOnOldMachines } from '../apply/check/old-volumes.ts';
import { announceLossOfPods, rejectLossOfPods } from '../apply/check/pod-capacity.ts';
import { preflightTask, runPreflightChecks } from '../apply/check/preflight.ts';
import { editTasks, removeTask, replaceTask } from '../apply/edit-tasks.ts';
import { failIfChartsSkipped, installAddons } from '../apply/finish/addons.ts';
import { deleteRemovedNodes } from '../apply/finish/removed-nodes.ts';
import { installCilium, installOnlyCilium } from '../apply/objects/workloads/cilium.ts';
import {
  downloadAndInstallPackages,
  installPackagesOnlyIfMissing,
  upgradeInstalledPackages,
} from '../apply/prepare/packages.ts';
import { checkThatDaemonsCanStart, checkThatPodsCanStart, warnIfPodsCannotStart } from '../apply/prepare/pod-starts.ts';
import { takeEtcdSnapshot } from '../apply/prepare/snapshot.ts';
import { planBucketTest, testBucket } from '../apply/record/bucket.ts';
import { rejectBlockedNodes } from '../apply/repair/firewall-sources.ts';
import type { ApplyResult } from '../apply/run-tasks.ts';
import type { PhaseListBuilder, Task } from '../apply/task.ts';
import { requireHealthyClusterAtEnd } from '../apply/verify/result.ts';
import { unmarkRestored } from './restored-mark.ts';
import type { RecoverRequest, RecoverySession } from './session.ts';

/** The edits for the second attempt of `finishRecovery`. They leave out the tasks that a recovery does not need. */
const WITHOUT_OPTIONAL_TASKS = [
  // `true`: a failure is only a warning
  replaceTask(testBucket, (input) => planBucketTest(input, true)),
  replaceTask(downloadAndInstallPackages, installPackagesOnlyIfMissing),
  removeTask(upgradeInstalledPackages),
  removeTask(installAddons),
  removeTask(deleteRemovedNodes),
  replaceTask(installCilium, installOnlyCilium),
  removeTask(failIfChartsSkipped),
];

/**
 * Hides the cluster's problems from the plan. Half way through a recovery, much is still down or starting; the last task
 * reports the problems that remain.
 */
export const withoutInterimProblems = (request: ApplyClusterRequest): ApplyClusterRequest => ({
  ...request,
  show: (plan, unreached) => request.show({ ...plan, problems: [] }, unreached),
});

/** Wraps a task so that it continues even if data would be lost. */
const acceptingLosses =
  (task: Task): Task =>
  async (input) => {
    const planned = await task({ ...input, workspace: { ...input.workspace, acceptsLosses: true } });
    return planned && { ...planned, losses: [] };
  };

/**
 * For a cluster that is down: the tasks continue even if the automatic snapshot fails, or a lost machine had local volumes.
 */
export const withoutDelays = (tasks: PhaseListBuilder): PhaseListBuilder =>
  editTasks(
    tasks,
    replaceTask(takeEtcdSnapshot, acceptingLosses(takeEtcdSnapshot)),
    replaceTask(findDataOnOldMachines, acceptingLosses(findDataOnOldMachines)),
  );

/**
 * The `apply` that follows a change of the etcd data: it adds the missing members, and updates workers and API objects. If it cannot
 * start, it is repeated without the optional tasks, so that a wrong chart or package does not keep the cluster down.
 * @throws BootstrapError the error of `apply`, with the state of the recovery
 */
export async function finishRecovery(run: Run, request: ApplyClusterRequest): Promise<ApplyResult> {
  // keeps errors from claiming that nothing was changed. A resumed recovery needs this too: the error of the first attempt
  // below is thrown after the second attempt has changed the cluster
  markChanged();

  // the etcd data has changed, so it is too late to reject the recovery: these checks become warnings, or are left out
  const tasks = editTasks(
    requireHealthyClusterAtEnd(request.tasks),
    replaceTask(rejectLossOfPods, announceLossOfPods),
    replaceTask(checkThatPodsCanStart, warnIfPodsCannotStart),
    removeTask(checkThatDaemonsCanStart),
    removeTask(rejectBlockedNodes),
    replaceTask(rejectEditedTags, warnOfEditedTags),
    // failed checks are only warnings with --force; `false`: findings that would ask the user are warnings too
    replaceTask(runPreflightChecks, (input) => preflightTask(input, input.force === true, false)),
  );
  const complete = await applyUnlessBlocked(run, { ...request, tasks });
  if (!(complete instanceof BootstrapError)) return complete;

  run.warn(complete.message, 'the recovery continues without addons, package upgrades and the removal of nodes');
  const required = editTasks(tasks, ...WITHOUT_OPTIONAL_TASKS);
  const partial = await applyUnlessBlocked(run, { ...request, tasks: required });
  if (partial instanceof BootstrapError)
    throw withState(
      partial,
      `The recovery is not finished. Correct this, and run ${suggest('bootstrap recover')} again`,
    );
  throw withState(complete, `The cluster is recovered. Correct this, and run ${suggest('bootstrap apply')}`);
}

/** @returns the error that has stopped `apply` before its first change */
async function applyUnlessBlocked(run: Run, request: ApplyClusterRequest): Promise<ApplyResult | BootstrapError> {
  let hasStarted = false;
  const onConfirmed = async () => {
    hasStarted = true;
    await request.onConfirmed?.();
  };

  try {
    return await applyCluster(run, { ...withoutInterimProblems(request), onConfirmed });
  } catch (error) {
    if (hasStarted || run.signal.aborted || !(error instanceof BootstrapError)) throw error;
    if (!['refused', 'failed', 'cluster-file'].includes(error.code)) throw error;
    return error;
  }
}

const withState = (error: BootstrapError, state: string): BootstrapError =>
  replaceHint(error, error.hint ? `${error.hint}\n  ${state}` : state);

/**
 * Runs the final `apply`. Unless that is interrupted or rejected, the mark of the restore (restored-mark.ts) is then
 * deleted, so that a later run with the same `--from` is a new request, and does not resume this one.
 */
export async function runFinalApply(
  { run, disconnect }: RecoverySession,
  request: RecoverRequest,
  apply: typeof finishRecovery,
): Promise<ApplyResult> {
  await disconnect();
  const applied = await apply(run, request).catch(async (error: unknown) => {
    if (isFailure(run, error)) await unmarkRestored(request.workspace);
    throw error;
  });
  await unmarkRestored(request.workspace);
  return applied;
}

export function applyUntilHealthy(run: Run, request: ApplyClusterRequest): Promise<ApplyResult> {
  return applyCluster(run, { ...request, tasks: requireHealthyClusterAtEnd(request.tasks) });
}

/** False for an interruption, a rejection or a bug. */
export function isFailure({ signal }: Run, error: unknown): boolean {
  return !signal.aborted && error instanceof BootstrapError && error.code === 'failed';
}
