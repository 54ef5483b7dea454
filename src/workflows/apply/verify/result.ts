import { type Problem, withSubject } from '../../../health/causes/diagnose.ts';
import type { NodeState } from '../../../health/node-state.ts';
import { refreshAll } from '../../../operation/connections.ts';
import { relievesAlarm } from '../../../rollout/changes/quota.ts';
import { runningWith } from '../../../rollout/changes/running.ts';
import { planChanges } from '../../../rollout/plan/has-changes.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { scaled } from '../../../util/timeouts.ts';
import { type CheckResult, checkResult, waitFor } from '../../../util/wait.ts';
import { objectDiff } from '../api-objects.ts';
import { causesIn, observeNow, problemsBefore, rejectIfDown, thatMatter } from '../problems.ts';
import { endRepairs, finishingRepairs } from '../repairs/follow-ups.ts';
import { REPAIR_SECONDS, repairState } from '../repairs/run.ts';
import { plannedRepairs } from '../repairs/tasks.ts';
import {
  always,
  isApiTask,
  type PlannedTask,
  replaceTasks,
  type Task,
  type TaskContext,
  type TaskInput,
  type TasksFor,
} from '../task.ts';

/** Seconds for the consequences of a repaired cause to end, such as a Node that is not ready. */
const AFTERMATH_SECONDS = scaled(40);

const keyOf = ({ cause, node, component }: Problem): string => [cause, node, component].join();

const raisesQuota = ({ controlPlane }: TaskInput): boolean =>
  controlPlane?.nodes.some((node) =>
    relievesAlarm(controlPlane.survey.view.etcd, node.running, runningWith(node.node.fileSet)),
  ) === true;

/** @param isRepair the chosen nodes and the leaders must work in the end, also if they did not before */
const resultTask =
  (isRepair: boolean): Task =>
  async (input) => {
    const before = await problemsBefore(input);
    const isRepaired = ({ action, node, cause }: Problem) =>
      cause === 'quota-exceeded'
        ? raisesQuota(input)
        : action !== undefined && (node === undefined || input.chosen.has(node));
    const lasting = before.filter((each) => !isRepaired(each.causedBy ?? each));
    const run = async (context: TaskContext) => {
      const { plan, results } = context;
      const hasChanged = planChanges(plan);
      if (plan.mode === 'first-boot' && !isRepair) return;
      if (hasChanged || before.length) await rejectIfDown(input, context);
      const repairs = hasChanged && before.length ? new Set(lasting.map(keyOf)) : undefined;
      const isStale = before.some(({ cause }) => cause === 'test-failed');
      const end = isRepair || repairs || isStale ? await awaitResult(input, context, { isRepair, repairs }) : undefined;
      if (end?.unhealthy.length) throw stillUnhealthy(hasChanged, end.unhealthy);
      results.problems = end?.problems ?? before;
      for (const cause of causesIn(results.problems)) context.run.warn(withSubject(cause), cause.hint);
      await endRepairs(input, context, results.problems);
      rejectFailedRevisions(input, results.problems);
      if (!input.skipWorkChecks) rejectStalledRollouts(results.problems);
    };
    // it would fail there, and blame the change
    const lost = before.filter(({ cause }) => cause === 'runtime-lost');
    const obstacles = lost
      .filter((each) => input.changing.some(({ node }) => node.name === each.node))
      .map((each) => `${withSubject(each)}; ${each.hint}`);
    const isChecked = isRepair || before.length > 0;
    return {
      problems: lasting,
      obstacles,
      when: always,
      run,
      ...(isChecked && { step: 'checking the result' }),
    };
  };

/**
 * The last task: waits until what was repaired works, and reports what still fails. Other
 * problems are only an error if the control plane is down, so that one failed machine does not fail every run.
 */
export const verifyResult = resultTask(false);

/** The same for a command that repairs. */
export const verifyRepaired = resultTask(true);

export const withVerifiedRepair = (tasks: TasksFor): TasksFor => replaceTasks(tasks, [verifyResult, verifyRepaired]);

interface ResultOptions {
  readonly isRepair?: boolean;
  /** Set if the plan repairs something: the keys of the problems that it does not repair. */
  readonly repairs?: ReadonlySet<string> | undefined;
}

interface Result {
  /** Causes, each followed by its consequences. */
  readonly problems: readonly Problem[];
  /** What a command that repairs must not leave. */
  readonly unhealthy: readonly Problem[];
}

