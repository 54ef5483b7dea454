/**
 * Finds out what works before a change (the "baseline"), and keeps that in the API until the change has passed its tests.
 *
 * This "test record" lists the keys of the checks that have `passed`, the problems that already existed (`broken`), the
 * canaries (`nodes`), and the `failures` that earlier runs have left. earlier-runs.ts decides what a stored record means
 * for this run.
 */

import type { ApiClient } from '../../clients/api-client.ts';
import { retryFor, retryingApi } from '../../clients/api-retry.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import type { DiagnosedProblem } from '../../health/causes/diagnose.ts';
import {
  type RecordedFailure,
  readTestRecord,
  type TestRecord,
  writeTestRecord,
} from '../../health/checks/smoke-test-record.ts';
import { readyApi } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, errorText, ignoreBootstrapError } from '../../util/errors.ts';
import { scaled } from '../../util/timeouts.ts';
import {
  awaitVerdicts,
  type CheckWithVerdict,
  describeCheck,
  FAILURE_GRACE_SECONDS,
  type VerdictOptions,
} from './await-verdict.ts';
import { FAILED_READS_CHECK_KEY, listNodesOfSteps } from './check-key.ts';
import {
  addBaselineOfNode,
  filterRecordByNode,
  findFailuresSinceUnfinishedRun,
  mergeBaselineWithEarlierRun,
  mergeTestRecords,
  type RunStartFacts,
  withoutBaseline,
} from './earlier-runs.ts';
import { reportUntested } from './report.ts';
import { createTestProgress, type TestInputs, type TestSession } from './session.ts';
import {
  type ClusterUnderTest,
  cleanUpTestObjects,
  findMachine,
  READ_RETRY_TIMEOUT_SECONDS,
  runChecksWithoutPod,
  runSmokeTest,
  type SmokeTestContext,
  testEndpoint,
} from './smoke-test.ts';
import { deleteTestObjects } from './steps/objects.ts';
import type { Step } from './steps/steps.ts';
import { chooseTestImage, WORKLOAD_STEPS } from './steps/workload.ts';
import type { ExistingToken } from './tokens.ts';
import { deleteUpdateRecords, UPDATES_CHANGE, type UpdateRecords } from './update-records.ts';
import { type CheckOutcome, listBaselineFailureKeys } from './verdict.ts';

export interface BaselineRequest extends ClusterUnderTest, RunStartFacts {
  /** A digest of the desired settings. */
  readonly change: string;
  /** Groups of nodes. In each group, the first suitable node becomes the canary: the node that runs the test pod. */
  readonly candidates: readonly (readonly string[])[];
  /** All nodes on which the run restarts something. */
  readonly changing: readonly string[];
  /** The steps that cannot pass until the whole change is applied, and so are only judged at the end. */
  readonly postponed: readonly Step[];
  /** The user's timeout for a node. */
  readonly readySeconds: number;
  /** The current problems of the cluster. */
  readonly problems: readonly DiagnosedProblem[];
  /** The run undoes a change so recent that running pods still have their tokens from before it. */
  readonly undoesRecentChange?: boolean | undefined;
  /** Set for OS updates, which keep their baseline on the Nodes instead of in the test record: the stored ones that this run uses. */
  readonly updateRecords?: UpdateRecords;
}

const EMPTY_TEST_RECORD: TestRecord = { change: '', nodes: [], passed: [], broken: [], failures: [] };

/** While a component fails, a read only gets a second attempt. More would delay the repair of an API server that is down. */
const FAILED_READ_GRACE_SECONDS = 1;

/** Before a change, a check is only repeated if it is delayed, its read has failed, or it waits for a new object. */
function shouldRetryCheck({ step, waitsFor = step, state, isUnread }: CheckOutcome): boolean {
  const awaitsNewObject = waitsFor !== 'admission' && WORKLOAD_STEPS.some((each) => each === waitsFor);
  return state === 'delayed' || isUnread === true || awaitsNewObject;
}

/** Whether the test pod has not started because of its node, which may be full, under pressure, not ready, or too slow. */
const isPodStartFailure = ({ step, state, node }: CheckOutcome): boolean =>
  step === 'start' && state !== 'passed' && node !== undefined;

/**
 * Whether a node can show what a change breaks. It cannot if its test gets no response, if it starts no pod, or if it
 * still fails a step after an earlier change. Pure.
 */
export function canBeCanary(checks: readonly CheckOutcome[], earlier: TestRecord): boolean {
  const recorded = [...earlier.passed, ...earlier.failures.map(({ key }) => key)];
  const stillFails = ({ state, key }: CheckOutcome) => state === 'failed' && recorded.includes(key);
  return !checks.some((check) => check.isUnread || isPodStartFailure(check) || stillFails(check));
}

