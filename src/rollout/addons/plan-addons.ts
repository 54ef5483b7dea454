import type { ApiClient, ReadingApi } from '../../clients/api-client.ts';
import { retryFor } from '../../clients/api-retry.ts';
import { type AddonRecord, readAddonInventory, unreadyIn } from '../../health/checks/addons.ts';
import type { Addon, AddonObject } from '../../render/cluster/addons.ts';
import {
  type LoadedChart,
  lockedFiles,
  type OwnAddons,
  type RenderedChart,
  releaseName,
} from '../../render/cluster/charts.ts';
import { type ClusterObject, objectName } from '../../render/cluster/object.ts';
import { suggest } from '../../util/advice.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { keptSubjectsWarnings } from '../objects/apply-objects.ts';
import { changeOf, creationOf, deletionOf, diffObject, type OnHidden, readLive } from '../objects/diff-objects.ts';
import { openDiscovery, resolveObject } from '../objects/discovery.ts';
import type { ObjectChange } from '../plan/types.ts';
import { currentInventory } from './addon-inventory.ts';
import {
  type AddonsContext,
  type AddonsPlan,
  type DesiredAddons,
  isDone,
  isFromRelease,
  keyOf,
  refIn,
} from './addon-run.ts';
import { ownDefinitions } from './chart-definitions.ts';
import { releaseObjects } from './compare-release.ts';
import {
  findExistingFailure,
  notCompared,
  planByDigest,
  planRelease,
  planReleaseObjects,
  planUninstalls,
} from './plan-charts.ts';
import { keptObjectWarning, openProtection } from './protected-objects.ts';
import type { BrokenRelease } from './release-pods.ts';
import { isUpgrade, needsHelm, releaseState, runsHelm } from './release-state.ts';

/**
 * Plans the changes of the files in `addons/` and of the Helm charts, without changing the cluster. `apply-addons.ts`
 * carries them out. "Pruning" deletes the objects that bootstrap has created from a file (they are in the inventory),
 * and that no file contains now.
 */

/**
 * Rejects objects that bootstrap manages itself, or that a file and a chart both contain: they would overwrite each other's fields.
 * @throws BootstrapError `cluster-file` for the first such object
 */
export function rejectSharedObjects(
  files: readonly Addon[] | undefined,
  charts: readonly RenderedChart[],
  builtinObjects: readonly ClusterObject[],
): void {
  const builtinKeys = new Set(builtinObjects.map(keyOf));
  const ofCharts = charts.flatMap((chart) => chart.objects.map((each) => [releaseName(chart), each] as const));
  // without an API, it is unknown whether a kind is namespaced, so an object without a namespace gets a key for each case
  const keysOf = (object: AddonObject, namespace: string) => [
    keyOf(object),
    keyOf({ ...object, namespace: object.namespace ?? namespace }),
  ];
  const releaseByKey = new Map<string, string>();
  for (const chart of charts) {
    const keys = chart.objects.flatMap((each) => keysOf(each, chart.namespace));
    for (const key of keys) releaseByKey.set(key, releaseName(chart));
  }
  const ofFiles = (files ?? []).flatMap(({ name, objects }) =>
    objects.map((each) => [`addons/${name}`, each] as const),
  );

  for (const [name, object] of [...ofFiles, ...ofCharts]) {
    if (!builtinKeys.has(keyOf(object))) continue;
    throw new BootstrapError('cluster-file', `${name} contains ${objectName(object)}, which bootstrap manages`, {
      hint: 'remove it from that file, or set `disabled: true` in spec.dns or spec.proxy, or another spec.networking.plugin',
    });
  }

  for (const [name, object] of ofFiles) {
    const [release] = keysOf(object, 'default').flatMap((key) => releaseByKey.get(key) ?? []);
    if (!release) continue;
    const message = `${name} and ${release} both contain ${objectName(object)}`;
    throw new BootstrapError('cluster-file', message, {
      hint: 'remove it from the file: it then moves into the release, without being deleted',
    });
  }
}

type Planning<Api = ReadingApi> = AddonsContext<Api> & { readonly onHidden?: OnHidden };

/**
 * Plans the changes of `applyAddons`, and warns about objects and releases that are in no file and are kept.
 * @param builtin the objects that bootstrap manages itself
 */
