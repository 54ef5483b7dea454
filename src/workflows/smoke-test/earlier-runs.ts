/**
 * Decides what the test record of a failed or interrupted run means for this run. Everything here is pure.
 *
 * A record has the digest of its `change`, the canaries (`nodes`), the keys of the steps that `passed` before the change,
 * the keys of the problems that already existed (`broken`), and the `failures` that runs have left. `firstSights` has what
 * the first test on each node has observed.
 */

import type { DiagnosedProblem } from '../../health/causes/diagnose.ts';
import type { RecordedFailure, TestRecord } from '../../health/checks/smoke-test-record.ts';
import { describeCheck } from './await-verdict.ts';
import { FAILED_READS_CHECK_KEY, isCheckKeyForAnyNode, isKeyOfStep, listNodesOfSteps, nodeOfKey } from './check-key.ts';
import type { Step } from './steps/steps.ts';
import { type CheckOutcome, convertProblemToCheck, findNewFailures } from './verdict.ts';

export interface RunStartFacts {
  /** The nodes with an unconfirmed revision, which this run finishes or undoes first. */
  readonly unconfirmed: readonly string[];
  /** The nodes that no earlier run has given this change. */
  readonly untouched: readonly string[];
  /** Some reads have failed, so problems may have gone unnoticed. */
  readonly hasUnknown: boolean;
}

/**
 * The part of a record that is about these nodes.
 * @param isSelected gets '' for the control plane as a whole
 */
export function filterRecordByNode(record: TestRecord, isSelected: (node: string) => boolean): TestRecord {
  const hasKey = (key: string) => isSelected(nodeOfKey(key));
  return {
    ...record,
    nodes: record.nodes.filter(isSelected),
    passed: record.passed.filter(hasKey),
    failures: record.failures.filter(({ key }) => hasKey(key)),
    firstSights: Object.fromEntries(Object.entries(record.firstSights ?? {}).filter(([node]) => isSelected(node))),
  };
}

export const mergeTestRecords = (own: TestRecord, other: TestRecord): TestRecord => ({
  ...own,
  nodes: [...own.nodes, ...other.nodes],
  passed: [...own.passed, ...other.passed],
  failures: [...own.failures, ...other.failures],
  firstSights: { ...own.firstSights, ...other.firstSights },
});

/** The record that a finished run leaves. */
export function withoutBaseline({ failures }: Pick<TestRecord, 'failures'>): TestRecord {
  return {
    change: '',
    nodes: listNodesOfSteps(failures.map(({ key }) => key)),
    passed: [],
    broken: [],
    failures: failures.map((each) => ({ ...each, isFromInterruption: false })),
  };
}

/** What worked on a node, and in the control plane as a whole. */
export function selectBaselineOfNode(record: TestRecord, node: string): TestRecord {
  const isSelected = (name: string) => ['', node.toLowerCase()].includes(name.toLowerCase());
  const broken = record.broken.filter((key) => isSelected(nodeOfKey(key)));
  return { ...filterRecordByNode(record, isSelected), broken, failures: [] };
}

/**
 * Adds the stored baseline of a node: a step has worked if it passed then or now, and a problem is old only if it existed both times.
 * The update of a worker is not blamed for the control plane as a whole.
 */
export function addBaselineOfNode(record: TestRecord, node: string, stored: TestRecord, isWorker: boolean): TestRecord {
  // failed reads can hide the problems of any node
  const isCovered = (key: string) =>
    key === FAILED_READS_CHECK_KEY || isCheckKeyForAnyNode(key, isWorker ? [node] : ['', node]);
  const passed = [...new Set([...record.passed, ...stored.passed.filter(isCovered)])];
  return { ...record, passed, broken: record.broken.filter((key) => !isCovered(key) || stored.broken.includes(key)) };
}

/** The components that have failed since an unfinished run began, on its canaries or in the control plane as a whole. */
export function findFailuresSinceUnfinishedRun(
  { change, nodes, broken }: TestRecord,
  problems: readonly DiagnosedProblem[],
): readonly CheckOutcome[] {
  // A run that has finished leaves no `change` in its record.
  if (!change) return [];
  const names = new Set(nodes.map((node) => node.toLowerCase()));
  const scope = { nodes: names, hasControlPlane: true, thresholds: new Set<string>() };
  return findNewFailures(problems, new Set(broken), scope).map(convertProblemToCheck);
}

