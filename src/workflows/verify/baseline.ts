import type { ApiClient } from '../../clients/api-client.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import { nodeNames } from '../../config/cluster.ts';
import { unlessRejected } from '../../health/addons.ts';
import type { Problem } from '../../health/causes/diagnose.ts';
import { deleteTestObjects } from '../../health/smoke-test/objects.ts';
import {
  type RecordedFailure,
  readTestRecord,
  type TestRecord,
  writeTestRecord,
} from '../../health/smoke-test/record.ts';
import type { Step } from '../../health/smoke-test/steps.ts';
import { chooseTestProgram, WORKLOAD_STEPS } from '../../health/smoke-test/workload.ts';
import { readyApi } from '../../operation/connections.ts';
import type { Run } from '../../operation/run.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';
import { awaitVerdicts, describeCheck, type Judge, type JudgedCheck, PATIENCE_SECONDS } from './await-verdict.ts';
import { type ChangeTest, reportUntested } from './change-test.ts';
import {
  deleteObjects,
  parseTestedNode,
  runSmokeTest,
  type SmokeTester,
  type TestedCluster,
  testEndpoint,
} from './smoke-test.ts';
import { type Check, listBroken } from './verdict.ts';

/** Finds out what works before a change, and keeps that in the API until the change has passed its tests. */

export interface TestRequest extends TestedCluster {
  /** A digest of the desired settings. */
  readonly change: string;
  /** The nodes of the smoke test. */
  readonly nodes: readonly string[];
  readonly postponed: readonly Step[];
  /** The user's timeout for a node. */
  readonly readySeconds: number;
  /** The current problems of the cluster. */
  readonly problems: readonly Problem[];
}

const NO_RECORD: TestRecord = { change: '', nodes: [], passed: [], broken: [], failures: [] };

/** Only new objects need time. */
const needsTime = ({ step, waitsFor = step, state }: Check): boolean =>
  state === 'delayed' || (waitsFor !== 'admission' && WORKLOAD_STEPS.some((each) => each === waitsFor));

async function runFirstTests(run: Run, tester: SmokeTester, nodes: readonly string[], seconds: number) {
  const describe: Judge['describe'] = (check) => ({
    workedBefore: needsTime(check),
    ...{ isOnChangedNode: false, isPostponed: false, mustPass: false },
  });
  const judge = { run, seconds, describe };
  const endpoint = awaitVerdicts(judge, () => testEndpoint(tester));
  return (await Promise.all([endpoint, ...nodes.map((node) => runSmokeTest(tester, judge, node))])).flat();
}

/** Without the nodes that have left the cluster file. */
async function readEarlierRecord(api: ApiClient, { loaded }: TestedCluster): Promise<TestRecord | undefined> {
  const record = await readTestRecord(api);
  const isListed = (node: string | undefined) => node === undefined || nodeNames(loaded.cluster).includes(node);
  if (!record) return undefined;
  const failures = record.failures.filter(({ key }) => isListed(parseTestedNode(key)));
  return { ...record, nodes: record.nodes.filter(isListed), failures };
}

/** Combines what works now with what an earlier run has left. Pure. */
export function mergeBaseline(
  earlier: TestRecord,
  now: Omit<TestRecord, 'passed' | 'failures'>,
  checks: readonly JudgedCheck[],
): TestRecord {
  const passed = checks.filter(({ state }) => state === 'passed').map(({ key }) => key);
  const stillFails = ({ key }: RecordedFailure) =>
    checks.some((check) => check.key === key) ? !passed.includes(key) : now.broken.includes(key) || key === 'endpoint';
  // a run was killed before it could notice these
  const unnoticed = checks
    .filter(({ key, state }) => state === 'failed' && earlier.passed.includes(key))
    .map((check) => ({ key: check.key, text: describeCheck(check), change: earlier.change }));
  const failures = [...earlier.failures.filter(stillFails), ...unnoticed];
  if (earlier.change !== now.change) return { ...now, passed, failures };
  // a resumed change is compared with the cluster before its first attempt
  const broken = now.broken.filter((key) => earlier.broken.includes(key));
  return { ...now, passed: [...new Set([...passed, ...earlier.passed])], broken, failures };
}

