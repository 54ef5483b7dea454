import type { ApiClient } from '../../clients/api-client.ts';
import { retryFor } from '../../clients/api-retry.ts';
import { readInventory } from '../../health/addons.ts';
import { readyApi } from '../../operation/connections.ts';
import { rejectLocked } from '../../operation/load-addons.ts';
import type { Run } from '../../operation/run.ts';
import { addonWarnings, isDefinition } from '../../render/cluster/addons.ts';
import type { ClusterObject } from '../../render/cluster/object.ts';
import type { PlannedAddons } from '../../rollout/objects/addon-run.ts';
import { applyAddons, applyCilium } from '../../rollout/objects/apply-addons.ts';
import { keptWarning } from '../../rollout/objects/apply-objects.ts';
import { type OwnAddons, planAddons, rejectSharedObjects } from '../../rollout/objects/plan-addons.ts';
import { describeDiagnostic } from '../../util/errors.ts';
import { areObjectsDue, desiredObjects } from './api-objects.ts';
import { type PlannedTask, shared, type Task, type TaskInput } from './task.ts';

/** The files and charts to apply. @throws BootstrapError if one cannot be used */
export async function desiredAddons(loaded: OwnAddons, builtin: readonly ClusterObject[]) {
  rejectLocked(loaded);
  const [files = [], charts] = [loaded.addons(), await loaded.renderCharts()];
  rejectSharedObjects(files, charts, builtin);
  return { files, charts };
}

const plannedAddons = shared(async (input) => {
  const { api, loaded, warn } = input;
  const builtin = desiredObjects(input)?.objects;
  if (!builtin) return undefined;
  const { files, charts } = await desiredAddons(loaded, builtin);
  for (const diagnostic of addonWarnings(files)) warn(describeDiagnostic(diagnostic));
  if (api) return { files, charts, changes: await planAddons(api, loaded, builtin, { warn }) };
  // a chart may fail only because it checks for a kind that another addon will create
  const addsKinds = [...files, ...charts].some(({ objects }) => objects.some(isDefinition));
  for (const { failure } of charts) {
    if (failure && !addsKinds && !charts.some(({ definitions }) => definitions.length)) throw failure;
    if (failure) warn(failure.message, 'it is tried again when the API server responds');
  }
  return { files, charts, changes: [] };
});

export const addons: Task = async (input) => {
  const planned = await plannedAddons(input);
  return planned && { step: 'addons', objects: planned.changes, ...delivery(input, planned, applyAddons) };
};

/** Workers need the pod network, and it needs the current API endpoint. Its changes are in the plan of `addons`. */
export const cilium: Task = async (input) => {
  const planned = input.loaded.cluster.networking.plugin === 'cilium' ? await plannedAddons(input) : undefined;
  return planned && { step: 'Cilium', ...delivery(input, planned, applyCilium) };
};

const delivery = ({ connections }: TaskInput, planned: PlannedAddons, apply: typeof applyAddons): PlannedTask => ({
  when: areObjectsDue,
  run: async ({ run, results, readySeconds }) => {
    if (!planned.files.length && !planned.charts.length && !planned.changes.length) return;
    results.objects.push(...(await deliverAddons(run, await readyApi(connections), planned, readySeconds, apply)));
  },
});

/** @returns what was created, changed or deleted */
export async function deliverAddons(
  { onEvent, signal, waiting }: Pick<Run, 'onEvent' | 'signal' | 'waiting'>,
  api: ApiClient,
  planned: PlannedAddons,
  seconds: number,
  apply = applyAddons,
): Promise<readonly string[]> {
  const done: string[] = [];
  await apply({
    ...planned,
    api,
    inventory: await readInventory(api),
    signal,
    seconds,
    // webhooks among the addons respond only when their pods run
    retry: retryFor(seconds, signal),
    onObject: (object, what) => {
      done.push(object);
      onEvent({ kind: 'object', object, what });
    },
    onPending: (addon, pending) => waiting(`${addon}: ${pending.join('; ')}`),
    onKept: (kept) => onEvent({ kind: 'diagnostics', diagnostics: kept.map(keptWarning) }),
  });
  return done;
}
