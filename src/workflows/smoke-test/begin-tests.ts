/**
 * The entry point of this folder. The smoke test runs a pod and other checks before and after a change, so that a command can stop or
 * roll back if something no longer works.
 */

import type { RecordedFailure, TestRecord } from '../../health/checks/smoke-test-record.ts';
import type { StopKind } from '../../health/pods/stopped.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';
import { describeChecks, type Failures } from './await-verdict.ts';
import { type BaselineRequest, endTestSession, measureBaseline } from './baseline.ts';
import { retestAfterRollback, testCluster, testEarlierNodes, testNetworkChange, testNode } from './change-test.ts';
import { recordRunningPods } from './component-checks.ts';
import { listBlockingFailures, type ResumeOptions } from './earlier-runs.ts';
import { explainFailures } from './report.ts';
import { markNetworkChanged, markNodeChanged, type NodeChange, type TestSession } from './session.ts';
import type { Step } from './steps/steps.ts';
import { UPDATES_CHANGE } from './update-records.ts';
import type { RolloutStage } from './verdict-options.ts';

/**
 * The tests of one change, in the order in which `apply` and `nodes update` use them. They change no node.
 *
 * A check gets the verdict `roll-back` if it worked before, keeps failing, and is about something that this run has changed
 * (`judgeCheck` in verdict.ts). `apply` then rolls back (apply/rollback/run.ts). `nodes update` cannot, and only stops.
 */
export interface ChangeTests {
  /**
   * Rejects a change that has failed its test before and still fails, so that a pipeline's retries do not spread it to more nodes.
   * @throws BootstrapError `failed`
   */
  readonly rejectIfStillFailing: (hint: string, options: ResumeOptions) => Promise<void>;
  /** The nodes that run a test pod. A substitute may be added during the run. */
  readonly listCanaries: () => readonly string[];
  /** What worked before the change. */
  readonly readBaseline: () => TestRecord;
  /** Counts a node that an earlier run has changed as changed by this one, so that its failures are blamed on the change. */
  readonly markNodeChanged: (change: NodeChange) => void;
  /**
   * Tests a node that has passed its health checks. From now on, its failures are blamed on the change.
   * @throws BootstrapError if it is unreachable
   */
  readonly testNode: (change: NodeChange, stage: RolloutStage) => Promise<Failures>;
  /** Between two nodes: whether the nodes that have passed still work. */
  readonly testEarlierNodes: (except: string) => Promise<Failures>;
  /** Tests all that this run has changed, and at the `end` also what earlier runs have left failing. */
  readonly testCluster: (stage: RolloutStage) => Promise<Failures>;
  /** The failures and their likely causes, as lines that do not start with `namedNode`. Never throws. */
  readonly explain: (failures: Failures, namedNode?: string) => Promise<readonly string[]>;
  /**
   * Ends the tests with the result of the last one, which replaces the failures of earlier runs.
   * @throws BootstrapError `failed` if that test got no response. The record is then kept, so that the next run finishes the test
   */
  readonly finish: (failures: Failures) => Promise<void>;
  /**
   * Ends the tests early, and adds these failures to those of earlier runs. Never throws.
   * @param superseded the checks whose earlier failures are dropped
   */
  readonly stop: (failures: Failures, superseded?: Failures) => Promise<void>;
  /** Ends the tests after any other error, so that a run weeks later does not use today's baseline. Never throws. */
  readonly abandon: () => Promise<void>;
}

/** `apply` also restarts nodes without a drain, changes the network, and rolls back. */
export interface ApplyTests extends ChangeTests {
  /** The nodes that get at least the checks that need no pod. */
  readonly changing: readonly string[];
  /** The steps that are only judged at the end. */
  readonly postponed: readonly Step[];
  /** By node: why the test pod did not start before the change. */
  readonly startErrors: ReadonlyMap<string, string>;
  /** The failures of earlier runs on nodes that are not connected. */
  readonly failuresElsewhere: readonly RecordedFailure[];
  /** Whether a step that worked before an interrupted run was failing when this run began. */
  readonly hasFailureFromInterruption: () => boolean;
  /** The test pod need not fit on this node after the change. */
  readonly acceptOverfullNode: (node: string) => void;
  /** Call this just before a restart: the tests fail if it stops pods in one of these ways. Throws only if interrupted. */
  readonly recordRunningPods: (node: string, kinds: readonly StopKind[]) => Promise<void>;
  readonly forgetRunningPods: (node: string) => void;
  /** Tests a node that is among the first to use a new kube-proxy, flannel or CoreDNS. */
  readonly testNetworkChange: (node: string) => Promise<Failures>;
  /** These nodes use a new kube-proxy, flannel or CoreDNS from now on. */
  readonly markNetworkChanged: (nodes: Iterable<string>) => void;
  /** Waits until these checks pass, and returns those that do not. */
  readonly retestAfterRollback: (failures: Failures) => Promise<Failures>;
}

