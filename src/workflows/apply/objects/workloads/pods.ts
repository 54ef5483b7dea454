import type { ApiClient } from '../../../../clients/api-client.ts';
import { ignoreProbeError, ProbeError } from '../../../../clients/probe-error.ts';
import { errorOf, MAX_PODS, type OwnWorkload } from '../../../../health/checks/network/pods.ts';
import {
  listBlockingNodes,
  listReadyNodes,
  listWaitingPods,
  type Rollout,
  readRollout,
  targetOf,
} from '../../../../health/checks/work/rollout.ts';
import { mirrorPodOf } from '../../../../health/pods/mirror-pod.ts';
import { isObserved, rolloutOf } from '../../../../health/pods/workload-rollout.ts';
import { judgeKubelet } from '../../../../health/readiness/kubelet.ts';
import { listKubeletLeases } from '../../../../health/state/node-objects.ts';
import { nameOf } from '../../../../kubernetes/api/manifest.ts';
import { isReady, isServing, isTerminating, type Node, PATHS, type Pod } from '../../../../kubernetes/api/objects.ts';
import { MIN_READY_MS } from '../../../../rollout/step.ts';
import type { Run } from '../../../../session/run.ts';
import { listed } from '../../../../util/text.ts';
import { scaled } from '../../../../util/timeouts.ts';
import { awaitVerdicts, type CheckWithVerdict, FAILURE_GRACE_SECONDS } from '../../../smoke-test/await-verdict.ts';
import { testWorkloadAdmission } from '../../../smoke-test/steps/admission.ts';
import {
  blockedOutcome,
  delayedOutcome,
  failedOutcome,
  PASSED,
  type TestOutcome,
} from '../../../smoke-test/steps/steps.ts';
import type { CheckOutcome } from '../../../smoke-test/verdict.ts';

/**
 * Replaces and watches the pods of a built-in workload for `tasks.ts`: first on a canary node, then on all. Each poll
 * has an outcome: `passed`, `delayed` (keep waiting), `failed` (roll back, if it lasts) or `blocked` (the test cannot
 * run). `own` is the workload.
 */

/** The input for replacing and watching the pods of a workload whose objects have changed. */
export interface PodRolloutInput {
  readonly run: Run;
  readonly api: ApiClient;
  readonly own: OwnWorkload;
  /** The node on which the new pod is tested first. */
  readonly canary: string;
  /** The nodes on which the workload worked before. */
  readonly workingNodes: ReadonlySet<string>;
  /** Old and new pods may be unable to connect to each other. */
  readonly splitsNetwork: boolean;
  /** The timeout for a pod to start, which may include pulling its image. */
  readonly readySeconds: number;
}

/** Seconds after which a DaemonSet that progresses is left to Kubernetes. */
const DAEMON_SET_ROLLOUT_WAIT_SECONDS = scaled(90);
/** Each new pod gets at least this time to start. */
const MIN_START_TIMEOUT_SECONDS = scaled(90);

/** The taints of a machine that an autoscaler or its cloud is shutting down. */
const LEAVING_TAINT =
  /^(ToBeDeletedByClusterAutoscaler|karpenter\.sh\/disrupted|node\.cloudprovider\.kubernetes\.io\/shutdown)$/;

const isLeaving = (node: Node): boolean =>
  isTerminating(node) || node.spec?.taints?.some(({ key = '' }) => LEAVING_TAINT.test(key)) === true;

/** The nodes that worked before, and have a new pod. A node that has died earlier gets none, because its old pod never terminates. */
function listUpdatedNodes({ own, workingNodes }: PodRolloutInput, { nodes, current }: Rollout): readonly Node[] {
  const updated = new Set(own.kind === 'DaemonSet' ? current.map(targetOf) : []);
  return nodes.filter((node) => updated.has(nameOf(node)) && workingNodes.has(nameOf(node)) && !isLeaving(node));
}

/** The names of the nodes with a new pod. If the API does not show them: all nodes that worked before. */
export async function readUpdatedNodes(input: PodRolloutInput): Promise<Iterable<string>> {
  if (input.own.kind !== 'DaemonSet') return [];
  const rollout = await readRollout(input.api, input.own).catch(ignoreProbeError);
  return rollout ? listUpdatedNodes(input, rollout).map(nameOf) : input.workingNodes;
}

