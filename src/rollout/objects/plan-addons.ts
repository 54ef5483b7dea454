import type { ApiClient, ReadingApi } from '../../clients/api-client.ts';
import { retryFor } from '../../clients/api-retry.ts';
import { readInventory, unreadyIn } from '../../health/addons.ts';
import { type Addon, type AddonObject, isDefinition } from '../../render/cluster/addons.ts';
import { type LoadedChart, type RenderedChart, releaseName } from '../../render/cluster/charts.ts';
import { type ClusterObject, objectName } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed, oneLine } from '../../util/text.ts';
import type { ObjectChange } from '../plan/types.ts';
import { type InstalledAddons, keyOf, NEVER_DELETED, refIn } from './addon-run.ts';
import { isDone } from './apply-addons.ts';
import { changeOf, creationOf, deletionOf, diffObject, type OnHidden, readLive } from './diff-objects.ts';
import { openDiscovery, resolveObject } from './discovery.ts';
import {
  formerReleases,
  previewRelease,
  RETRY_HINT,
  releaseChange,
  releaseObjects,
  releaseState,
} from './plan-charts.ts';

/** The files in `addons/` of the cluster directory, and the charts of the cluster file. */
export interface OwnAddons {
  /** Loaded on first use, since they may be megabytes. Undefined if the directory is missing or empty. */
  readonly addons: () => readonly Addon[] | undefined;
  readonly charts: () => readonly LoadedChart[];
  /** Downloads missing archives, and runs Helm. */
  readonly renderCharts: () => Promise<readonly RenderedChart[]>;
  /**
   * Whether to delete this object (`objectName`) or release, which is in no file. Only the user knows whether its file was
   * deleted or is only in a newer copy of the directory.
   */
  readonly prunes: (object: string) => boolean;
}

/**
 * Rejects objects that bootstrap manages itself, or that a file and a chart both contain: they would overwrite each other's fields.
 * @throws BootstrapError `cluster-file` for the first such object
 */
export function rejectSharedObjects(
  files: readonly Addon[] | undefined,
  charts: readonly RenderedChart[],
  own: readonly ClusterObject[],
): void {
  const builtin = new Set(own.map(keyOf));
  const ofCharts = charts.flatMap((chart) => chart.objects.map((each) => [releaseName(chart), each] as const));
  const releases = new Map(ofCharts.map(([name, each]) => [keyOf(each), name]));
  const ofFiles = (files ?? []).flatMap(({ name, objects }) =>
    objects.map((each) => [`addons/${name}`, each] as const),
  );
  for (const [name, object] of [...ofFiles, ...ofCharts]) {
    if (!builtin.has(keyOf(object))) continue;
    throw new BootstrapError('cluster-file', `${name} contains ${objectName(object)}, which bootstrap manages`, {
      hint: 'remove it from that file, or set `disabled: true` in spec.dns or spec.proxy, or another spec.networking.plugin',
    });
  }
  for (const [name, object] of ofFiles) {
    if (!releases.has(keyOf(object))) continue;
    const message = `${name} and ${releases.get(keyOf(object))} both contain ${objectName(object)}`;
    throw new BootstrapError('cluster-file', message, {
      hint: 'remove it from the file: it then moves into the release, without being deleted',
    });
  }
}

interface PlanOptions {
  readonly warn: (what: string, hint: string) => void;
  /** With read-only access, Helm does not run, and charts are compared by their digests. */
  readonly onHidden?: OnHidden;
}

type Planning<Api = ReadingApi> = InstalledAddons<Api> & PlanOptions;

/** Plans the changes of `applyAddons`, and warns about objects and releases that are in no file and are kept. */
export async function planAddons(
  api: ApiClient | ReadingApi,
  desired: OwnAddons,
  own: readonly ClusterObject[],
  options: PlanOptions,
): Promise<readonly ObjectChange[]> {
  const { onHidden } = options;
  const [files, charts] = [desired.addons(), desired.charts()];
  const locked = lockedFiles(desired);
  for (const file of locked) onHidden?.(file);
  const inventory = await readInventory(api);
  const planning = { ...options, api, inventory };
  const admin = 'connect' in api ? { ...planning, api } : undefined;
  const inFiles = files?.flatMap(({ objects }) => objects) ?? [];
  const changes = await compareObjects(planning, inFiles);
  const awaited = async (name: string) => {
    const why = await unreadyIn(api, inventory.records.get(name));
    return changeOf(name, why.length ? ['is awaited, because it has not become ready'] : []);
  };
  for (const { name } of files ?? []) changes.push(...(await awaited(`addons/${name}`)));

  const rendered = admin ? await desired.renderCharts() : [];
  for (const chart of charts) {
    const name = releaseName(chart);
    const [record, full] = [inventory.records.get(name), rendered.find((each) => releaseName(each) === name)];
    const isSame = !record?.isUnfinished && (chart.isInstalledOnce || record?.digest === chart.publicDigest);
    const byDigest = record ? changeOf(name, isSame ? [] : ['chart or values']) : [creationOf(name)];
    const found = admin && full ? await planChart(admin, full, changes) : byDigest;
    const isHandover = (record?.isInstalledOnce ?? false) !== chart.isInstalledOnce;
    changes.push(...(found.length ? found : isHandover ? changeOf(name, ['updates']) : await awaited(name)));
  }

  // otherwise, it is not known which objects are still desired
  if (locked.length || (onHidden && changes.some(({ object }) => charts.map(releaseName).includes(object))))
    return changes;
  const inCharts = await mapConcurrent(rendered, (each) =>
    releaseObjects(api, each.namespace, [...each.objects, ...each.definitions]),
  );
  const stay = new Set([...own, ...inCharts.flat()].map(keyOf));
  const listedByHelm = new Set(changes.map(({ object }) => object));
  const leftovers = files ? await formerObjects(planning, inFiles, stay) : [];
  const left = leftovers.filter((object) => !listedByHelm.has(object));
  const kept = left.filter((object) => !desired.prunes(object));
  if (kept.length) options.warn(...keptWarning(kept));
  const uninstalled = admin ? await planUninstalls(admin, desired) : [];
  return [...changes, ...[...left.filter(desired.prunes), ...uninstalled].map(deletionOf)];
}

