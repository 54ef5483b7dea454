/** The checks that are not steps of the smoke test: problems of our own components, and pods that a restart has stopped. */

import { type DiagnosedProblem, diagnose } from '../../health/causes/diagnose.ts';
import { checkClusterWork, checkKubeletWork, checkStandbys } from '../../health/checks/work/work.ts';
import type { StopKind } from '../../health/pods/stopped.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import { newClusterState, readyApi } from '../../session/connections.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { ignoreBootstrapError, placedMessage } from '../../util/errors.ts';
import { toFact, valueIfKnown } from '../../util/fact.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { findClusterProblems } from '../status/observe-health.ts';
import { awaitVerdicts, type VerdictOptions } from './await-verdict.ts';
import { FAILED_READS_CHECK_KEY, isCheckKeyForAnyNode } from './check-key.ts';
import { findStoppedPods, readRunningPods } from './running-pods.ts';
import type { NodeChange, TestProgress, TestSession } from './session.ts';
import { findMachine, openNodeApiClient } from './smoke-test.ts';
import { delayedOutcome } from './steps/steps.ts';
import { type CheckOutcome, convertProblemToCheck, findNewFailures } from './verdict.ts';

const buildFailedRead = (text: string): CheckOutcome => ({
  key: FAILED_READS_CHECK_KEY,
  node: undefined,
  isUnread: true,
  ...delayedOutcome(text),
});

const findFailedComponents = (
  { baseline, progress }: TestSession,
  problems: readonly DiagnosedProblem[],
): readonly CheckOutcome[] =>
  findNewFailures(problems, new Set(baseline.record.broken), progress.changed).map(convertProblemToCheck);

/**
 * Repeats `read` until its checks have a verdict, each time with a new view of the cluster. A read that fails becomes a
 * check of its own, so that it is repeated, and does not pass for a healthy result.
 */
function awaitComponentChecks(
  test: TestSession,
  verdictOptions: VerdictOptions,
  read: (state: ClusterState) => Promise<readonly CheckOutcome[]>,
) {
  return awaitVerdicts(verdictOptions, async () => {
    const state = newClusterState(test.inputs.connections);
    const checks = await read(state);
    return [...checks, ...state.listUnknown({ needsApi: true }).map(buildFailedRead)];
  });
}

/** Reads only this node and the leaders, so that a node takes no longer in a large cluster. */
async function readNodeProblems(test: TestSession, { machine, restarted }: NodeChange, state: ClusterState) {
  const { config, connections } = test.inputs;
  const api = await openNodeApiClient(state, machine.name).catch(ignoreBootstrapError);
  // without an API server, the steps of the smoke test report the failure
  if (!api) return [];

  const input = { ...connections, state, cluster: config.cluster, api };
  const found = await Promise.all([
    checkKubeletWork(input, machine),
    machine.node.role === 'worker' ? [] : checkClusterWork(input),
    test.baseline.record.nodes.includes(machine.name) ? checkStandbys(input, machine.name, restarted) : [],
  ]);
  return diagnose(found.flat());
}

/**
 * Records the pods that run on a node, to find those that its restart stops. Call this just before the restart.
 * @throws only if interrupted
 */
export async function recordRunningPods(
  { inputs: { run, connections }, progress: { runningPods } }: TestSession,
  node: string,
  kinds: readonly StopKind[],
): Promise<void> {
  runningPods.delete(node);
  const attempt = async () => {
    const pods = await toFact(readyApi(connections, 0).then((api) => readRunningPods(api, node, kinds, run.signal)));
    if (pods.isKnown) runningPods.set(node, pods.value);
    return checkResult(pods.isKnown ? [] : [pods.error.message]);
  };

  // only one retry: the result of the quorum gates must still be current at the restart
  const [error] = await waitFor(attempt, { seconds: 1, signal: run.signal });
  if (error) run.warn(`not checked: whether the pods on ${node} keep running: ${error}`);
}

/** The pods that restarts have stopped on these nodes. Reads that fail are recorded in `state`. */
async function readStoppedPods(
  { inputs: { run }, progress: { runningPods } }: TestSession,
  nodes: readonly string[],
  state: ClusterState,
): Promise<readonly CheckOutcome[]> {
  const found = await mapConcurrent(nodes, async (node) => {
    const before = runningPods.get(node);
    if (!before?.pods.length) return undefined;
    const api = valueIfKnown(await state.readyApi(0));
    return api && findStoppedPods(api, node, before, run.signal).catch(ignoreBootstrapError);
  });
  return found.flatMap((checks) => checks ?? []);
}

/** After the test of a node, a recreated pod is no longer blamed on its restart. An eviction still is, because it can come late. */
export function endPodComparison({ runningPods }: TestProgress, node: string): void {
  const before = runningPods.get(node);
  if (before) runningPods.set(node, { ...before, kinds: before.kinds.filter((kind) => kind !== 'recreated') });
}

export const checkRunningPods = (test: TestSession, options: VerdictOptions, node: string) =>
  awaitComponentChecks(test, options, (state) => readStoppedPods(test, [node], state));

/** The components and the pods of a node that has just changed. */
export function checkNodeComponents(test: TestSession, options: VerdictOptions, change: NodeChange) {
  return awaitComponentChecks(test, options, async (state) => {
    const [problems, stopped] = await Promise.all([
      readNodeProblems(test, change, state),
      readStoppedPods(test, [change.machine.name], state),
    ]);
    return [...findFailedComponents(test, problems), ...stopped];
  });
}

/** The kubelets and the pods of nodes that have passed their test. */
export function checkKubelets(test: TestSession, options: VerdictOptions, nodes: readonly string[]) {
  const { connections, run } = test.inputs;
  const { signal } = run;
  return awaitComponentChecks(test, options, async (state: ClusterState) => {
    const api = valueIfKnown(await state.readyApi(0));
    const machines = nodes.flatMap((name) => findMachine(connections, name) ?? []);
    // their machines may have failed since
    const found = await Promise.all(
      machines.map((each) => api && checkKubeletWork({ api, state, signal }, each).catch(ignoreBootstrapError)),
    );
    const problems = diagnose(found.flatMap((findings) => findings ?? []));
    return [...findFailedComponents(test, problems), ...(await readStoppedPods(test, nodes, state))];
  });
}

/**
 * The components of the entire cluster, and the pods of all restarted nodes.
 * @param awaitedKeys the problems that must disappear, even if they existed before the change
 */
export function checkAllComponents(test: TestSession, options: VerdictOptions, awaitedKeys: readonly string[]) {
  return awaitComponentChecks(test, options, async (state: ClusterState) => {
    const problems = await findClusterProblems(test.inputs, 'quick', state);
    // An awaited problem on an unreachable node is not known to be gone, so it counts as a failed read.
    const unreachable = problems.filter(
      ({ cause, node = '' }) =>
        cause === 'unreachable' &&
        awaitedKeys.includes(FAILED_READS_CHECK_KEY) &&
        awaitedKeys.some((key) => isCheckKeyForAnyNode(key, [node])),
    );
    const failedReads = unreachable.map((each) => buildFailedRead(placedMessage(each)));

    const awaitedProblems = problems
      .filter(({ key, node }) => awaitedKeys.includes(key) && !unreachable.some((each) => each.node === node))
      .map((each) => ({ ...convertProblemToCheck(each), seconds: undefined }));
    const stopped = await readStoppedPods(test, [...test.progress.runningPods.keys()], state);
    return [
      ...findFailedComponents(test, problems).filter(({ key }) => !awaitedKeys.includes(key)),
      ...awaitedProblems,
      ...failedReads,
      ...stopped,
    ];
  });
}