/**
 * Finds out what works before a change.
 * @returns undefined if the API does not work, which may be what the change repairs
 */
export async function beginTests(run: Run, request: BaselineRequest): Promise<ApplyTests | undefined> {
  try {
    return createTests(await measureBaseline(run, request));
  } catch (error) {
    if (!(error instanceof BootstrapError) || run.signal.aborted) throw error;
    run.warn(`the smoke test is skipped: ${errorText(error)}`);
    return undefined;
  }
}

function createTests(test: TestSession): ApplyTests {
  const { inputs, baseline, progress } = test;
  return {
    rejectIfStillFailing: (hint, options) => rejectStillFailingChange(test, hint, options),
    listCanaries: () => baseline.record.nodes,
    readBaseline: () => baseline.record,
    markNodeChanged: (change) => markNodeChanged(progress, change),
    testNode: (change, stage) => testNode(test, change, stage),
    testEarlierNodes: (except) => testEarlierNodes(test, except),
    testCluster: (stage) => testCluster(test, stage),
    explain: (failures, namedNode) => explainFailures(test, failures, namedNode),
    finish: (failures) => finishTests(test, failures),
    stop: (failures, superseded = []) => {
      const older = baseline.record.failures.filter(({ key }) => !superseded.some((each) => each.key === key));
      return endTestSession(test, [...older, ...failures]);
    },
    abandon: async () => {
      if (!progress.hasEnded) await endTestSession(test, baseline.record.failures);
    },

    changing: inputs.changing,
    postponed: inputs.postponed,
    startErrors: baseline.startErrors,
    failuresElsewhere: baseline.elsewhere.failures,
    hasFailureFromInterruption: () => baseline.record.failures.some(({ isFromInterruption }) => isFromInterruption),
    acceptOverfullNode: (node) => {
      // without its earlier capacity, `judgeScheduling` blames no shortage on the change
      baseline.nodeBaselines.set(node, { ...baseline.nodeBaselines.get(node), allocatable: {} });
    },
    recordRunningPods: (node, kinds) => recordRunningPods(test, node, kinds),
    forgetRunningPods: (node) => progress.runningPods.delete(node),
    testNetworkChange: (node) => testNetworkChange(test, node),
    markNetworkChanged: (nodes) => markNetworkChanged(progress, nodes),
    retestAfterRollback: (failures) => retestAfterRollback(test, failures),
  };
}

export const NO_FURTHER_NODE = 'this change has not passed its test, so no further node gets it:';

async function rejectStillFailingChange(test: TestSession, hint: string, options: ResumeOptions): Promise<void> {
  const { record, elsewhere } = test.baseline;
  const blocking = listBlockingFailures({ baseline: record, elsewhere, postponed: test.inputs.postponed }, options);
  if (!blocking.length) return;

  await endTestSession(test, record.failures);
  const lines = [NO_FURTHER_NODE, ...new Set(blocking.map(({ text }) => text))];
  throw new BootstrapError('failed', lines.join('\n  '), { hint });
}

async function finishTests(test: TestSession, failures: Failures): Promise<void> {
  if (!failures.some(({ isUnread }) => isUnread)) return endTestSession(test, failures);

  test.progress.hasEnded = true;
  const lines = ['the change is installed, but its test could not be finished:', ...describeChecks(failures)];
  const command = test.baseline.record.change === UPDATES_CHANGE ? 'the same command' : suggest('bootstrap apply');
  throw new BootstrapError('failed', lines.join('\n  '), {
    hint: `${suggest('bootstrap status')} may show the cause. Once the API works, ${command} repeats the test`,
  });
}
