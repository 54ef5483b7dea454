/**
 * Which checks run at each point of a change. Canaries are the nodes that run a test pod; other nodes only get checks that need no pod.
 * The exported functions return the checks that have failed, and change no node.
 */

import { pause } from '../../util/concurrency.ts';
import {
  awaitVerdicts,
  type CheckWithVerdict,
  type Failures,
  isFailure,
  type VerdictOptions,
} from './await-verdict.ts';
import { findSubstitute } from './canaries.ts';
import { FAILED_READS_CHECK_KEY, formatCheckKey, listNodesOfSteps } from './check-key.ts';
import {
  checkAllComponents,
  checkKubelets,
  checkNodeComponents,
  checkRunningPods,
  endPodComparison,
} from './component-checks.ts';
import { reportPassed, reportUntested } from './report.ts';
import { markNetworkChanged, markNodeChanged, type NodeChange, type TestSession } from './session.ts';
import { checkConnections, runApiServerChecks, runChecksWithoutPod, runSmokeTest, testEndpoint } from './smoke-test.ts';
import { delayedOutcome } from './steps/steps.ts';
import { isInChangeScope } from './verdict.ts';
import { buildRetestOptions, buildVerdictOptions, type RolloutStage, withoutOwnBaseline } from './verdict-options.ts';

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

/** Runs the smoke test on a canary. If that has become full or unreachable, the next candidate of its group takes its place. */
async function testCanary(
  test: TestSession,
  verdictOptions: VerdictOptions,
  node: string,
): Promise<readonly CheckWithVerdict[]> {
  const { inputs, baseline, progress } = test;
  const checks = await runSmokeTest(test, verdictOptions, node);
  // A check without `node` was blocked by a policy or quota, which would deny the pod on a substitute too.
  const hasNoPod = checks.some((each) => each.step === 'start' && each.state === 'blocked' && each.node);
  const hadPod = baseline.record.passed.includes(formatCheckKey({ kind: 'step', node, step: 'start' }));
  if (!hasNoPod || !hadPod) return checks;

  const substitute = findSubstitute(inputs.candidates, baseline.record.nodes, node);
  if (!substitute) return checks;

  baseline.record = { ...baseline.record, nodes: [...baseline.record.nodes, substitute] };
  inputs.run.note(`takes the place of ${node} in the smoke test`, substitute);
  if (isInChangeScope(progress.changed, substitute))
    return [...checks, ...(await runSmokeTest(test, withoutOwnBaseline(test, verdictOptions), substitute))];

  // The substitute is not changed yet, so its test becomes its baseline.
  const before = await runSmokeTest(test, inputs.baselineJudge, substitute);
  const passed = before.filter(({ state }) => state === 'passed').map(({ key }) => key);
  baseline.record = { ...baseline.record, passed: [...baseline.record.passed, ...passed] };
  return checks;
}

/** Before the next node changes: whether the kubelets and pods of the canaries and the latest nodes still work. */
export async function testEarlierNodes(test: TestSession, next: string): Promise<Failures> {
  // `settling` has the nodes that have just passed, each with the time until which it is checked again
  const { changed, settling } = test.progress;
  const nodes = [...new Set([...test.baseline.record.nodes, ...settling.keys()])].filter(
    (name) => name !== next && isInChangeScope(changed, name),
  );
  for (const [node, settledAt] of settling) if (settledAt <= performance.now()) settling.delete(node);
  if (!nodes.length) return [];

  return runTestsUntilRegression(test, [() => checkKubelets(test, buildVerdictOptions(test, 'midway'), nodes)]);
}

/** Milliseconds until a restarted kubelet reports pressure: it checks its thresholds, and updates its Node, every ten seconds. */
const NODE_PRESSURE_DELAY_MS = 20_000;

/**
 * Tests a node that has passed its health checks. Unless it is a canary, its network is only tested by `testCluster`.
 * @throws BootstrapError if it is unreachable
 */
export async function testNode(test: TestSession, change: NodeChange, stage: RolloutStage): Promise<Failures> {
  const { machine, restarted, hasNewThresholds } = change;
  const isCanary = test.baseline.record.nodes.includes(machine.name);
  const isControlPlane = machine.node.role !== 'worker';
  const { inputs, progress } = test;
  const { run } = inputs;
  markNodeChanged(progress, change);

  const verdictOptions = buildVerdictOptions(test, stage);
  const began = performance.now();
  const checkComponents = () => checkNodeComponents(test, verdictOptions, change);
  const checkPods = () => checkRunningPods(test, verdictOptions, machine.name);
  const watchPressure = async () => {
    run.waiting(`${machine.name}: watching for pressure with its new eviction thresholds`);
    await pause(Math.max(0, began + NODE_PRESSURE_DELAY_MS - performance.now()), run.signal);
    return checkComponents();
  };

  const parts = [checkComponents];
  if (isControlPlane) parts.push(() => awaitVerdicts(verdictOptions, () => testEndpoint(inputs)));
  if (isCanary) parts.push(() => testCanary(test, verdictOptions, machine.name));
  else if (restarted.includes('kube-apiserver')) parts.push(() => runApiServerChecks(test, verdictOptions, machine));
  if (isCanary) parts.push(hasNewThresholds ? watchPressure : checkPods);

  const failures = await runTestsUntilRegression(test, parts);
  endPodComparison(progress, machine.name);
  if (!failures.length) progress.settling.set(machine.name, began + (hasNewThresholds ? NODE_PRESSURE_DELAY_MS : 0));
  return failures;
}

