/** Decides whether the rollout of a Deployment, DaemonSet or StatefulSet is complete. */

import type { DaemonSet, Deployment, StatefulSet } from '../../kubernetes/api/objects.ts';
import type { CheckResult } from '../../util/wait.ts';

/** A Deployment, DaemonSet or StatefulSet, with the fields of all three. */
export type WorkloadObject = Deployment & DaemonSet & StatefulSet;

/**
 * The progress of a workload's rollout, by the rules of `kubectl rollout status` (k8s.io/kubectl/pkg/polymorphichelpers,
 * rollout_status.go). A deleted workload counts as complete.
 */
export function rolloutOf(kind: Workload['kind'], object: WorkloadObject | undefined): CheckResult {
  if (!object) return { kind: 'good' };

  const reason = blockedReason(kind, object);
  if (reason !== undefined) return { kind: 'failed', pending: [reason] };
  if (!isObserved(object)) return { kind: 'pending', pending: ['has not been processed by its controller yet'] };

  const { wanted, updated, available, all } = countPods(kind, object);
  if (updated < wanted) return { kind: 'pending', pending: [`has ${updated} of ${wanted} new pods`] };
  if (all > updated) return { kind: 'pending', pending: [`still has ${all - updated} old pods`] };
  if (available < wanted) return { kind: 'pending', pending: [`has ${available} of ${wanted} pods ready`] };
  return { kind: 'good' };
}

/** Whether its controller has processed the latest change, so that its status is current. */
export const isObserved = ({ metadata, status }: WorkloadObject): boolean =>
  (metadata?.generation ?? 0) <= (status?.observedGeneration ?? 0);

/** The numbers of its pods: `updated` are those of the current template, `all` those of all templates. */
function countPods(kind: Workload['kind'], { spec, status = {} }: WorkloadObject) {
  if (kind === 'DaemonSet') {
    const { desiredNumberScheduled = 0, updatedNumberScheduled: updated = 0, numberAvailable = 0 } = status;
    return { wanted: desiredNumberScheduled, updated, available: numberAvailable, all: updated };
  }

  const wanted = spec?.replicas ?? 1;
  const { updatedReplicas: updated = 0, availableReplicas = 0, readyReplicas = 0, replicas = 0 } = status;
  if (kind === 'Deployment') return { wanted, updated, available: availableReplicas, all: replicas };
  return { wanted, updated, available: readyReplicas, all: updated };
}

/** Why the rollout will not complete without intervention. */
function blockedReason(kind: Workload['kind'], object: WorkloadObject): string | undefined {
  const { paused, updateStrategy } = object.spec ?? {};
  if (paused) return 'is paused: `kubectl rollout resume` resumes it';
  if (kind === 'Deployment') {
    const isLate = object.status?.conditions?.some(({ reason }) => reason === 'ProgressDeadlineExceeded');
    return isLate && isObserved(object)
      ? 'its new pods did not become ready within progressDeadlineSeconds'
      : undefined;
  }
  if (updateStrategy?.type === 'OnDelete')
    return 'only replaces pods that are deleted manually (updateStrategy OnDelete)';
  if (updateStrategy?.rollingUpdate?.partition)
    return 'does not update some of its pods (partition in its updateStrategy)';
  return undefined;
}

export interface Workload {
  readonly kind: 'Deployment' | 'DaemonSet' | 'StatefulSet';
  readonly namespace: string;
  readonly name: string;
}
