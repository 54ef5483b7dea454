import type { ApiClient } from '../../clients/api-client.ts';
import { deleteObject, retryFor } from '../../clients/api-retry.ts';
import { unready, workloadKind } from '../../health/checks/addons.ts';
import { CILIUM, errorOf, hasFailed, MAX_PODS, runsPods } from '../../health/checks/network/pods.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import type { Pod } from '../../kubernetes/api/objects.ts';
import { controllerOf, isFinished, isReady, isTerminating, nodeNameOf, PATHS } from '../../kubernetes/api/objects.ts';
import { type ClusterObject, objectName } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { below, isList, isMap, type Json, sameJson, textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import { type AddonsRun, keyOf } from './addon-run.ts';

/** The pods of a Helm release: whether they work before an upgrade, and whether the upgrade reaches them. */

export interface BrokenRelease {
  readonly why: string;
  /** The pods that crash, or cannot be started. */
  readonly failing: readonly { readonly namespace: string; readonly name: string }[];
}

async function listPodsOf(api: ApiClient, { namespace = '', name, data }: ClusterObject): Promise<readonly Pod[]> {
  const labels = below(data, 'spec', 'selector', 'matchLabels');
  const labelSelector = Object.entries(isMap(labels) ? labels : {})
    .map(([key, value]) => `${key}=${value}`)
    .join();
  const pods = await api.list(PATHS.pods.in(namespace), { query: { labelSelector } });

  // other workloads may have the same labels. A ReplicaSet is named after its Deployment and the hash of its template
  const isOwned = (pod: Pod) =>
    [name, `${name}-${pod.metadata?.labels?.['pod-template-hash']}`].includes(controllerOf(pod)?.name ?? '');
  return pods.filter((pod) => isOwned(pod) && !isTerminating(pod) && !isFinished(pod));
}

/** Why a workload is broken; undefined if it is not. Pods that are starting, or whose node is down, do not count. */
async function checkWorkload(api: ApiClient, workload: ClusterObject): Promise<BrokenRelease | undefined> {
  const [pending] = await unready(api, [workload], retryFor(10));
  const pods = await listPodsOf(api, workload);
  if (!pods.length) return pending ? { why: pending, failing: [] } : undefined;
  if (pods.every(isReady)) return undefined;

  const nodesUp = (await listNodes(api)).filter(runsPods).map(nameOf);
  // a pod on a node counts if that node is up; an unscheduled pod counts only if the workload as a whole is not ready
  const suspects = pods.filter(
    (pod) => !isReady(pod) && (nodeNameOf(pod) ? nodesUp.includes(nodeNameOf(pod)) : pending),
  );
  const input = { api, signal: new AbortController().signal };
  const errors = await mapConcurrent(suspects.slice(0, MAX_PODS), (pod) => errorOf(input, pod));
  // not broken if each pod has no error, or is only starting
  if (errors.every((error) => error?.isStarting !== false)) return undefined;

  const failing = suspects.filter(hasFailed).map((pod) => ({ namespace: workload.namespace ?? '', name: nameOf(pod) }));
  return { why: pending ?? `${objectName(workload)} has pods that are not ready`, failing };
}

/**
 * Finds out whether the installed objects of a release fail.
 * @throws ProbeError
 */
export async function checkRelease(
  api: ApiClient,
  objects: readonly ClusterObject[],
): Promise<BrokenRelease | undefined> {
  const results = await mapConcurrent(objects.filter(workloadKind), (each) => checkWorkload(api, each));
  const broken = results.filter((each) => each !== undefined);
  if (!broken.length) return undefined;
  return { why: listed(broken.map(({ why }) => why)), failing: broken.flatMap(({ failing }) => failing) };
}

/** Deletes the pods that still fail. They may keep a copy of their old settings, and a StatefulSet does not replace them. */
export async function replaceFailingPods({ api, retry, onObject }: AddonsRun, { failing }: BrokenRelease) {
  for (const { namespace, name } of failing) {
    const path = PATHS.pods.named(namespace, name);
    const pod = await api.get(path);
    if (!pod || isReady(pod) || isTerminating(pod)) continue;

    await deleteObject(api, path, `Pod ${namespace}/${name}`, retry);
    onObject(`Pod ${namespace}/${name}`, 'deleted');
  }
}

/** The fields with which volumes and environment variables refer to each kind. */
const REFERENCES: ReadonlyMap<string, readonly string[]> = new Map([
  ['ConfigMap', ['configMap', 'configMapRef', 'configMapKeyRef']],
  ['Secret', ['secret', 'secretRef', 'secretKeyRef']],
]);

const contentOf = ({ data }: ClusterObject): Json => ({
  ...(isMap(data['data']) && data['data']),
  ...(isMap(data['binaryData']) && data['binaryData']),
  ...(isMap(data['stringData']) && data['stringData']),
});

/** Cilium's agents read their ConfigMap through the API. */
const CILIUM_CONFIG = { configMap: { name: CILIUM.config } };
const isCiliumAgents = (workload: ClusterObject): boolean => keyOf(workload) === keyOf(CILIUM);

/** Whether a part of a pod's spec refers to data that differs between two versions of a ConfigMap or Secret. */
function usesChange(value: Json | undefined, old: ClusterObject, next: ClusterObject): boolean {
  if (isList(value)) return value.some((item) => usesChange(item, old, next));
  if (!isMap(value)) return false;

  return Object.entries(value).some(([field, child]) => {
    if (!REFERENCES.get(next.kind)?.includes(field)) return usesChange(child, old, next);

    const path = field.endsWith('KeyRef') ? [textAt(child, 'key')] : [];
    const isNamed = (textAt(child, 'name') || textAt(child, 'secretName')) === next.name;
    return isNamed && !sameJson(below(contentOf(old), ...path), below(contentOf(next), ...path));
  });
}

/**
 * Warnings about ConfigMaps and Secrets that change while the pods that use them keep nodesUp. Pure.
 * @param before the installed objects, by `keyOf`
 */
export function describeUnreadSettings(objects: readonly ClusterObject[], before: ReadonlyMap<string, ClusterObject>) {
  const templateOf = (workload: ClusterObject | undefined) => below(workload?.data, 'spec', 'template');
  const keepsPods = (workload: ClusterObject) =>
    textAt(workload.data, 'spec', 'updateStrategy', 'type') === 'OnDelete' ||
    sameJson(templateOf(before.get(keyOf(workload))), templateOf(workload));

  const existing = objects.filter((each) => workloadKind(each) && before.has(keyOf(each)));
  return existing.filter(keepsPods).flatMap((workload): readonly [what: string, hint: string][] => {
    const changed = objects.filter((each) => {
      const old = REFERENCES.has(each.kind) && each.namespace === workload.namespace && before.get(keyOf(each));
      return old && usesChange([templateOf(workload) ?? {}, isCiliumAgents(workload) ? CILIUM_CONFIG : {}], old, each);
    });
    if (!changed.length) return [];

    const what = `no pod of ${objectName(workload)} restarts, although it uses ${listed(changed.map(objectName))}, which ${changed.length > 1 ? 'change' : 'changes'}`;
    return [[what, 'if its pods read that only at startup, delete them afterwards, one at a time']];
  });
}
