import { retryFor } from '../../../clients/api-retry.ts';
import { rejectLocked } from '../../../directory/load/addons.ts';
import { CILIUM } from '../../../health/checks/network/pods.ts';
import { addonWarnings, isDefinition } from '../../../render/cluster/addons.ts';
import type { OwnAddons } from '../../../render/cluster/charts.ts';
import { policiesWithoutEffect } from '../../../render/cluster/network-addons.ts';
import type { ClusterObject } from '../../../render/cluster/object.ts';
import { currentInventory } from '../../../rollout/addons/addon-inventory.ts';
import {
  type AddonsPlan,
  type AddonsRun,
  type DesiredAddons,
  writeInventory,
} from '../../../rollout/addons/addon-run.ts';
import { applyAddons } from '../../../rollout/addons/apply-addons.ts';
import { rejectConflictingCopies } from '../../../rollout/addons/chart-definitions.ts';
import { planAddons, planAddonsAsReader, rejectSharedObjects } from '../../../rollout/addons/plan-addons.ts';
import { keptWarning } from '../../../rollout/objects/apply-objects.ts';
import { BootstrapError, describeDiagnostic } from '../../../util/errors.ts';
import { numberAt, textAt } from '../../../util/json.ts';
import { INSTALL_HELM } from '../../../util/run-helm.ts';
import { listed } from '../../../util/text.ts';
import type { WorkloadChange } from '../change.ts';
import { defineTaskState } from '../change.ts';
import type { ApiTaskContext } from '../context.ts';
import { failLater } from '../fail-later.ts';
import type { ApiTaskInput } from '../input.ts';
import { openApiWithObjectLock, shouldApplyObjects } from '../objects/api-objects.ts';
import { alwaysRun, defineApiTask } from '../task.ts';

/**
 * The tasks for the user's addons: the files in `addons/`, and Helm charts. `src/rollout/addons` plans and applies
 * them.
 */

/** The releases that were skipped, because Helm is not installed. */
const skippedCharts = defineTaskState(() => new Set<string>());

/**
 * The files and charts to apply.
 * @throws BootstrapError if one cannot be used
 */
export async function loadDesiredAddons(config: OwnAddons, builtin: readonly ClusterObject[]) {
  rejectLocked(config);
  const files = config.addons() ?? [];
  const charts = await config.renderCharts();
  rejectSharedObjects(files, charts, builtin);
  return { files, charts };
}

/** The desired addons, and how they differ from those in the cluster. */
export interface AddonsComparison {
  readonly desired: DesiredAddons;
  /** Undefined without an API server that responds. */
  readonly plan: AddonsPlan | undefined;
}

export async function compareAddons(input: ApiTaskInput): Promise<AddonsComparison | undefined> {
  const builtin = input.read.desiredObjects()?.objects;
  if (!builtin || input.access === 'read-only') return undefined;

  const { api, config } = input;
  const warned = new Set<string>();
  const warnOnce: DesiredAddons['warn'] = (what, hint) => {
    if (!warned.has(what)) input.warn(what, hint);
    warned.add(what);
  };
  const desired = { ...(await loadDesiredAddons(config, builtin)), prunes: config.prunes, warn: warnOnce };

  const ofValues = desired.charts.flatMap(({ warnings }) => warnings);
  for (const diagnostic of [...addonWarnings(desired.files), ...ofValues]) warnOnce(describeDiagnostic(diagnostic));
  const addonObjects = [...desired.files, ...desired.charts].flatMap((each) => each.objects);
  const objects = [...builtin, ...addonObjects];
  for (const { message, hint } of policiesWithoutEffect(config.cluster, objects)) warnOnce(message, hint);

  const unchecked = desired.charts.filter(({ lacksHelm }) => lacksHelm).map(({ release }) => release);
  if (unchecked.length)
    warnOnce(
      `not checked, because helm is not installed: the objects of the charts ${listed(unchecked, 5)}`,
      INSTALL_HELM,
    );

  if (api) return { desired, plan: await planAddons(api, desired, builtin) };
  checkChartsOffline(desired, { isNewCluster: input.controlPlane?.plan.mode === 'first-boot' });
  return { desired, plan: undefined };
}

