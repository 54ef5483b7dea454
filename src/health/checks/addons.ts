/** Reads the cluster's record of its addons and charts, and checks whether their workloads are ready. */

import type { ReadingApi } from '../../clients/api-client.ts';
import { type ObjectApi, type RetryOptions, readObject, retryFor } from '../../clients/api-retry.ts';
import type { ReleaseRef } from '../../clients/helm.ts';
import type { Cluster } from '../../config/cluster.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { type ConfigMap, conditionOf, type Node, PATHS } from '../../kubernetes/api/objects.ts';
import { hasSchedulableNode } from '../../kubernetes/api/schedulable.ts';
import { releaseName } from '../../render/cluster/charts.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { isMap, parseJson } from '../../util/json.ts';
import { listed, oneLine } from '../../util/text.ts';
import { type Finding, finding } from '../causes/table.ts';
import { rolloutOf, type WorkloadObject } from '../pods/workload-rollout.ts';
import { listNodes } from '../state/node-objects.ts';

export type ObjectRef = Omit<ClusterObject, 'data'>;

/** The ConfigMap with the `AddonInventory`. */
export const INVENTORY = {
  apiVersion: 'v1',
  kind: 'ConfigMap',
  namespace: 'kube-system',
  name: 'bootstrap-addons',
} as const;

/** What the cluster records about its addons. */
export interface AddonInventory {
  /** The objects that were created from files in `addons/`, one per line, so that they can be deleted with the files. */
  readonly objects: Set<string>;
  /** By `addons/FILE`, or by the name of a Helm release. */
  readonly records: Map<string, AddonRecord>;
}

export interface AddonRecord {
  /** Workloads that were changed, and have not been seen ready since. */
  readonly awaited?: readonly ObjectRef[] | undefined;
  /** Only charts have this field and the following ones. */
  readonly helm?: ReleaseRef;
  /** The `publicDigest` of the installed chart. */
  readonly digest?: string | undefined;
  /** The version of the installed chart. Records of earlier versions of bootstrap lack this field and `crds`. */
  readonly version?: string | undefined;
  /** The objects in `crds/` that belong to this chart, as `objectName` writes them. */
  readonly crds?: readonly string[] | undefined;
  /** Helm was started, and has not succeeded. */
  readonly isUnfinished?: boolean | undefined;
  /**
   * The Helm revision before an upgrade that has not been seen ready. A later run uses it only as proof that the release has
   * worked before.
   */
  readonly fallback?: { readonly revision: number; readonly digest: string | undefined } | undefined;
  /** Objects that existed before that upgrade, as lines of the inventory. A rollback does not delete them. */
  readonly adopted?: readonly string[] | undefined;
  /** The adopted objects that were created from `addons/`. A rollback returns them to the inventory. */
  readonly adoptedFromFiles?: readonly string[] | undefined;
  /** The `sourceDigest` of the last upgrade, if that was rolled back. */
  readonly rolledBack?: string | undefined;
  /** It is left to another tool after its installation. */
  readonly isInstalledOnce?: boolean;
}

export async function readAddonInventory(api: ObjectApi): Promise<AddonInventory> {
  const found = await readObject<ConfigMap>(api, objectPath(INVENTORY), objectName(INVENTORY), retryFor(10));
  const records = parseJson(found?.data?.['records'] ?? '');
  return {
    objects: new Set((found?.data?.['objects'] ?? '').split('\n').filter(Boolean)),
    records: new Map(isMap(records) ? Object.entries(records as Record<string, AddonRecord>) : []),
  };
}

const WORKLOADS = ['Deployment', 'DaemonSet', 'StatefulSet'] as const;

export const workloadKind = (object: Pick<ObjectRef, 'kind' | 'apiVersion'>) =>
  WORKLOADS.find((kind) => kind === object.kind && object.apiVersion === 'apps/v1');

/**
 * Whether any node, ready or not, could run the pods of this workload. A new cluster may have no worker yet, and nothing waits
 * for one.
 */
