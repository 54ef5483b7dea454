/**
 * Records what runs on workers before `nodes replace --group` drains them, and checks later that it runs again. This
 * "work" is a list of pod owners, such as Deployments. It runs again once each owner has as many ready pods as before.
 */

import { listPodsOn, type ReadingApi } from '../../../clients/api-client.ts';
import type { PodOwner } from '../../../health/state/pool-record.ts';
import { fullName } from '../../../kubernetes/api/manifest.ts';
import type { ApiObject, Pod } from '../../../kubernetes/api/objects.ts';
import {
  conditionOf,
  controllerOf,
  isFinished,
  isMirrorPod,
  isReady,
  isServing,
  isTerminating,
  namespaceOf,
  nodeNameOf,
  PATHS,
  uidOf,
} from '../../../kubernetes/api/objects.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { below, type JsonMap, jsonText, listAt, numberAt, textAt } from '../../../util/json.ts';
import { sha256 } from '../../../util/sha256.ts';
import { groupByKey, listed, oneLine } from '../../../util/text.ts';

type Api = Pick<ReadingApi, 'get' | 'list'>;
type OwnerName = Pick<PodOwner, 'kind' | 'namespace' | 'name' | 'uid'>;

/** The kinds of owners whose objects are read. For other kinds, such as those of operators, only the pods are checked. */
const OWNER_PATHS: Readonly<Record<string, { named(namespace: string, name: string): string }>> = {
  'apps/Deployment': PATHS.deployments,
  'apps/ReplicaSet': PATHS.replicaSets,
  'apps/StatefulSet': PATHS.statefulSets,
  'apps/DaemonSet': PATHS.daemonSets,
  'batch/Job': PATHS.jobs,
  ReplicationController: PATHS.replicationControllers,
};

function controllerName(object: ApiObject): OwnerName | undefined {
  const { apiVersion = '', kind, name = '', uid = '' } = controllerOf(object) ?? {};
  const group = apiVersion.slice(0, apiVersion.indexOf('/') + 1);
  return kind === undefined ? undefined : { kind: group + kind, namespace: namespaceOf(object), name, uid };
}

/** The pods of a namespace that are not ending, by the UID of their owner. The pods of a ReplicaSet belong to its Deployment. */
async function readPodsByOwner(api: Api, namespace: string) {
  const pods = await api.list(PATHS.pods.in(namespace));
  const replicaSets = await api.list(PATHS.replicaSets.in(namespace), { metadataOnly: true });
  const parents = new Map(replicaSets.map((each) => [uidOf(each), controllerName(each)]));

  const ownerOf = (pod: Pod) => {
    const owner = controllerName(pod);
    const parent = parents.get(owner?.uid ?? '');
    return parent?.kind === 'apps/Deployment' ? parent : owner;
  };
  const active = pods.filter((pod) => !isTerminating(pod) && !isFinished(pod) && !isMirrorPod(pod));
  return { ownerOf, pods: groupByKey(active.map((pod) => [ownerOf(pod)?.uid, pod])) };
}

/** @returns undefined for a kind that is not read, and for an owner that was deleted */
async function readOwner(api: Api, { kind, namespace, name, uid }: OwnerName): Promise<JsonMap | undefined> {
  const path = OWNER_PATHS[kind]?.named(namespace, name);
  const object = path === undefined ? undefined : await api.get(path);
  const isDeleted = below(object, 'metadata', 'deletionTimestamp') !== undefined;
  return textAt(object, 'metadata', 'uid') === uid && !isDeleted ? object : undefined;
}

const templateOf = (object: JsonMap | undefined): string =>
  sha256(jsonText(below(object, 'spec', 'template') ?? null)).slice(0, 10);

/**
 * The owners of the ready pods of these nodes, before their drain.
 * @throws ProbeError
 */
export async function readWork(api: Api, nodes: readonly string[], signal: AbortSignal): Promise<readonly PodOwner[]> {
  const onNodes = (await mapConcurrent(nodes, (node) => listPodsOn(api, node, signal))).flat();
  const serving = onNodes.filter((pod) => isServing(pod) && !isMirrorPod(pod));

  const found = await mapConcurrent(
    [...groupByKey(serving.map((pod) => [namespaceOf(pod), pod]))],
    async ([namespace, own]) => {
      const { ownerOf, pods } = await readPodsByOwner(api, namespace);
      const owners = new Map(own.flatMap((pod) => ownerOf(pod) ?? []).map((owner) => [owner.uid, owner]));

      return mapConcurrent([...owners.values()], async (owner) => {
        const ready = countReady(owner, pods.get(owner.uid) ?? [], nodes);
        return { ...owner, ready, template: templateOf(await readOwner(api, owner)) };
      });
    },
  );
  return found.flat();
}

const isDaemonSet = ({ kind }: OwnerName): boolean => kind === 'apps/DaemonSet';

/** Only the pods of a DaemonSet on these nodes count, because an autoscaler may add or remove others. */
function countReady(owner: OwnerName, pods: readonly Pod[], nodes: readonly string[]): number {
  const ready = pods.filter(isReady);
  if (!isDaemonSet(owner)) return ready.length;
  return nodes.filter((node) => ready.some((pod) => nodeNameOf(pod) === node)).length;
}

