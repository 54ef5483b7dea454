/**
 * Checks the DaemonSets and the Deployment of the cluster's network and DNS.
 *
 * These are the "own" workloads (`OwnWorkload`): kube-proxy, the pod network and CoreDNS. `live` is such an object as the API
 * has it.
 */

import type { ReadingApi } from '../../../clients/api-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import type { Pod } from '../../../kubernetes/api/objects.ts';
import { isFinished, isReady, isTerminating } from '../../../kubernetes/api/objects.ts';
import { type ClusterObject, objectPath } from '../../../render/cluster/object.ts';
import { below, listAt, sameJson } from '../../../util/json.ts';
import { oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import type { WorkloadObject } from '../../pods/workload-rollout.ts';
import { listNodes } from '../../state/node-objects.ts';
import { CILIUM, errorOf, MAX_PODS, newestWarning, type OwnWorkload, ownWorkloads, runsPods } from '../network/pods.ts';
import { listBlockingNodes, listWaitingPods, readRollout, targetOf } from './rollout.ts';

export interface WorkloadInput {
  readonly cluster: Cluster;
  readonly api: Omit<ReadingApi, 'what'>;
  /** The desired API objects; without them, changes of where pods may run are not found. */
  readonly objects?: readonly ClusterObject[] | undefined;
  readonly signal: AbortSignal;
}

const evidenceOf = ({ workload, kind, namespace, name }: OwnWorkload) => ({
  workload,
  namespace,
  object: `${kind.toLowerCase()} ${name}`,
});

export const readWorkload = ({ api, signal }: Pick<WorkloadInput, 'api' | 'signal'>, own: OwnWorkload) =>
  api.get<WorkloadObject>(objectPath(own), { signal });

/** The pods of a workload, except those that have terminated or are terminating. */
async function podsOf({ api, signal }: Pick<WorkloadInput, 'api' | 'signal'>, { pods }: OwnWorkload) {
  const all = await api.list(pods.path, { query: { labelSelector: pods.labelSelector }, signal });
  return all.filter((pod) => !isTerminating(pod) && !isFinished(pod));
}

/**
 * Whether kube-proxy, flannel, Cilium and CoreDNS have their pods. The pods are only read if some are not ready or their placement was changed.
 * @throws ProbeError
 */
export async function checkWorkloads(input: WorkloadInput): Promise<readonly Finding[]> {
  const found = ownWorkloads(input.cluster).map(async (own) => {
    const live = await readWorkload(input, own);
    if (!live) return [];
    // The Deployment is CoreDNS. The network checks report its failing pods, so only pods that were never created matter here.
    if (own.kind === 'Deployment') return rejectedPods(input, own, live);
    return daemonSetFindings(input, own, live);
  });
  return (await Promise.all(found)).flat();
}

async function daemonSetFindings(
  input: WorkloadInput,
  own: OwnWorkload,
  live: WorkloadObject,
): Promise<readonly Finding[]> {
  const { desiredNumberScheduled = 0, numberReady = 0 } = live.status ?? {};
  const changedField = changedPlacement(input, own, live);
  if (numberReady >= desiredNumberScheduled && !changedField) return [];

  const [pods, all] = await Promise.all([podsOf(input, own), listNodes(input.api, input)]);
  const nodes = all.filter(runsPods).map(nameOf);
  const withoutPod = nodes
    .filter((node) => !pods.some((pod) => targetOf(pod) === node))
    .map((node) => oneLine(node, 63));

  const found: Finding[] = [];
  if (withoutPod.length) found.push(...(await rejectedPods(input, own, live)));
  found.push(...(await findStall(input, own, live)));
  // A node selector, affinity or toleration was edited in the API, and the DaemonSet now skips nodes that need its pod.
  const isExcluded = changedField !== undefined && withoutPod.length > 0 && desiredNumberScheduled < nodes.length;
  if (isExcluded)
    found.push(finding('error', 'pods-excluded', { ...evidenceOf(own), nodes: withoutPod, field: changedField }));

  // Failing Cilium pods are reported by the network checks, so they are not reported again here.
  if (own === CILIUM) return found;

  const failing = pods.filter((pod) => !isReady(pod) && nodes.includes(targetOf(pod))).slice(0, MAX_PODS);
  const ofPods = await Promise.all(failing.map((pod) => podFindings(input, own, pod)));
  return [...found, ...ofPods.flat()];
}

/** Empty if the pod is only starting. */
async function podFindings(input: WorkloadInput, own: OwnWorkload, pod: Pod): Promise<readonly Finding[]> {
  const error = await errorOf(input, pod);
  if (!error || error.isStarting) return [];
  const evidence = { ...evidenceOf(own), ...error, pod: oneLine(nameOf(pod), 253) };
  return [finding('error', 'pod-fails', evidence, { node: oneLine(targetOf(pod), 63) || undefined })];
}

/** Why its controller has created fewer pods than it needs. A ReplicaSet reports that in its Deployment, a DaemonSet only in events. */
async function rejectedPods(input: WorkloadInput, own: OwnWorkload, live: WorkloadObject) {
  const { currentNumberScheduled = 0, desiredNumberScheduled = 0 } = live.status ?? {};
  const failure = listAt(live, 'status', 'conditions').find((each) => below(each, 'type') === 'ReplicaFailure');
  const why =
    currentNumberScheduled < desiredNumberScheduled
      ? await newestWarning(input, live, 'FailedCreate')
      : oneLine(String(below(failure, 'message') ?? ''), 400);
  return why ? [finding('error', 'pods-rejected', { ...evidenceOf(own), why: withoutPodName(why) })] : [];
}

const withoutPodName = (message: string): string =>
  message.replace(/^(Error creating: )?pods "[^"]*" is forbidden: /, '');

const PLACEMENT = ['nodeSelector', 'affinity', 'tolerations'] as const;

/** The first placement field of the pod template that differs from the desired one. */
function changedPlacement({ objects = [] }: WorkloadInput, own: OwnWorkload, live: WorkloadObject) {
  const desired = objects.find((object) => objectPath(object) === objectPath(own))?.data;
  const differs = (field: string) =>
    !sameJson(below(desired, 'spec', 'template', 'spec', field), below(live, 'spec', 'template', 'spec', field));
  return desired && PLACEMENT.find(differs);
}

/** A DaemonSet replaces no further pod while `maxUnavailable` of them are down, even on a machine that will never return. */
async function findStall({ api }: WorkloadInput, own: OwnWorkload, live: WorkloadObject): Promise<readonly Finding[]> {
  const { desiredNumberScheduled: desired = 0, updatedNumberScheduled: updated = 0 } = live.status ?? {};
  if (updated >= desired || live.spec?.updateStrategy?.type === 'OnDelete') return [];

  // users with read-only access are not allowed to list the revisions
  const rollout = await readRollout(api, own).catch(ignoreProbeError);
  if (!rollout) return [];

  const limit = String(live.spec?.updateStrategy?.rollingUpdate?.maxUnavailable || 1);
  const allowed = limit.endsWith('%') ? Math.ceil((Number.parseFloat(limit) * desired) / 100) : Number(limit);
  const running = new Set(rollout.nodes.filter(runsPods).map(nameOf));
  const blocking = listBlockingNodes(rollout, running).map((node) => oneLine(node, 63));
  const pods = listWaitingPods(rollout).map((pod) => oneLine(nameOf(pod), 253));
  if (blocking.length < allowed || !pods.length) return [];
  return [finding('error', 'rollout-stalled', { ...evidenceOf(own), blocking, pods })];
}