export async function planAddons(
  api: ApiClient,
  desired: DesiredAddons,
  builtin: readonly ClusterObject[],
): Promise<AddonsPlan> {
  const { inventory, isOutdated } = await currentInventory(api, desired);
  const planning = { ...desired, api, inventory };
  const fileChanges = await planFiles(planning);

  const charts = await mapConcurrent(desired.charts, async (chart) => {
    const found = await releaseState(planning, chart);
    const isApplied = runsHelm(found.state) && !chart.lacksHelm;
    const definitions = isApplied ? await ownDefinitions(planning, chart, isUpgrade(found, chart)) : [];
    return { chart, found, definitions: await compareObjects(planning, definitions) };
  });

  const changes = [...fileChanges];
  const broken = new Map<string, BrokenRelease>();
  const definitionChanges = charts.flatMap(({ definitions }) => definitions);
  for (const { chart, found, definitions } of charts) {
    if (!needsHelm(found.state)) {
      changes.push(...unchangedChart(chart, found.record, found.state === 'unready'));
      continue;
    }

    const createsBefore = [...changes, ...definitionChanges].some(({ kind }) => kind === 'create');
    // two charts can contain the same definition; list it only once
    const isListed = ({ object }: ObjectChange) => changes.some((each) => each.object === object);
    changes.push(planRelease(chart, found), ...definitions.filter((each) => !isListed(each)));
    if (chart.lacksHelm) continue;

    changes.push(...(await planReleaseObjects(planning, chart, found, createsBefore)));
    const failure = await findExistingFailure(planning, chart, found);
    if (failure) broken.set(releaseName(chart), failure);
  }

  // Nothing is pruned unless all desired objects are known. If Helm is not installed, that requires that each chart is
  // unchanged, and that its record lists the objects of its `crds/`.
  const areDesiredObjectsKnown = charts.every(
    ({ chart, found }) => !chart.lacksHelm || (!needsHelm(found.state) && found.record?.crds),
  );
  const inCharts = await mapConcurrent(charts, async ({ chart, found }) => [
    ...(await releaseObjects(api, chart.namespace, chart.failure ? found.base?.manifest : chart.objects)),
    ...(await releaseObjects(api, chart.namespace, chart.definitions)),
  ]);
  const { deleted, released } = await planPruning(
    planning,
    [...builtin, ...inCharts.flat()],
    areDesiredObjectsKnown ? changes : undefined,
  );

  const uninstalls = areDesiredObjectsKnown ? await planUninstalls(planning) : [];
  const resumed = charts.filter(({ found }) => found.state === 'interrupted' && found.fallback);
  return {
    changes: [...changes, ...deleted, ...uninstalls],
    rollbacks: new Set(resumed.map(({ chart }) => releaseName(chart))),
    broken,
    released,
    isInventoryOutdated: isOutdated || released.length > 0,
  };
}

/** Like `planAddons` with read-only access: Helm does not run, and charts are compared by their digests. */
export async function planAddonsAsReader(
  api: ReadingApi,
  config: OwnAddons,
  builtin: readonly ClusterObject[],
  { warn, onHidden }: Pick<DesiredAddons, 'warn'> & { readonly onHidden: OnHidden },
): Promise<readonly ObjectChange[]> {
  const locked = lockedFiles(config);
  for (const file of locked) onHidden(file);

  const inventory = await readAddonInventory(api);
  const planning = { api, inventory, files: config.addons() ?? [], charts: [], prunes: config.prunes, warn, onHidden };
  const fileChanges = await planFiles(planning);
  const chartChanges = await mapConcurrent(config.charts(), async (chart) => {
    const record = inventory.records.get(releaseName(chart));
    const changes = planByDigest(chart, record);
    if (changes.length) return changes;

    const pending = await unreadyIn(api, record);
    return unchangedChart(chart, record, pending.length > 0);
  });

  // the desired objects are only known if all files are readable, and all charts are unchanged and have recorded their CRDs
  const hasOwners = config.charts().every((chart) => inventory.records.get(releaseName(chart))?.crds);
  const areDesiredObjectsKnown = !locked.length && !chartChanges.flat().length && hasOwners;
  const { deleted } = await planPruning(planning, builtin, areDesiredObjectsKnown ? fileChanges : undefined);
  return [...fileChanges, ...chartChanges.flat(), ...deleted];
}

const AWAITED = ['is awaited, because it has not become ready'];

async function planFiles(planning: Planning): Promise<readonly ObjectChange[]> {
  const { api, inventory, files } = planning;
  const awaited = await mapConcurrent(files, async (file) => {
    const name = `addons/${file.name}`;
    const pending = await unreadyIn(api, inventory.records.get(name));
    return changeOf(name, pending.length ? AWAITED : []);
  });

  const objects = files.flatMap((file) => file.objects);
  const changes = await compareObjects(planning, objects);
  return [...changes, ...awaited.flat()];
}

