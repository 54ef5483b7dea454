import { deleteObject, readObject } from '../../clients/api-retry.ts';
import { watchObjects } from '../../clients/api-watch.ts';
import { workloadKind } from '../../health/checks/addons.ts';
import { applyRank } from '../../kubernetes/api/api-kinds.ts';
import { type Addon, type AddonObject, isDefinition } from '../../render/cluster/addons.ts';
import { type RenderedChart, releaseName } from '../../render/cluster/charts.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { groupByRank } from '../objects/apply-objects.ts';
import { differingFields } from '../objects/diff-objects.ts';
import { openDiscovery, resolveNewObject, resolveObject } from '../objects/discovery.ts';
import { applyOne } from '../objects/server-side-apply.ts';
import {
  type AddonsRun,
  addToInventory,
  awaitReady,
  inventoryLinesOf,
  isDone,
  isFromRelease,
  isPlanned,
  keyOf,
  refIn,
  withoutData,
  writeInventory,
  writeRecord,
} from './addon-run.ts';
import { applyChart, isDue, uninstallCharts } from './apply-charts.ts';
import { ownDefinitions } from './chart-definitions.ts';
import { isUpgrade, needsHelm, releaseState, runsHelm } from './release-state.ts';

/**
 * Applies the user's addons: the manifests in `addons/`, and Helm charts (`apply-charts.ts`). `plan-addons.ts` makes
 * the plan for it. The inventory (`addon-run.ts`) records what is created, so that a later run can wait for it or
 * delete it.
 */

/**
 * Applies all CustomResourceDefinitions, then the files and charts in the order of their names, and waits until each is ready. Then
 * deletes what the plan lists.
 * @throws BootstrapError `failed` if the kube-apiserver rejects an object, or it is not ready in time
 */
export async function applyAddons(run: AddonsRun): Promise<void> {
  await applyDefinitions(run);

  const applied = new Set<string>();
  for (const each of inApplyOrder(run)) {
    if (isChart(each)) {
      if (!isPausedCilium(run, each)) await applyChart(run, each, 'always');
    } else {
      for (const key of await applyFile(run, each)) applied.add(key);
    }
  }

  // stop early if nothing is to be deleted: `resolveObject` below would fail for any object whose API group is unavailable
  if (!run.plan?.changes.some(({ kind }) => kind === 'delete')) return;

  const find = openDiscovery(run.api);
  for (const line of [...run.inventory.objects].toReversed()) {
    const object = await resolveObject(refIn(line), find);
    if (object && isPlanned(run, 'delete', objectName(object)) && !applied.has(keyOf(object)))
      await deleteAddon(run, object, line);
  }

  await uninstallCharts(run);
}

/**
 * While the caller replaces Cilium's agents itself (`AddonsRun.pausedCilium`), only `applyCilium` and `finishCilium` change it.
 */
const isPausedCilium = (run: AddonsRun, chart: RenderedChart) => chart.isCilium && run.pausedCilium !== undefined;

const isChart = (addon: Addon | RenderedChart): addon is RenderedChart => 'release' in addon;

/** Cilium first, then files and charts by their names. */
function inApplyOrder({ files, charts }: AddonsRun) {
  const sortKey = (each: Addon | RenderedChart) => (isChart(each) && each.isCilium ? '' : each.name);
  return [...files, ...charts].sort((a, b) => (sortKey(a) < sortKey(b) ? -1 : 1));
}

/**
 * Applies only Cilium, if it changes. A new release is not awaited, because its pods may need nodes that join later.
 * @param addsWorkers if so, an upgrade is not awaited either: the second replica of the operator may need one of the new nodes
 */
export async function applyCilium(run: AddonsRun, addsWorkers: boolean): Promise<void> {
  const cilium = run.charts.find(({ isCilium }) => isCilium);
  if (!cilium || cilium.lacksHelm || !isDue(run, releaseName(cilium))) return;
  if (!needsHelm((await releaseState(run, cilium)).state)) return;

  await applyDefinitions(run);
  await applyChart(run, cilium, addsWorkers ? 'never' : 'if-revertible');
}

/** Applies the CustomResourceDefinitions of files, and those in `crds/` of changed charts, which Helm never upgrades. */
async function applyDefinitions(run: AddonsRun): Promise<void> {
  for (const { name, objects } of run.files) {
    await recordOwner(run, undefined, objects);
    await applyGroup(run, `addons/${name}`, objects.filter(isDefinition));
  }

  for (const chart of run.charts.filter((each) => !each.lacksHelm && isDue(run, releaseName(each)))) {
    const found = await releaseState(run, chart);
    if (!runsHelm(found.state)) continue;

    const objects = await ownDefinitions(run, chart, isUpgrade(found, chart));
    await recordOwner(run, chart, objects);
    await applyGroup(run, releaseName(chart), objects, false);
  }
}

/**
 * Records that the objects belong to `crds/` of this chart, and removes them from the records of all other charts.
 * @param chart undefined if the objects are in a file, and therefore belong to no chart
 */
