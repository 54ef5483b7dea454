import { objectName } from '../../../render/cluster/object.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError, ignoreBootstrapError } from '../../../util/errors.ts';
import { inOrderOf } from '../../../util/order.ts';
import { type CheckWithVerdict, describeChecks } from '../../smoke-test/await-verdict.ts';
import type { ApplyTests } from '../../smoke-test/begin-tests.ts';
import { isAboutStoppedPods } from '../../smoke-test/running-pods.ts';
import type { TaskContext } from '../context.ts';
import type { NodeToUpdate, TaskInput } from '../input.ts';
import { hasSettingsChange } from '../verify/test-plan.ts';
import { decideRollback, type RollbackDecision, type RollbackFacts } from './decide.ts';
import { describeRegressions, describeRollbackEnd, type RollbackEnd } from './report.ts';
import { restoreSettingsConfigMaps } from './settings.ts';
import { undoChanges } from './undo.ts';

/**
 * The automatic rollback of a failed `apply`. It alternates between undoing changes (`undo.ts`) and testing again, as
 * `decide.ts` directs.
 */

const FIX_CONFIG_HINT = `correct cluster.yaml and run ${suggest('bootstrap apply')} again`;

/** The nodes that this run has changed and confirmed, the last one first. */
function listChangedNodes({ changing }: TaskInput, { results }: TaskContext): readonly NodeToUpdate[] {
  const committed = changing.filter((each) => hasSettingsChange(each) && results.revisions.has(each.node.name));
  return inOrderOf(results.revisions.keys(), committed, ({ node }) => node.name).toReversed();
}

/**
 * After any failure of a run: rolls back what the tests blame, tests again, and records what still fails. An interrupted run keeps its
 * record, so that the next one finishes the tests.
 *
 * A node or workload that has failed in its own step was already handled by that step. `decideRollback` chooses among the others that
 * this run has changed. A revision that an earlier run has confirmed is never rolled back.
 * @throws BootstrapError that replaces `error`, if a test has failed
 */
export async function handleApplyFailure(input: TaskInput, context: TaskContext, error: unknown): Promise<void> {
  const { run, change, results } = context;
  try {
    await rollBackIfBlamed(input, context, error);
  } finally {
    await change.rollback.remember();
    for (const own of change.rollback.workloads.keys())
      if (
        own.kind === 'DaemonSet' &&
        !change.rollback.testedWorkloads.has(own) &&
        results.objects.includes(objectName(own))
      )
        run.warn(
          `the rollout of ${own.workload} is paused, and not fully tested`,
          `only new pods get the change, until ${suggest('bootstrap apply')} resumes it`,
        );
  }
}

async function rollBackIfBlamed(input: TaskInput, context: TaskContext, error: unknown): Promise<void> {
  const { run, change, signal } = context;
  const { test, rollback } = change;
  if (!test || signal.aborted || !(error instanceof BootstrapError)) return;

  const lines = [error.message];
  if (!rollback.failures.length) {
    // no test has failed, but the nodes that were changed earlier may have caused such an error
    if (error.code !== 'failed' && error.code !== 'refused') return;

    const hasChanged = listChangedNodes(input, context).length > 0 || rollback.workloads.size > 0;
    const failures = hasChanged ? await run.step('testing the changed nodes', () => test.testCluster('midway')) : [];
    if (!failures.length) return endWithoutRollback(test, hasChanged);

    rollback.onTestFailed(failures);
    lines.push(describeRegressions(await test.explain(failures)));
  }

  const result = await rollBackAndRetest(input, context, test);
  await test.stop(result.remaining, rollback.failures);

  const hint = result.hint ?? error.hint ?? FIX_CONFIG_HINT;
  throw new BootstrapError('failed', [...lines, ...result.lines].join('\n'), { hint, cause: error });
}

/**
 * Ends the tests of a failed run that needs no rollback. Their record in the API is kept only if the change is half applied and
 * some test steps were postponed: the run that finishes the change needs the baseline for those steps.
 */
async function endWithoutRollback(test: ApplyTests, hasChanged: boolean): Promise<void> {
  const isHalfApplied = hasChanged || test.hasFailureFromInterruption();
  if (!test.postponed.length || !isHalfApplied) await test.abandon();
}

/** Repeats the failed checks. If they pass, tests the nodes that keep the change, because the last test stopped at its first failure. */
async function testAgain(test: ApplyTests, failures: readonly CheckWithVerdict[], keepsChange: boolean) {
  const remaining = await test.retestAfterRollback(failures);
  if (remaining.length || !keepsChange) return remaining;
  return test.testCluster('midway');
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
async function rollBackAndRetest(input: TaskInput, context: TaskContext, test: ApplyTests) {
  const { rollback } = context.change;
  const { workloads, failedSteps } = rollback;
  const progress: RollbackProgress = {
    lines: [],
    failures: rollback.failures,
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
  if (last === 'tested' && !isKeptOnAllNodes)
    await restoreSettingsConfigMaps(input, context).catch(ignoreBootstrapError);

  const tested = [...workloads.values()].filter(({ own }) => context.change.rollback.testedWorkloads.has(own));
  const kept = [...nodes.map(({ node }) => node.name), ...tested.map(({ own }) => own.workload)];
  const hasStoppedPods = rollback.failures.some(isAboutStoppedPods);
  const end = describeRollbackEnd({ last, remaining: failures, kept, hasStoppedPods });
  return { ...end, lines: [...lines, ...end.lines], remaining: failures };
}

function decideNextStep({ change }: TaskContext, test: ApplyTests, progress: RollbackProgress): RollbackDecision {
  const { failures, sinceTest, mustWiden, nodes } = progress;
  return decideRollback({
    failures,
    sinceTest,
    mustWiden,
    postponed: test.postponed,
    hasWorkloads: change.rollback.workloads.size > 0,
    nodes: nodes.map(({ node: { name, node } }) => ({ name, isWorker: node.role === 'worker', group: node.group })),
  });
}

async function takeTestStep({ run, change }: TaskContext, test: ApplyTests, progress: RollbackProgress) {
  const known = progress.failures;
  const keepsChange = progress.nodes.length + change.rollback.workloads.size > 0;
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
  const { rollback } = context.change;
  const chosen = progress.nodes.filter(({ node }) => decision.nodes.includes(node.name));
  const isEverything = chosen.length === progress.nodes.length && (decision.workloads || !rollback.workloads.size);

  rollback.onRollback();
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
