import type { ApiClient } from '../../clients/api-client.ts';
import { deleteObject, type ObjectApi, type RetryOptions, readObject, retryFor } from '../../clients/api-retry.ts';
import { watchObjects } from '../../clients/api-watch.ts';
import { hasSchedulableNode } from '../../health/schedulable.ts';
import type { WorkloadObject } from '../../health/workload-rollout.ts';
import { rolloutOf } from '../../health/workload-rollout.ts';
import { applyRank } from '../../kubernetes/api-kinds.ts';
import type { ConfigMap, Node } from '../../kubernetes/objects.ts';
import { conditionOf, PATHS } from '../../kubernetes/objects.ts';
import type { Addon, AddonObject } from '../../render/cluster/addons.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { withEntries } from '../../util/json.ts';
import { listed, oneLine } from '../../util/text.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import type { ObjectChange } from '../plan/types.ts';
import { groupByRank } from './apply-objects.ts';
import { differingFields, diffObject, type OnHidden, readLive } from './diff-objects.ts';
import { openDiscovery, resolveNewObject, resolveObject } from './discovery.ts';
import { applyOne, type KeptField } from './server-side-apply.ts';

/** Records which objects were created from files in `addons/`, one per line, so that they can be deleted with the files. */
const INVENTORY: ClusterObject = {
  apiVersion: 'v1',
  kind: 'ConfigMap',
  namespace: 'kube-system',
  name: 'bootstrap-addons',
  data: { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'bootstrap-addons', namespace: 'kube-system' } },
};

/**
 * Rejects addons that contain objects that bootstrap manages itself: the two would overwrite each other's fields.
 * @throws BootstrapError `cluster-file` for the first such object
 */
export function rejectBuiltinObjects(addons: readonly Addon[] | undefined, own: readonly ClusterObject[]): void {
  const names = new Set(own.map(keyOf));
  for (const { name: file, objects } of addons ?? []) {
    const found = objects.find((object) => names.has(keyOf(object)));
    if (!found) continue;
    const message = `addons/${file} contains ${objectName(found)}, which bootstrap manages`;
    const hint =
      'remove it from that file, or set `disabled: true` in spec.dns or spec.proxy, or another spec.networking.plugin';
    throw new BootstrapError('cluster-file', message, { hint });
  }
}

/** The addons in `addons/` of the cluster directory. */
export interface OwnAddons {
  /** Loaded on first use, since they may be megabytes. Undefined if the directory is missing or empty. */
  readonly addons: () => readonly Addon[] | undefined;
  /**
   * Whether to delete this object (`objectName`), which is in no file of `addons/`. Only the user knows whether its file was
   * deleted or is only in a newer copy of the directory.
   */
  readonly prunes: (object: string) => boolean;
}

/** Plans the changes of `applyAddons`, and warns about objects that are in no file and are kept. */
export async function planAddons(
  api: ObjectApi,
  { addons: read, prunes }: OwnAddons,
  own: readonly ClusterObject[],
  { warn, onHidden }: { readonly warn: (what: string, hint: string) => void; readonly onHidden?: OnHidden },
): Promise<readonly ObjectChange[]> {
  const addons = read();
  if (!addons) return [];
  const known = new Set(await readInventory(api));
  const find = openDiscovery(api);
  const objects = addons.flatMap((addon) => addon.objects).filter((object) => !isDone(object, lineOf(object), known));
  // one timeout for all objects: with a broken webhook, each request would reach it
  const end = performance.now() + COMPARE_SECONDS * 1000;
  const changes = await mapConcurrent(objects, async (object): Promise<readonly ObjectChange[]> => {
    try {
      const found = await resolveObject(object, find);
      // its CustomResourceDefinition may be in another addon
      if (!found) return [{ kind: 'create', object: objectName(object), fields: [] }];
      return (await diffObject(api, found, retryFor(Math.max(0, (end - performance.now()) / 1000)), onHidden)).changes;
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      // a broken webhook, for example, must not prevent repairs of the control plane
      return [{ kind: 'change', object: objectName(object), fields: [`not compared: ${oneLine(error.message)}`] }];
    }
  });
  const stay = new Set(own.map(keyOf));
  for (const object of addons.flatMap((addon) => addon.objects))
    stay.add(keyOf((await resolveObject(object, find).catch(() => undefined)) ?? object));
  const found = await mapConcurrent([...known], async (line): Promise<readonly string[]> => {
    const object = await resolveObject(refIn(line), find).catch(() => undefined);
    if (!object || NEVER_DELETED.has(object.kind) || stay.has(keyOf(object))) return [];
    // without permission to read the object, the inventory decides
    const isThere = await readLive(api, object, retryFor(10), onHidden);
    return isThere ? [objectName(object)] : [];
  });
  const left = found.flat().filter((object) => !prunes(object));
  if (left.length) warn(...keptAddonsWarning(left));
  const gone = found.flat().filter(prunes);
  return [...changes.flat(), ...gone.map((object) => ({ kind: 'delete', object, fields: [] }) as const)];
}