/** Encrypted files that were not decrypted. */
export const lockedFiles = ({ addons, charts }: OwnAddons): readonly string[] => [
  ...(addons() ?? []).flatMap(({ locked }) => locked ?? []),
  ...charts().flatMap(({ locked }) => locked),
];

/** Timeout in seconds for comparing all objects: with a broken webhook, each request would reach it. */
const COMPARE_SECONDS = 10;

async function compareObjects({ api, inventory, onHidden }: Planning, objects: readonly AddonObject[]) {
  const find = openDiscovery(api);
  const end = performance.now() + COMPARE_SECONDS * 1000;
  const due = objects.filter((object) => !isDone(object, inventory));
  const changes = await mapConcurrent(due, async (object): Promise<readonly ObjectChange[]> => {
    try {
      const found = await resolveObject(object, find);
      // its CustomResourceDefinition may be in another addon
      if (!found) return [creationOf(objectName(object))];
      return (await diffObject(api, found, retryFor(Math.max(0, (end - performance.now()) / 1000)), onHidden)).changes;
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      // a broken webhook, for example, must not prevent repairs of the control plane
      return changeOf(objectName(object), [notCompared(error)]);
    }
  });
  return changes.flat();
}

const notCompared = ({ message }: BootstrapError): string => `not compared: ${oneLine(message)}`;

/** @param earlier the changes of files and of the charts before it */
async function planChart(planning: Planning<ApiClient>, chart: RenderedChart, earlier: readonly ObjectChange[]) {
  const { record, revisions, deployed, isCurrent, rejection } = await releaseState(planning, chart);
  if (isCurrent) return [];
  if (rejection) planning.warn(`${rejection}, so the rollout will stop at it`, RETRY_HINT);
  const own = [releaseChange(chart, deployed, record), ...(await compareObjects(planning, chart.definitions))];
  // Helm would reject even a dry run
  if (revisions[0]?.status.startsWith('pending-')) return own;
  try {
    return [...own, ...(await previewRelease(planning, chart, deployed)).changes];
  } catch (error) {
    const addsKinds = earlier.some(
      ({ kind, object }) => kind === 'create' && isDefinition({ kind: object.split(' ')[0] }),
    );
    if (!(error instanceof BootstrapError) || error.code === 'refused' || (chart.failure && !addsKinds)) throw error;
    // Helm needs the kinds of all objects, which may be created by this very run
    const objects = deployed ? [] : await releaseObjects(planning.api, chart.namespace, chart.objects);
    const created = objects.map(objectName).map(creationOf);
    return [...own, ...(created.length ? created : changeOf(`objects of ${releaseName(chart)}`, [notCompared(error)]))];
  }
}

/** The names of existing objects that were created from a file, and are no longer in any. @param stay keys of other desired objects */
async function formerObjects(
  { api, inventory, onHidden }: Planning,
  inFiles: readonly AddonObject[],
  stay: Set<string>,
): Promise<readonly string[]> {
  const find = openDiscovery(api);
  for (const object of inFiles) stay.add(keyOf((await resolveObject(object, find).catch(() => undefined)) ?? object));
  const found = await mapConcurrent([...inventory.objects], async (line): Promise<readonly string[]> => {
    const object = await resolveObject(refIn(line), find).catch(() => undefined);
    if (!object || NEVER_DELETED.has(object.kind) || stay.has(keyOf(object))) return [];
    // without permission to read the object, the inventory decides
    return (await readLive(api, object, retryFor(10), onHidden)) ? [objectName(object)] : [];
  });
  return found.flat();
}

function keptWarning(objects: readonly string[]): readonly [what: string, hint: string] {
  const [are, them] = objects.length === 1 ? ['is', 'it'] : ['are', 'them'];
  return [
    `${listed(objects, 5)} ${are} kept, although no file in addons/ contains ${them}`,
    `if your addons/ is up to date, \`bootstrap apply --prune\` deletes ${them}`,
  ];
}

/** @returns the names of the releases to uninstall, and of their objects */
async function planUninstalls(planning: Planning<ApiClient>, { charts, prunes }: OwnAddons) {
  return (await formerReleases(planning, charts())).flatMap(({ name, namespace, release, objects, obstacle }) => {
    if (!obstacle && prunes(name)) return [name, ...objects];
    const hint = obstacle
      ? `${obstacle}, so only you can uninstall it: \`helm uninstall --namespace ${namespace} ${release}\``
      : 'if your cluster file is up to date, `bootstrap apply --prune` uninstalls it';
    planning.warn(`${name} is kept, although it is no longer in the cluster file`, hint);
    return [];
  });
}