/** Observes the cluster until nothing is left that may still disappear. A healthy one is observed once. */
async function awaitResult(input: TaskInput, context: TaskContext, { isRepair, repairs }: ResultOptions) {
  const { run, signal, times } = context;
  if (isRepair) await refreshAll(input.connections);
  const isThorough = repairs !== undefined;
  const finish = repairs && (await finishingRepairs(input, context));
  let began = performance.now();
  let hasRepaired = false;
  const isWithin = (seconds: number, since = began) => performance.now() - since < seconds * 1000;
  const firstSeen = new Map<string, number>();
  const isAftermath = (cause: Problem) => {
    const since = firstSeen.get(keyOf(cause)) ?? performance.now();
    firstSeen.set(keyOf(cause), since);
    const isOver = [...repairState(input).results.values()].some(
      ({ repair, outcome }) =>
        repair.problem.key === cause.key && (outcome === 'did-not-help' || outcome === 'skipped'),
    );
    return repairs?.has(keyOf(cause)) === false && !isOver && (isWithin(AFTERMATH_SECONDS, since) || cause.isTransient);
  };
  let result: Result = { problems: [], unhealthy: [] };
  const look = async (): Promise<CheckResult> => {
    const observed = await observeNow(input, isThorough);
    const problems = thatMatter(observed.problems, repairs !== undefined);
    const own = problems.filter((each) => !repairs?.has(keyOf(each.causedBy ?? each)));
    hasRepaired = (await finish?.(observed.problems, own)) === true;
    if (hasRepaired) return { kind: 'good' };
    const unhealthy = isRepair ? observed.problems.filter((each) => isUnrepaired(input, observed.nodes, each)) : [];
    result = { problems, unhealthy };
    const isPatient = isWithin(Math.min(REPAIR_SECONDS, times.readySeconds));
    const awaited = [...causesIn(problems).filter(isAftermath), ...unhealthy];
    return checkResult((isPatient ? awaited : []).map(withSubject));
  };
  const onPending = ([first = '']: readonly string[]) => run.waiting(`not working yet: ${first}`);
  do {
    began = performance.now();
    await waitFor(look, { seconds: REPAIR_SECONDS, signal, pauseMs: 2000, onPending });
  } while (hasRepaired);
  return result;
}

/** A pod that the kubelet has not reported yet works if its process responds. */
function isUnrepaired({ machines, connections }: TaskInput, nodes: readonly NodeState[], problem: Problem): boolean {
  const { node, component, code, severity, cause } = problem;
  const isChosen = machines.some(({ name }) =>
    node === undefined ? connections.nodeClients.has(name) : name === node,
  );
  if (!isChosen) return false;
  if (severity === 'error') return code === 'work' || cause === 'unreachable' || component !== undefined;
  const health = Object.entries(nodes.find((each) => each.node === node)?.health ?? {});
  return cause === 'starting' && health.some(([name, { ok }]) => name === component && !ok);
}

/** A pipeline that retries must not succeed only because the failed revision could not be rolled back. */
function rejectFailedRevisions({ surveyed, chosen, changing }: TaskInput, problems: readonly Problem[]): void {
  const failing = causesIn(problems).filter(({ node = '', component, severity }) => {
    if (severity !== 'error' || !component || !chosen.has(node)) return false;
    if (changing.some((each) => each.node.name === node)) return false;
    const facts = surveyed.get(node)?.facts;
    return facts?.revisions.some(({ number, takenBack }) => number === facts.current && takenBack);
  });
  if (!failing.length) return;
  const message = ['a change that could not be rolled back still fails:', ...failing.map(withSubject)].join('\n  ');
  throw new BootstrapError('failed', message, { hint: 'correct cluster.yaml and run `bootstrap apply` again' });
}

function stillUnhealthy(hasChanged: boolean, problems: readonly Problem[]): BootstrapError {
  const done = hasChanged ? 'the change was made' : 'there was nothing to change';
  const lines = [...new Set(problems.flatMap((each) => [each.causedBy ?? each, each]))].map(withSubject);
  return new BootstrapError('failed', [`${done}, but the cluster is not healthy:`, ...lines].join('\n  '), {
    timedOut: problems.some(({ cause }) => cause === 'slow' || cause === 'hangs'),
    hint: '`bootstrap status` shows the cause, and what repairs it',
  });
}

function rejectStalledRollouts(problems: readonly Problem[]): void {
  const stalled = problems.find(({ cause }) => cause === 'rollout-stalled');
  if (stalled) throw new BootstrapError('failed', stalled.what, { hint: stalled.hint });
}

/**
 * Replaces a task that could not plan itself because the API rejects writes, so that nodes are still repaired: a webhook may need them.
 * @throws BootstrapError `failed` with the cause if there is nothing to repair; `error` if it has another reason
 */
export async function afterRejectedWrites(input: TaskInput, task: Task, error: unknown): Promise<PlannedTask> {
  const isOfApi = isApiTask(task) || error === (await objectDiff(input).catch((its: unknown) => its));
  if (!isOfApi || !(error instanceof BootstrapError) || error.code !== 'failed') throw error;
  const rejection = (await problemsBefore(input)).find(
    ({ code, severity }) => code === 'admission' && severity === 'error',
  );
  if (!rejection) throw error;
  const message = `the API objects cannot be compared: ${rejection.what}`;
  const hasRepairs = input.changing.length > 0 || (await plannedRepairs(input)).length > 0;
  if (!hasRepairs || !input.changing.every(({ plan }) => plan.recorded))
    throw new BootstrapError('failed', message, { hint: rejection.hint, cause: error });
  const hint = `the repairs of the nodes may have fixed that: run \`bootstrap apply\` again. Otherwise, ${rejection.hint}`;
  return {
    objects: 'unknown',
    when: always,
    run: () => Promise.reject(new BootstrapError('failed', message, { hint })),
  };
}