/** The warning and hint for objects that are in no file of `addons/`. */
function keptAddonsWarning(objects: readonly string[]): readonly [what: string, hint: string] {
  const [are, them] = objects.length === 1 ? ['is', 'it'] : ['are', 'them'];
  return [
    `${listed(objects, 5)} ${are} kept, although no file in addons/ contains ${them}`,
    `if your addons/ is up to date, \`bootstrap apply --prune\` deletes ${them}`,
  ];
}

interface ApplyAddonsOptions {
  readonly signal: AbortSignal;
  /** Timeout for the objects of a file to become ready. */
  readonly seconds: number;
  /** Objects whose deletion the user has confirmed. No others are deleted. */
  readonly deletes: ReadonlySet<string>;
  readonly onObject: (object: string, what: 'created' | 'changed' | 'deleted') => void;
  readonly onPending: (file: string, pending: readonly string[]) => void;
  readonly onKept: (kept: readonly KeptField[]) => void;
}

/**
 * Applies the files one at a time and waits until the changed objects of each are ready. Then deletes the objects that the plan
 * lists.
 * @returns what was created, changed or deleted
 * @throws BootstrapError `failed` if the kube-apiserver rejects an object, or it is not ready in time
 */
export async function applyAddons(
  api: ApiClient,
  addons: readonly Addon[],
  options: ApplyAddonsOptions,
): Promise<readonly string[]> {
  const { signal, seconds, deletes } = options;
  const done: string[] = [];
  const run: AddonsRun = {
    ...options,
    api,
    // webhooks among the addons respond only when their pods run
    retry: retryFor(seconds, signal),
    known: new Set(await readInventory(api)),
    tell: (object, what) => {
      done.push(object);
      options.onObject(object, what);
    },
  };
  const before = [...run.known];
  const wanted: ClusterObject[] = [];
  for (const addon of addons) wanted.push(...(await applyAddon(run, addon)));
  const stay = new Set(wanted.map(keyOf));
  const find = openDiscovery(api);
  for (const line of before.toReversed()) {
    const object = await resolveObject(refIn(line), find);
    if (object && deletes.has(objectName(object)) && !stay.has(keyOf(object))) await deleteAddon(run, object, line);
  }
  return done;
}

interface AddonsRun extends ApplyAddonsOptions {
  readonly api: ApiClient;
  readonly retry: RetryOptions;
  /** The lines of the inventory ConfigMap. */
  readonly known: Set<string>;
  readonly tell: ApplyAddonsOptions['onObject'];
}

/** @returns all objects of the addon, as stored in the API */
async function applyAddon(run: AddonsRun, { name: file, objects }: Addon): Promise<readonly ClusterObject[]> {
  const { api, retry, known, signal } = run;
  const [all, coming]: [ClusterObject[], ClusterObject[]] = [[], []];
  const settle = async (awaited: readonly ClusterObject[]) => {
    const onPending = (now: readonly string[]) => run.onPending(file, now);
    const watch = watchObjects(api, awaited.map(objectPath));
    const pending = await waitFor(() => checkReady(api, awaited, retry), {
      seconds: run.seconds,
      signal,
      watch,
      onPending,
    });
    if (!pending.length) return;
    throw new BootstrapError('failed', `addons/${file} was applied, but is not ready: ${listed(pending, 5)}`, {
      hint: '`kubectl describe` shows the reason; run the same command again to apply the remaining files',
    });
  };
  for (const group of groupByDependencies(objects)) {
    const find = openDiscovery(api);
    const found = await mapConcurrent(group, async (object) => {
      const target = await resolveNewObject(api, object, find, signal);
      if (!target)
        throw new BootstrapError('failed', `addons/${file}: the API has no ${object.kind} in ${object.apiVersion}`);
      const before = await readObject(api, objectPath(target), objectName(target), retry);
      return { line: lineOf(object), target, before };
    });
    all.push(...found.map(({ target }) => target));
    const due = found.filter(({ line, target }) => !isDone(target, line, known));
    // objects that existed before the addon are kept when its file is deleted
    const fresh = due.filter(({ before }) => !before);
    // record them first, so that objects of an interrupted run are also deleted with their file; a recorded Job counts as done
    await addToInventory(run, ...fresh.filter(({ target }) => target.kind !== 'Job').map(({ line }) => line));
    const changed = await mapConcurrent(due, async ({ target, before }): Promise<readonly ClusterObject[]> => {
      const { object: after, kept } = await applyOne(api, target, false, retry);
      run.onKept(kept);
      if (before && !differingFields(before, after).length) return [];
      run.tell(objectName(target), before ? 'changed' : 'created');
      return [target];
    });
    await addToInventory(run, ...fresh.map(({ line }) => line));
    coming.push(...changed.flat());
    // custom resources need their definitions; pods may depend on each other or on later objects
    await settle(changed.flat().filter(({ kind }) => kind === 'CustomResourceDefinition'));
  }
  await settle(coming.filter(workloadKind));
  return all;
}

