import type { DiagnosedProblem } from '../../../health/causes/diagnose.ts';
import { resolvesNoSpaceAlarm } from '../../../rollout/evidence/quota.ts';
import { planChanges } from '../../../rollout/plan/has-changes.ts';
import { runningWith } from '../../../rules/running.ts';
import { refreshAll } from '../../../session/connections.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError, placedMessage } from '../../../util/errors.ts';
import type { TaskContext } from '../context.ts';
import { editTasks, replaceTask } from '../edit-tasks.ts';
import type { TaskInput } from '../input.ts';
import { isKubeletOrRuntimeMissing } from '../prepare/package-changes.ts';
import { finalizeRepairs } from '../repair/follow-ups.ts';
import {
  failIfControlPlaneDown,
  runQuickHealthCheck,
  selectProblemsToReport,
  selectRootCauses,
} from '../repair/problems.ts';
import { alwaysRun, type PhaseListBuilder, type PlannedTask, type Task } from '../task.ts';
import type { HealthGoal } from './await-health.ts';
import { awaitHealth, awaitRepairsAndRunFollowUps } from './await-health.ts';
import { planTestsForReconfiguredNodes } from './test-plan.ts';

/**
 * The final health check of a run. It decides which of the remaining problems are warnings, and which make the run
 * fail.
 */

function willRaiseEtcdQuota({ controlPlane }: TaskInput): boolean {
  if (!controlPlane) return false;

  const { etcd } = controlPlane.survey.view;
  return controlPlane.nodes.some(({ running, node }) => resolvesNoSpaceAlarm(etcd, running, runningWith(node.fileSet)));
}

function isRepairedByPlan(input: TaskInput, problem: DiagnosedProblem): boolean {
  const { action, node, cause } = problem.causedBy ?? problem;
  if (cause === 'quota-exceeded') return willRaiseEtcdQuota(input);
  return action !== undefined && (node === undefined || input.chosen.has(node));
}

/** The problems that the plan does not fix. Failing Cilium agents count as fixed if the plan replaces the agents. */
async function listUnrepairedProblems(input: TaskInput): Promise<readonly DiagnosedProblem[]> {
  const unrepaired = (await input.read.problems()).filter((each) => !isRepairedByPlan(input, each));
  const others = unrepaired.filter((each) => (each.causedBy ?? each).cause !== 'cilium-agent');
  if (others.length === unrepaired.length) return unrepaired;

  const replacesAgents = (await input.read.workloads()).some(({ own }) => own.workload === 'Cilium');
  return replacesAgents ? others : unrepaired;
}

/** Nodes with the problem `runtime-lost` must not change: the change would fail there, and be blamed for it. */
function findRolloutBlockers({ changing }: TaskInput, problems: readonly DiagnosedProblem[]): readonly string[] {
  const lost = problems.filter(
    ({ cause, node }) => cause === 'runtime-lost' && changing.some((each) => each.node.name === node),
  );
  return lost.map((each) => `${placedMessage(each)}; ${each.hint}`);
}

/** Whether the run has restarted anything. New machines do not count, because they are still starting. */
async function hasRestarted(input: TaskInput): Promise<boolean> {
  if (planTestsForReconfiguredNodes(input).length) return true;
  if ((await input.read.workloads()).length) return true;

  const packages = await input.read.packages();
  return packages?.changes.some((each) => !isKubeletOrRuntimeMissing(each)) === true;
}

/** The problems at the end of a run. Those of the plan are reused, unless a restart, a repair or a test may have changed them. */
async function findRemainingProblems(
  input: TaskInput,
  context: TaskContext,
  goal: HealthGoal,
): Promise<readonly DiagnosedProblem[]> {
  const problemsBefore = await input.read.problems();
  const hasChanged = planChanges(context.plan);
  if (hasChanged || problemsBefore.length) await failIfControlPlaneDown(input, context);

  const hasRepaired = hasChanged && problemsBefore.length > 0;
  if (!hasRepaired && !goal.mustBeHealthy) {
    const hasRepeatedTest = problemsBefore.some(({ code }) => code === 'smoke-test');
    const isOutdated = hasRepeatedTest || (hasChanged && (await hasRestarted(input)));
    if (!isOutdated) return problemsBefore;
    return selectProblemsToReport((await runQuickHealthCheck(input)).problems);
  }

  if (goal.mustBeHealthy) await refreshAll(input.connections);
  const { problems, unhealthy } = hasRepaired
    ? await awaitRepairsAndRunFollowUps(input, context, goal)
    : await awaitHealth(input, context);
  if (unhealthy.length) throw buildUnhealthyError(context, unhealthy);
  return problems;
}