/**
 * Merges the counts from before an earlier drain with the current ones. The higher count is kept, because that drain may
 * have lowered it. If the pod template of an owner has changed since, its current count applies. Pure.
 */
export function mergeWork(earlier: readonly PodOwner[], current: readonly PodOwner[]): readonly PodOwner[] {
  const merged = new Map(earlier.map((owner) => [owner.uid, owner]));
  for (const owner of current) {
    const known = merged.get(owner.uid);
    if (!known || known.template !== owner.template || known.ready < owner.ready) merged.set(owner.uid, owner);
  }
  return [...merged.values()];
}

export interface NodesNow {
  /** All Nodes. The pods of a deleted one still look ready for a minute. */
  readonly existing: ReadonlySet<string>;
  readonly replacements: readonly string[];
}

/**
 * A text for each owner that has fewer ready pods than before, with the reason.
 * @throws ProbeError
 */
export async function findMissingWork(
  api: Api,
  work: readonly PodOwner[],
  nodes: NodesNow,
): Promise<readonly string[]> {
  const byNamespace = groupByKey(work.map((owner) => [owner.namespace, owner]));
  const found = await mapConcurrent([...byNamespace], async ([namespace, owners]) => {
    const { pods } = await readPodsByOwner(api, namespace);

    return mapConcurrent(owners, async (owner) => {
      const own = pods.get(owner.uid) ?? [];
      // the owner itself is only read if pods are missing: it may have been scaled down or changed since
      const isBack = !judgeOwner({ ...owner, pods: own }, owner.ready, nodes);
      if (isBack) return [];

      const object = await readOwner(api, owner);
      const state = { ...owner, pods: own, object };
      return judgeOwner(state, expectedPods(state), nodes) ?? [];
    });
  });
  return found.flat(2);
}

export interface OwnerState extends PodOwner {
  readonly pods: readonly Pod[];
  readonly object?: JsonMap | undefined;
}

/** How many ready pods an owner must have: as many as before, unless it wants fewer now, or is being rolled out. Pure. */
export function expectedPods({ kind, ready, template, pods, object }: OwnerState): number {
  if (!OWNER_PATHS[kind]) return Math.min(ready, pods.length);
  if (!object || templateOf(object) !== template) return 0;
  if (kind === 'apps/DaemonSet') return ready;
  if (kind !== 'batch/Job') return Math.min(ready, numberAt(object, 'spec', 'replicas'));

  // all conditions of a Job mean that it has ended, is ending, or is suspended
  const hasEnded = listAt(object, 'status', 'conditions').some((each) => textAt(each, 'status') === 'True');
  const isPaused = below(object, 'spec', 'parallelism') === 0;
  // its controller waits a while before it replaces an evicted pod
  return hasEnded || isPaused ? 0 : Math.min(ready, Math.max(1, pods.length));
}

/**
 * Describes which pods of an owner are missing, and why. Pure.
 * @returns undefined if it has enough ready pods. Pure
 */
export function judgeOwner(
  state: OwnerState,
  expected: number,
  { existing, replacements }: NodesNow,
): string | undefined {
  const { kind, namespace, name, object } = state;
  const title = `${kind.slice(kind.indexOf('/') + 1)} ${namespace}/${name}`;
  const pods = state.pods.filter((pod) => !nodeNameOf(pod) || existing.has(nodeNameOf(pod)));
  const needed = isDaemonSet(state) ? Math.min(expected, replacements.length) : expected;
  const ready = countReady(state, pods, replacements);
  if (ready >= needed) return undefined;

  const isElsewhere = (pod: Pod) => isDaemonSet(state) && nodeNameOf(pod) && !replacements.includes(nodeNameOf(pod));
  const waiting = pods.filter((pod) => !isReady(pod) && !isElsewhere(pod));
  const reasons = groupByKey(waiting.map((pod) => [whyNotReady(pod), fullName(pod)]));
  const details = [...reasons].map(([why, names]) => `${listed(names, 5)}: ${why}`).join('; ');

  if (!isDaemonSet(state)) return `${title} has ${ready} of ${needed} pods ready: ${details || whyNoPod(object)}`;
  const noPod = 'it has no pod there; compare its nodeSelector, affinity and tolerations with the Node';
  return `${title} is not ready on ${listed(replacements)}: ${details || noPod}`;
}

function whyNotReady(pod: Pod): string {
  const node = nodeNameOf(pod);
  if (!node) return oneLine(conditionOf(pod, 'PodScheduled')?.message ?? 'not scheduled yet', 400);

  const containers = [...(pod.status?.initContainerStatuses ?? []), ...(pod.status?.containerStatuses ?? [])];
  const reason = containers.find(({ state }) => state?.waiting)?.state?.waiting?.reason;
  return `${reason ?? 'not ready'} on ${node}`;
}

function whyNoPod(object: JsonMap | undefined): string {
  const failure = listAt(object, 'status', 'conditions').find((each) => textAt(each, 'type') === 'ReplicaFailure');
  return oneLine(textAt(failure, 'message') || 'its controller has not created the others', 400);
}
