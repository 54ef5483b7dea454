import type { ApiClient } from '../../clients/api-client.ts';
import { readyApi } from '../../operation/connections.ts';
import { rejectLocked } from '../../operation/load-addons.ts';
import type { Run } from '../../operation/run.ts';
import { addonWarnings, isDefinition } from '../../render/cluster/addons.ts';
import type { ClusterObject } from '../../render/cluster/object.ts';
import { applyAddons, applyCilium, type DesiredAddons } from '../../rollout/objects/apply-addons.ts';
import { keptWarning } from '../../rollout/objects/apply-objects.ts';
import { type OwnAddons, planAddons, rejectSharedObjects } from '../../rollout/objects/plan-addons.ts';
import type { ObjectChange } from '../../rollout/plan/types.ts';
import { describeFault } from '../../util/errors.ts';
import { areObjectsDue, desiredObjects } from './api-objects.ts';
import { shared, type Task, type TaskContext, type TaskInput } from './task.ts';

/** The files and charts to apply. @throws BootstrapError if one cannot be used */
export async function desiredAddons(loaded: OwnAddons, builtin: readonly ClusterObject[]): Promise<DesiredAddons> {
  rejectLocked(loaded);
  const [files = [], charts] = [loaded.addons(), await loaded.renderCharts()];
  rejectSharedObjects(files, charts, builtin);
  return { files, charts };
}

const plannedAddons = shared(async (input) => {
  const { api, loaded, warn } = input;
  const builtin = desiredObjects(input)?.objects;
  if (!builtin) return undefined;
  const desired = await desiredAddons(loaded, builtin);
  for (const fault of addonWarnings(desired.files)) warn(describeFault(fault));
  if (api) return { desired, objects: await planAddons(api, loaded, builtin, { warn }) };
  // a chart may fail only because it checks for a kind that another addon will create
  const addsKinds = [...desired.files, ...desired.charts].some(({ objects }) => objects.some(isDefinition));
  for (const { failure } of desired.charts) {
    if (failure && !addsKinds && !desired.charts.some(({ definitions }) => definitions.length)) throw failure;
    if (failure) warn(failure.message, 'it is tried again when the API server responds');
  }
  return { desired, objects: [] };
});

export const addons: Task = async (input) => {
  const planned = await plannedAddons(input);
  return (
    planned && {
      step: 'addons',
      objects: planned.objects,
      when: areObjectsDue,
      run: deliver(input, planned, applyAddons),
    }
  );
};

/** Workers need the pod network, and it needs the current API endpoint. Its changes are in the plan of `addons`. */
export const cilium: Task = async (input) => {
  const planned = input.loaded.cluster.networking.plugin === 'cilium' ? await plannedAddons(input) : undefined;
  return planned && { step: 'Cilium', when: areObjectsDue, run: deliver(input, planned, applyCilium) };
};

interface PlannedAddons {
  readonly desired: DesiredAddons;
  /** The changes that the user has confirmed. */
  readonly objects: readonly ObjectChange[];
}

const deliver =
  ({ connections }: TaskInput, planned: PlannedAddons, apply: typeof applyAddons) =>
  async ({ run, results, readySeconds }: TaskContext) => {
    if (isEmpty(planned)) return;
    results.objects.push(...(await deliverAddons(run, await readyApi(connections), planned, readySeconds, apply)));
  };

const isEmpty = ({ desired: { files, charts }, objects }: PlannedAddons) =>
  !files.length && !charts.length && !objects.length;

/** @returns what was created, changed or deleted */
export async function deliverAddons(
  { onEvent, signal, waiting }: Pick<Run, 'onEvent' | 'signal' | 'waiting'>,
  api: ApiClient,
  { desired, objects }: PlannedAddons,
  seconds: number,
  apply = applyAddons,
): Promise<readonly string[]> {
  const named = (wanted: ObjectChange['kind']) =>
    new Set(objects.filter(({ kind }) => kind === wanted).map(({ object }) => object));
  const done: string[] = [];
  await apply(api, desired, {
    signal,
    seconds,
    deletes: named('delete'),
    changes: named('change'),
    onObject: (object, what) => {
      done.push(object);
      onEvent({ kind: 'object', object, what });
    },
    onPending: (addon, pending) => waiting(`${addon}: ${pending.join('; ')}`),
    onKept: (kept) => onEvent({ kind: 'faults', faults: kept.map(keptWarning) }),
  });
  return done;
}
