import type { RenderedDirectory } from '../../operation/cluster-directory.ts';
import type { OpenedChange } from '../../operation/open-cluster.ts';
import type { RolloutTimes, Run } from '../../operation/run.ts';
import { GATE_SECONDS } from '../../rollout/control-plane/gates.ts';
import { allPlans, planChanges, processChanges } from '../../rollout/plan/has-changes.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { BootstrapError } from '../../util/errors.ts';
import { mapInOrderOf } from '../../util/order.ts';
import { startChange } from './change.ts';
import type { DesiredState } from './endpoints.ts';
import { type PlannedTasks, planTasks, problemsOf } from './plan.ts';
import { restartedIn } from './repairs/results.ts';
import type { ApiContext, NodePlans, PlannedTask, PlanRequest, TaskContext, TaskList, TaskResults } from './task.ts';

/** What is changed, and who decides on it. */
export interface ApplyRequest extends PlanRequest {
  readonly times: RolloutTimes;
  /** Shows the plan, and the workers that are skipped because they are unreachable. */
  readonly show: (plan: Plan, unreached: NodePlans['unreached']) => void;
  /** Asks the user. @throws if the answer is no */
  readonly confirm: () => Promise<void>;
  /** @throws if the plan does something the user did not request */
  readonly check?: (plan: Plan, rendered: RenderedDirectory) => void;
  /** The command in the history, if an option tells what it does. */
  readonly command?: string;
  /** Called after the tasks that only prepare, before the first one that changes the cluster. */
  readonly onConfirmed?: () => Promise<void>;
}

export interface Applied extends Readonly<TaskResults>, Pick<NodePlans, 'unreached'> {
  readonly plan: Plan;
  /** The snapshot that was restored before. */
  readonly restored?: string;
  /** By node: where its previous etcd data was moved. */
  readonly kept?: ReadonlyMap<string, string>;
}

/** Plans the tasks of a command, asks the user, and runs them in their order. */
export async function runTasks(
  run: Run,
  request: ApplyRequest,
  change: OpenedChange,
  desired: DesiredState,
  list: TaskList,
): Promise<Applied> {
  const { signal } = run;
  const { generations, objectLock } = change;
  const planned = await planTasks(run, { ...request, ...desired, generations, objectLock }, list);
  const { plan, input } = planned;
  await confirmPlan(request, planned);
  const results: TaskResults = { revisions: new Map(), objects: [], approved: [] };
  // `runMore` has its own history entry
  const revisions = new Map<string, number>();
  const { times } = request;
  const common: TaskContext = {
    ...{ run, signal, times, plan, results, change: startChange() },
    observer: desired.connections.observer,
    onEvent: (event) => {
      if (event.kind === 'committed')
        for (const map of [revisions, results.revisions]) map.set(event.node, event.revision);
      run.onEvent(event);
    },
    afterActivation: async (node, permit) => {
      for (const { afterActivation } of planned.tasks) await afterActivation?.(node, permit);
    },
    gate: times.gate,
    gateSeconds: GATE_SECONDS,
    readySeconds: plan.mode === 'rolling' ? times.readySeconds : times.bootSeconds,
    confirmSeconds: times.confirmSeconds,
    runMore: async (next, more, own) => {
      const { space, loaded, chosen, show, force } = request;
      const unasked = { space, loaded, chosen, times, show, force, confirm: async () => {}, ...own };
      const later = await runTasks(run, unasked, change, next, more);
      for (const [node, revision] of later.revisions) results.revisions.set(node, revision);
    },
  };
  const context: TaskContext = Object.assign({}, common, ...planned.tasks.map(({ rollout }) => rollout?.(common)));
  const changes = () => ({
    revisions: Object.fromEntries(mapInOrderOf(plan.fileOrder, revisions)),
    restarted: [...new Set([...restartedBy(plan), ...restartedIn(results.repairs)])],
    objects: results.objects.length,
  });
  const { onFailure } = desired.connections;
  const details = { changes, onFailure, ...(request.command && { command: request.command }) };
  const record = (work: () => Promise<void>) => (planChanges(plan) ? change.record(work, details) : work());
  const isEarly = planned.tasks.some(({ isRecorded }) => isRecorded);
  const runAll = () =>
    runPlanned(planned.tasks, context, async (runChanges) => {
      await request.onConfirmed?.();
      await (isEarly ? runChanges() : record(runChanges));
    });
  await (isEarly ? record(runAll) : runAll());
  return { ...results, revisions: mapInOrderOf(plan.fileOrder, results.revisions), plan, unreached: input.unreached };
}

/** Runs the tasks that are due. @param around is called after the tasks that only prepare, and runs the others */
export async function runPlanned<Context extends ApiContext>(
  tasks: readonly PlannedTask<Context>[],
  context: Context,
  around: (runChanges: () => Promise<void>) => Promise<void>,
): Promise<void> {
  const due = tasks.filter(({ when = planChanges }) => when(context.plan));
  const runTask = async ({ step, run: work }: PlannedTask<Context>) =>
    work && (step === undefined ? work(context) : context.run.step(step, () => work(context)));
  for (const task of due) if (task.onlyPrepares) await runTask(task);
  await around(async () => {
    try {
      for (const task of due) if (!task.onlyPrepares) await runTask(task);
    } catch (error) {
      for (const { afterFailure } of due) await afterFailure?.(context, error);
      throw error;
    }
  });
}

function restartedBy(plan: Plan): readonly string[] {
  const all = allPlans(plan).flatMap(processChanges);
  return [...new Set(all.filter(({ kind }) => kind === 'restart').map(({ what }) => what))];
}

/** @throws BootstrapError `refused` with everything that prevents the change, and the errors of `request` */
async function confirmPlan(request: ApplyRequest, planned: PlannedTasks): Promise<void> {
  const { plan, input } = planned;
  request.check?.(plan, input.rendered);
  for (const { check } of planned.tasks) check?.(plan);
  if (!planChanges(plan)) return;
  request.show(plan, input.unreached);
  rejectObstacles(planned.tasks);
  await request.confirm();
}

/** @throws BootstrapError `refused` with everything that prevents the change */
export function rejectObstacles(tasks: readonly PlannedTask<never>[]): void {
  const { obstacles, failedChecks } = problemsOf(tasks);
  const all = [...obstacles, ...failedChecks];
  if (!all.length) return;
  const hint = obstacles.length ? {} : { hint: '`bootstrap apply --force` ignores them' };
  throw new BootstrapError(
    'refused',
    ['these problems prevent the change, so nothing was changed:', ...all].join('\n  '),
    hint,
  );
}
