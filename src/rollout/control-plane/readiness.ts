import type { DesiredPod } from '../../health/pods/desired.ts';
import type { MirrorPod } from '../../health/pods/mirror-pod.ts';
import { judgePod, type PodVerdict } from '../../health/pods/verdict.ts';
import { judgeNode, type NodeHealthFacts } from '../../health/readiness/node.ts';
import { blame, type FailedCheck, isBlamed, type Pending, pendingText } from '../../util/failed-check.ts';
import { count } from '../../util/text.ts';
import type { CheckResult } from '../../util/wait.ts';

/** Judges whether a control-plane node is ready after its update. It is pure: `live-observer.ts` gathers the input. */

/** The result of a check: undefined if it passed, otherwise what is wrong. */
export type CheckFailure = Pending | undefined;

export interface ReadinessInput extends Pick<NodeHealthFacts, 'heartbeat' | 'stability'> {
  readonly kubelet: CheckFailure;
  readonly runtime: CheckFailure;
  /** By mirror pod name: the container runtime's error that prevents the pod from running. */
  readonly startErrors: ReadonlyMap<string, string>;
  readonly pods: readonly DesiredPod[];
  /** By mirror pod name: restarts since the revision was activated, according to the log files on the node. */
  readonly crashes: ReadonlyMap<string, number>;
  /** By name; undefined if no kube-apiserver responds. */
  readonly mirrors: ReadonlyMap<string, MirrorPod> | undefined;
  /** Mirror pods that should be deleted but still exist. */
  readonly lingering: readonly string[];
  readonly apiServer: CheckFailure;
  readonly etcd: CheckFailure;
  readonly controllerManager: CheckFailure;
  readonly scheduler: CheckFailure;
  /** Components that serve a different certificate than the one in the file set. */
  readonly certificates: readonly FailedCheck[];
}

/**
 * Whether a node runs its new revision correctly. The kubelet reports to the kube-apiserver of its own node: while that is down,
 * the pod status in the API is outdated and is ignored.
 */
export function checkReadiness(input: ReadinessInput): CheckResult<FailedCheck> {
  const { apiServer, mirrors, startErrors, heartbeat, stability } = input;
  const judged = input.pods.map(
    (pod): StaticPodStatus => ({ ...judgePod(pod, input), ...pod, mirror: mirrors?.get(pod.name) }),
  );
  // `crashes` is 0 for a pod that was restarted during the step but runs as desired now
  const crashing = judged.filter(({ crashes }) => crashes > 0);
  // the pods whose mirror pods are judged. Crashing pods get their own message, and `apiServer` is undefined if it is healthy
  const withCurrentStatus = judged.filter(
    (pod) => !crashing.includes(pod) && (apiServer === undefined || isNewApiServerPod(pod)),
  );

  // the reason why a pod does not run is more useful than a failed connection to it
  const reasons = new Map(judged.map(({ component, name }) => [component, startErrors.get(name)]));
  const explain = (component: string, failure: CheckFailure) => {
    const message = reasons.get(component);
    return blame(component, failure && message !== undefined ? { code: 'start-error', message } : failure);
  };
  const podFailures = [
    ...explain('etcd', input.etcd),
    ...explain('kube-apiserver', apiServer),
    ...withCurrentStatus.flatMap((pod) =>
      explain(pod.component, explainUnreadyMirrorPod(pod, { answers: isComponentHealthy(input, pod.component) })),
    ),
    ...input.lingering.flatMap((name) =>
      blame(name, { code: 'lingering', message: 'the pod is still there, but its manifest is gone' }),
    ),
    ...explain('kube-controller-manager', input.controllerManager),
    ...explain('kube-scheduler', input.scheduler),
  ];

  const componentFailures = [
    ...blame('kubelet', input.kubelet),
    ...blame('container runtime', input.runtime),
    ...crashing.map((pod) => describePodCrash(pod, apiServer, startErrors.get(pod.name))),
    // several checks of a pod can have the same start error
    ...new Map(podFailures.map((check) => [pendingText(check), check])).values(),
  ];

  // a component that is down serves no certificate: report it only once
  const failures = [
    ...componentFailures,
    ...input.certificates.filter(({ component = '' }) => !isBlamed(component, componentFailures)),
  ];
  return judgeNode({ failures, isCrashLoop: judged.some(({ hasFailed }) => hasFailed), heartbeat, stability });
}

interface StaticPodStatus extends Pick<PodVerdict, 'state' | 'isOld' | 'crashes' | 'hasFailed'> {
  readonly component: string;
  readonly name: string;
  readonly mirror: MirrorPod | undefined;
}

/** While its kube-apiserver is down, the kubelet cannot update the status of pods. Only kube-apiserver's new mirror pod is reliable. */
const isNewApiServerPod = ({ component, mirror, isOld }: StaticPodStatus): boolean =>
  component === 'kube-apiserver' && mirror !== undefined && !isOld;

function describePodCrash(
  { component, crashes, mirror }: StaticPodStatus,
  apiServer: CheckFailure,
  why: string | undefined,
): FailedCheck {
  const end = why === undefined && apiServer === undefined ? mirror?.lastTermination : undefined;
  const exit = end ? `, exit status ${end.exitCode}` : '';
  const text = `crashes (${count(crashes, 'restart')}${exit})`;
  return { component, code: 'crashing', message: why === undefined ? text : `${text}: ${why}` };
}

/** Whether the component responded to its own health check successfully. */
function isComponentHealthy(input: ReadinessInput, component: string): boolean {
  const healthFailures = new Map([
    ['etcd', input.etcd],
    ['kube-apiserver', input.apiServer],
    ['kube-controller-manager', input.controllerManager],
    ['kube-scheduler', input.scheduler],
  ]);
  return input.apiServer === undefined && healthFailures.has(component) && healthFailures.get(component) === undefined;
}

/**
 * @param answers the component's own health check passes. A started pod then counts as ready, because the API may show its readiness
 *   a minute late (the kubelet logs `Container readiness changed before pod has synced`)
 */
function explainUnreadyMirrorPod(
  { state, isOld, mirror }: StaticPodStatus,
  { answers }: { answers: boolean },
): CheckFailure {
  if (state === 'unknown') return { code: 'unchecked', message: 'no apiserver can be asked for its mirror pod' };
  if (!mirror) return { code: 'starting', message: 'has no mirror pod until the next sync of the kubelet' };
  if (isOld) return { code: 'old-pod', message: 'the pod is still the old one' };
  if (state === 'running' || (answers && mirror.startedAt !== undefined)) return undefined;

  const { waitingReason, waitingMessage } = mirror;
  if (waitingReason === undefined) return { code: 'starting', message: 'the pod is not ready yet' };
  return { code: 'starting', message: waitingMessage ? `${waitingReason}: ${waitingMessage}` : waitingReason };
}