/** A failure for nodes that their new pod has cut off. They are returned in `peers`, because a rollback may not reach them. */
const describeLostNodes = (nodes: readonly string[], what: string): TestOutcome => ({
  ...failedOutcome(`since its new pod has started on ${listed(nodes, 5)}, ${what}`),
  peers: nodes,
});

/**
 * Judges the rollout until it passes or times out. The timeout starts again whenever another pod is replaced.
 * @returns the failed or delayed check that ends the wait; undefined if the rollout has passed
 */
async function pollRolloutUntilVerdict(
  input: PodRolloutInput,
  judge: (rollout: Rollout) => Promise<TestOutcome>,
): Promise<CheckWithVerdict | undefined> {
  const { run, api, own, readySeconds } = input;
  let updatedPods = 0;

  const readOutcome = async (): Promise<TestOutcome> => {
    const rollout = await readRollout(api, own);
    if (!rollout) return blockedOutcome('another client has deleted it');
    updatedPods = Math.max(updatedPods, rollout.live.status?.updatedNumberScheduled ?? 0);
    if (!isObserved(rollout.live))
      return { ...delayedOutcome('its controller has not acted'), seconds: FAILURE_GRACE_SECONDS };

    const lost = listUpdatedNodes(input, rollout).filter((node) => !isReady(node));
    return lost.length ? describeLostNodes(lost.map(nameOf), 'the Node is not ready') : judge(rollout);
  };

  const readChecks = async (): Promise<readonly CheckOutcome[]> => {
    const outcome = await readOutcome().catch((error: unknown) => {
      if (error instanceof ProbeError) return delayedOutcome(error.message);
      throw error;
    });

    // `seconds` is how long an outcome may last. `awaitVerdicts` measures that per key, so a new key restarts the timeout
    const { state, text } = outcome;
    const seconds = state === 'failed' ? FAILURE_GRACE_SECONDS : Math.max(MIN_START_TIMEOUT_SECONDS, readySeconds);
    const key = `${own.name}/${updatedPods}`;
    return [{ seconds, ...outcome, node: undefined, key, text: `${own.workload}: ${text}` }];
  };

  const facts = { workedBefore: true, isOnChangedNode: true, isPostponed: false, mustPass: true };
  const [check] = await awaitVerdicts(
    { run, limitFor: () => FAILURE_GRACE_SECONDS, describe: () => facts },
    readChecks,
  );
  return check?.state === 'passed' ? undefined : check;
}

/**
 * Matches a pod that is not scheduled because nodes are cordoned or full, which is not the fault of the new template. This can
 * only happen to the pods of a Deployment.
 */
const UNSCHEDULABLE_PATTERN = /^not scheduled: .*(were unschedulable|Too many pods|Insufficient)/;

async function testNewPod({ api, own, run: { signal } }: PodRolloutInput, pod: Pod): Promise<TestOutcome> {
  const error = await errorOf({ api, signal, settleMs: MIN_READY_MS }, pod);
  if (!error) return PASSED;

  const text = targetOf(pod) ? `its pod on ${targetOf(pod)}: ${error.why}` : error.why;
  const waitsForNode = own.kind === 'Deployment' && UNSCHEDULABLE_PATTERN.test(error.why);
  return error.isStarting || waitsForNode ? delayedOutcome(text) : failedOutcome(text);
}

/**
 * Like `testNewPod`, but a pod that has restarted more than once fails at once, without a grace period. One crash may be an
 * accident. Later pods keep the grace period, because a reboot of their node also restarts them.
 */
async function testCanaryPod(input: PodRolloutInput, pod: Pod): Promise<TestOutcome> {
  const outcome = await testNewPod(input, pod);
  return outcome.state === 'failed' && mirrorPodOf(pod).restarts > 1 ? { ...outcome, seconds: 0 } : outcome;
}

