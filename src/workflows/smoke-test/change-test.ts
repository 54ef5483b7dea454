import { diagnose, type Problem, withSubject } from '../../health/causes/diagnose.ts';
import type { TestRecord } from '../../health/checks/smoke-test-record.ts';
import { checkClusterWork, checkKubeletWork, checkStandbys } from '../../health/checks/work/work.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { fatalMessage } from '../../health/pods/problems.ts';
import type { StopKind } from '../../health/pods/stopped.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import { newClusterState, readyApi } from '../../operation/connections.ts';
import type { Run } from '../../operation/run.ts';
import { mapConcurrent, pause } from '../../util/concurrency.ts';
import { BootstrapError, unlessRejected } from '../../util/errors.ts';
import { toFact, valueIfKnown } from '../../util/fact.ts';
import { groupByKey, listed } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { findClusterProblems } from '../status/observe-health.ts';
import {
  awaitVerdicts,
  type CheckWithVerdict,
  describeChecks,
  isFailure,
  type VerdictOptions,
} from './await-verdict.ts';
import { findSubstitute } from './canaries.ts';
import { isCheckKeyForAnyNode } from './earlier-runs.ts';
import { findStoppedPods, type PodsBeforeRestart, readRunningPods } from './running-pods.ts';
import {
  findMachine,
  openNodeApiClient,
  parseNodeFromStepKey,
  runApiServerChecks,
  runChecksWithoutPod,
  runSmokeTest,
  type SmokeTestContext,
  testEndpoint,
} from './smoke-test.ts';
import { delayedOutcome, STEP_TITLES, type Step } from './steps/steps.ts';
import {
  type CheckOutcome,
  convertProblemToCheck,
  findFailedPeers,
  findNewFailures,
  isInChangeScope,
} from './verdict.ts';

/**
 * The state of the tests of one change. Canaries are the nodes that run a test pod; other nodes only get checks that need no pod.
 * The test functions in this file return the checks that have failed, and change no node.
 */
export interface TestSession extends SmokeTestContext {
  readonly run: Run;
  /** How long a check must keep failing before that counts. */
  readonly seconds: number;
  /** What worked before the change. Its `nodes` are the canaries. It grows if a node replaces a canary. */
  baseline: TestRecord;
  /** By node: why the test pod did not start before the change. */
  readonly startErrors: ReadonlyMap<string, string>;
  /** Judges a test before the change. */
  readonly baselineJudge: VerdictOptions;
  /** The nodes that may become a canary, in groups that get the same change. */
  readonly candidates: readonly (readonly string[])[];
  /** The nodes that get at least the checks that need no pod. */
  readonly changing: readonly string[];
  /** What earlier runs have recorded about nodes that are not connected. */
  readonly elsewhere: TestRecord;
  /** The steps that are only judged at the end. */
  readonly postponed: readonly Step[];
  /** What this run has changed so far. Only failures within it are blamed on the change. */
  readonly changed: {
    readonly nodes: Set<string>;
    /** The nodes with new eviction thresholds. */
    readonly thresholds: Set<string>;
    hasControlPlane: boolean;
    hasApiServer: boolean;
    /** kube-proxy, flannel or CoreDNS. */
    hasNetwork: boolean;
  };
  /** The nodes that have just passed, each with the `performance.now()` until which it is checked again before further nodes. */
  readonly settling: Map<string, number>;
  /** The pods that ran before each node's restart, by node name. */
  readonly runningPods: Map<string, PodsBeforeRestart>;
  /** The keys of the steps that were reported as not tested. */
  readonly reported: Set<string>;
}

/** At the `end`, nothing more will change, so recorded failures must pass too, and the API must respond. */
type RolloutStage = 'midway' | 'end';

type Failures = readonly CheckWithVerdict[];

/**
 * After an API server has restarted, its clients back off for up to a minute before they watch again, and once more before they list
 * (client-go, reflector.go). A scheduler of 1.34.3 has made no decision for 85 s.
 */
const WATCH_RECONNECT_SECONDS = scaled(150);