/** Canaries get the smoke test, and the other nodes the checks that need no pod. */
async function testNodesInParallel(test: TestSession, verdictOptions: VerdictOptions, nodes: readonly string[]) {
  const canaries = nodes.filter((node) => test.baseline.record.nodes.includes(node));
  const others = nodes.filter((node) => !canaries.includes(node));
  const tests = [
    ...canaries.map((node) => testCanary(test, verdictOptions, node)),
    runChecksWithoutPod(test, verdictOptions, others),
  ];
  return (await Promise.all(tests)).flat();
}

/** Several nodes connect, so that an unrelated failure of one of them causes no rollback. */
const MAX_SOURCE_NODES = 3;

/** Connects to a node from unchanged nodes that could connect before. It passes if one of them still can. */
function testConnectionsTo(test: TestSession, target: string): Promise<readonly CheckWithVerdict[]> {
  const { inputs, baseline, progress } = test;
  const canBeSource = (node: string) =>
    !progress.requiredPeers.has(node.toLowerCase()) &&
    baseline.record.passed.includes(formatCheckKey({ kind: 'step', node, step: 'pod-network' }));
  const sources = inputs.changing.filter(canBeSource).slice(0, MAX_SOURCE_NODES);

  const options = buildVerdictOptions(test, 'midway');
  const describe: VerdictOptions['describe'] = (check) => ({
    ...options.describe(check),
    isOnChangedNode: check.peers?.includes(target.toLowerCase()) === true,
  });
  return awaitVerdicts({ ...options, describe }, async () => {
    const checks = await checkConnections(test, sources);
    return checks.some(({ state }) => state === 'passed') ? [] : checks;
  });
}

/** Tests a node that is among the first to use a new kube-proxy, flannel, Cilium or CoreDNS. */
export function testNetworkChange(test: TestSession, node: string): Promise<Failures> {
  markNetworkChanged(test.progress, [node]);

  let hasNoPeer = false;
  const testOnNode = async () => {
    const checks = await testNodesInParallel(test, buildVerdictOptions(test, 'midway'), [node]);
    // a node that runs all pods of cluster DNS has no address on other nodes to connect to
    hasNoPeer = checks.some(({ step, state }) => step === 'pod-network' && state === 'blocked');
    return checks;
  };
  return runTestsUntilRegression(test, [testOnNode, async () => (hasNoPeer ? testConnectionsTo(test, node) : [])]);
}

/** @param awaitedKeys the problems that must disappear, even if they existed before the change */
function runAllTests(
  test: TestSession,
  verdictOptions: VerdictOptions,
  nodes: readonly string[],
  awaitedKeys: readonly string[],
) {
  return runTestsUntilRegression(test, [
    () => awaitVerdicts(verdictOptions, () => testEndpoint(test.inputs)),
    () => testNodesInParallel(test, verdictOptions, nodes),
    async () => {
      const allSettledAt = Math.max(...test.progress.settling.values());
      await pause(Math.max(0, allSettledAt - performance.now()), test.inputs.run.signal);
      return checkAllComponents(test, verdictOptions, awaitedKeys);
    },
  ]);
}

/** Tests all that has changed. */
export function testCluster(test: TestSession, stage: RolloutStage): Promise<Failures> {
  const { nodes, failures } = test.baseline.record;
  const recorded = stage === 'end' ? failures.map(({ key }) => key) : [];
  const failedEarlier = listNodesOfSteps(recorded);
  const nodesToTest = [...new Set([...nodes, ...test.inputs.changing])].filter(
    (node) => isInChangeScope(test.progress.changed, node) || failedEarlier.includes(node),
  );
  return runAllTests(test, buildVerdictOptions(test, stage), nodesToTest, recorded);
}

/** After a rollback: waits until the checks that have failed pass. */
export async function retestAfterRollback(test: TestSession, failures: Failures): Promise<Failures> {
  // no rollback brings stopped pods back, so they are no longer compared
  for (const { node = '' } of failures) test.progress.runningPods.delete(node);

  const keys = failures.map(({ key }) => key);
  const ofComponents = failures.filter(({ step }) => !step);
  // Failed reads must pass too: otherwise, an unreadable component would look as if its problem were gone.
  if (ofComponents.length) keys.push(FAILED_READS_CHECK_KEY);

  const remaining = await runAllTests(test, buildRetestOptions(test, keys), listNodesOfSteps(keys), keys);
  if (!remaining.some(({ key }) => key === FAILED_READS_CHECK_KEY)) return remaining;
  // reads still fail, so it is unknown whether the problems of the components are gone: they are reported as remaining
  return [...remaining, ...ofComponents.map((check) => ({ ...check, ...delayedOutcome(check.text) }))];
}