/** @returns undefined if the API does not work, which may be what the change repairs */
export async function beginTest(run: Run, request: TestRequest): Promise<ChangeTest | undefined> {
  const { space, loaded, rendered, connections, change, postponed } = request;
  try {
    const api = await readyApi(connections, 0);
    const [found, program] = await Promise.all([
      readEarlierRecord(api, request),
      chooseTestProgram(api, loaded.cluster),
    ]);
    // the record tells the next run to look for objects
    await (found ? deleteTestObjects(api) : writeTestRecord(api, NO_RECORD)).catch(ignoreProbeError);
    const earlier = found ?? NO_RECORD;
    const tester: SmokeTester = {
      space,
      loaded,
      rendered,
      connections,
      program,
      firstSights: new Map(),
      undeleted: new Set(),
    };
    const nodes = [...new Set([...request.nodes, ...earlier.nodes])];
    const seconds = Math.min(PATIENCE_SECONDS, request.readySeconds);
    const checks = await runFirstTests(run, tester, nodes, seconds);
    const baseline = mergeBaseline(earlier, { change, nodes, broken: listBroken(request.problems) }, checks);
    await writeTestRecord(api, baseline).catch(ignoreProbeError);
    const changed = { nodes: new Set<string>(), thresholds: new Set<string>(), hasControlPlane: false };
    const test: ChangeTest = { ...tester, run, seconds, baseline, postponed, changed, reported: new Set() };
    reportUntested(
      test,
      checks.filter(({ key }) => !baseline.failures.some((each) => each.key === key)),
    );
    return test;
  } catch (error) {
    if (!(error instanceof BootstrapError) || run.signal.aborted) throw error;
    run.warn(`the smoke test is skipped: ${errorText(error)}`);
    return undefined;
  }
}

/** Replaces the record with the failures that remain, or removes it. Never throws. */
export async function endTest(test: ChangeTest, remaining: readonly (Check | RecordedFailure)[]): Promise<void> {
  const { run, connections, baseline, undeleted } = test;
  const toFailure = (each: Check | RecordedFailure): RecordedFailure => {
    if ('change' in each) return each;
    const { change } = baseline.failures.find(({ key }) => key === each.key) ?? baseline;
    return { key: each.key, text: describeCheck(each), change };
  };
  const failures = [...new Map(remaining.map((each) => [each.key, toFailure(each)])).values()];
  for (const name of undeleted) await deleteObjects(test, name);
  const nodes = [...new Set(failures.flatMap(({ key }) => parseTestedNode(key) ?? []))];
  try {
    const record = failures.length || undeleted.size ? { ...NO_RECORD, nodes, failures } : undefined;
    await writeTestRecord(await readyApi(connections, 0), record);
  } catch (error) {
    run.warn(`the result of the smoke test was not recorded: ${errorText(error)}`, 'the next `apply` repeats the test');
  }
}

/** For the option that turns the test off: otherwise, an intended failure would fail all later runs. */
export async function forgetTest(run: Run, api: ApiClient, record: TestRecord): Promise<void> {
  await deleteTestObjects(api).catch(unlessRejected);
  await writeTestRecord(api, undefined);
  for (const text of new Set(record.failures.map((each) => each.text))) run.warn(`this failure is accepted: ${text}`);
}

/**
 * A pipeline that retries must not take a change that has failed to more nodes. An interrupted run may continue, because it rolls back.
 * @throws BootstrapError `failed`
 */
export async function rejectFailedChange(test: ChangeTest, hint: string): Promise<void> {
  const { failures, change, passed } = test.baseline;
  const own = failures.filter((each) => each.change === change && !passed.includes(each.key));
  if (!own.length) return;
  await endTest(test, failures);
  const lines = [
    'this change still fails its test, so no further node gets it:',
    ...new Set(own.map(({ text }) => text)),
  ];
  throw new BootstrapError('failed', lines.join('\n  '), { hint });
}