const WATCH_DEPENDENT_STEPS: readonly (Step | undefined)[] = ['creation', 'scheduling', 'start', 'dns', 'service'];

function hasWorkedBefore({ passed, broken }: TestRecord, { key, step, component }: CheckOutcome): boolean {
  // A check without a step is a problem of a component. The key of a step is `NODE STEP`.
  if (!step) return !broken.includes(key);
  // One leader serves all nodes, so a step that has passed on any node counts.
  const isOfLeader = component === 'kube-scheduler' || component === 'kube-controller-manager';
  return isOfLeader ? passed.some((each) => each.endsWith(` ${step}`)) : passed.includes(key);
}

function buildVerdictOptions(test: TestSession, stage: RolloutStage): VerdictOptions {
  const { run, seconds, baseline, postponed, changed } = test;

  const describe: VerdictOptions['describe'] = (check) => {
    const { key, step, node, component, isUnread = false } = check;
    const workedBefore = hasWorkedBefore(baseline, check);
    const isRecorded = baseline.failures.some((each) => each.key === key);
    // a failed read can hide a new failure, or a recorded one
    const mayHideFailure = isUnread && (workedBefore || baseline.failures.length > 0);
    // an API server calls webhooks through the pod network
    const hasApiServerChanged = changed.hasApiServer || changed.hasNetwork;
    return {
      workedBefore,
      isOnChangedNode: component === 'kube-apiserver' ? hasApiServerChanged : isInChangeScope(changed, node),
      isPostponed: stage === 'midway' && step !== undefined && postponed.includes(step),
      mustPass: stage === 'end' && (isRecorded || mayHideFailure),
    };
  };

  const limitFor: VerdictOptions['limitFor'] = ({ step, waitsFor = step, isCrashing }) => {
    const mayAwaitWatch = changed.hasApiServer && !isCrashing && WATCH_DEPENDENT_STEPS.includes(waitsFor);
    return mayAwaitWatch ? WATCH_RECONNECT_SECONDS : seconds;
  };

  const readFailedPeers = async () => {
    // After a change of kube-proxy, flannel or CoreDNS, no node's failure is excused: the change may have reached any of them.
    const problems = changed.hasNetwork ? [] : await findClusterProblems(test, 'thorough').catch(unlessRejected);
    return findFailedPeers(problems ?? [], changed);
  };
  return { run, limitFor, describe, readFailedPeers };
}

export const FAILED_READS_CHECK_KEY = 'unknown';

const buildFailedRead = (text: string): CheckOutcome => ({
  key: FAILED_READS_CHECK_KEY,
  node: undefined,
  isUnread: true,
  ...delayedOutcome(text),
});

/** Prints each step that cannot be tested, once. */
export function reportUntested({ run, reported }: TestSession, checks: readonly CheckWithVerdict[]): void {
  const untested = checks.filter(({ verdict, key }) => verdict === 'not-tested' && !reported.has(key));
  for (const { key } of untested) reported.add(key);

  for (const [text, same] of groupByKey(untested.map((check) => [check.text, check]))) {
    const titles = [...new Set(same.flatMap(({ step }) => (step ? STEP_TITLES[step] : [])))];
    const nodes = [...new Set(same.flatMap(({ key }) => parseNodeFromStepKey(key) ?? []))];
    const where = nodes.length ? ` on ${listed(nodes)}` : '';
    if (titles.length) run.note(`not tested${where}: ${listed(titles)}: ${text}`);
    if (same.some(({ key }) => key === FAILED_READS_CHECK_KEY)) run.note(`not tested: ${text}`);
  }
}

function reportPassed({ run }: TestSession, checks: readonly CheckWithVerdict[]): void {
  const byNode = groupByKey(checks.map((check) => [parseNodeFromStepKey(check.key), check]));
  for (const [node, ofNode] of byNode) {
    const hadTestPod = ofNode.some(({ step }) => step === 'start');
    if (node && hadTestPod && ofNode.every(({ state }) => state === 'passed'))
      run.note('has passed the smoke test', node);
  }
}