/** Whether a new pod would be admitted. A blocking policy or quota is only a delay, because its owner may lift it in time. */
async function testAdmission({ api, own, run: { signal } }: PodRolloutInput): Promise<TestOutcome> {
  const outcome = await testWorkloadAdmission({ api, otherApis: [], signal }, own);
  return outcome.state === 'blocked' ? delayedOutcome(outcome.text) : outcome;
}

/** Deletes an old pod, but only if its successor would be admitted. */
async function replacePod(input: PodRolloutInput, pod: Pod): Promise<TestOutcome> {
  const admission = await testAdmission(input);
  if (admission.state !== 'passed') return admission;

  if (!isTerminating(pod)) await input.api.delete(PATHS.pods.named(input.own.namespace, nameOf(pod)));
  return delayedOutcome(`its old pod on ${targetOf(pod)} is terminating`);
}

async function replaceOrTestDaemonSetPod(input: PodRolloutInput, rollout: Rollout): Promise<TestOutcome> {
  const { canary } = input;
  if (!listReadyNodes(rollout).has(canary)) return blockedOutcome(`${canary} is no longer ready`);

  const old = rollout.outdated.find((pod) => targetOf(pod) === canary);
  if (old) return replacePod(input, old);

  const pods = rollout.current.filter((pod) => !isTerminating(pod) && targetOf(pod) === canary);
  if (!pods.length) return explainMissingPod(input, `it has no new pod on ${canary}`);

  const outcomes = await Promise.all(pods.map((pod) => testCanaryPod(input, pod)));
  const [first] = outcomes;
  // the old pod is deleted, so a new pod that does not start in time must count as a failure, which causes a rollback
  if (first?.state === 'delayed')
    return { ...failedOutcome(first.text), seconds: Math.max(MIN_START_TIMEOUT_SECONDS, input.readySeconds) };
  return decisiveOutcome(outcomes);
}

async function testDeploymentPods(input: PodRolloutInput, rollout: Rollout): Promise<TestOutcome> {
  const pods = rollout.current.filter((pod) => !isTerminating(pod));
  if (!pods.length) return explainMissingPod(input, 'it has no new pod');

  const ready = listReadyNodes(rollout);
  const testable = pods.filter((pod) => !targetOf(pod) || ready.has(targetOf(pod)));
  return decisiveOutcome(await Promise.all(testable.map((pod) => testCanaryPod(input, pod))));
}

/** Fails with `text`, unless admission control is the reason. */
async function explainMissingPod(input: PodRolloutInput, text: string): Promise<TestOutcome> {
  const admission = await testAdmission(input);
  return admission.state === 'passed' ? failedOutcome(text) : admission;
}

/** One pod that passes is enough. Otherwise, a failure counts more than a delay. */
function decisiveOutcome(outcomes: readonly TestOutcome[]): TestOutcome {
  const [first] = outcomes;
  if (!first) return delayedOutcome('the nodes of its new pods are not ready');

  const findState = (state: TestOutcome['state']) => outcomes.find((each) => each.state === state);
  return findState('passed') ?? findState('failed') ?? first;
}

/**
 * Waits for the first new pod. For a DaemonSet, it first deletes the old pod on the canary node.
 * @returns undefined once a new pod works
 */
export function awaitCanaryPod(input: PodRolloutInput) {
  const judge = input.own.kind === 'DaemonSet' ? replaceOrTestDaemonSetPod : testDeploymentPods;
  return pollRolloutUntilVerdict(input, (rollout) => judge(input, rollout));
}

/**
 * Waits until each of `nodes` that has a new pod sends another heartbeat. Readiness is not enough: a pod that cuts its node off
 * stays ready in the API, and so does the Node for almost a minute.
 * @returns undefined once all have reported
 */
