/** Reads how far the rollout of kube-proxy, flannel or CoreDNS has come, and what it waits for. */

import type { ReadingApi } from '../../../clients/api-client.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import type { Node, Pod } from '../../../kubernetes/api/objects.ts';
import { controllerOf, isFinished, isReady, isServing, nodeNameOf, uidOf } from '../../../kubernetes/api/objects.ts';
import { objectPath } from '../../../render/cluster/object.ts';
import { type JsonMap, numberAt, textAt } from '../../../util/json.ts';
import type { WorkloadObject } from '../../pods/workload-rollout.ts';
import { listNodes } from '../../state/node-objects.ts';
import type { OwnWorkload } from '../network/pods.ts';

/** Which pods of kube-proxy, flannel or CoreDNS have the current template. */
export interface Rollout {
  readonly live: WorkloadObject;
  /** `current` and `outdated` both include terminating pods. */
  readonly current: readonly Pod[];
  readonly outdated: readonly Pod[];
  readonly nodes: readonly Node[];
}

/** The resource in which each kind stores its revisions, and the label that links a pod to its revision. */
const HISTORIES = {
  DaemonSet: { plural: 'controllerrevisions', label: 'controller-revision-hash' },
  Deployment: { plural: 'replicasets', label: 'pod-template-hash' },
};

const readRevisionNumber = (object: JsonMap): number =>
  numberAt(object, 'revision') ||
  Number(textAt(object, 'metadata', 'annotations', 'deployment.kubernetes.io/revision'));

/**
 * @returns undefined if the workload does not exist.
 * @throws ProbeError
 */
export async function readRollout(
  api: Pick<ReadingApi, 'get' | 'list'>,
  own: OwnWorkload,
): Promise<Rollout | undefined> {
  // read the workload first, so that the revision of its observed generation is in the list below
  const live = await api.get<WorkloadObject>(objectPath(own));
  if (!live) return undefined;

  const { plural, label } = HISTORIES[own.kind];
  const query = { labelSelector: own.pods.labelSelector };
  const [revisions, all, nodes] = await Promise.all([
    api.list(`/apis/apps/v1/namespaces/${own.namespace}/${plural}`, { query }),
    api.list(own.pods.path, { query }),
    listNodes(api),
  ]);

  const owned = revisions.filter((each) => controllerOf(each)?.uid === uidOf(live));
  const [newest] = owned.toSorted((a, b) => readRevisionNumber(b) - readRevisionNumber(a));
  const readHash = (object: JsonMap | undefined) => textAt(object, 'metadata', 'labels', label);

  // Other workloads may use the same label, such as a kube-proxy for Windows. `undefined` keeps pods without an owner.
  const owners = new Set([undefined, ...[live, ...owned].map(uidOf)]);
  const pods = all.filter((pod) => !isFinished(pod) && owners.has(controllerOf(pod)?.uid));
  const isCurrent = (pod: Pod) => readHash(pod) === readHash(newest);
  return { live, nodes, current: pods.filter(isCurrent), outdated: pods.filter((pod) => !isCurrent(pod)) };
}

/** The node of a pod. A pod of a DaemonSet that is not scheduled yet names its node in its affinity. */
export function targetOf(pod: Pod): string {
  const required = pod.spec?.affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution;
  const byAffinity = required?.nodeSelectorTerms?.[0]?.matchFields?.[0]?.values?.[0] ?? '';
  return nodeNameOf(pod) || byAffinity;
}

export const listReadyNodes = ({ nodes }: Rollout): ReadonlySet<string> => new Set(nodes.filter(isReady).map(nameOf));

/** The old pods that still work. Pure. */
export function listWaitingPods(rollout: Rollout): readonly Pod[] {
  const ready = listReadyNodes(rollout);
  return rollout.outdated.filter((pod) => isServing(pod) && ready.has(nodeNameOf(pod)));
}

/**
 * The nodes that block a rollout: their pod is not ready, and no new one will start there. The DaemonSet waits for them before it
 * replaces another pod.
 * @param running the nodes on which a new pod will start
 */
export function listBlockingNodes(
  { nodes, current, outdated }: Rollout,
  running: ReadonlySet<string>,
): readonly string[] {
  const unavailable = new Set([...current, ...outdated].filter((pod) => !isServing(pod)).map(targetOf));
  return nodes.map(nameOf).filter((node) => unavailable.has(node) && !running.has(node));
}