/** Runs tests one at a time, until one calls for a rollback. */
async function runTestsUntilRegression(
  test: TestSession,
  parts: readonly (() => Promise<readonly CheckWithVerdict[]>)[],
) {
  const failures: CheckWithVerdict[] = [];
  for (const part of parts) {
    const checks = await part();
    failures.push(...checks.filter(isFailure));
    if (failures.some(({ verdict }) => verdict === 'roll-back')) break;
    reportUntested(test, checks);
    reportPassed(test, checks);
  }
  return failures;
}

const findFailedComponents = (
  { baseline, changed }: TestSession,
  problems: readonly Problem[],
): readonly CheckOutcome[] => findNewFailures(problems, new Set(baseline.broken), changed).map(convertProblemToCheck);

/** Takes a new state for each poll. A read that fails is repeated, so that it does not pass for a healthy result. */
function awaitComponentChecks(
  test: TestSession,
  verdictOptions: VerdictOptions,
  read: (state: ClusterState) => Promise<readonly CheckOutcome[]>,
) {
  return awaitVerdicts(verdictOptions, async () => {
    const state = newClusterState(test.connections);
    const checks = await read(state);
    return [...checks, ...state.listUnknown({ needsApi: true }).map(buildFailedRead)];
  });
}

/** Runs the smoke test on a canary. If that has become full or unreachable, the next candidate of its group takes its place. */
async function testCanary(
  test: TestSession,
  verdictOptions: VerdictOptions,
  node: string,
): Promise<readonly CheckWithVerdict[]> {
  const checks = await runSmokeTest(test, verdictOptions, node);
  // A check without `node` was blocked by a policy or quota, which would deny the pod on a substitute too.
  const hasNoPod = checks.some((each) => each.step === 'start' && each.state === 'blocked' && each.node);
  const canNoLongerRunPod = hasNoPod && test.baseline.passed.includes(`${node} start`);
  if (!canNoLongerRunPod) return checks;

  const substitute = findSubstitute(test.candidates, test.baseline.nodes, node);
  if (!substitute) return checks;

  test.baseline = { ...test.baseline, nodes: [...test.baseline.nodes, substitute] };
  test.run.note(`takes the place of ${node} in the smoke test`, substitute);
  if (isInChangeScope(test.changed, substitute))
    return [...checks, ...(await testChangedSubstitute(test, verdictOptions, substitute))];

  // The substitute is not changed yet, so its test becomes its baseline.
  const before = await runSmokeTest(test, test.baselineJudge, substitute);
  const passed = before.filter(({ state }) => state === 'passed').map(({ key }) => key);
  test.baseline = { ...test.baseline, passed: [...test.baseline.passed, ...passed] };
  return checks;
}

/** Tests a substitute that already has the change, and so has no baseline. Only checks known to have worked before can fail. */
function testChangedSubstitute(test: TestSession, verdictOptions: VerdictOptions, node: string) {
  const describe: VerdictOptions['describe'] = (check) => {
    const facts = verdictOptions.describe(check);
    return facts.workedBefore ? facts : test.baselineJudge.describe(check);
  };
  return runSmokeTest(test, { ...verdictOptions, describe }, node);
}

/** What has changed on a node. */
export interface NodeChange {
  readonly machine: ManagedNode;
  /** The processes with new settings. */
  readonly restarted: readonly string[];
  readonly hasNewThresholds: boolean;
}

/** Reads only this node and the leaders, so that a node takes no longer in a large cluster. */
async function readNodeProblems(test: TestSession, { machine, restarted }: NodeChange, state: ClusterState) {
  const { loaded, connections, baseline } = test;
  const api = await openNodeApiClient(state, machine.name).catch(unlessRejected);
  // without an API server, the steps of the smoke test report the failure
  if (!api) return [];

  const input = { ...connections, state, cluster: loaded.cluster, api };
  const found = await Promise.all([
    checkKubeletWork(input, machine),
    machine.node.role === 'worker' ? [] : checkClusterWork(input),
    baseline.nodes.includes(machine.name) ? checkStandbys(input, machine.name, restarted) : [],
  ]);
  return diagnose(found.flat());
}

