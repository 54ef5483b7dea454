import type { RenderedDirectory } from '../../directory/cluster-directory.ts';
import { rejectLosses } from '../../directory/losses.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import { readNode } from '../../health/state/node-objects.ts';
import { GATE_SECONDS } from '../../rollout/control-plane/gates.ts';
import { allPlans, planChanges, processChanges } from '../../rollout/plan/has-changes.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { readyApi } from '../../session/connections.ts';
import { connectMoreWorkers } from '../../session/more-workers.ts';
import type { RolloutTimes, Run } from '../../session/run.ts';
import type { OpenedChange } from '../../session/session.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { mapInOrderOf } from '../../util/order.ts';
import type { DesiredState } from '../desired/endpoints.ts';
import { rejectBlockedPlan } from './blockers.ts';
import { createChangeProgress } from './change.ts';
import type { ApiTaskContext, TaskContext, TaskResults } from './context.ts';
import type { NodePlans, PlanRequest } from './input.ts';
import { listDeliveredNodes } from './installed-certificates.ts';
import type { TaskInPhase } from './plan.ts';
import { type PlanWithTasks, planTasks } from './plan.ts';
import { listRestartedComponents } from './repair/results.ts';
import { handleApplyFailure } from './rollback/run.ts';
import type { Phase, PlannedTask } from './task.ts';

/** Runs the tasks (`task.ts`) of `apply`, and of the other commands that change a cluster through tasks. */

/** A change to carry out, with the callbacks that show and confirm its plan. */
export interface ApplyRequest extends PlanRequest {
  readonly times: RolloutTimes;
  /** Cluster state that the command has just read, and that the plan may reuse. */
  readonly state?: ClusterState;
  /** Shows the plan, and the workers that are skipped because they are unreachable. */
  readonly show: (plan: Plan, unreached: NodePlans['unreached']) => void;
  /**
   * Asks the user.
   * @throws if the answer is no
   */
  readonly confirm: () => Promise<void>;
  /** @throws if the plan does something the user did not request */
  readonly check?: (plan: Plan, rendered: RenderedDirectory) => void;
  /** Replaces the name of the command in the history, for example to include an option that changes what it does. */
  readonly command?: string;
  /** Called after the tasks that only prepare, before the first one that changes the cluster. */
  readonly onConfirmed?: () => Promise<void>;
}

export interface ApplyResult extends Readonly<TaskResults>, Pick<NodePlans, 'unreached'> {
  readonly plan: Plan;
  /** The snapshot that was restored before. */
  readonly restored?: string;
  /** For each node, the directory to which a restore has moved its previous etcd data. */
  readonly kept?: ReadonlyMap<string, string>;
}

/** Plans the phases of a command, asks the user, and runs them. Writes the history, and rolls back a change that fails its tests. */
export async function runTasks(
  run: Run,
  request: ApplyRequest,
  opened: OpenedChange,
  desired: DesiredState,
  phases: readonly Phase[],
): Promise<ApplyResult> {
  const { generations, objectLock } = opened;
  const input = { ...request, ...desired, generations, objectLock };
  const planned = await planTasks(run, input, phases);

  const extraWorkers = new Set(planned.tasks.flatMap(({ affectedWorkers = [] }) => affectedWorkers));
  if (!extraWorkers.size) return carryOutPlan(run, request, opened, planned);

  // the change also reaches workers that were not selected: connect to them for the tests, and plan again with fresh state
  await using connections = await connectMoreWorkers(run, input, extraWorkers);
  const withWorkers = await planTasks(run, { ...input, connections, state: undefined }, phases);
  return await carryOutPlan(run, request, opened, withWorkers);
}

async function carryOutPlan(
  run: Run,
  request: ApplyRequest,
  opened: OpenedChange,
  planned: PlanWithTasks,
): Promise<ApplyResult> {
  const { plan, input, tasks } = planned;
  await confirmPlan(request, planned);

  const context = addNodeHooks(createContext(run, request, opened, planned), tasks);
  const prepare = async () => {
    await runPreparationTasks(tasks, context);
    await request.onConfirmed?.();
  };
  const change = () =>
    runChangeTasks(tasks, context).catch(async (error: unknown) => {
      await handleApplyFailure(input, context, error);
      throw error;
    });

  const details = {
    changes: () => summarizeChanges(context),
    lastEntry: input.connections.lastEntry,
    ...(request.command && { command: request.command }),
  };
  const withHistoryEntry = (work: () => Promise<void>) => (planChanges(plan) ? opened.record(work, details) : work());

  // the history entry must begin before the first restart, so it includes the preparation only if that restarts something
  if (tasks.some(({ restartsEarly }) => restartsEarly)) {
    await withHistoryEntry(() => prepare().then(change));
  } else {
    await prepare();
    await withHistoryEntry(change);
  }

  const { results } = context;
  await input.rendered.markDelivered?.(listDeliveredNodes(input, plan, results.revisions), plan.nodes.length > 0);
  return { ...results, revisions: mapInOrderOf(plan.fileOrder, results.revisions), plan, unreached: input.unreached };
}

