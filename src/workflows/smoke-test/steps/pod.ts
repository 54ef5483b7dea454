/** The steps of the smoke test that follow the test pod from its creation to its start. */

import { errorOf, newestWarning } from '../../../health/checks/network/pods.ts';
import type { NodeBaseline } from '../../../health/checks/smoke-test-record.ts';
import { mirrorPodOf } from '../../../health/pods/mirror-pod.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import type { Deployment, Node, Pod } from '../../../kubernetes/api/objects.ts';
import { conditionOf, isFinished, isReady, nodeNameOf } from '../../../kubernetes/api/objects.ts';
import { compareQuantities } from '../../../kubernetes/values/quantity.ts';
import { below } from '../../../util/json.ts';
import { oneLine } from '../../../util/text.ts';
import { type AdmissionInput, judgeAdmissionRejection } from './admission.ts';
import { blockedOutcome, failedOutcome, PASSED, type TestOutcome } from './steps.ts';

/** Why a Deployment has no pod. Pure. */
export function judgeDeploymentWithoutPod({ status }: Deployment): TestOutcome {
  const rejection = status?.conditions?.find(
    ({ type, reason }) => type === 'ReplicaFailure' || reason === 'ReplicaSetCreateError',
  );
  if (rejection) return { ...judgeAdmissionRejection(rejection.message ?? ''), component: 'kube-controller-manager' };

  const controller = status?.observedGeneration ? 'replicaset' : 'deployment';
  return { ...failedOutcome(`the ${controller} controller has not acted`), component: 'kube-controller-manager' };
}

const NOT_READY_TAINT = /^node\.kubernetes\.io\/(not-ready|unreachable|network-unavailable)$/;

/**
 * Whether the test pod was scheduled. If users have filled or tainted the node, or put it under pressure, the step is only blocked. Pure.
 * @param before the node before the change
 */
export function judgeScheduling(pod: Pod, node: Node, before: NodeBaseline): TestOutcome {
  if (nodeNameOf(pod)) return PASSED;

  const decision = conditionOf(pod, 'PodScheduled');
  if (!decision) return { ...failedOutcome('the scheduler has made no decision'), component: 'kube-scheduler' };

  const text = oneLine((decision.message ?? '').replace(/ (no new claims|preemption:).*/, ''), 400);
  const untolerated = (node.spec?.taints ?? []).filter(
    ({ key, effect }) => effect !== 'PreferNoSchedule' && !pod.spec?.tolerations?.some((each) => each.key === key),
  );
  // any taint counts, such as that for pressure, except those of a node or network that is not ready
  const isTaintedByUsers = untolerated.some(({ key = '' }) => !NOT_READY_TAINT.test(key));
  if (isTaintedByUsers) return blockedOutcome(text);

  const lacking = [...text.matchAll(/(?:Insufficient|Too many) (cpu|memory|pods)/g)].map(
    ([, resource = '']) => resource,
  );
  // If the node offers less of a resource than before, the change has caused the shortage.
  const hasShrunk = (resource: string) =>
    (compareQuantities(node.status?.allocatable?.[resource], below(before.allocatable, resource)) ?? 0) < 0;
  const isFilledByUsers = lacking.length > 0 && !lacking.some(hasShrunk);
  return isFilledByUsers ? blockedOutcome(text) : failedOutcome(text);
}

/** Whether its container runs, with an address. */
export async function testPodStart(input: AdmissionInput, pod: Pod): Promise<TestOutcome> {
  if (isReady(pod) && pod.status?.podIP) return PASSED;
  if (isFinished(pod)) return failedOutcome(`the kubelet has rejected it: ${oneLine(pod.status?.message ?? '', 400)}`);

  const error = await errorOf(input, pod);
  if (error && !error.isStarting) return { ...failedOutcome(error.why), isCrashing: mirrorPodOf(pod).restarts > 1 };

  const warning = await newestWarning(input, pod);
  return failedOutcome(warning.replaceAll(nameOf(pod), 'test') || 'its container is not running');
}