/** The wait if a NetworkPolicy exists: enough for a new Service, but short, because a denied connection would never work. */
const POLICY_GRACE_SECONDS = scaled(8);

function buildBaselineVerdictOptions(run: Run, problems: readonly DiagnosedProblem[], seconds: number): VerdictOptions {
  const readSeconds = problems.some(({ component }) => component)
    ? FAILED_READ_GRACE_SECONDS
    : READ_RETRY_TIMEOUT_SECONDS;
  const describe: VerdictOptions['describe'] = (check) => ({
    // Only checks that have worked before are repeated. There is no "before" yet, so this field selects the checks to repeat.
    workedBefore: shouldRetryCheck(check),
    isOnChangedNode: false,
    isPostponed: false,
    mustPass: false,
  });

  const limitFor = ({ isUnread, state, hasOldPolicy }: CheckOutcome) => {
    if (hasOldPolicy) return Math.min(seconds, POLICY_GRACE_SECONDS);
    return isUnread && state === 'failed' ? readSeconds : seconds;
  };
  return { run, limitFor, describe };
}

async function runBaselineChecks(tester: SmokeTestContext, earlier: TestRecord) {
  const { candidates, changing, baselineJudge } = tester.inputs;
  const tests = new Map<string, Promise<readonly CheckWithVerdict[]>>();
  const findCanary = async (nodes: readonly string[]) => {
    for (const node of nodes) {
      const checks = await tests.getOrInsertComputed(node, () => runSmokeTest(tester, baselineJudge, node));
      if (canBeCanary(checks, earlier)) return;
    }
  };

  const nonCanaries = changing.filter((node) => !candidates.some(([first]) => first === node));
  const [endpoint, checksWithoutPod] = await Promise.all([
    awaitVerdicts(baselineJudge, () => testEndpoint(tester.inputs)),
    runChecksWithoutPod(tester, baselineJudge, nonCanaries),
    ...candidates.map(findCanary),
  ]);

  const checks = [...endpoint, ...checksWithoutPod, ...(await Promise.all(tests.values())).flat()];
  // A candidate that was not the first of its group has also run the checks without a pod. The result of its full test counts.
  return { nodes: [...tests.keys()], checks: [...new Map(checks.map((check) => [check.key, check])).values()] };
}

/**
 * Splits a record into `earlier`, which this run can test again, and `elsewhere`, about nodes that it is not connected to.
 * Nodes that have left the cluster file are dropped. The node '' is the control plane as a whole.
 */
function splitRecordByReachability(record: TestRecord, { connections }: ClusterUnderTest) {
  const isConnected = (node: string) =>
    node ? findMachine(connections, node) !== undefined : connections.nodeClients.size > 0;
  const isListed = (node: string) =>
    ['', ...connections.names].some((name) => name.toLowerCase() === node.toLowerCase());
  return {
    earlier: filterRecordByNode(record, isConnected),
    elsewhere: filterRecordByNode(record, (node) => isListed(node) && !isConnected(node)),
  };
}

