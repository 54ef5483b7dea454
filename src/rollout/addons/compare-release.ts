import { type ApiClient, bodyOf, isSuccess } from '../../clients/api-client.ts';
import { type ObjectApi, readObject, retryFor } from '../../clients/api-retry.ts';
import { clientSide, type HelmRelease, listRevisions, runHelmOnCluster } from '../../clients/helm.ts';
import type { HelmGuard } from '../../clients/helm-proxy.ts';
import { type ApiObject, isTerminating } from '../../kubernetes/api/objects.ts';
import { type AddonObject, isDefinition, isHook, readAddon } from '../../render/cluster/addons.ts';
import { type LoadedChart, type RenderedChart, releaseName, valuesForHelm } from '../../render/cluster/charts.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import { changeOf, creationOf, deletionOf, differingFields } from '../objects/diff-objects.ts';
import { openDiscovery, resolveObject } from '../objects/discovery.ts';
import type { ObjectChange } from '../plan/types.ts';
import { type AddonsContext, isInInventory, keyOf, owningRelease, owningReleaseRef } from './addon-run.ts';
import {
  losesFields,
  rejectConflictingCopies,
  unchangedObjectsWarning,
  WOULD_LOSE_FIELDS,
} from './chart-definitions.ts';
import { openProtection } from './protected-objects.ts';
import { describeUnreadSettings } from './release-pods.ts';
import { descriptionOf, type ReleaseState, versionChange, versionOf } from './release-state.ts';

/**
 * Compares the installed revision of a Helm release with the next one: which objects are created, changed or deleted,
 * and which move between the release and a file or another chart. Both the plan and the upgrade use it.
 */

interface UpgradeOptions {
  /** Without it, this is a dry run. */
  readonly change?: { readonly guard: HelmGuard; readonly timeoutOption: string };
  readonly signal?: AbortSignal;
}

/** Runs `helm upgrade --install`. */
export async function upgradeRelease(
  api: ApiClient,
  chart: LoadedChart,
  { change, signal }: UpgradeOptions = {},
): Promise<HelmRelease> {
  const { release, namespace, archive, secrets } = chart;
  const values = valuesForHelm(chart);
  const what = releaseName(chart);
  const args = [
    ...['upgrade', release, archive, `--namespace=${namespace}`, `--description=${descriptionOf(chart)}`],
    ...['--install', '--create-namespace', '--reset-values', '--take-ownership', '--skip-crds', '--output=json'],
    ...(await clientSide()),
    change?.timeoutOption ?? '--dry-run=server',
  ];
  return JSON.parse(
    await runHelmOnCluster(args, { what, api, guard: change?.guard, values, secrets, signal }),
  ) as HelmRelease;
}

/** Parses a manifest, if necessary, and resolves its objects with API discovery. Objects of unknown kinds get no `resource`. */
export async function releaseObjects(api: ObjectApi, namespace: string, from: string | readonly AddonObject[] = '') {
  const objects = typeof from === 'string' ? readAddon('', 'the output of Helm', Buffer.from(from)).objects : from;
  const find = openDiscovery(api);
  return mapConcurrent(objects, async (each): Promise<ClusterObject> => {
    const placed = { ...each, namespace: each.namespace ?? namespace };
    return (await resolveObject(placed, find).catch(() => undefined)) ?? each;
  });
}

/** What a chart would install. */
export interface NextRevision {
  readonly objects: readonly ClusterObject[];
  /** The hooks that would run. */
  readonly hooks: readonly ClusterObject[];
}

/**
 * The next revision according to a dry run.
 * @throws BootstrapError `failed` with Helm's error
 */
export async function dryRunRevision(api: ApiClient, chart: LoadedChart, base?: HelmRelease): Promise<NextRevision> {
  const { manifest, hooks = [] } = await upgradeRelease(api, chart);
  const running = hooks.filter(({ events = [] }) => runsAt(events, base)).map((each) => each.manifest);
  const objectsIn = (text: string | undefined) => releaseObjects(api, chart.namespace, text);
  return { objects: await objectsIn(manifest), hooks: await objectsIn(running.join('\n---\n')) };
}

/** The next revision according to `helm template`. */
export async function renderedRevision(
  api: ObjectApi,
  chart: RenderedChart,
  base?: HelmRelease,
): Promise<NextRevision> {
  const all = await releaseObjects(api, chart.namespace, chart.objects);
  const eventsOf = ({ data }: ClusterObject) =>
    textAt(data, 'metadata', 'annotations', 'helm.sh/hook').split(/\s*,\s*/);
  return { objects: all.filter((each) => !isHook(each)), hooks: all.filter((each) => runsAt(eventsOf(each), base)) };
}

