import type { ApiClient, ReadingApi } from '../../clients/api-client.ts';
import { retryFor } from '../../clients/api-retry.ts';
import { type Inventory, readInventory, unreadyIn } from '../../health/addons.ts';
import { type Addon, type AddonObject, isDefinition } from '../../render/cluster/addons.ts';
import { type LoadedChart, type RenderedChart, releaseName } from '../../render/cluster/charts.ts';
import { type ClusterObject, objectName } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed, oneLine } from '../../util/text.ts';
import type { ObjectChange } from '../plan/types.ts';
import { keyOf, NEVER_DELETED, refIn } from './addon-run.ts';
import { isDone } from './apply-addons.ts';
import { diffObject, type OnHidden, readLive } from './diff-objects.ts';
import { openDiscovery, resolveObject } from './discovery.ts';
import {
  changeOf,
  formerReleases,
  previewRelease,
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
    throw new BootstrapError(
      'cluster-file',
      `${name} and ${releases.get(keyOf(object))} both contain ${objectName(object)}`,
      {
        hint: 'remove it from the file: it then moves into the release, without being deleted',
      },
    );
  }
}

interface PlanOptions {
  readonly warn: (what: string, hint: string) => void;
  /** With read-only access, Helm does not run, and charts are compared by their digests. */
  readonly onHidden?: OnHidden;
}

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
  const changes = [...(await compareObjects(api, files?.flatMap(({ objects }) => objects) ?? [], inventory, onHidden))];
  const awaited = async (name: string) => {
    const why = await unreadyIn(api, inventory.records.get(name));
    return changeOf(name, why.length ? ['is awaited, because it has not become ready'] : []);
  };
  for (const { name } of files ?? []) changes.push(...(await awaited(`addons/${name}`)));
  const admin = 'connect' in api ? api : undefined;
  const rendered = admin ? await desired.renderCharts() : [];
  for (const chart of charts) {
    const name = releaseName(chart);
    const [record, full] = [inventory.records.get(name), rendered.find((each) => releaseName(each) === name)];
    const isSame = !record?.isUnfinished && (chart.isInstalledOnce || record?.digest === chart.publicDigest);
    const byDigest = record
      ? changeOf(name, isSame ? [] : ['chart or values'])
      : [{ kind: 'create', object: name, fields: [] } as const];
    const found = admin && full ? await planChart(admin, full, inventory, changes) : byDigest;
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
  const leftovers = files ? await formerObjects(api, files, inventory, stay, onHidden) : [];
  const left = leftovers.filter((object) => !listedByHelm.has(object));
  const kept = left.filter((object) => !desired.prunes(object));
  if (kept.length) options.warn(...keptWarning(kept));
  const deleted = [
    ...left.filter(desired.prunes),
    ...(admin ? await planUninstalls(admin, desired, inventory, options) : []),
  ];
  return [...changes, ...deleted.map((object) => ({ kind: 'delete', object, fields: [] }) as const)];
}

/** Encrypted files that were not decrypted. */
export const lockedFiles = ({ addons, charts }: OwnAddons): readonly string[] => [
  ...(addons() ?? []).flatMap(({ locked }) => locked ?? []),
  ...charts().flatMap(({ locked }) => locked),
];

/** Timeout in seconds for comparing all objects: with a broken webhook, each request would reach it. */
const COMPARE_SECONDS = 10;

async function compareObjects(
  api: ReadingApi,
  objects: readonly AddonObject[],
  inventory: Inventory,
  onHidden?: OnHidden,
): Promise<readonly ObjectChange[]> {
  const find = openDiscovery(api);
  const end = performance.now() + COMPARE_SECONDS * 1000;
  const due = objects.filter((object) => !isDone(object, inventory));
  const changes = await mapConcurrent(due, async (object): Promise<readonly ObjectChange[]> => {
    try {
      const found = await resolveObject(object, find);
      // its CustomResourceDefinition may be in another addon
      if (!found) return [{ kind: 'create', object: objectName(object), fields: [] }];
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
async function planChart(
  api: ApiClient,
  chart: RenderedChart,
  inventory: Inventory,
  earlier: readonly ObjectChange[],
): Promise<readonly ObjectChange[]> {
  const record = inventory.records.get(releaseName(chart));
  const { revisions, deployed, isCurrent } = await releaseState(api, chart, record);
  if (isCurrent) return [];
  const own = [releaseChange(chart, deployed, record), ...(await compareObjects(api, chart.definitions, inventory))];
  // Helm would reject even a dry run
  if (revisions[0]?.status.startsWith('pending-')) return own;
  try {
    return [...own, ...(await previewRelease(api, chart, deployed, inventory)).changes];
  } catch (error) {
    const addsKinds = earlier.some(
      ({ kind, object }) => kind === 'create' && isDefinition({ kind: object.split(' ')[0] }),
    );
    if (!(error instanceof BootstrapError) || error.code === 'refused' || (chart.failure && !addsKinds)) throw error;
    // Helm needs the kinds of all objects, which may be created by this very run
    const objects = deployed ? [] : await releaseObjects(api, chart.namespace, chart.objects);
    const created = objects.map((each) => ({ kind: 'create', object: objectName(each), fields: [] }) as const);
    return [...own, ...(created.length ? created : changeOf(`objects of ${releaseName(chart)}`, [notCompared(error)]))];
  }
}

/** The names of existing objects that were created from a file, and are no longer in any. @param stay keys of other desired objects */
async function formerObjects(
  api: ReadingApi,
  files: readonly Addon[],
  inventory: Inventory,
  stay: Set<string>,
  onHidden: OnHidden | undefined,
): Promise<readonly string[]> {
  const find = openDiscovery(api);
  for (const object of files.flatMap(({ objects }) => objects))
    stay.add(keyOf((await resolveObject(object, find).catch(() => undefined)) ?? object));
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
async function planUninstalls(
  api: ApiClient,
  { charts, prunes }: OwnAddons,
  inventory: Inventory,
  { warn }: PlanOptions,
) {
  return (await formerReleases(api, inventory, charts())).flatMap(({ name, namespace, release, objects, obstacle }) => {
    if (!obstacle && prunes(name)) return [name, ...objects];
    const hint = obstacle
      ? `${obstacle}, so only you can uninstall it: \`helm uninstall --namespace ${namespace} ${release}\``
      : 'if your cluster file is up to date, `bootstrap apply --prune` uninstalls it';
    warn(`${name} is kept, although it is no longer in the cluster file`, hint);
    return [];
  });
}