const hasNode = (workload: WorkloadObject | undefined, nodes: readonly Node[]): boolean =>
  hasSchedulableNode(nodes, workload?.spec?.template?.spec?.tolerations ?? []);

/** Why CustomResourceDefinitions are not established or workloads are not ready; empty if they are. */
export async function unready(api: ReadingApi, objects: readonly ObjectRef[], retry: RetryOptions) {
  const needsNode = objects.some(({ kind }) => kind === 'Deployment' || kind === 'StatefulSet');
  const nodes = needsNode ? await listNodes(api) : [];

  const pending = await mapConcurrent(objects, async (object): Promise<readonly string[]> => {
    const kind = workloadKind(object);
    const live = await readObject<WorkloadObject>(api, objectPath(object), objectName(object), retry);
    if (kind) return whyUnready(kind, live, nodes).map((what) => `${objectName(object)} ${what}`);

    const isEstablished = conditionOf(live, 'Established')?.status === 'True';
    return isEstablished ? [] : [`${objectName(object)} is not established yet`];
  });
  return pending.flat();
}

/** Empty if the workload is ready, or is not expected to become ready. */
function whyUnready(
  kind: (typeof WORKLOADS)[number],
  live: WorkloadObject | undefined,
  nodes: readonly Node[],
): readonly string[] {
  if (kind !== 'DaemonSet' && !hasNode(live, nodes)) return [];

  const state = rolloutOf(kind, live);
  if (state.kind === 'good') return [];

  // Waiting does not help if the user holds the rollout: with a paused Deployment, or with the update strategy `OnDelete`.
  const isHeldByUser = state.kind === 'failed' && (kind !== 'Deployment' || live?.spec?.paused === true);
  return isHeldByUser ? [] : state.pending;
}

/** Why the workloads that an addon waits for are not ready; empty if they are, or if reading them is not allowed. */
export async function unreadyIn(api: ReadingApi, record: AddonRecord | undefined): Promise<readonly string[]> {
  return (await unready(api, record?.awaited ?? [], retryFor(0)).catch(ignoreBootstrapError)) ?? [];
}

/** Addons and charts that never became ready. Skips releases that are no longer in the cluster file. */
export async function addonFindings(api: ReadingApi, { charts }: Cluster): Promise<readonly Finding[]> {
  const records = (await readAddonInventory(api).catch(ignoreBootstrapError))?.records ?? [];
  const found = await mapConcurrent([...records], async ([name, record]): Promise<readonly Finding[]> => {
    if (record.helm && !charts.map(releaseName).includes(name)) return [];

    const why = record.isUnfinished ? ['Helm did not finish'] : await unreadyIn(api, record);
    return why.length ? [finding('warning', 'addon', { name: oneLine(name), why: oneLine(listed(why), 450) })] : [];
  });
  return found.flat();
}

const MAX_EVENTS = 5;

/** The latest warnings of these objects and their pods, as indented lines. */
export async function warningEvents(api: ReadingApi, objects: readonly ObjectRef[]): Promise<readonly string[]> {
  const namespaces = new Set(objects.flatMap(({ namespace }) => namespace ?? []));
  const query = { fieldSelector: 'type=Warning' };
  const lists = await mapConcurrent([...namespaces], (each) =>
    api.list(PATHS.events.in(each), { query }).catch(() => []),
  );

  const lines = lists
    .flat()
    // the names of events, pods and ReplicaSets start with the name of their owner
    .filter((event) => objects.some(({ name }) => nameOf(event).startsWith(name)))
    .sort((a, b) => (a.metadata?.creationTimestamp ?? '').localeCompare(b.metadata?.creationTimestamp ?? ''))
    .map(
      ({ involvedObject: subject, message = '' }) =>
        `  ${oneLine(`${subject?.kind} ${subject?.name}: ${message}`, 400)}`,
    );
  return [...new Set(lines)].slice(-MAX_EVENTS);
}
