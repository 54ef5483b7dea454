import { objectName } from '../../../render/cluster/object.ts';
import { BootstrapError, unlessRejected } from '../../../util/errors.ts';
import { inOrderOf } from '../../../util/order.ts';
import { type CheckWithVerdict, describeChecks } from '../../smoke-test/await-verdict.ts';
import { endTestSession } from '../../smoke-test/baseline.ts';
import {
  describeRegressions,
  retestAfterRollback,
  type TestSession,
  testCluster,
} from '../../smoke-test/change-test.ts';
import { isAboutStoppedPods } from '../../smoke-test/running-pods.ts';
import type { TaskContext } from '../context.ts';
import type { NodeToUpdate, TaskInput } from '../input.ts';
import { hasSettingsChange } from '../verify/test-plan.ts';
import { decideRollback, type RollbackDecision, type RollbackFacts } from './decide.ts';
import { describeRollbackEnd, type RollbackEnd } from './report.ts';
import { restoreSettingsConfigMaps } from './settings.ts';
import { undoChanges } from './undo.ts';

const FIX_CONFIG_HINT = 'correct cluster.yaml and run `bootstrap apply` again';

/** The nodes that this run has changed and confirmed, the last one first. */
function listChangedNodes({ changing }: TaskInput, { results }: TaskContext): readonly NodeToUpdate[] {
  const committed = changing.filter((each) => hasSettingsChange(each) && results.revisions.has(each.node.name));
  return inOrderOf(results.revisions.keys(), committed, ({ node }) => node.name).toReversed();
}

/**
 * After any failure of a run: rolls back what the tests blame, tests again, and records what still fails. An interrupted run keeps its
 * record, so that the next one finishes the tests.
 * @throws BootstrapError that replaces `error`, if a test has failed
 */
export async function handleApplyFailure(input: TaskInput, context: TaskContext, error: unknown): Promise<void> {
  const { run, change, results } = context;
  try {
    await rollBackIfBlamed(input, context, error);
  } finally {
    await change.rememberRollback?.();
    for (const { own, isTested } of change.workloads.values())
      if (own.kind === 'DaemonSet' && !isTested && results.objects.includes(objectName(own)))
        run.warn(
          `the rollout of ${own.workload} is paused, and not fully tested`,
          'only new pods get the change, until `bootstrap apply` resumes it',
        );
  }
}

async function rollBackIfBlamed(input: TaskInput, context: TaskContext, error: unknown): Promise<void> {
  const { run, change, signal } = context;
  const { test, failures } = change;
  if (!test || signal.aborted || !(error instanceof BootstrapError)) return;
  if (!failures.length && error.code !== 'failed' && error.code !== 'refused') return;

  const lines = [error.message];
  const hasChanged = listChangedNodes(input, context).length > 0 || change.workloads.size > 0;
  if (!failures.length && hasChanged) {
    // the earlier nodes may be the cause of the error
    failures.push(...(await run.step('testing the changed nodes', () => testCluster(test, 'midway'))));
    if (failures.length) lines.push(await describeRegressions(test, failures));
  }

  // keep the test session open if the change is half applied: the run that finishes it needs the session for the postponed test steps
  const isHalfApplied = hasChanged || test.baseline.failures.some(({ key }) => test.baseline.passed.includes(key));
  if (!failures.length && test.postponed.length && isHalfApplied) return;
  if (!failures.length) return endTestSession(test, test.baseline.failures);

  const result = await rollBackAndRetest(input, context, test);
  const older = test.baseline.failures.filter(({ key }) => !failures.some((each) => each.key === key));
  await endTestSession(test, [...older, ...result.remaining]);

  const hint = result.hint ?? error.hint ?? FIX_CONFIG_HINT;
  throw new BootstrapError('failed', [...lines, ...result.lines].join('\n'), { hint, cause: error });
}

/** Repeats the failed checks. If they pass, tests the nodes that keep the change, because the last test stopped at its first failure. */
async function testAgain(test: TestSession, failures: readonly CheckWithVerdict[], keepsChange: boolean) {
  const remaining = await retestAfterRollback(test, failures);
  if (remaining.length || !keepsChange) return remaining;
  return testCluster(test, 'midway');
}