/**
 * Records the pods that run on a node, to find those that its restart stops. Call this just before the restart.
 * @throws only if interrupted
 */
export async function recordRunningPods(
  { run, connections, runningPods }: TestSession,
  node: string,
  kinds: readonly StopKind[],
): Promise<void> {
  runningPods.delete(node);
  const look = async () => {
    const pods = await toFact(readyApi(connections, 0).then((api) => readRunningPods(api, node, kinds, run.signal)));
    if (pods.isKnown) runningPods.set(node, pods.value);
    return checkResult(pods.isKnown ? [] : [pods.error.message]);
  };

  // only one retry: the result of the quorum gates must still be current at the restart
  const [error] = await waitFor(look, { seconds: 1, signal: run.signal });
  if (error) run.warn(`not checked: whether the pods on ${node} keep running: ${error}`);
}

/** The pods that restarts have stopped on these nodes. Reads that fail are recorded in `state`. */
async function readStoppedPods(
  { run, runningPods }: TestSession,
  nodes: readonly string[],
  state: ClusterState,
): Promise<readonly CheckOutcome[]> {
  const found = await mapConcurrent(nodes, async (node) => {
    const before = runningPods.get(node);
    if (!before?.pods.length) return undefined;
    const api = valueIfKnown(await state.readyApi(0));
    return api && findStoppedPods(api, node, before, run.signal).catch(unlessRejected);
  });
  return found.flatMap((checks) => checks ?? []);
}

/** After the test of a node, a recreated pod is no longer blamed on its restart. An eviction still is, because it can come late. */
function endPodComparison({ runningPods }: TestSession, node: string): void {
  const before = runningPods.get(node);
  if (before) runningPods.set(node, { ...before, kinds: before.kinds.filter((kind) => kind !== 'recreated') });
}

/** Before the next node changes: whether the canaries and the latest nodes still work. */
export async function testEarlierNodes(test: TestSession, next: string): Promise<Failures> {
  const { connections, baseline, changed } = test;
  const { signal } = test.run;
  const nodes = [...new Set([...baseline.nodes, ...test.settling.keys()])].filter(
    (name) => name !== next && isInChangeScope(changed, name),
  );
  for (const [node, settledAt] of test.settling) if (settledAt <= performance.now()) test.settling.delete(node);
  if (!nodes.length) return [];

  const read = async (state: ClusterState) => {
    const api = valueIfKnown(await state.readyApi(0));
    const machines = nodes.flatMap((name) => findMachine(connections, name) ?? []);
    // their machines may have failed since
    const found = await Promise.all(
      machines.map((each) => api && checkKubeletWork({ api, state, signal }, each).catch(unlessRejected)),
    );
    const problems = diagnose(found.flatMap((findings) => findings ?? []));
    return [...findFailedComponents(test, problems), ...(await readStoppedPods(test, nodes, state))];
  };
  return runTestsUntilRegression(test, [() => awaitComponentChecks(test, buildVerdictOptions(test, 'midway'), read)]);
}

/** Milliseconds until a restarted kubelet reports pressure: it checks its thresholds, and updates its Node, every ten seconds. */
const NODE_PRESSURE_DELAY_MS = 20_000;

/**
 * Tests a node that has passed its health checks.
 * @throws BootstrapError if it is unreachable
 */
