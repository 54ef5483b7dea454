import type { ApiClient } from '../../clients/api-client.ts';
import type { RetryOptions } from '../../clients/api-retry.ts';
import { watchObjects } from '../../clients/api-watch.ts';
import {
  type AddonRecord,
  INVENTORY,
  type Inventory,
  type ObjectRef,
  unready,
  warningEvents,
} from '../../health/addons.ts';
import type { Addon, AddonObject } from '../../render/cluster/addons.ts';
import type { RenderedChart } from '../../render/cluster/charts.ts';
import { objectName, objectPath } from '../../render/cluster/object.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import type { ObjectChange } from '../plan/types.ts';
import { applyOne, type KeptField } from './server-side-apply.ts';

/** The steps that files in `addons/` and charts share. */

/** An API, and what the cluster records about its addons. */
export interface InstalledAddons<Api = ApiClient> {
  readonly api: Api;
  readonly inventory: Inventory;
}

/** The files and charts to apply, and their plan. */
export interface PlannedAddons {
  readonly files: readonly Addon[];
  readonly charts: readonly RenderedChart[];
  /** The changes that the user has confirmed. No other objects or releases are deleted. */
  readonly changes: readonly ObjectChange[];
}

export interface AddonsRun extends InstalledAddons, PlannedAddons {
  readonly signal: AbortSignal;
  /** Timeout for a file or chart to become ready. */
  readonly seconds: number;
  readonly retry: RetryOptions;
  readonly onObject: (object: string, what: 'created' | 'changed' | 'deleted') => void;
  readonly onPending: (addon: string, pending: readonly string[]) => void;
  readonly onKept: (kept: readonly KeptField[]) => void;
}

export const isPlanned = ({ changes }: PlannedAddons, kind: ObjectChange['kind'], object: string): boolean =>
  changes.some((each) => each.kind === kind && each.object === object);

export async function writeInventory({ api, inventory: { objects, records }, retry }: AddonsRun): Promise<void> {
  const { apiVersion, kind, ...metadata } = INVENTORY;
  const data = {
    objects: [...objects].map((line) => `${line}\n`).join(''),
    ...(records.size > 0 && { records: JSON.stringify(Object.fromEntries(records)) }),
  };
  await applyOne(api, { ...INVENTORY, data: { apiVersion, kind, metadata, data } }, false, retry);
}

/** Replaces the record of an addon in the cluster; undefined removes it. */
export async function writeRecord(run: AddonsRun, addon: string, record: AddonRecord | undefined): Promise<void> {
  const { records } = run.inventory;
  if (JSON.stringify(records.get(addon)) === JSON.stringify(record)) return;
  if (record) records.set(addon, record);
  else records.delete(addon);
  await writeInventory(run);
}

/** @throws BootstrapError `failed` with the events of their pods, if they are not ready in time */
export async function awaitReady(run: AddonsRun, addon: string, objects: readonly ObjectRef[]): Promise<void> {
  const { api, retry, seconds, signal } = run;
  const watch = watchObjects(api, objects.map(objectPath));
  const onPending = (now: readonly string[]) => run.onPending(addon, now);
  const look = async () => checkResult(await unready(api, objects, retry));
  const pending = await waitFor(look, { seconds, signal, watch, onPending });
  if (!pending.length) return;
  const problem = `${addon} was applied, but is not ready: ${listed(pending, 5)}`;
  throw new BootstrapError('failed', [problem, ...(await warningEvents(api, objects))].join('\n'), {
    hint: 'fix this, or allow more time with --timeout. The same command waits again, and then applies the remaining addons',
  });
}

export const withoutData = ({ data: _, ...ref }: AddonObject): ObjectRef => ref;

/** A line of the inventory: `apps/v1 Deployment kube-system/metrics-server` */
export const lineOf = (object: ObjectRef): string => `${object.apiVersion} ${objectName(object)}`;

/** The lines that an object may have in the inventory, whose namespace is that of its file. */
export const linesOf = (object: ObjectRef): readonly string[] =>
  object.namespace === 'default' ? [lineOf(object), lineOf({ ...object, namespace: undefined })] : [lineOf(object)];

export function refIn(line: string): AddonObject {
  const [apiVersion = '', kind = '', full = ''] = line.split(' ');
  const [namespace, name] = full.includes('/') ? full.split('/') : [undefined, full];
  return { apiVersion, kind, namespace, name: name ?? '', data: {} };
}

/** Identifies an object independently of its API version. */
export function keyOf({ apiVersion, kind, namespace, name }: ObjectRef): string {
  const group = apiVersion.includes('/') ? apiVersion.split('/')[0] : '';
  return [group, kind, namespace ?? '', name].join(' ');
}

/** Kinds that are never deleted, because that would also delete other users' objects or data. */
export const NEVER_DELETED = new Set([
  'Namespace',
  'CustomResourceDefinition',
  'PersistentVolume',
  'PersistentVolumeClaim',
]);