async function deleteAddon(run: AddonsRun, object: ClusterObject, line: string): Promise<void> {
  const { api, retry, signal } = run;
  const [path, name] = [objectPath(object), objectName(object)];
  await deleteObject(api, path, name, retry, { propagationPolicy: 'Background' });
  const look = async () => checkResult((await readObject(api, path, name, retry)) ? ['its finalizers'] : []);
  // its operator may have to clean up, so wait for this object before deleting the operator
  const left = await waitFor(look, { seconds: DELETE_SECONDS, signal, watch: watchObjects(api, [path]) });
  if (left.length) throw new BootstrapError('failed', `${name} is still being deleted: it waits for ${left.join()}`);
  run.known.delete(line);
  await writeInventory(run);
  run.tell(name, 'deleted');
}

/** `apps/v1 Deployment kube-system/metrics-server` */
const lineOf = ({ apiVersion, kind, namespace, name }: Omit<AddonObject, 'data'>): string =>
  `${apiVersion} ${kind} ${namespace === undefined ? '' : `${namespace}/`}${name}`;

function refIn(line: string): AddonObject {
  const [apiVersion = '', kind = '', full = ''] = line.split(' ');
  const [namespace, name] = full.includes('/') ? full.split('/') : [undefined, full];
  return { apiVersion, kind, namespace, name: name ?? '', data: {} };
}

/** Timeouts in seconds: for an object to be deleted, and for comparing all objects. */
const DELETE_SECONDS = 60;
const COMPARE_SECONDS = 10;

/** A Job runs only once. It cannot be changed and may already have been deleted automatically. */
const isDone = ({ kind }: Pick<AddonObject, 'kind'>, line: string, known: ReadonlySet<string>) =>
  kind === 'Job' && known.has(line);

/** Kinds that are never deleted, because that would also delete other users' objects or data. */
const NEVER_DELETED = new Set(['Namespace', 'CustomResourceDefinition', 'PersistentVolume', 'PersistentVolumeClaim']);

/** Identifies an object independently of its API version. */
function keyOf({ apiVersion, kind, namespace, name }: Omit<AddonObject, 'data'>): string {
  const group = apiVersion.includes('/') ? apiVersion.split('/')[0] : '';
  return [group, kind, namespace ?? '', name].join(' ');
}

async function readInventory(api: ObjectApi): Promise<readonly string[]> {
  const found = await readObject<ConfigMap>(api, objectPath(INVENTORY), objectName(INVENTORY), retryFor(10));
  return (found?.data?.['objects'] ?? '').split('\n').filter(Boolean);
}

async function addToInventory(run: AddonsRun, ...lines: readonly string[]): Promise<void> {
  if (lines.every((line) => run.known.has(line))) return;
  for (const line of lines) run.known.add(line);
  await writeInventory(run);
}

async function writeInventory({ api, known, retry }: AddonsRun): Promise<void> {
  const data = withEntries(INVENTORY.data, { data: { objects: [...known].map((line) => `${line}\n`).join('') } });
  await applyOne(api, { ...INVENTORY, data }, false, retry);
}

/** Sorts objects by their dependencies; unknown kinds come last. */
function groupByDependencies(objects: readonly AddonObject[]): readonly (readonly AddonObject[])[] {
  const rank = (object: AddonObject) => {
    if (object.kind === 'Namespace') return 0;
    if (object.kind === 'CustomResourceDefinition') return 1;
    const known = applyRank(object);
    return known < 0 ? 1000 : 2 + known;
  };
  return groupByRank(objects, rank);
}

const WORKLOADS = ['Deployment', 'DaemonSet', 'StatefulSet'] as const;

/** Whether a node, ready or not, accepts these pods: a new cluster has no worker yet. */
const hasNode = (workload: WorkloadObject | undefined, nodes: readonly Node[]): boolean =>
  hasSchedulableNode(nodes, workload?.spec?.template?.spec?.tolerations ?? []);

const workloadKind = (object: ClusterObject) =>
  WORKLOADS.find((kind) => kind === object.kind && object.apiVersion === 'apps/v1');

/** Whether CustomResourceDefinitions are established and workloads are ready. */
async function checkReady(api: ApiClient, objects: readonly ClusterObject[], retry: RetryOptions) {
  const needsNode = objects.some(({ kind }) => kind === 'Deployment' || kind === 'StatefulSet');
  const nodes = needsNode ? await api.list(PATHS.nodes.all) : [];
  const pending = await mapConcurrent(objects, async (object): Promise<readonly string[]> => {
    const workload = workloadKind(object);
    const now = await readObject<WorkloadObject>(api, objectPath(object), objectName(object), retry);
    if (workload) {
      if (workload !== 'DaemonSet' && !hasNode(now, nodes)) return [];
      const state = rolloutOf(workload, now);
      // not expected to progress: a paused Deployment, or the update strategy `OnDelete`
      if (state.kind === 'failed' && (workload !== 'Deployment' || now?.spec?.paused === true)) return [];
      return state.kind === 'good' ? [] : state.pending.map((what) => `${objectName(object)} ${what}`);
    }
    return conditionOf(now, 'Established')?.status === 'True' ? [] : [`${objectName(object)} is not established yet`];
  });
  return checkResult(pending.flat());
}
