/**
 * After a minor upgrade, Kubernetes emulates the previous version until `upgrade --finish`, which keeps a downgrade
 * possible. This file keeps that emulation in `apply` and `plan` if the user has edited spec.kubernetesVersion
 * directly, instead of running `upgrade --to`.
 */

import type { ClusterOptions } from '../../directory/load/load-cluster.ts';
import { type OpenUpgrade, readOpenUpgrade } from '../../health/state/open-upgrade.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { type ApplyClusterRequest, applyCluster, type PlanClusterRequest, planCluster } from '../apply/apply.ts';
import { createControlPlaneTask, updateControlPlane } from '../apply/control-plane/update.ts';
import { editTasks, replaceTask } from '../apply/edit-tasks.ts';
import type { ApplyResult } from '../apply/run-tasks.ts';
import { definePhase, type NodeUpdateTask, type PhaseListBuilder, type Task } from '../apply/task.ts';
import { applyChange, type Change, type ChangeInput, checkChange } from '../change-cluster-file.ts';
import { nextUpgradeSteps } from './next-steps.ts';
import { rejectUnsoaked, rejectUntried, versionChange, versionOption } from './upgrade.ts';

/** Adds the emulation that `upgrade --to` would have kept, if the user has changed the minor version in the cluster file directly. */
function keepEmulation({ cluster, current }: ChangeInput, { from, since }: OpenUpgrade): Change {
  const summary = `a downgrade to ${from} stays possible until ${suggest('bootstrap upgrade --finish')}`;
  return versionChange({ cluster, current }, { kubernetesVersion: cluster.version.text, from, since }, summary);
}

/**
 * The error if the emulation is missing in the cluster file, and must not be added now.
 * @param consequence what is not possible
 */
function noDowngradeError({ from }: OpenUpgrade, consequence: string): BootstrapError {
  const message = `with this cluster file, the upgrade from ${from} can no longer be undone, so ${consequence}`;
  const hint = `first add \`upgrade: {from: ${from}}\` to spec in the cluster file; ${suggest('bootstrap upgrade --to')} does this automatically`;
  return new BootstrapError('refused', message, { hint });
}

/** The plan would end the emulation of the previous minor version, which the cluster file does not ask for. */
class EmulationEnds extends Error {
  readonly end: OpenUpgrade;

  constructor(end: OpenUpgrade) {
    super(`the plan ends the emulation of ${end.from}`);
    this.end = end;
  }
}

const updateWithoutEmulationEnd = createControlPlaneTask({
  onEmulationEnd: ({ from }) => {
    throw new EmulationEnds({ from, since: Date.now() });
  },
});

/**
 * Throws `EmulationEnds` with the upgrade that the nodes record, if any. If the upgrade has started in an earlier run, only
 * the nodes' revisions have its start time and the previous patch release.
 */
const updateUnlessEmulationEnds: NodeUpdateTask = {
  planNodes: (input) =>
    updateWithoutEmulationEnd.planNodes(input).catch(async (error: unknown) => {
      const end = emulationEndIn(error);
      throw new EmulationEnds((await readOpenUpgrade(input.connections.controlPlane)) ?? end);
    }),
};

/** For spec.upgrade.finished: the new version must have run on all control-plane nodes, and for long enough. */
const rejectEarlyFinish: Task = async ({ config: { cluster }, controlPlane, connections }) => {
  const mustSoak = controlPlane?.plan.emulationEnd && cluster.upgradeSoak > 0;
  // the start of the upgrade is read from the nodes, because spec.upgrade.since may be left from an earlier upgrade
  const since = mustSoak ? (await readOpenUpgrade(connections.controlPlane))?.since : undefined;
  return {
    check: (plan) => {
      rejectUntried(cluster, 'apply it without spec.upgrade.finished first')(plan);
      rejectUnsoaked(cluster, since);
    },
  };
};

/** Protects against a manual edit of the version that would make a downgrade impossible: planning then throws `EmulationEnds`. */
const guardEmulation =
  (tasks: PhaseListBuilder): PhaseListBuilder =>
  (cluster) => {
    if (cluster.isUpgradeFinished) return [definePhase('check', [rejectEarlyFinish]), ...tasks(cluster)];
    // a version from a command-line option cannot be kept in the cluster file
    if (versionOption(cluster)) return tasks(cluster);
    return editTasks(tasks, replaceTask(updateControlPlane, updateUnlessEmulationEnds))(cluster);
  };

/** Rethrows any error except `EmulationEnds`. After that one, no node has changed, and the caller can retry with the emulation. */
function emulationEndIn(error: unknown): OpenUpgrade {
  if (error instanceof EmulationEnds) return error.end;
  throw error;
}

/**
 * Applies the cluster file, and keeps the downgrade to the previous minor version possible.
 * @param options with which the cluster file was read
 */
export async function applyKeepingEmulation(
  run: Run,
  request: ApplyClusterRequest,
  options: ClusterOptions,
): Promise<ApplyResult> {
  const { cluster } = request.config;
  const noteNextSteps = (from: string | undefined) => {
    if (request.frozen && from) run.note(nextUpgradeSteps(cluster, from));
  };

  try {
    const applied = await applyCluster(run, { ...request, tasks: guardEmulation(request.tasks) });
    noteNextSteps(cluster.upgradedFrom?.text);
    return applied;
  } catch (error) {
    const end = emulationEndIn(error);
    const change = await checkChange(request.workspace, options, (input) => keepEmulation(input, end));
    const { config } = change;
    if (!request.frozen) return applyChange(run, { ...request, config }, change);

    // --frozen must not write the cluster file, so the edit applies only in memory
    const applied = await applyCluster(run, { ...request, config });
    noteNextSteps(end.from);
    return applied;
  }
}

/**
 * Plans what `applyKeepingEmulation` would do.
 * @param options `out` is the file to which the plan will be saved
 */
export async function planKeepingEmulation(
  run: Run,
  request: PlanClusterRequest,
  options: ClusterOptions & { readonly out?: string | undefined },
): ReturnType<typeof planCluster> {
  try {
    return await planCluster(run, { ...request, tasks: guardEmulation(request.tasks) });
  } catch (error) {
    const end = emulationEndIn(error);
    // `apply` would edit the cluster file first, but a saved plan is only valid for the current one
    if (options.out !== undefined) throw noDowngradeError(end, 'this plan cannot be saved');

    const { config, current, summary } = await checkChange(request.workspace, options, (input) =>
      keepEmulation(input, end),
    );
    run.note(request.frozen ? nextUpgradeSteps(request.config.cluster, end.from) : `${current.shown}: ${summary}`);
    return planCluster(run, { ...request, config });
  }
}