export async function awaitHeartbeats(input: PodRolloutInput, nodes: readonly string[]) {
  if (input.own.kind !== 'DaemonSet' || !nodes.length) return undefined;

  let firstRenewals: ReadonlyMap<string, string | undefined> | undefined;
  return pollRolloutUntilVerdict(input, async (rollout) => {
    const updated = new Set(listUpdatedNodes(input, rollout).map(nameOf));
    const leases = (await listKubeletLeases(input.api)).filter(
      (each) => updated.has(nameOf(each)) && nodes.includes(nameOf(each)),
    );
    firstRenewals ??= new Map(leases.map((each) => [nameOf(each), each.spec?.renewTime]));

    const silent = leases.filter((lease) => {
      const earlierRenewal = firstRenewals?.get(nameOf(lease)) ?? '';
      return judgeKubelet({ lease: { isKnown: true, value: lease }, earlierRenewal }).kind === 'awaited';
    });
    if (!silent.length) return PASSED;

    const seconds = Math.max(FAILURE_GRACE_SECONDS, ...silent.map(({ spec }) => spec?.leaseDurationSeconds ?? 0));
    return { ...describeLostNodes(silent.map(nameOf), 'the kubelet sends no heartbeats'), seconds };
  });
}

/** Does not wait for replicas that cannot be scheduled; `bootstrap status` reports those. */
async function checkDeploymentRollout(rollout: Rollout): Promise<TestOutcome> {
  const starting = rollout.current.filter((pod) => listReadyNodes(rollout).has(targetOf(pod)) && !isServing(pod));
  if (listWaitingPods(rollout).length) return delayedOutcome('it still has old pods');
  return rollout.current.some(isServing) && !starting.length ? PASSED : delayedOutcome('its new pods are not ready');
}

/**
 * Checks the rollout of a DaemonSet. Its controller waits for every node whose pod is unavailable, even a dead one. If such a node
 * blocks the rollout, each call replaces one of the remaining pods itself.
 */
async function advanceDaemonSetRollout(
  input: PodRolloutInput,
  rollout: Rollout,
  mayLeaveToKubernetes: () => boolean,
): Promise<TestOutcome> {
  const { run, own, workingNodes } = input;
  const { live, outdated } = rollout;
  // once no old pod is left, the strategy `OnDelete` blocks nothing
  const state = rolloutOf(own.kind, outdated.length ? live : { ...live, spec: { ...live.spec, updateStrategy: {} } });
  if (state.kind === 'good') return PASSED;

  const runningNodes = new Set([...listReadyNodes(rollout)].filter((node) => workingNodes.has(node)));
  const unready = rollout.current
    .filter((pod) => runningNodes.has(targetOf(pod)) && !isServing(pod))
    .slice(0, MAX_PODS);
  const outcomes = await Promise.all(unready.map((pod) => testNewPod(input, pod)));
  const failure = outcomes.find((each) => each.state === 'failed');
  if (failure) return failure;

  const blocking = listBlockingNodes(rollout, runningNodes);
  if (!blocking.length && mayLeaveToKubernetes()) {
    run.note(`${own.workload} ${state.pending[0]}. Its first new pods have passed, so Kubernetes replaces the others`);
    return PASSED;
  }

  const served = new Set([...rollout.current, ...rollout.outdated].filter(isServing).map(targetOf));
  const unserved = [...runningNodes].filter((node) => !served.has(node));
  if (unserved.length) return delayedOutcome(`it waits for its pod on ${listed(unserved)}`);
  if (!blocking.length) return delayedOutcome(`it ${state.pending[0]}`);

  const [next] = listWaitingPods(rollout);
  if (next) return replacePod(input, next);
  run.warn(`${own.workload} was updated on all running nodes, but not on ${listed(blocking, 5)}`);
  return PASSED;
}

/** @returns undefined once all running nodes have the new pods, or will get them without help */
export function awaitAllPods(input: PodRolloutInput) {
  if (input.own.kind === 'Deployment') return pollRolloutUntilVerdict(input, checkDeploymentRollout);

  const began = performance.now();
  let previouslyUpdated = 0;
  return pollRolloutUntilVerdict(input, (rollout) => {
    const updated = rollout.live.status?.updatedNumberScheduled ?? 0;
    const hasProgressed = updated > previouslyUpdated;
    previouslyUpdated = updated;

    // a change that splits the network is awaited to its end, because the final smoke test needs all nodes to be connected
    const mayLeaveToKubernetes = () =>
      hasProgressed && !input.splitsNetwork && performance.now() - began > DAEMON_SET_ROLLOUT_WAIT_SECONDS * 1000;
    return advanceDaemonSetRollout(input, rollout, mayLeaveToKubernetes);
  });
}