/**
 * Checks the charts while no API server responds. Only a new cluster is rejected: the charts of an existing one must not prevent
 * the repair of its control plane.
 */
function checkChartsOffline(desired: DesiredAddons, { isNewCluster }: { isNewCluster: boolean }): void {
  const { charts, warn } = desired;
  for (const chart of charts.filter(({ lacksHelm }) => !lacksHelm)) {
    // a chart that needs the cluster for rendering is expected to fail now
    if (chart.failure && isNewCluster && !chart.needsCluster) throw chart.failure;
    if (chart.failure) warn(chart.failure.message, 'it is tried again when the API server responds');
    if (isNewCluster)
      rejectConflictingCopies(desired, chart, [...chart.definitions, ...chart.objects.filter(isDefinition)]);
  }
}

export const installAddons = defineApiTask(async (input) => {
  if (input.access === 'read-only') {
    const builtin = input.read.desiredObjects()?.objects ?? [];
    rejectSharedObjects(input.config.addons(), [], builtin);
    return { objects: await planAddonsAsReader(input.api, input.config, builtin, input) };
  }

  const planned = await input.read.addons();
  if (!planned) return undefined;

  const { desired, plan } = planned;
  const hasWork = desired.files.length + desired.charts.length + (plan?.changes.length ?? 0) > 0;
  return {
    step: 'addons',
    objects: plan?.changes ?? [],
    when: (fullPlan) => plan?.isInventoryOutdated === true || (hasWork && shouldApplyObjects(fullPlan)),
    run: async (context) => {
      const addonsRun = await lockAndPrepareAddonInstall(input, context, planned);
      if (shouldApplyObjects(context.plan)) await applyAddons(addonsRun);
    },
  };
});

/** Lets the run fail if a chart has changed and Helm is missing. */
export const failIfChartsSkipped = defineApiTask(() => {
  const run = async ({ change }: ApiTaskContext) => {
    const skipped = skippedCharts(change);
    if (!skipped.size) return;
    const message = `helm is not installed, so everything was applied except ${listed([...skipped], 5)}`;
    failLater(change, new BootstrapError('failed', message, { hint: INSTALL_HELM }));
  };
  return { when: alwaysRun, run };
});

/** The Helm revision that Cilium's rollout has recorded for its rollback. */
function rollbackTargetOf({ previous: [target] }: WorkloadChange) {
  return target && { revision: numberAt(target, 'revision'), digest: textAt(target, 'digest') };
}

/** Locks the objects, and updates the inventory, which records in the API what was installed as an addon. */
export async function lockAndPrepareAddonInstall(
  input: ApiTaskInput,
  { run: { onEvent, waiting }, signal, results, change, readySeconds: seconds }: ApiTaskContext,
  { desired, plan }: AddonsComparison,
): Promise<AddonsRun> {
  const api = await openApiWithObjectLock(input);
  const { inventory, isOutdated } = await currentInventory(api, desired);
  const cilium = change.rollback.workloads.get(CILIUM);

  const run: AddonsRun = {
    ...desired,
    api,
    inventory,
    plan,
    signal,
    seconds,
    // webhooks among the addons respond only when their pods run
    retry: retryFor(seconds, signal),
    pausedCilium: cilium && { fallback: rollbackTargetOf(cilium) },
    holdLock: api.holdLock,
    onObject: (object, what, { isDetail = false } = {}) => {
      results.objects.push(object);
      onEvent({ kind: 'object', object, what, isDetail });
    },
    onPending: (addon, pending) => waiting(`${addon}: ${pending.join('; ')}`),
    onKept: (kept) => onEvent({ kind: 'diagnostics', diagnostics: kept.map(keptWarning) }),
    onHelmMissing: (release) => skippedCharts(change).add(release),
  };

  // released objects stay in the cluster, but are left to the user from now on
  const released = (plan?.released ?? []).filter((line) => inventory.objects.has(line));
  for (const line of released) inventory.objects.delete(line);
  if (isOutdated || released.length) await writeInventory(run);
  return run;
}