export async function testNode(
  test: TestSession,
  change: NodeChange,
  stage: RolloutStage = 'midway',
): Promise<Failures> {
  const { machine, restarted, hasNewThresholds } = change;
  const isCanary = test.baseline.nodes.includes(machine.name);
  const { run, changed } = test;
  const isControlPlane = machine.node.role !== 'worker';

  changed.nodes.add(machine.nodeName);
  if (hasNewThresholds) changed.thresholds.add(machine.nodeName);
  changed.hasControlPlane ||= isControlPlane;
  changed.hasApiServer ||= restarted.includes('kube-apiserver');

  const verdictOptions = buildVerdictOptions(test, stage);
  const began = performance.now();
  const checkComponents = () =>
    awaitComponentChecks(test, verdictOptions, async (state) => {
      const [problems, stopped] = await Promise.all([
        readNodeProblems(test, change, state),
        readStoppedPods(test, [machine.name], state),
      ]);
      return [...findFailedComponents(test, problems), ...stopped];
    });
  const checkPods = () =>
    awaitComponentChecks(test, verdictOptions, (state) => readStoppedPods(test, [machine.name], state));
  const watchPressure = async () => {
    run.waiting(`${machine.name}: watching for pressure with its new eviction thresholds`);
    await pause(Math.max(0, began + NODE_PRESSURE_DELAY_MS - performance.now()), run.signal);
    return checkComponents();
  };

  const parts = [checkComponents];
  if (isControlPlane) parts.push(() => awaitVerdicts(verdictOptions, () => testEndpoint(test)));
  if (isCanary) parts.push(() => testCanary(test, verdictOptions, machine.name));
  else if (restarted.includes('kube-apiserver')) parts.push(() => runApiServerChecks(test, verdictOptions, machine));
  if (isCanary) parts.push(hasNewThresholds ? watchPressure : checkPods);

  const failures = await runTestsUntilRegression(test, parts);
  endPodComparison(test, machine.name);
  if (!failures.length) test.settling.set(machine.name, began + (hasNewThresholds ? NODE_PRESSURE_DELAY_MS : 0));
  return failures;
}

/** These nodes use a new kube-proxy, flannel or CoreDNS from now on. */
export function markNetworkChanged({ changed, requiredPeers }: TestSession, nodes: Iterable<string>): void {
  for (const node of nodes) {
    changed.nodes.add(node.toLowerCase());
    requiredPeers.add(node.toLowerCase());
  }
  changed.hasNetwork = true;
}

/** Canaries get the smoke test, and the other nodes the checks that need no pod. */
async function testNodesInParallel(test: TestSession, verdictOptions: VerdictOptions, nodes: readonly string[]) {
  const canaries = nodes.filter((node) => test.baseline.nodes.includes(node));
  const others = nodes.filter((node) => !canaries.includes(node));
  const tests = [
    ...canaries.map((node) => testCanary(test, verdictOptions, node)),
    runChecksWithoutPod(test, verdictOptions, others),
  ];
  return (await Promise.all(tests)).flat();
}

/** Tests a node that is among the first to use a new kube-proxy, flannel or CoreDNS. */
export function testNetworkChange(test: TestSession, node: string): Promise<Failures> {
  markNetworkChanged(test, [node]);
  return runTestsUntilRegression(test, [() => testNodesInParallel(test, buildVerdictOptions(test, 'midway'), [node])]);
}

/** @param awaitedKeys the problems that must disappear, even if they existed before the change */
function runAllTests(
  test: TestSession,
  verdictOptions: VerdictOptions,
  nodes: readonly string[],
  awaitedKeys: readonly string[],
) {
  const readComponents = async (state: ClusterState) => {
    const problems = await findClusterProblems(test, 'quick', state);
    // An awaited problem on an unreachable node is not known to be gone, so it counts as a failed read.
    const unreachable = problems.filter(
      ({ cause, node = '' }) =>
        cause === 'unreachable' &&
        awaitedKeys.includes(FAILED_READS_CHECK_KEY) &&
        awaitedKeys.some((key) => isCheckKeyForAnyNode(key, [node])),
    );
    const failedReads = unreachable.map((each) => buildFailedRead(withSubject(each)));

    const awaitedProblems = problems
      .filter(({ key, node }) => awaitedKeys.includes(key) && !unreachable.some((each) => each.node === node))
      .map((each) => ({ ...convertProblemToCheck(each), seconds: undefined }));
    const stopped = await readStoppedPods(test, [...test.runningPods.keys()], state);
    return [
      ...findFailedComponents(test, problems).filter(({ key }) => !awaitedKeys.includes(key)),
      ...awaitedProblems,
      ...failedReads,
      ...stopped,
    ];
  };

  return runTestsUntilRegression(test, [
    () => awaitVerdicts(verdictOptions, () => testEndpoint(test)),
    () => testNodesInParallel(test, verdictOptions, nodes),
    async () => {
      const allSettledAt = Math.max(...test.settling.values());
      await pause(Math.max(0, allSettledAt - performance.now()), test.run.signal);
      return awaitComponentChecks(test, verdictOptions, readComponents);
    },
  ]);
}