/** Whether a hook with these events runs: an upgrade has a `base` revision, and a first installation has none. */
const runsAt = (events: readonly string[], base: HelmRelease | undefined): boolean =>
  events.some((event) => event.endsWith(base ? 'upgrade' : 'install'));

export const readLiveObject = async (api: ObjectApi, object: ClusterObject): Promise<ApiObject | undefined> =>
  object.resource && readObject<ApiObject>(api, objectPath(object), objectName(object), retryFor(10));

/**
 * Compares the next revision with the current one.
 * @returns also `adopted`: existing objects that move into the release; `stale`: those that differ from their manifests;
 * `frozen`: CustomResourceDefinitions that Helm must not change
 * @throws BootstrapError `refused` if the release would take objects of others
 */
export async function compareRelease(
  context: AddonsContext,
  chart: RenderedChart,
  next: NextRevision,
  { base, state }: ReleaseState,
) {
  const { api } = context;
  const current = await releaseObjects(api, chart.namespace, base?.manifest);
  const before = new Map(current.map((each) => [keyOf(each), each]));
  const newDefinitions = next.objects.filter((each) => isDefinition(each) && !before.has(keyOf(each)));
  rejectConflictingCopies(context, chart, newDefinitions);

  const isDowngrade = base !== undefined && versionChange(versionOf(base), chart.version) === 'downgrade';
  const adopted: Adopted[] = [];
  const stale: ClusterObject[] = [];
  const frozen: ClusterObject[] = [];

  async function compareAdded(object: ClusterObject): Promise<readonly ObjectChange[]> {
    const live = await readLiveObject(api, object);
    if (!live) return [creationOf(object)];

    if (isLossyDefinition(object, live)) frozen.push(object);
    adopted.push({ object, live });
    return changeOf(object, ['moves into the release']);
  }

  async function compareKept(object: ClusterObject, old: ClusterObject): Promise<readonly ObjectChange[]> {
    const fields = differingFields(old.data, object.data);
    const live = await readLiveObject(api, object);
    // without `resource`, the API does not know the kind, so the object could not be read
    if (!live) return object.resource ? [creationOf(object)] : changeOf(object, fields);

    // A definition may lose fields only if an upgrade changes its manifest. It is also frozen if its manifest is unchanged: the
    // live definition may have been frozen before, and Helm 3 would now revert it to that manifest.
    const mustKeepFields = isDowngrade || !fields.length;
    if (mustKeepFields && isLossyDefinition(object, live)) {
      frozen.push(object);
      return [];
    }

    // the live object is only compared if it can differ from the old manifest, because that needs a request for each object
    const mayDiffer = state === 'interrupted' || wasChangedOutside(live, releaseName(chart));
    const reverted = mayDiffer ? await patchedFields(api, object, live) : [];
    if (reverted.length) stale.push(object);
    return changeOf(object, [...new Set([...fields, ...reverted])]);
  }

  const changes = await mapConcurrent(next.objects, (object) => {
    const old = before.get(keyOf(object));
    return old ? compareKept(object, old) : compareAdded(object);
  });
  await rejectForeignObjects(context, chart, adopted);

  if (frozen.length) context.warn(unchangedObjectsWarning(chart, frozen.map(objectName), WOULD_LOSE_FIELDS));
  for (const warning of describeUnreadSettings(next.objects, before)) context.warn(...warning);
  for (const object of next.objects) before.delete(keyOf(object));
  const removed = await removalsFrom(context, releaseName(chart), [...before.values()]);

  const hookChanges = next.hooks.map((each) => ({ ...creationOf(each), object: `${objectName(each)} (hook)` }));
  return {
    adopted,
    frozen,
    stale,
    removed,
    changes: [...changes.flat(), ...removed.flatMap(removalChange), ...hookChanges],
  };
}

/** An existing object that moves into a release. */
interface Adopted {
  readonly object: ClusterObject;
  readonly live: ApiObject;
}

const isLossyDefinition = (object: ClusterObject, live: ApiObject): boolean =>
  isDefinition(object) && losesFields(live, object.data);

async function rejectForeignObjects(context: AddonsContext, chart: RenderedChart, adopted: readonly Adopted[]) {
  const allowed = await mapConcurrent(adopted, ({ object, live }) => mayAdopt(context, chart, object, live));
  const foreign = adopted.filter((_, i) => !allowed[i]).map(({ object }) => objectName(object));
  if (!foreign.length) return;

  const message = `${releaseName(chart)} would overwrite objects of others: ${listed(foreign.sort(), 5)}`;
  throw new BootstrapError('refused', message, {
    hint: 'use the name and namespace of their release. If they have none, apply them once from addons/, or delete them',
  });
}