/** @throws BootstrapError if the API does not work */
export async function measureBaseline(run: Run, request: BaselineRequest): Promise<TestSession> {
  const { workspace, config, rendered, connections, change, postponed } = request;
  const { unconfirmed, untouched, hasUnknown, updateRecords } = request;
  const ready = await readyApi(connections, READ_RETRY_TIMEOUT_SECONDS);
  const api = { ...ready, ...retryingApi(ready, retryFor(READ_RETRY_TIMEOUT_SECONDS, run.signal)) };

  const [storedRecord, image] = await Promise.all([readTestRecord(api), chooseTestImage(api, config.cluster)]);
  // The record also marks that test objects may exist. So clean up after an earlier run, or set that mark before creating any.
  if (storedRecord) await deleteTestObjects(api).catch(ignoreProbeError);
  else await writeTestRecord(api, EMPTY_TEST_RECORD).catch(ignoreProbeError);

  const { earlier, elsewhere } = splitRecordByReachability(storedRecord ?? EMPTY_TEST_RECORD, request);
  const allEarlier = [...(updateRecords?.values() ?? [])].reduce(mergeTestRecords, earlier);
  const seconds = Math.min(FAILURE_GRACE_SECONDS, request.readySeconds);
  const inputs: TestInputs = {
    run,
    workspace,
    config,
    rendered,
    connections,
    image,
    seconds,
    postponed,
    baselineJudge: buildBaselineVerdictOptions(run, request.problems, seconds),
    // the nodes that an earlier run has tested are tested again
    candidates: [...request.candidates, ...allEarlier.nodes.map((node) => [node])],
    changing: [...new Set([...request.changing, ...listNodesOfSteps(allEarlier.passed)])],
  };

  const progress = createTestProgress();
  // `firstSights` has what the first test on each node has observed, such as its capacity. Later tests compare with that
  const nodeBaselines = new Map(Object.entries(allEarlier.firstSights ?? {}));
  const existingToken: ExistingToken = {};
  const tester = { inputs, baseline: { nodeBaselines, existingToken }, progress };
  const { nodes, checks } = await runBaselineChecks(tester, allEarlier);
  // the token may come from settings that are about to be undone, so it need not stay valid
  if (unconfirmed.length || request.undoesRecentChange) existingToken.issued = undefined;

  const broken = [...listBaselineFailureKeys(request.problems), ...(hasUnknown ? [FAILED_READS_CHECK_KEY] : [])];
  const thisRun = {
    change,
    nodes,
    broken,
    firstSights: Object.fromEntries(nodeBaselines),
    unconfirmed,
    untouched,
    hasUnknown,
  };
  const componentFailures = findFailuresSinceUnfinishedRun(earlier, request.problems);
  let record = mergeBaselineWithEarlierRun(earlier, thisRun, [...checks, ...componentFailures]);
  for (const [node, stored] of updateRecords ?? []) {
    const isWorker = connections.workers.some(({ nodeName }) => nodeName === node);
    record = addBaselineOfNode(record, node, stored, isWorker);
  }
  // OS updates keep their baseline on the Nodes, so the shared record only gets their failures
  const shared = updateRecords ? withoutBaseline(record) : record;
  await writeTestRecord(api, mergeTestRecords(shared, elsewhere)).catch(ignoreProbeError);

  const startErrors = new Map(checks.filter(isPodStartFailure).map(({ node = '', text }) => [node, text]));
  const test = { inputs, baseline: { record, elsewhere, startErrors, nodeBaselines, existingToken }, progress };
  const unrecorded = checks.filter(({ key }) => !record.failures.some((each) => each.key === key));
  reportUntested(test, unrecorded);
  return test;
}

/** The error for a run that must repeat the test of an earlier change, but cannot start it. */
export const buildUntestedChangeError = (accept = suggest('bootstrap apply --skip-work-checks')): BootstrapError =>
  new BootstrapError('failed', 'an earlier change has not passed its smoke test, and the test cannot run now', {
    hint: `${suggest('bootstrap status')} may show the cause. Fix it and run the same command again, or accept the change with ${accept}`,
  });

/** Replaces the record with the failures that remain, or removes it. Never throws. */
export async function endTestSession(
  test: TestSession,
  remaining: readonly (CheckWithVerdict | RecordedFailure)[],
): Promise<void> {
  const { run, connections } = test.inputs;
  const { record: before, elsewhere } = test.baseline;
  const { undeleted } = test.progress;
  test.progress.hasEnded = true;

  const toFailure = (each: CheckWithVerdict | RecordedFailure): RecordedFailure => {
    if ('change' in each) return each;
    // A failure that was already recorded stays blamed on its original change, unless it calls for a rollback of this one.
    const recorded = before.failures.find(({ key }) => key === each.key);
    const { change } = recorded && each.verdict !== 'roll-back' ? recorded : before;
    return { key: each.key, text: describeCheck(each), change, isFromInterruption: false };
  };
  const failures = [...new Map(remaining.map((each) => [each.key, toFailure(each)])).values()];

  for (const name of undeleted) await cleanUpTestObjects(test, name);

  try {
    const record = mergeTestRecords(withoutBaseline({ failures }), elsewhere);
    const isNeeded = record.failures.length + record.passed.length + undeleted.size > 0;
    await writeTestRecord(await readyApi(connections, 0), isNeeded ? record : undefined);
  } catch (error) {
    run.warn(`the result of the smoke test was not recorded: ${errorText(error)}`, 'the next `apply` repeats the test');
  }
}

/** For --skip-work-checks: forgets the recorded failures, which would otherwise fail all later runs. */
export async function discardTestRecord(run: Run, api: ApiClient): Promise<void> {
  const record = await readTestRecord(api).catch(ignoreBootstrapError);
  if (!record) return;

  await deleteTestObjects(api).catch(ignoreBootstrapError);
  // otherwise, the next update would find the accepted failure again
  if (record.failures.some(({ change }) => change === UPDATES_CHANGE)) await deleteUpdateRecords(api);
  await writeTestRecord(api, undefined);
  for (const text of new Set(record.failures.map((each) => each.text))) run.warn(`this failure is accepted: ${text}`);
}
