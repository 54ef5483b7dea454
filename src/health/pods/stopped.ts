/** Finds out whether a kubelet restart has stopped a pod, or whether it was deleted, has finished or has crashed. All pure. */

import { nameOf } from '../../kubernetes/api/manifest.ts';
import {
  type ApiEvent,
  isFinished,
  isTerminating,
  namespaceOf,
  type Pod,
  uidOf,
} from '../../kubernetes/api/objects.ts';
import { timeOf } from '../checks/network/pods.ts';

/** A pod that was ready before a restart. */
export interface RunningPod {
  readonly uid: string;
  readonly namespace: string;
  readonly name: string;
  readonly address: string | undefined;
  readonly containerIds: string;
  readonly images: string;
  /** The start time of its newest container, by the clock of its node. */
  readonly startedAt: number;
}

export function summarizePod(pod: Pod): RunningPod {
  const { spec = {}, status = {} } = pod;
  const containers = status.containerStatuses ?? [];
  return {
    uid: uidOf(pod),
    namespace: namespaceOf(pod),
    name: nameOf(pod),
    address: spec.hostNetwork ? undefined : status.podIP,
    containerIds: containers.map(({ containerID }) => containerID).join(),
    images: [...(spec.initContainers ?? []), ...(spec.containers ?? [])].map(({ image }) => image).join(),
    startedAt: Math.max(0, ...containers.map(({ state }) => Date.parse(state?.running?.startedAt ?? '') || 0)),
  };
}

/** `displaced`: rejected or preempted for a lack of resources. `evicted`: because the node is under pressure. */
export type StopKind = 'displaced' | 'rejected' | 'evicted' | 'recreated';

export interface PodStop {
  readonly kind: StopKind;
  readonly evidence: string;
}

/** Matched against `REASON: MESSAGE` of a pod's status or event. Only the message tells the kinds of eviction apart (pkg/kubelet/eviction). */
const STOP_PATTERNS: readonly (readonly [RegExp, StopKind])[] = [
  [/^(OutOf\S+|Preempting):/, 'displaced'],
  [/^Evicted: The node was low/, 'evicted'],
  [/^(NodeAffinity|NodePorts|SysctlForbidden|AppArmor|\w+(Admission|Affinity|Alignment)Error):/, 'rejected'],
  [/^\w+: (Pod was rejected|The node had condition)/, 'rejected'],
];

/** The reasons that show that a pod has exceeded its own limits. Evictions for pressure on the node are matched earlier. */
const OWN_REASONS = ['Evicted', 'DeadlineExceeded', 'OOMKilled'];

/**
 * Whether something other than the kubelet restart explains a stop: the pod was deleted, its status gives a reason, its images
 * have changed, or it has exceeded its own limits.
 */
function hasOwnCause(before: RunningPod, pod: Pod, events: readonly ApiEvent[]): boolean {
  const { status = {} } = pod;
  if (isTerminating(pod) || status.reason || summarizePod(pod).images !== before.images) return true;

  const exits = (status.containerStatuses ?? []).flatMap(
    ({ state, lastState }) => state?.terminated ?? lastState?.terminated ?? [],
  );
  // an exit without a time counts as new
  const newExits = exits.filter(({ finishedAt = '' }) => !(Date.parse(finishedAt) <= before.startedAt));
  return [...events, ...newExits].some(({ reason = '' }) => OWN_REASONS.includes(reason));
}

/** The evidence that the kubelet has recreated the containers of a pod. */
function findRecreation(before: RunningPod, pod: Pod, events: readonly ApiEvent[]): string | undefined {
  if (hasOwnCause(before, pod, events)) return undefined;

  // Only these exact messages count: a kill after a failed probe has a different one. Sidecars are left out, because they are
  // also stopped when a pod finishes.
  const killMessages = (pod.spec?.containers ?? []).flatMap(({ name }) => [
    `Stopping container ${name}`,
    `Container ${name} definition changed, will be restarted`,
  ]);
  const kill = events.find(({ message = '' }) => killMessages.includes(message));
  if (kill || isFinished(pod)) return kill?.message;

  const current = summarizePod(pod);
  if (before.address && current.address && current.address !== before.address) return 'it has a new address';
  return events.find(({ reason }) => reason === 'SandboxChanged')?.message;
}

/**
 * @param pod undefined if it no longer exists. DaemonSets and StatefulSets delete a rejected pod immediately, so only its events remain
 * @returns undefined if it still runs, or if the restart is not why it stopped
 */
export function judgePodStop(
  before: RunningPod,
  pod: Pod | undefined,
  events: readonly ApiEvent[],
): PodStop | undefined {
  const recent = events.filter((event) => Date.parse(timeOf(event)) > before.startedAt);
  for (const { reason, message = '' } of [pod?.status ?? {}, ...recent]) {
    const evidence = `${reason}: ${message}`;
    const kind = STOP_PATTERNS.find(([pattern]) => pattern.test(evidence))?.[1];
    if (kind) return { kind, evidence };
  }

  const evidence = pod && findRecreation(before, pod, recent);
  return evidence ? { kind: 'recreated', evidence } : undefined;
}