/** Whether a file, another chart or a user has changed an object of a release. Controllers rarely set the fields of its manifest. */
const wasChangedOutside = (live: ApiObject, release: string): boolean =>
  owningRelease(live) !== release ||
  (live.metadata?.managedFields ?? []).some(({ manager = '' }) => /^(?:bootstrap$|kubectl)/.test(manager));

/** The fields of a live object that differ from its manifest, after the API has normalized that. */
async function patchedFields(api: ObjectApi, object: ClusterObject, live: ApiObject): Promise<readonly string[]> {
  // custom resources do not support strategic merge patches, so a merge patch is the fallback
  for (const type of ['strategic-merge', 'merge']) {
    const request = { body: object.data, query: { dryRun: 'All' }, contentType: `application/${type}-patch+json` };
    const response = await api.request('PATCH', objectPath(object), request);
    if (isSuccess(response)) return differingFields(live, bodyOf(response) ?? live);
  }
  return [];
}

/** Whether an existing object comes from this release, from a file, or from a chart that no longer contains it. */
async function mayAdopt(context: AddonsContext, chart: RenderedChart, object: ClusterObject, live: ApiObject) {
  const { api, inventory, charts } = context;
  if (owningRelease(live) === releaseName(chart)) return true;

  const previous = charts.find(
    (each) => releaseName(each) === owningRelease(live) && !each.failure && !each.isInstalledOnce,
  );
  if (previous) {
    const { objects } = await renderedRevision(api, previous);
    return !objects.map(keyOf).includes(keyOf(object));
  }

  const release = owningReleaseRef(live);
  if (release && (await listRevisions(api, release)).length) return false;

  return (
    // Helm needs the namespace for its records before it creates any object
    (object.kind === 'Namespace' && object.name === chart.namespace) ||
    // it was created from a file. The managers do not always show that: an object without fields, such as a ServiceAccount, has none
    isInInventory(inventory, object) ||
    live.metadata?.managedFields?.some(({ manager }) => manager === 'bootstrap') === true
  );
}

/** What happens to an object that a release no longer contains. */
export type Removal = { readonly object: ClusterObject } & (
  | { readonly fate: 'deleted' }
  | { readonly fate: 'moved'; readonly to: string; readonly isToFile: boolean }
  /** @see Protection */
  | { readonly fate: 'protected'; readonly protectedObject: string }
  /** The chart keeps it with `helm.sh/resource-policy`, or it is protected and no longer exists. */
  | { readonly fate: 'left' }
);

/** Decides what happens to each of these objects, which the release no longer contains. */
export async function removalsFrom(
  context: AddonsContext,
  release: string,
  objects: readonly ClusterObject[],
): Promise<readonly Removal[]> {
  if (!objects.length) return [];

  const { api, files, charts } = context;
  const destinations = new Map<string, { readonly to: string; readonly isToFile: boolean }>();
  const addDestination = async (to: string, isToFile: boolean, namespace: string, desired: readonly AddonObject[]) => {
    for (const each of await releaseObjects(api, namespace, desired)) destinations.set(keyOf(each), { to, isToFile });
  };

  for (const chart of charts) {
    const name = releaseName(chart);
    await addDestination(`crds/ of ${name}`, false, chart.namespace, chart.definitions);
    if (name === release) continue;
    const withoutHooks = chart.objects.filter((each) => !isHook(each));
    await addDestination(name, false, chart.namespace, withoutHooks);
  }
  for (const file of files) await addDestination(`addons/${file.name}`, true, 'default', file.objects);

  const protection = openProtection(api);
  return mapConcurrent(objects, async (object): Promise<Removal> => {
    const destination = destinations.get(keyOf(object));
    if (destination) return { object, fate: 'moved', ...destination };

    const protectedObject = await protection(object);
    if (protectedObject) {
      const live = await readLiveObject(api, object);
      return live && !isTerminating(live) ? { object, fate: 'protected', protectedObject } : { object, fate: 'left' };
    }
    return { object, fate: isKeptByHelm(object) ? 'left' : 'deleted' };
  });
}

export const isKeptByHelm = ({ data }: ClusterObject): boolean =>
  textAt(data, 'metadata', 'annotations', 'helm.sh/resource-policy') === 'keep';

export function removalChange(removal: Removal): readonly ObjectChange[] {
  const { object } = removal;
  if (removal.fate === 'moved') return changeOf(object, [`moves to ${removal.to}`]);
  return removal.fate === 'deleted' ? [deletionOf(object)] : [];
}
