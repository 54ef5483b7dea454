import { computeAllocatable, listCrossedThresholds, type Resource } from '../kubernetes/kubelet/allocatable.ts';
import { asSettings, type KubeletSetup, listStateChanges } from '../kubernetes/kubelet/pod-state.ts';
import { KUBELET_CONFIG } from '../render/layout.ts';
import type { Json, JsonMap } from '../util/json.ts';
import type { Rejection } from './rejection.ts';

/**
 * Rules against kubelet settings that would evict or stop running pods: new eviction thresholds, and unchecked changes
 * during a recovery.
 */

/** A node with the usage of its disks, in the form of the kubelet's summary. */
export interface NodeWithDisks {
  readonly node: string;
  readonly now: KubeletSetup;
  readonly wanted: KubeletSetup;
  readonly disks: Json | undefined;
}

/** Rejects new eviction thresholds that the disks of the node have already crossed. */
export function crossedThresholds({ node, now, wanted, disks }: NodeWithDisks): readonly Rejection[] {
  return listCrossedThresholds(disks, asSettings(now), asSettings(wanted)).map((signal) => ({
    field: 'spec.kubelet.config.evictionHard',
    message: `${node}: ${signal} is already below its new threshold, so pods would be evicted`,
    hint: 'free space on this node, or lower the threshold (0% for none)',
  }));
}

/**
 * Stand-ins for the real capacity, which is unknown without an API. Thresholds can be percentages, so the same edit can leave less for
 * pods on a small node and more on a large one.
 */
const SAMPLE_NODES = [
  { status: { capacity: { cpu: '2', memory: '4Gi', 'ephemeral-storage': '20Gi' } } },
  { status: { capacity: { cpu: '64', memory: '256Gi', 'ephemeral-storage': '1Ti' } } },
];

/**
 * Whether new kubelet settings leave less for pods, or place them differently.
 * @param flagDiff the changed lines of the kubelet's drop-in
 */
function mayStopPods(now: JsonMap, desired: JsonMap | undefined, flagDiff: string): boolean {
  const settings = (config: JsonMap | undefined, sign: '-' | '+') => ({
    config,
    flag: (name: string) => new RegExp(`^[${sign}].*--${name}=([^\\s"]+)`, 'm').exec(flagDiff)?.[1],
  });
  const before = settings(now, '-');
  const after = settings(desired, '+');

  const shrinks = (resource: Resource) =>
    SAMPLE_NODES.some((node) => computeAllocatable(node, after, resource) < computeAllocatable(node, before, resource));
  if ((['cpu', 'memory', 'ephemeral-storage', 'pods'] as const).some(shrinks)) return true;
  return listStateChanges({ kubelet: now }, { kubelet: desired }).length > 0;
}

/** A kubelet that gets new settings during a recovery. */
export interface RecoveredKubelet {
  readonly node: string;
  readonly now: JsonMap;
  readonly desired: JsonMap | undefined;
  /** The changed lines of its drop-in. */
  readonly flagDiff: string;
  /** The new settings invalidate the state that the kubelet keeps for its pods, such as that of its CPU manager. */
  readonly hasStaleState: boolean;
  /** The cluster file is unchanged, and the recovery reverts an edit on the node. */
  readonly isEditedOnNode: boolean;
}

/** Rejects kubelet settings that may stop running pods. Only a working API could show whether the pods survive them. */
export function uncheckedCapacity(kubelet: RecoveredKubelet): readonly Rejection[] {
  const { node, now, desired, flagDiff } = kubelet;
  if (!kubelet.hasStaleState && !mayStopPods(now, desired, flagDiff)) return [];

  const message = `the new kubelet settings of ${node} may stop running pods, which cannot be checked during a recovery`;
  const firstChoice = kubelet.isEditedOnNode
    ? `the kubelet's settings were edited on ${node}: copy them from ${KUBELET_CONFIG} and its drop-in to the cluster file`
    : 'keep the previous values until the recovery has finished';
  return [{ field: 'spec.kubelet', message, hint: `${firstChoice}, or use --force` }];
}
