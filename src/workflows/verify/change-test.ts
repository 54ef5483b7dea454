import { unlessRejected } from '../../health/addons.ts';
import { diagnose, type Problem, withSubject } from '../../health/causes/diagnose.ts';
import type { ManagedNode } from '../../health/managed-node.ts';
import { fatalMessage } from '../../health/pods/problems.ts';
import type { TestRecord } from '../../health/smoke-test/record.ts';
import { delayed, STEP_TITLES, type Step } from '../../health/smoke-test/steps.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import { checkClusterWork, checkKubeletWork, checkStandbys } from '../../health/work/work.ts';
import { newClusterState } from '../../operation/connections.ts';
import type { Run } from '../../operation/run.ts';
import { pause } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { requireFact } from '../../util/fact.ts';
import { groupByKey, listed } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { observeInstalledCluster } from '../observe-health.ts';
import { awaitVerdicts, describeChecks, isFailure, type Judge, type JudgedCheck } from './await-verdict.ts';
import { findMachine, parseTestedNode, runSmokeTest, type SmokeTester, testEndpoint } from './smoke-test.ts';
import { type Check, findFailedPeers, findNewFailures, isInScope, toCheck } from './verdict.ts';

/** The tests of one change. Each function here returns the checks that have failed, and changes no node. */
export interface ChangeTest extends SmokeTester {
  readonly run: Run;
  /** How long a check must fail. */
  readonly seconds: number;
  readonly baseline: TestRecord;
  /** What earlier runs have recorded about nodes that are not connected. */
  readonly elsewhere: TestRecord;
  /** The steps that are only judged at the end. */
  readonly postponed: readonly Step[];
  /** Grows with each node that is tested. */
  readonly changed: {
    readonly nodes: Set<string>;
    readonly thresholds: Set<string>;
    hasControlPlane: boolean;
    hasApiServer: boolean;
    /** kube-proxy, flannel or CoreDNS. */
    hasNetwork: boolean;
  };
  /** The keys of the steps that were reported as not tested. */
  readonly reported: Set<string>;
}

/** At the `end`, nothing more will change, so recorded failures must pass too, and the API must respond. */
type Moment = 'midway' | 'end';

type Failures = readonly JudgedCheck[];

/**
 * After an API server has restarted, its clients back off for up to a minute before they watch again, and once more before they list
 * (client-go, reflector.go). A scheduler of 1.34.3 has made no decision for 85 s.
 */
const RECONNECT_SECONDS = scaled(150);

const STEPS_WITH_WATCHES: readonly (Step | undefined)[] = ['creation', 'scheduling', 'start', 'dns', 'service'];

function createJudge(test: ChangeTest, moment: Moment): Judge {
  const { run, seconds, baseline, postponed, changed } = test;
  const describe: Judge['describe'] = ({ key, step, node, component, isUnread = false }) => {
    const workedBefore = step ? baseline.passed.includes(key) : !baseline.broken.includes(key);
    const isRecorded = baseline.failures.some((each) => each.key === key);
    // a failed read can hide a new failure, or a recorded one
    const mayHideFailure = isUnread && (workedBefore || baseline.failures.length > 0);
    return {
      workedBefore,
      // an API server calls webhooks through the pod network
      isOnChangedNode:
        component === 'kube-apiserver' ? changed.hasApiServer || changed.hasNetwork : isInScope(changed, node),
      isPostponed: moment === 'midway' && step !== undefined && postponed.includes(step),
      mustPass: moment === 'end' && (isRecorded || mayHideFailure),
    };
  };
  const limitFor: Judge['limitFor'] = ({ step, waitsFor = step }) =>
    changed.hasApiServer && STEPS_WITH_WATCHES.includes(waitsFor) ? RECONNECT_SECONDS : seconds;
  const readFailedPeers = async () => {
    // a new kube-proxy, flannel or CoreDNS may have reached any node
    const problems = changed.hasNetwork ? [] : await observeInstalledCluster(test, 'thorough').catch(unlessRejected);
    return findFailedPeers(problems ?? [], changed);
  };
  return { run, limitFor, describe, readFailedPeers };
}

export const FAILED_READS_KEY = 'unknown';