/** The plan for a chart that needs no Helm run: its `updates` setting may have changed, or its workloads may still be awaited. */
function unchangedChart(chart: LoadedChart, record: AddonRecord | undefined, isUnready: boolean) {
  // `isInstalledOnce` means that another tool updates the release after its installation
  const isHandover = (record?.isInstalledOnce ?? false) !== chart.isInstalledOnce;
  if (isHandover) return changeOf(releaseName(chart), ['updates']);
  return changeOf(releaseName(chart), isUnready ? AWAITED : []);
}

/** Seconds of retries that all objects share. With a broken webhook, a separate limit would be used up once per object. */
const COMPARE_SECONDS = 10;

async function compareObjects(planning: Planning, objects: readonly AddonObject[]) {
  const { api, inventory, onHidden } = planning;
  const find = openDiscovery(api);
  const end = performance.now() + COMPARE_SECONDS * 1000;
  const due = objects.filter((object) => !isDone(object, inventory));

  const changes = await mapConcurrent(due, async (object): Promise<readonly ObjectChange[]> => {
    try {
      const found = await resolveObject(object, find);
      // the API does not know this kind yet: its CustomResourceDefinition may be in another addon
      if (!found) return [creationOf(object)];

      const retry = retryFor(Math.max(0, (end - performance.now()) / 1000));
      const diff = await diffObject(api, found, retry, onHidden, (live) => isFromRelease(planning, found, live));
      for (const warning of keptSubjectsWarnings(diff.kept)) planning.warn(...warning);
      return diff.changes;
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      // a broken webhook, for example, must not prevent repairs of the control plane
      return changeOf(object, [notCompared(error)]);
    }
  });
  return changes.flat();
}

/**
 * Finds the existing objects that were created from a file and that no file contains now, and warns about those that are kept.
 * @param others the desired objects that are not in files
 * @param planned the changes that are planned so far; undefined if the desired objects are unknown, and then nothing is pruned
 */
async function planPruning(
  planning: Planning,
  others: readonly ClusterObject[],
  planned: readonly ObjectChange[] | undefined,
) {
  const { api, inventory, files, prunes, warn, onHidden } = planning;
  // an empty `addons/` prunes nothing: its files may only be missing because they were not checked out or decrypted yet
  if (!planned || !files.length) return { deleted: [], released: [] };

  const find = openDiscovery(api);
  const resolve = (object: AddonObject) => resolveObject(object, find).catch(() => undefined);
  const desiredKeys = new Set(others.map(keyOf));
  for (const object of files.flatMap(({ objects }) => objects))
    desiredKeys.add(keyOf((await resolve(object)) ?? object));

  const alreadyPlanned = new Set(planned.map(({ object }) => object));
  // only a plan with read-only access passes `onHidden`
  const protection = openProtection(api, onHidden !== undefined);
  const found = await mapConcurrent([...inventory.objects], async (line) => {
    const object = await resolve(refIn(line));
    if (!object || desiredKeys.has(keyOf(object)) || alreadyPlanned.has(objectName(object))) return [];
    // without permission to read the object, the inventory decides
    if (!(await readLive(api, object, retryFor(10), onHidden))) return [];
    return [{ line, object, name: objectName(object), protectedObject: await protection(object) }];
  });

  const orphans = found.flat();
  for (const { object, name, protectedObject } of orphans) {
    if (!protectedObject) continue;
    const [what, hint] = keptObjectWarning(object, protectedObject, 'no file in addons/ contains it');
    warn(
      what,
      prunes(name) ? hint : `${hint}. ${suggest('bootstrap apply --prune')} keeps it too, and ends this warning`,
    );
  }

  const deletable = orphans.filter(({ protectedObject }) => !protectedObject);
  const kept = deletable.map(({ name }) => name).filter((name) => !prunes(name));
  if (kept.length) warn(...keptWarning(kept));

  return {
    deleted: deletable.filter(({ name }) => prunes(name)).map(({ object }) => deletionOf(object)),
    released: orphans.filter(({ name, protectedObject }) => protectedObject && prunes(name)).map(({ line }) => line),
  };
}

function keptWarning(objects: readonly string[]): readonly [what: string, hint: string] {
  const [are, them] = objects.length === 1 ? ['is', 'it'] : ['are', 'them'];
  return [
    `${listed(objects, 5)} ${are} kept, although no file in addons/ contains ${them}`,
    `if your addons/ is up to date, ${suggest('bootstrap apply --prune')} deletes ${them}`,
  ];
}
