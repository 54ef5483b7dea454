import type { Cluster } from '../../config/cluster.ts';
import type { Loss } from '../../directory/losses.ts';
import type { DiagnosedProblem } from '../../health/causes/diagnose.ts';
import type { PoolStatus } from '../../health/checks/status/pools.ts';
import type { ObjectChange, Plan, PlanPart } from '../../rollout/plan/types.ts';
import type { ApiTaskContext, TaskContext } from './context.ts';
import type { ApiTaskInput, NodePlanningInput, NodePlans, TaskInput } from './input.ts';

/**
 * Commands that change a cluster are lists of phases, and a phase is a list of tasks. A task works in two stages: first
 * it reads the cluster and returns a `PlannedTask`, which adds to the plan. After the user has confirmed that plan, its
 * `run` makes the change.
 */

/**
 * One step of a command. It finds out what has to be done, and changes nothing itself.
 * @returns undefined if there is nothing to do
 */
export type Task = (input: TaskInput) => OptionalPlannedTask | Promise<OptionalPlannedTask>;

export interface PlannedTask<Context = TaskContext> extends PlanContribution {
  /** Shown while it runs. Undefined if it takes no time, or shows its own progress. */
  readonly step?: string;
  /**
   * Called before the plan is shown, unless the command only plans.
   * @throws if it must not be carried out
   */
  readonly check?: (plan: Plan) => void;
  /** Whether it runs. Default: if the plan changes anything. */
  readonly when?: (plan: Plan) => boolean;
  readonly run?: (context: Context) => Promise<unknown>;
  /** What it adds to the update of each node. */
  readonly onNodes?: (
    context: TaskContext,
  ) => Pick<TaskContext, 'tests' | 'drains' | 'checkPodStarts' | 'afterActivation'>;
  /** Runs after the last task, or after the one that has failed. */
  readonly cleanUp?: (context: Context, outcome: 'done' | 'failed') => Promise<unknown>;
}

/** What a task adds to the plan. */
export interface PlanContribution {
  readonly part?: PlanPart;
  /** The API objects that it changes; `unknown` if no API server responds. */
  readonly objects?: readonly ObjectChange[] | 'unknown';
  /** What prevents the rollout; each begins with the node's name. */
  readonly blockers?: readonly string[];
  /** With `--force`, the task reports its `blockers` as `warnings`. */
  readonly yieldsToForce?: true;
  /** What it would destroy. The task also names that in its `part` or its `warnings`. */
  readonly losses?: readonly Loss[];
  readonly warnings?: readonly string[];
  /** What is not changed, although the cluster file differs; and how the change is tested. */
  readonly notes?: readonly string[];
  readonly pools?: readonly PoolStatus[];
  /** What fails in the cluster, and is not repaired by the plan. */
  readonly problems?: readonly DiagnosedProblem[];
  /** Workers that are not selected, but that the change reaches. The run connects to them for its tests, and plans again. */
  readonly affectedWorkers?: readonly string[];
  /** It restarts something in a phase that only prepares, so the history entry must begin earlier. */
  readonly restartsEarly?: boolean;
}

/** For `PlannedTask.when`. */
export const alwaysRun = (): boolean => true;

type OptionalPlannedTask<Context = TaskContext> = PlannedTask<Context> | undefined;

type ApiTaskPlanner = (
  input: ApiTaskInput,
) => OptionalPlannedTask<ApiTaskContext> | Promise<OptionalPlannedTask<ApiTaskContext>>;

/** A task that needs no machine. `apply --objects` and `plan --kubeconfig` run only these. */
export type ApiTask = ApiTaskPlanner & { readonly needsOnlyApi: true };

export const defineApiTask = (plan: ApiTaskPlanner): ApiTask => Object.assign(plan, { needsOnlyApi: true as const });

export const isApiTask = (task: AnyTask): task is ApiTask => 'needsOnlyApi' in task;

/** A task that installs revisions. It runs at its place in the list, but is planned first: the other tasks depend on its plan. */
export interface NodeUpdateTask {
  readonly planNodes: (input: NodePlanningInput) => Promise<PlannedNodeUpdate | undefined>;
}

export interface PlannedNodeUpdate extends PlannedTask, Partial<NodePlans> {
  /**
   * Runs while the tasks of the phase `check` plan themselves.
   * @throws to reject the plan, whatever they find
   */
  readonly slowCheck?: () => Promise<void>;
}

export type AnyTask = Task | NodeUpdateTask;

export interface Phase {
  /** `check` and `prepare` change nothing that runs, so the history entry begins after them. */
  readonly name:
    | 'check'
    | 'prepare'
    | 'record'
    | 'repair'
    | 'control-plane'
    | 'objects'
    | 'workers'
    | 'finish'
    | 'verify';
  readonly tasks: readonly AnyTask[];
  /**
   * Replaces a task of any phase that could not plan itself.
   * @throws that error, or a better one
   */
  readonly onPlanError?: (input: TaskInput, task: Task, error: unknown) => Promise<PlannedTask>;
}

export const definePhase = (name: Phase['name'], tasks: readonly AnyTask[]): Phase => ({ name, tasks });

/** The phases of a command, whose order may depend on the cluster. */
export type PhaseListBuilder = (cluster: Cluster) => readonly Phase[];