/** How far a rollback has come. Each step updates it. */
interface RollbackProgress {
  /** For the error of the run. */
  readonly lines: string[];
  /** The result of the last test. */
  failures: readonly CheckWithVerdict[];
  /** The nodes that still have the change. */
  nodes: readonly NodeToUpdate[];
  last: RollbackEnd['last'];
  sinceTest: RollbackFacts['sinceTest'];
  mustWiden: boolean;
}

/** Takes the steps of `decideRollback`. */
async function rollBackAndRetest(input: TaskInput, context: TaskContext, test: TestSession) {
  const { change } = context;
  const { workloads, failedSteps } = change;
  const progress: RollbackProgress = {
    lines: [],
    failures: change.failures,
    nodes: listChangedNodes(input, context),
    last: 'nothing',
    sinceTest: failedSteps.size ? 'rolled-back' : 'nothing',
    mustWiden: false,
  };
  if ([...failedSteps.values()].includes('kept')) block(progress, 'kept');

  for (;;) {
    const decision = decideNextStep(context, test, progress);
    if (decision.kind === 'stop') break;
    if (decision.kind === 'roll-back') await takeRollbackStep(input, context, decision, progress);
    else await takeTestStep(context, test, progress);
  }

  const { lines, failures, nodes, last } = progress;
  const isKeptOnAllNodes = nodes.length > 0 && nodes.length >= input.changing.filter(hasSettingsChange).length;
  if (last === 'tested' && !isKeptOnAllNodes) await restoreSettingsConfigMaps(input, context).catch(unlessRejected);

  const tested = [...workloads.values()].filter(({ isTested }) => isTested);
  const kept = [...nodes.map(({ node }) => node.name), ...tested.map(({ own }) => own.workload)];
  const hasStoppedPods = change.failures.some(isAboutStoppedPods);
  const end = describeRollbackEnd({ last, remaining: failures, kept, hasStoppedPods });
  return { ...end, lines: [...lines, ...end.lines], remaining: failures };
}

function decideNextStep({ change }: TaskContext, test: TestSession, progress: RollbackProgress): RollbackDecision {
  const { failures, sinceTest, mustWiden, nodes } = progress;
  return decideRollback({
    failures,
    sinceTest,
    mustWiden,
    postponed: test.postponed,
    hasWorkloads: change.workloads.size > 0,
    nodes: nodes.map(({ node: { name, node } }) => ({ name, isWorker: node.role === 'worker', group: node.group })),
  });
}

async function takeTestStep({ run, change }: TaskContext, test: TestSession, progress: RollbackProgress) {
  const known = progress.failures;
  const keepsChange = progress.nodes.length + change.workloads.size > 0;
  const failures = await run.step('testing again', () => testAgain(test, known, keepsChange));

  const added = failures.filter(
    ({ key, verdict }) => verdict === 'roll-back' && !known.some((each) => each.key === key),
  );
  progress.lines.push(...describeChecks(added).map((line) => `also broken: ${line}`));
  progress.failures = failures;
  progress.last = 'tested';
  progress.sinceTest = 'nothing';
}

async function takeRollbackStep(
  input: TaskInput,
  context: TaskContext,
  decision: Extract<RollbackDecision, { kind: 'roll-back' }>,
  progress: RollbackProgress,
) {
  const { change } = context;
  const chosen = progress.nodes.filter(({ node }) => decision.nodes.includes(node.name));
  const isEverything = chosen.length === progress.nodes.length && (decision.workloads || !change.workloads.size);

  change.hasRolledBack = true;
  const [why = ''] = describeChecks(progress.failures);
  const result = await undoChanges(input, context, { ...decision, nodes: chosen }, why);
  progress.lines.push(...result.lines);

  if (result.isComplete) {
    progress.nodes = progress.nodes.filter((node) => !chosen.includes(node));
    progress.sinceTest = 'rolled-back';
  } else if (result.isRejected) block(progress, 'rejected');
  else if (isEverything) block(progress, 'incomplete');
  else progress.mustWiden = true;
}

function block(progress: RollbackProgress, why: RollbackEnd['last']): void {
  progress.last = why;
  progress.sinceTest = 'blocked';
}