function createContext(
  run: Run,
  request: ApplyRequest,
  opened: OpenedChange,
  { plan, input }: PlanWithTasks,
): TaskContext {
  const { workspace, config, chosen, show, force, times } = request;
  const results: TaskResults = { revisions: new Map(), objects: [], approved: [] };
  const change = createChangeProgress();

  return {
    run,
    signal: run.signal,
    times,
    plan,
    results,
    change,
    observer: input.connections.observer,
    readNode: async (node) => {
      if (!config.cluster.controlPlaneNodes.length) return undefined;
      return readyApi(input.connections, 0)
        .then((api) => readNode(api, node))
        .catch(ignoreBootstrapError);
    },
    gate: times.gate,
    gateSeconds: GATE_SECONDS,
    readySeconds: plan.mode === 'rolling' ? times.readySeconds : times.bootSeconds,
    confirmSeconds: times.confirmSeconds,
    onEvent: (event) => {
      if (event.kind === 'committed') {
        change.revisions.set(event.node, event.revision);
        results.revisions.set(event.node, event.revision);
      }
      if (event.kind === 'rolled-back') change.rollback.onRollback();
      run.onEvent(event);
    },
    runMore: async (desired, phases, overrides) => {
      const confirmed = { workspace, config, chosen, times, show, force, confirm: async () => {}, ...overrides };
      const { revisions } = await runTasks(run, confirmed, opened, desired, phases);
      for (const [node, revision] of revisions) results.revisions.set(node, revision);
    },
  };
}

/** Merges the `onNodes` hooks of the tasks into the context. Every `afterActivation` is called; for other hooks, the last one wins. */
function addNodeHooks(context: TaskContext, tasks: readonly PlannedTask[]): TaskContext {
  const hooks = tasks.flatMap(({ onNodes }) => onNodes?.(context) ?? []);
  const afterActivation: TaskContext['afterActivation'] = async (node, permit) => {
    for (const hook of hooks) await hook.afterActivation?.(node, permit);
  };
  return Object.assign({}, context, ...hooks, { afterActivation });
}

const isPreparationTask = ({ phase }: TaskInPhase<never>): boolean => phase === 'check' || phase === 'prepare';

/** Runs those tasks that are due. */
async function runTasksInOrder<Context extends ApiTaskContext>(
  tasks: readonly PlannedTask<Context>[],
  context: Context,
) {
  const due = tasks.filter(({ when = planChanges }) => when(context.plan));

  let outcome: 'done' | 'failed' = 'failed';
  try {
    for (const { step, run } of due) {
      if (!run) continue;
      if (step === undefined) await run(context);
      else await context.run.step(step, () => run(context));
    }
    outcome = 'done';
  } finally {
    for (const { cleanUp } of due) await cleanUp?.(context, outcome);
  }
}

export const runPreparationTasks = <Context extends ApiTaskContext>(
  tasks: readonly TaskInPhase<Context>[],
  context: Context,
) => runTasksInOrder(tasks.filter(isPreparationTask), context);

export const runChangeTasks = <Context extends ApiTaskContext>(
  tasks: readonly TaskInPhase<Context>[],
  context: Context,
) =>
  runTasksInOrder(
    tasks.filter((task) => !isPreparationTask(task)),
    context,
  );

/** What the run has changed, for its history entry. */
function summarizeChanges({ plan, change, results }: TaskContext) {
  const restarts = allPlans(plan)
    .flatMap(processChanges)
    .filter(({ kind }) => kind === 'restart');

  return {
    revisions: Object.fromEntries(mapInOrderOf(plan.fileOrder, change.revisions)),
    restarted: [...new Set([...restarts.map(({ what }) => what), ...listRestartedComponents(results.repairs)])],
    objects: results.objects.length,
  };
}

/** @throws BootstrapError `refused` with everything that prevents the change, and the errors of `request` */
async function confirmPlan(request: ApplyRequest, planned: PlanWithTasks): Promise<void> {
  const { plan, input } = planned;
  request.check?.(plan, input.rendered);
  for (const { check } of planned.tasks) check?.(plan);
  if (!planChanges(plan)) return;

  request.show(plan, input.unreached);
  // Losses are checked first. A command that edits the cluster file still writes its edit after a blocker, but not after a loss.
  rejectLosses(request.workspace, planned.losses);
  rejectBlockedPlan(planned.tasks);
  await request.confirm();
}