/** Tests all that has changed. */
export function testCluster(test: TestSession, stage: RolloutStage): Promise<Failures> {
  const { nodes, failures } = test.baseline;
  const recorded = stage === 'end' ? failures.map(({ key }) => key) : [];
  const nodesToTest = [...new Set([...nodes, ...test.changing])].filter(
    (node) => isInChangeScope(test.changed, node) || recorded.some((key) => parseNodeFromStepKey(key) === node),
  );
  return runAllTests(test, buildVerdictOptions(test, stage), nodesToTest, recorded);
}

/**
 * Fails the run if the last test got no response. Call this before the test record is replaced, so that the next run finishes the test.
 * @throws BootstrapError `failed`
 */
export function failIfTestUnfinished(failures: Failures): void {
  if (!failures.some(({ isUnread }) => isUnread)) return;
  const lines = ['the change is installed, but its test could not be finished:', ...describeChecks(failures)];
  throw new BootstrapError('failed', lines.join('\n  '), {
    hint: '`bootstrap status` may show the cause. Once the API works, `bootstrap apply` repeats the test',
  });
}

/** After a rollback: waits until the checks that have failed pass. */
export async function retestAfterRollback(test: TestSession, failures: Failures): Promise<Failures> {
  // no rollback brings stopped pods back, so they are no longer compared
  for (const { node = '' } of failures) test.runningPods.delete(node);

  const keys = failures.map(({ key }) => key);
  const ofComponents = failures.filter(({ step }) => !step);
  // Failed reads must pass too: otherwise, an unreadable component would look as if its problem were gone.
  if (ofComponents.length) keys.push(FAILED_READS_CHECK_KEY);

  const describe: VerdictOptions['describe'] = ({ key }) => ({
    mustPass: keys.includes(key),
    isPostponed: !keys.includes(key),
    workedBefore: false,
    isOnChangedNode: false,
  });
  const nodes = new Set(keys.flatMap((key) => parseNodeFromStepKey(key) ?? []));
  const remaining = await runAllTests(test, { ...buildVerdictOptions(test, 'end'), describe }, [...nodes], keys);

  if (!remaining.some(({ key }) => key === FAILED_READS_CHECK_KEY)) return remaining;
  return [...remaining, ...ofComponents.map((check) => ({ ...check, ...delayedOutcome(check.text) }))];
}

/** The failures as lines, followed by what `status` and the logs of the components show about them. Never throws. */
export async function explainFailures(test: TestSession, failures: Failures): Promise<readonly string[]> {
  const { connections, baseline } = test;
  if (!failures.some(({ step }) => step)) return describeChecks(failures);

  const problems = (await findClusterProblems(test, 'thorough').catch(unlessRejected)) ?? [];
  const causes = problems.filter(
    ({ causedBy, severity, key }) => !causedBy && severity === 'error' && !baseline.broken.includes(key),
  );

  const exits = [...new Set(failures.flatMap(({ component }) => component ?? []))].map(async (component) => {
    const logs = connections.controlPlane.map(({ agent }) => agent.logs(component, 5, 'fatal').catch(() => ''));
    const error = (await Promise.all(logs)).map(fatalMessage).find(Boolean);
    return error ? [`${component} has exited: "${error}"`] : [];
  });
  return [...describeChecks(failures), ...(await Promise.all(exits)).flat(), ...causes.slice(0, 3).map(withSubject)];
}

export async function describeRegressions(test: TestSession, failures: readonly CheckWithVerdict[]): Promise<string> {
  return ['the change has broken what worked before:', ...(await explainFailures(test, failures))].join('\n  ');
}
