/**
 * A step of `recover` for machines on which a snapshot cannot be restored in place, such as new ones: they first get an
 * empty cluster.
 */

import { type ResourceEncryption, readAlso } from '../../pki/secrets/encryption.ts';
import { openPkiStore } from '../../pki/store.ts';
import type { Run } from '../../session/run.ts';
import { type ApplyClusterRequest, applyCluster } from '../apply/apply.ts';
import { checkForEarlierCluster } from '../apply/check/earlier-cluster.ts';
import { preflightTask, runPreflightChecks } from '../apply/check/preflight.ts';
import { startCreatingObjects } from '../apply/control-plane/early-objects.ts';
import { createControlPlaneTask, updateControlPlane } from '../apply/control-plane/update.ts';
import { editTasks, insertBefore, removeTask, replaceTask } from '../apply/edit-tasks.ts';
import { failIfChartsSkipped } from '../apply/finish/addons.ts';
import { createCoreDns, updateCoreDns } from '../apply/objects/coredns.ts';
import { awaitPolicyEnforcement } from '../apply/objects/network-policy/tasks.ts';
import { APPLY } from '../apply/phases.ts';
import {
  downloadAndInstallPackages,
  installPackagesOnlyIfMissing,
  upgradeInstalledPackages,
} from '../apply/prepare/packages.ts';
import { instanceTask, planBucketTest, recordInstance, testBucket } from '../apply/record/bucket.ts';
import { recordGeneration } from '../apply/record/generation.ts';
import { closeFirewalls, rejectBlockedNodes } from '../apply/repair/firewall-sources.ts';
import { alwaysRun, type PhaseListBuilder, type Task } from '../apply/task.ts';
import { awaitClusterReadyForPods, awaitNetworkOfNewNodes } from '../apply/verify/pod-network.ts';
import { checkRemainingProblems } from '../apply/verify/result.ts';
import { testAfterChange, testBeforeChange } from '../apply/verify/tests.ts';
import { timeInName } from '../backup/snapshot.ts';

/**
 * Like `apply`, for a new etcd cluster that will get the data of a snapshot.
 * @param sha256 of the snapshot
 */
export function emptyClusterTasks(sha256: string): PhaseListBuilder {
  // recorded on the nodes until the snapshot is restored
  const awaitRestore: Task = ({ connections }) => ({
    when: alwaysRun,
    run: () =>
      Promise.all(connections.controlPlane.map(({ agent }) => agent.awaitRestore(sha256, timeInName(Date.now())))),
  });

  return editTasks(
    APPLY,
    // `true`: failures of these two checks are only warnings
    replaceTask(runPreflightChecks, (input) => preflightTask(input, true)),
    replaceTask(testBucket, (input) => planBucketTest(input, true)),
    removeTask(checkForEarlierCluster),
    removeTask(rejectBlockedNodes),
    removeTask(closeFirewalls),
    replaceTask(downloadAndInstallPackages, installPackagesOnlyIfMissing),
    replaceTask(recordInstance, instanceTask('recovered')),
    insertBefore(recordGeneration, awaitRestore),
    replaceTask(updateControlPlane, createControlPlaneTask({ createsNewEtcd: true })),
    removeTask(upgradeInstalledPackages),
    // API objects and tests are left out, because the snapshot must be restored first
    removeTask(startCreatingObjects),
    removeTask(createCoreDns),
    removeTask(updateCoreDns),
    removeTask(awaitClusterReadyForPods),
    removeTask(awaitNetworkOfNewNodes),
    removeTask(awaitPolicyEnforcement),
    removeTask(testBeforeChange),
    removeTask(testAfterChange),
    removeTask(checkRemainingProblems),
    removeTask(failIfChartsSkipped),
  );
}

/** Creates an empty cluster that can decrypt the content of the snapshot. */
export async function createEmptyCluster(
  run: Run,
  request: ApplyClusterRequest,
  sha256: string,
  unread: readonly ResourceEncryption[],
) {
  // adds the snapshot's old encryption keys to those that the API servers read with
  const removeOldKeys = await readAlso(openPkiStore(request.workspace.dir), unread);

  let isConfirmed = false;
  const onConfirmed = async () => {
    isConfirmed = true;
    await request.onConfirmed?.();
  };

  try {
    return await applyCluster(run, { ...request, tasks: emptyClusterTasks(sha256), onConfirmed });
  } catch (error) {
    // the old keys are only for this restore, so a later `apply` must not install them if the user has not confirmed it
    if (!isConfirmed) await removeOldKeys();
    throw error;
  }
}