/**
 * Combines what works now with what an earlier run has left. In the result, a step in `passed`, or a problem that is not in `broken`,
 * counts as having worked before, so it can cause a rollback. A step that is only in `failures` can fail the run, but causes none.
 */
export function mergeBaselineWithEarlierRun(
  earlier: TestRecord,
  request: Omit<TestRecord, 'passed' | 'failures'> & RunStartFacts,
  checks: readonly CheckOutcome[],
): TestRecord {
  const { unconfirmed, untouched, hasUnknown, ...thisRun } = request;
  const isResumed = earlier.change === thisRun.change;
  // If the interrupted run never reached a node, it has not caused that node's failures.
  const isUntouched = (key: string) => isResumed && isCheckKeyForAnyNode(key, untouched);
  const passedEarlier = earlier.passed.filter((key) => !isUntouched(key));

  // what worked for the earlier run, and fails now: that run was killed before it could notice these failures
  const unnoticed = checks
    .filter(({ state, isUnread }) => state === 'failed' || isUnread)
    .filter(({ key, step }) => (step ? passedEarlier.includes(key) : !isUntouched(key)));

  const passed = checks.filter(({ state }) => state === 'passed').map(({ key }) => key);
  // a recorded failure that was not tested again stays if its problem still exists, or if failed reads may hide it
  const stillFails = ({ key }: RecordedFailure) => {
    const wasRepeated = checks.some((check) => check.key === key);
    if (wasRepeated) return !passed.includes(key);
    return hasUnknown || thisRun.broken.includes(key);
  };

  // a resumed change is compared with the cluster before its first attempt, and so is a node whose revision is undone
  const usesEarlierBaseline = (key: string) => {
    if (isResumed) return !isUntouched(key);
    return earlier.change !== '' && isCheckKeyForAnyNode(key, unconfirmed);
  };
  const undone = unnoticed.filter(({ node, step }) => step && node !== undefined && unconfirmed.includes(node));
  const passedBefore = isResumed ? passedEarlier : undone.map(({ key }) => key);

  const broken = thisRun.broken.filter((key) => !usesEarlierBaseline(key) || earlier.broken.includes(key));

  // a failure is only excused as an interruption while its step is still compared with the earlier baseline
  const failures = [
    ...earlier.failures.filter(stillFails),
    ...unnoticed.map((check) => toFailureOf(earlier, check)),
  ].map((each) => ({ ...each, isFromInterruption: each.isFromInterruption && passedBefore.includes(each.key) }));

  return { ...thisRun, passed: [...new Set([...passed, ...passedBefore])], broken, failures };
}

/** Only a step that has failed blames the earlier change. A component or a read may have failed for any reason. */
function toFailureOf(earlier: TestRecord, check: CheckOutcome): RecordedFailure {
  const blamesChange = check.step !== undefined && !check.isUnread;
  return {
    key: check.key,
    text: describeCheck(check),
    change: blamesChange ? earlier.change : '',
    isFromInterruption: true,
  };
}

export interface ResumeOptions {
  /** The run has an interrupted step to finish, which may end the failures, or it changes no further node. */
  readonly isFinishing: boolean;
}

/** The failures that this change has caused in earlier runs, except those that only result from an interruption. */
export function listBlockingFailures(
  { baseline, elsewhere, postponed }: { baseline: TestRecord; elsewhere: TestRecord; postponed: readonly Step[] },
  { isFinishing }: ResumeOptions,
): readonly RecordedFailure[] {
  const isPostponed = (key: string) => postponed.some((step) => isKeyOfStep(key, step));
  const mayEnd = ({ key, isFromInterruption }: RecordedFailure) =>
    isFromInterruption && (isFinishing || isPostponed(key));
  const failures = [...baseline.failures.filter((each) => !mayEnd(each)), ...elsewhere.failures];
  return failures.filter(({ change }) => change === baseline.change);
}