/** Prints each step that cannot be tested, once. */
export function reportUntested({ run, reported }: ChangeTest, checks: readonly JudgedCheck[]): void {
  const untested = checks.filter(({ verdict, key }) => verdict === 'not-tested' && !reported.has(key));
  for (const { key } of untested) reported.add(key);
  for (const [text, same] of groupByKey(untested.map((check) => [check.text, check]))) {
    const titles = [...new Set(same.flatMap(({ step }) => (step ? STEP_TITLES[step] : [])))];
    const nodes = [...new Set(same.flatMap(({ key }) => parseTestedNode(key) ?? []))];
    if (titles.length) run.note(`not tested${nodes.length ? ` on ${listed(nodes)}` : ''}: ${listed(titles)}: ${text}`);
    if (same.some(({ key }) => key === FAILED_READS_KEY)) run.note(`not tested: ${text}`);
  }
}

function reportPassed({ run }: ChangeTest, checks: readonly JudgedCheck[]): void {
  for (const [node, own] of groupByKey(checks.map((check) => [parseTestedNode(check.key), check])))
    if (node && own.every(({ state }) => state === 'passed')) run.note('has passed the smoke test', node);
}

/** Runs tests one at a time, until one calls for a rollback. */
async function runUntilRollback(test: ChangeTest, parts: readonly (() => Promise<readonly JudgedCheck[]>)[]) {
  const failures: JudgedCheck[] = [];
  for (const part of parts) {
    const checks = await part();
    failures.push(...checks.filter(isFailure));
    if (failures.some(({ verdict }) => verdict === 'roll-back')) break;
    reportUntested(test, checks);
    reportPassed(test, checks);
  }
  return failures;
}

const findFailedComponents = ({ baseline, changed }: ChangeTest, problems: readonly Problem[]): readonly Check[] =>
  findNewFailures(problems, new Set(baseline.broken), changed).map(toCheck);

/** Takes a new state for each poll. A read that fails is repeated, so that it does not pass for a healthy result. */
function awaitComponents(test: ChangeTest, judge: Judge, read: (state: ClusterState) => Promise<readonly Check[]>) {
  return awaitVerdicts(judge, async () => {
    const state = newClusterState(test.connections);
    const checks = await read(state);
    const failedRead = { key: FAILED_READS_KEY, node: undefined, isUnread: true };
    return [...checks, ...state.listUnknown().map((text) => ({ ...failedRead, ...delayed(text) }))];
  });
}

/** What has changed on a node. */
export interface NodeChange {
  readonly machine: ManagedNode;
  /** The processes with new settings. */
  readonly restarted: readonly string[];
  readonly hasNewThresholds: boolean;
}

/** Reads only this node, the canaries before it and the leaders, so that a node takes no longer in a large cluster. */
async function readNodeProblems(test: ChangeTest, { machine, restarted }: NodeChange, state: ClusterState) {
  const { loaded, connections, baseline, changed } = test;
  const api = await (state.nodeClients.get(machine.name)?.api() ?? state.readyApi(0).then(requireFact)).catch(
    unlessRejected,
  );
  // the steps of the smoke test fail without it
  if (!api) return [];
  const input = { ...connections, state, cluster: loaded.cluster, api };
  const earlier = baseline.nodes.filter((name) => name !== machine.name && isInScope(changed, name));
  const found = await Promise.all([
    checkKubeletWork(input, machine),
    // their machines may have failed since
    ...earlier
      .flatMap((name) => findMachine(connections, name) ?? [])
      .map((each) => checkKubeletWork(input, each).catch(unlessRejected)),
    machine.node.role === 'worker' ? [] : checkClusterWork(input),
    baseline.nodes.includes(machine.name) ? checkStandbys(input, machine.name, restarted) : [],
  ]);
  return diagnose(found.flatMap((findings) => findings ?? []));
}

/** Milliseconds until a restarted kubelet reports pressure: it checks its thresholds, and updates its Node, every ten seconds. */
const PRESSURE_MS = 20_000;