async function recordOwner(run: AddonsRun, chart: RenderedChart | undefined, objects: readonly AddonObject[]) {
  const { records, objects: lines } = run.inventory;
  const names = objects.map(objectName);

  for (const [name, record] of records) {
    const crds = record.crds?.filter((each) => !names.includes(each));
    if (!chart || name !== releaseName(chart)) await writeRecord(run, name, { ...record, crds });
  }
  if (!chart) return;

  const { namespace, release } = chart;
  const record = records.get(releaseName(chart));
  for (const line of objects.flatMap(inventoryLinesOf)) lines.delete(line);
  const crds = [...new Set([...(record?.crds ?? []), ...names])];
  await writeRecord(run, releaseName(chart), { helm: { namespace, release }, ...record, crds });
}

/**
 * Applies all objects except CustomResourceDefinitions.
 * @returns their keys
 */
async function applyFile(run: AddonsRun, file: Addon): Promise<ReadonlySet<string>> {
  const addon = `addons/${file.name}`;
  const objects = file.objects.filter((each) => !isDefinition(each));

  const keys = new Set<string>();
  for (const group of groupByRank(objects, dependencyRank))
    for (const object of await applyGroup(run, addon, group)) keys.add(keyOf(object));

  // wait only at the end, because pods may depend on each other or on later objects
  const awaited = run.inventory.records.get(addon)?.awaited?.filter((each) => keys.has(keyOf(each)));
  await awaitReady(run, addon, awaited ?? []);
  await writeRecord(run, addon, undefined);
  return keys;
}

/**
 * Applies objects that do not depend on each other.
 * @param isFile false for objects from a chart's `crds/`, which `recordOwner` has already recorded
 * @returns them as stored in the API
 */
async function applyGroup(run: AddonsRun, addon: string, group: readonly AddonObject[], isFile = true) {
  const { api, retry, inventory, signal } = run;
  const find = openDiscovery(api);
  const found = await mapConcurrent(group, async (object) => {
    const target = await resolveNewObject(api, object, find, signal);
    if (!target) throw new BootstrapError('failed', `${addon}: the API has no ${object.kind} in ${object.apiVersion}`);
    return { object, target, before: await readObject(api, objectPath(target), objectName(target), retry) };
  });

  const due = found.filter(({ object }) => !isDone(object, inventory));
  // only objects that the file creates enter the inventory, so that existing ones are kept when the file is deleted
  const toCreate = due.filter(({ before }) => isFile && !before).map(({ object }) => object);
  // Record them before applying, so that an interrupted run leaves none untracked. Jobs are recorded only after they were
  // created, because a Job that is in the inventory is never applied again.
  const withoutJobs = toCreate.filter(({ kind }) => kind !== 'Job');
  await addToInventory(run, withoutJobs);

  const expectedToChange = due
    .filter(({ target, before }) => !before || isPlanned(run, 'change', objectName(target)))
    .map(({ target }) => target);
  await addToAwaited(run, addon, expectedToChange);

  const changed = await mapConcurrent(due, async ({ target, before }): Promise<readonly ClusterObject[]> => {
    const overrides = before && isFromRelease(run, target, before) ? 'helm' : undefined;
    const { object: after, kept } = await applyOne(api, target, retry, { overrides });
    run.onKept(kept);
    if (before && !differingFields(before, after).length) return [];

    run.onObject(objectName(target), before ? 'changed' : 'created', { isDetail: !before });
    return [target];
  });

  await addToInventory(run, toCreate);
  await addToAwaited(run, addon, changed.flat());
  // custom resources need their definitions
  await awaitReady(run, addon, changed.flat().filter(isDefinition));
  return found.map(({ target }) => target);
}

/** Records the workloads among these objects as not ready yet, so that this run or a later one waits for them. */
async function addToAwaited(run: AddonsRun, addon: string, objects: readonly ClusterObject[]): Promise<void> {
  const before = run.inventory.records.get(addon)?.awaited ?? [];
  const added = objects.filter((each) => workloadKind(each) && !before.map(keyOf).includes(keyOf(each)));
  if (added.length)
    await writeRecord(run, addon, {
      ...run.inventory.records.get(addon),
      awaited: [...before, ...added.map(withoutData)],
    });
}

/** Timeout in seconds for an object to be deleted. */
const DELETE_SECONDS = 60;

async function deleteAddon(run: AddonsRun, object: ClusterObject, line: string): Promise<void> {
  const { api, retry, signal } = run;
  const path = objectPath(object);
  const name = objectName(object);
  await deleteObject(api, path, name, retry, { propagationPolicy: 'Background' });

  const check = async () => checkResult((await readObject(api, path, name, retry)) ? ['its finalizers'] : []);
  // an operator may have to run the object's finalizers, so wait until the object is gone: the operator may be deleted next
  const left = await waitFor(check, { seconds: DELETE_SECONDS, signal, watch: watchObjects(api, [path]) });
  if (left.length) throw new BootstrapError('failed', `${name} is still being deleted: it waits for ${left.join()}`);

  run.inventory.objects.delete(line);
  await writeInventory(run);
  run.onObject(name, 'deleted');
}

/** Namespaces come first, and unknown kinds last. */
function dependencyRank(object: AddonObject): number {
  if (object.kind === 'Namespace') return 0;
  const known = applyRank(object);
  return known < 0 ? 1000 : 1 + known;
}
