import type { ApiClient } from '../../clients/api-client.ts';
import type { RetryOptions } from '../../clients/api-retry.ts';
import { watchObjects } from '../../clients/api-watch.ts';
import type { ReleaseRef } from '../../clients/helm.ts';
import {
  type AddonInventory,
  type AddonRecord,
  INVENTORY,
  type ObjectRef,
  unready,
  warningEvents,
} from '../../health/checks/addons.ts';
import type { Addon, AddonObject } from '../../render/cluster/addons.ts';
import { type RenderedChart, releaseName } from '../../render/cluster/charts.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { BootstrapError } from '../../util/errors.ts';
import { type JsonMap, textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { applyOne, type KeptField } from '../objects/server-side-apply.ts';
import type { ObjectChange } from '../plan/types.ts';
import type { BrokenRelease } from './release-pods.ts';

/**
 * The types and helpers that both kinds of addons share: files in `addons/`, and Helm charts. The "inventory" is the ConfigMap
 * that records what was installed. It has one line for each object of a file, a record for each Helm release, and a record for
 * each file that is not ready yet.
 */

/** An API, and what the cluster records about its addons. */
export interface InstalledAddons<Api = ApiClient> {
  readonly api: Api;
  readonly inventory: AddonInventory;
}

/** The files and charts to apply. */
export interface DesiredAddons {
  readonly files: readonly Addon[];
  readonly charts: readonly RenderedChart[];
  /**
   * Whether to delete this object (`objectName`) or release, which is in no file. Only the user knows whether its file was
   * deleted or is only in a newer copy of the directory.
   */
  readonly prunes: (object: string) => boolean;
  /** Prints each warning only once, even if both the plan and the run report it. */
  readonly warn: (what: string, hint?: string) => void;
}

export type AddonsContext<Api = ApiClient> = InstalledAddons<Api> & DesiredAddons;

export interface AddonsPlan {
  /** The changes that the user has confirmed. No other objects or releases are deleted. */
  readonly changes: readonly ObjectChange[];
  /** Interrupted upgrades whose rollback the plan announces. */
  readonly rollbacks: ReadonlySet<string>;
  /** By name: the releases that change, and already fail. */
  readonly broken: ReadonlyMap<string, BrokenRelease>;
  /** Lines of the inventory whose objects are kept, and are left to the user from now on. */
  readonly released: readonly string[];
  /** The inventory must be written, even if nothing changes. */
  readonly isInventoryOutdated: boolean;
}

export interface AddonsRun extends AddonsContext {
  /** Undefined if no API server responded during planning: everything is applied, but nothing is deleted or downgraded. */
  readonly plan: AddonsPlan | undefined;
  readonly signal: AbortSignal;
  /** Timeout for a file or chart to become ready. */
  readonly seconds: number;
  readonly retry: RetryOptions;
  /**
   * Set if the caller replaces and tests Cilium's agents itself, and then calls `finishCilium`. Until then, their DaemonSet is paused,
   * and the old agents keep running. A rollback ends that pause, so its only safe target is `fallback`, the revision that they run.
   */
  readonly pausedCilium: Pick<AddonRecord, 'fallback'> | undefined;
  /**
   * Call this before a change that bypasses `api.request`, such as one by Helm.
   * @throws if this run no longer holds the lock for API objects
   */
  readonly holdLock: () => Promise<void>;
  readonly onObject: (
    object: string,
    what: 'created' | 'changed' | 'deleted',
    options?: { readonly isDetail?: boolean },
  ) => void;
  readonly onPending: (addon: string, pending: readonly string[]) => void;
  readonly onKept: (kept: readonly KeptField[]) => void;
  /** Called with each release that is skipped, because Helm is not installed. */
  readonly onHelmMissing: (release: string) => void;
}

export const isPlanned = ({ plan }: AddonsRun, kind: ObjectChange['kind'], object: string): boolean =>
  plan?.changes.some((each) => each.kind === kind && each.object === object) === true;

export async function writeInventory({ api, inventory: { objects, records }, retry }: AddonsRun): Promise<void> {
  const { apiVersion, kind, ...metadata } = INVENTORY;
  const data = {
    objects: [...objects].map((line) => `${line}\n`).join(''),
    ...(records.size > 0 && { records: JSON.stringify(Object.fromEntries(records)) }),
  };

  // overrides other field managers: otherwise, nothing would be recorded after a manual edit, or a restore with another tool
  await applyOne(api, { ...INVENTORY, data: { apiVersion, kind, metadata, data } }, retry, { overrides: 'all' });
}

/** Replaces the record of an addon in the cluster; undefined removes it. */
export async function writeRecord(run: AddonsRun, addon: string, record: AddonRecord | undefined): Promise<void> {
  const { records } = run.inventory;
  if (JSON.stringify(records.get(addon)) === JSON.stringify(record)) return;

  if (record) records.set(addon, record);
  else records.delete(addon);
  await writeInventory(run);
}

export async function addToInventory(run: AddonsRun, objects: readonly ObjectRef[]): Promise<void> {
  const lines = objects.filter((each) => !isInInventory(run.inventory, each)).map(lineOf);
  for (const line of lines) run.inventory.objects.add(line);
  if (lines.length) await writeInventory(run);
}

export const isInInventory = ({ objects }: AddonInventory, object: ObjectRef): boolean =>
  inventoryLinesOf(object).some((line) => objects.has(line));

/** Whether this is a Job that was already created. It is not applied again: Jobs are immutable, and may be deleted when they finish. */
export const isDone = (object: AddonObject, { objects }: AddonInventory): boolean =>
  object.kind === 'Job' && objects.has(lineOf(object));

/** The name of the release that an object belongs to, or belonged to, according to Helm's annotations. */
export function owningRelease(live: JsonMap): string | undefined {
  const ref = owningReleaseRef(live);
  return ref && releaseName(ref);
}

/** Helm's annotations for the objects of a release. Without `ref`, the values are null, which removes them in a merge patch. */
export const releaseAnnotations = (ref?: ReleaseRef): JsonMap => ({
  'meta.helm.sh/release-name': ref?.release ?? null,
  'meta.helm.sh/release-namespace': ref?.namespace ?? null,
});

export function owningReleaseRef(live: JsonMap): ReleaseRef | undefined {
  const annotation = (key: string) => textAt(live, 'metadata', 'annotations', `meta.helm.sh/release-${key}`);
  return annotation('name') ? { namespace: annotation('namespace'), release: annotation('name') } : undefined;
}

/** Whether an object of a file or of `crds/` comes from one of our releases. Then the fields that Helm has set are overwritten. */
export function isFromRelease(context: AddonsContext<unknown>, object: ObjectRef, live: JsonMap): boolean {
  const { inventory, charts, prunes } = context;
  const release = owningRelease(live);
  // an object that has moved from a release to a file no longer has Helm's annotations
  if (release === undefined) return isInInventory(inventory, object);
  return inventory.records.has(release) && (charts.map(releaseName).includes(release) || prunes(release));
}

/** @throws BootstrapError `failed` with the events of their pods, if they are not ready in time */
export async function awaitReady(run: AddonsRun, addon: string, objects: readonly ObjectRef[]): Promise<void> {
  const { api, retry, seconds, signal } = run;
  const watch = watchObjects(api, objects.map(objectPath));
  const onPending = (reasons: readonly string[]) => run.onPending(addon, reasons);
  const check = async () => checkResult(await unready(api, objects, retry));
  const pending = await waitFor(check, { seconds, signal, watch, onPending });
  if (!pending.length) return;

  const problem = `${addon} was applied, but is not ready: ${listed(pending, 5)}`;
  throw new BootstrapError('failed', [problem, ...(await warningEvents(api, objects))].join('\n'), {
    hint: 'fix this, or allow more time with --timeout. The same command waits again, and then applies the remaining addons',
  });
}

export const withoutData = ({ data: _, ...ref }: ClusterObject): ObjectRef => ref;

/** A line of the inventory: `apps/v1 Deployment kube-system/metrics-server` */
export const lineOf = (object: ObjectRef): string => `${object.apiVersion} ${objectName(object)}`;

/** The lines that an object may have in the inventory. One in `default` is listed without a namespace if its file sets none. */
export const inventoryLinesOf = (object: ObjectRef): readonly string[] =>
  object.namespace === 'default' ? [lineOf(object), lineOf({ ...object, namespace: undefined })] : [lineOf(object)];

/** Parses a line of the inventory. */
export function refIn(line: string): AddonObject {
  const [apiVersion = '', kind = '', qualifiedName = ''] = line.split(' ');
  if (!qualifiedName.includes('/')) return { apiVersion, kind, namespace: undefined, name: qualifiedName, data: {} };

  const [namespace, name = ''] = qualifiedName.split('/');
  return { apiVersion, kind, namespace, name, data: {} };
}

/** Identifies an object independently of its API version. */
export function keyOf({ apiVersion, kind, namespace, name }: ObjectRef): string {
  const group = apiVersion.includes('/') ? apiVersion.split('/')[0] : '';
  return [group, kind, namespace ?? '', name].join(' ');
}