/** Tests a node that has passed its health checks. @throws BootstrapError if it is unreachable */
export function testNode(test: ChangeTest, change: NodeChange, moment: Moment = 'midway'): Promise<Failures> {
  const { machine, restarted, hasNewThresholds } = change;
  const isCanary = test.baseline.nodes.includes(machine.name);
  const { run, changed } = test;
  const isControlPlane = machine.node.role !== 'worker';
  changed.nodes.add(machine.nodeName);
  if (hasNewThresholds) changed.thresholds.add(machine.nodeName);
  changed.hasControlPlane ||= isControlPlane;
  changed.hasApiServer ||= restarted.includes('kube-apiserver');
  const judge = createJudge(test, moment);
  const began = performance.now();
  const checkComponents = () =>
    awaitComponents(test, judge, async (state) =>
      findFailedComponents(test, await readNodeProblems(test, change, state)),
    );
  const watchPressure = async () => {
    run.waiting(`${machine.name}: watching for pressure with its new eviction thresholds`);
    await pause(Math.max(0, began + PRESSURE_MS - performance.now()), run.signal);
    return checkComponents();
  };
  return runUntilRollback(test, [
    checkComponents,
    ...(isControlPlane ? [() => awaitVerdicts(judge, () => testEndpoint(test))] : []),
    ...(isCanary ? [() => runSmokeTest(test, judge, machine.name)] : []),
    ...(isCanary && hasNewThresholds ? [watchPressure] : []),
  ]);
}

/** Tests the node that is the first to use a new kube-proxy, flannel or CoreDNS. */
export function testNetworkChange(test: ChangeTest, node: string): Promise<Failures> {
  test.changed.nodes.add(node.toLowerCase());
  test.changed.hasNetwork = true;
  return runUntilRollback(test, [() => runSmokeTest(test, createJudge(test, 'midway'), node)]);
}

/** @param awaited the keys of problems that count although they are old */
function testEverything(test: ChangeTest, judge: Judge, nodes: readonly string[], awaited: readonly string[]) {
  const readComponents = async (state: ClusterState) => {
    const problems = await observeInstalledCluster(test, 'quick', state);
    const old = problems
      .filter(({ key }) => awaited.includes(key))
      .map((each) => ({ ...toCheck(each), seconds: undefined }));
    return [...findFailedComponents(test, problems).filter(({ key }) => !awaited.includes(key)), ...old];
  };
  return runUntilRollback(test, [
    () => awaitVerdicts(judge, () => testEndpoint(test)),
    async () => (await Promise.all(nodes.map((node) => runSmokeTest(test, judge, node)))).flat(),
    () => awaitComponents(test, judge, readComponents),
  ]);
}

/** Tests all that has changed. */
export function testCluster(test: ChangeTest, moment: Moment): Promise<Failures> {
  const { nodes, failures } = test.baseline;
  const recorded = moment === 'end' ? failures.map(({ key }) => key) : [];
  const due = nodes.filter(
    (node) => isInScope(test.changed, node) || recorded.some((key) => parseTestedNode(key) === node),
  );
  return testEverything(test, createJudge(test, moment), due, recorded);
}

/**
 * A last test without a result is no success. Call this before the test record is replaced, so that the next run finishes the test.
 * @throws BootstrapError `failed`
 */
export function rejectUnfinishedTest(failures: Failures): void {
  if (!failures.some(({ isUnread }) => isUnread)) return;
  const lines = ['the change is installed, but its test could not be finished:', ...describeChecks(failures)];
  throw new BootstrapError('failed', lines.join('\n  '), {
    hint: '`bootstrap status` may show the cause. Once the API works, `bootstrap apply` repeats the test',
  });
}

/** After a rollback: waits until the checks that have failed pass. */
export function testAgain(test: ChangeTest, failures: Failures): Promise<Failures> {
  const keys = failures.map(({ key }) => key);
  const describe: Judge['describe'] = ({ key }) => ({
    mustPass: keys.includes(key),
    isPostponed: !keys.includes(key),
    ...{ workedBefore: false, isOnChangedNode: false },
  });
  const nodes = new Set(keys.flatMap((key) => parseTestedNode(key) ?? []));
  return testEverything(test, { ...createJudge(test, 'end'), describe }, [...nodes], keys);
}

/** The failures as lines, followed by what `status` and the logs of the components show about them. Never throws. */
export async function explainFailures(test: ChangeTest, failures: Failures): Promise<readonly string[]> {
  const { connections, baseline } = test;
  if (!failures.some(({ step }) => step)) return describeChecks(failures);
  const problems = (await observeInstalledCluster(test, 'thorough').catch(unlessRejected)) ?? [];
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