async function runFinalHealthCheck(input: TaskInput, context: TaskContext, goal: HealthGoal): Promise<void> {
  if (context.plan.mode === 'first-boot' && !goal.mustBeHealthy) return;

  const problems = await findRemainingProblems(input, context, goal);
  context.results.problems = problems;
  for (const cause of selectRootCauses(problems)) context.run.warn(placedMessage(cause), cause.hint);
  for (const text of (await input.read.health()).unknown) context.run.warn(`not checked: ${text}`);

  await finalizeRepairs(input, context, problems);
  rejectFailedRevisions(input, problems);
  if (!input.skipWorkChecks) rejectStalledRollouts(problems);
}

async function planFinalHealthCheck(
  input: TaskInput,
  { mustBeHealthy }: Pick<HealthGoal, 'mustBeHealthy'>,
): Promise<PlannedTask> {
  const problemsBefore = await input.read.problems();
  const unrepaired = await listUnrepairedProblems(input);

  return {
    ...((mustBeHealthy || problemsBefore.length > 0) && { step: 'checking the result' }),
    problems: unrepaired,
    blockers: findRolloutBlockers(input, problemsBefore),
    when: alwaysRun,
    run: (context) => runFinalHealthCheck(input, context, { mustBeHealthy, unrepaired }),
  };
}

/** Finishes the repairs early if a smoke test of an earlier run is pending: it may need one of them, such as a flannel restart. */
export const finishRepairsIfTestIsPending: Task = async (input) => {
  const repairs = await input.read.repairs();
  if (!repairs.length) return undefined;
  const pendingTest = await input.read.annotation('smoke-test');
  if (!pendingTest) return undefined;

  const unrepaired = await listUnrepairedProblems(input);
  return {
    step: 'finishing the repairs',
    run: (context) => awaitRepairsAndRunFollowUps(input, context, { mustBeHealthy: false, unrepaired }),
  };
};

/**
 * The last task: waits until what was repaired works, and reports what still fails. Other problems are only an error if the control plane is
 * down, so that one failed machine does not fail every run.
 */
export const checkRemainingProblems: Task = (input) => planFinalHealthCheck(input, { mustBeHealthy: false });

/** Like `checkRemainingProblems`, but fails unless the chosen nodes are healthy. For commands that repair. */
export const verifyClusterHealthy: Task = (input) => planFinalHealthCheck(input, { mustBeHealthy: true });

export const requireHealthyClusterAtEnd = (tasks: PhaseListBuilder): PhaseListBuilder =>
  editTasks(tasks, replaceTask(checkRemainingProblems, verifyClusterHealthy));

/** A pipeline that retries must not succeed only because the failed revision could not be rolled back. */
function rejectFailedRevisions({ surveyed, chosen, changing }: TaskInput, problems: readonly DiagnosedProblem[]): void {
  const failing = selectRootCauses(problems).filter(({ node = '', component, severity }) => {
    if (severity !== 'error' || !component || !chosen.has(node)) return false;
    if (changing.some((each) => each.node.name === node)) return false;

    // `takenBack` on the current revision means that it has failed, but had to be kept
    const facts = surveyed.get(node)?.facts;
    return facts?.revisions.some(({ number, takenBack }) => number === facts.current && takenBack);
  });
  if (!failing.length) return;

  const message = ['a change that could not be rolled back still fails:', ...failing.map(placedMessage)].join('\n  ');
  throw new BootstrapError('failed', message, {
    hint: `correct cluster.yaml and run ${suggest('bootstrap apply')} again`,
  });
}

function buildUnhealthyError({ plan }: TaskContext, problems: readonly DiagnosedProblem[]): BootstrapError {
  const done = planChanges(plan) ? 'the change was made' : 'there was nothing to change';
  const lines = [...new Set(problems.flatMap((each) => [each.causedBy ?? each, each]))].map(placedMessage);
  return new BootstrapError('failed', [`${done}, but the cluster is not healthy:`, ...lines].join('\n  '), {
    timedOut: problems.some(({ cause }) => cause === 'slow' || cause === 'hangs'),
    hint: `${suggest('bootstrap status')} shows the cause, and what repairs it`,
  });
}

function rejectStalledRollouts(problems: readonly DiagnosedProblem[]): void {
  const stalled = problems.find(({ cause }) => cause === 'rollout-stalled');
  if (stalled) throw new BootstrapError('failed', stalled.message, { hint: stalled.hint });
}
