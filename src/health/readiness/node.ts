/** Decides whether a node works again after a change. A rollout waits for that before it continues with the next node. */

import { isReady, type Node } from '../../kubernetes/api/objects.ts';
import type { Fact } from '../../util/fact.ts';
import { blame, type FailedCheck, isBlamed } from '../../util/failed-check.ts';
import { type CheckResult, checkResult } from '../../util/wait.ts';
import type { KubeletVerdict } from './kubelet.ts';

/** The evidence that a node works again after a new revision, new packages, a repair or a reboot. Omitted fields are not checked. */
export interface NodeHealthFacts {
  /** Set if the machine must have rebooted. */
  readonly bootIds?: { readonly before: string; readonly now: string } | undefined;
  /** The kubelet, the container runtime and the static pods that do not work as desired. */
  readonly failures: readonly FailedCheck[];
  /** One of these has crashed too often to recover. */
  readonly isCrashLoop?: boolean | undefined;
  /** If the kubelet was restarted: whether it has reported since. */
  readonly heartbeat?: KubeletVerdict | undefined;
  /** Set if processes were restarted: they can still exit shortly after their first health check. */
  readonly stability?: ComponentUptime | undefined;
  /** If pods will be scheduled there next: its Node, and the current boot ID of its machine. */
  readonly registration?: { readonly object: Fact<Node | undefined>; readonly bootId: string } | undefined;
}

export interface ComponentUptime {
  readonly components: readonly string[];
  /** For how long they have run without a problem. */
  readonly ms: number;
  readonly requiredMs: number;
}

/** @returns `good` if the node is back, `failed` if waiting will not help. Pure. */
export function judgeNode(evidence: NodeHealthFacts): CheckResult<FailedCheck> {
  const { bootIds, failures, isCrashLoop, heartbeat, stability, registration } = evidence;
  if (bootIds && bootIds.now === bootIds.before)
    return checkResult([{ code: 'starting', message: 'the machine has not restarted yet' }]);
  if (failures.length && isCrashLoop) return { kind: 'failed', pending: failures };
  // A failing kubelet already explains a missing heartbeat.
  if (isBlamed('kubelet', failures)) return checkResult(failures);

  const pending = [...checkHeartbeat(heartbeat), ...failures];
  if (pending.length) return checkResult(pending);
  return checkResult([...checkMinimumUptime(stability), ...checkNodeReadySinceBoot(registration)]);
}

function checkHeartbeat(heartbeat: KubeletVerdict | undefined): readonly FailedCheck[] {
  if (!heartbeat || heartbeat.kind === 'reporting') return [];
  if (heartbeat.kind === 'unknown')
    return blame('kubelet', { code: 'unchecked', message: 'its Lease cannot be read from any API server' });
  return blame('kubelet', { code: 'no-heartbeat', message: 'has not renewed its Lease since its restart' });
}

function checkMinimumUptime(stability: ComponentUptime | undefined): readonly FailedCheck[] {
  if (!stability || stability.ms >= stability.requiredMs) return [];

  const seconds = Math.ceil(stability.requiredMs / 1000);
  return stability.components.flatMap((component) => {
    const state = component === 'kubelet' ? 'is healthy' : 'runs';
    return blame(component, { code: 'settling', message: `${state}; that must last ${seconds} s` });
  });
}

function checkNodeReadySinceBoot(registration: NodeHealthFacts['registration']): readonly FailedCheck[] {
  if (!registration) return [];
  const { object, bootId } = registration;
  if (!object.isKnown) return [{ code: 'unchecked', message: object.error.message, timedOut: object.error.timedOut }];

  // after a quick reboot, the Node is still ready from before
  const isCurrent = (object.value?.status?.nodeInfo?.bootID ?? '') === bootId;
  if (isCurrent && isReady(object.value)) return [];
  return [{ code: 'starting', message: 'the kubelet has not reported to the API that the node is ready' }];
}
