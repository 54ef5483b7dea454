import type { ApiClient, ReadingApi } from '../../clients/api-client.ts';
import type { Cluster } from '../../config/cluster.ts';
import type { Problem } from '../../health/causes/diagnose.ts';
import type { ManagedNode } from '../../health/managed-node.ts';
import type { Permit } from '../../machines/permit.ts';
import type { RenderedDirectory } from '../../operation/cluster-directory.ts';
import type { Connections } from '../../operation/connections.ts';
import type { CheckedCluster, Workspace } from '../../operation/load-cluster.ts';
import type { ObjectLock } from '../../operation/object-lock.ts';
import type { Generations } from '../../operation/open-cluster.ts';
import type { RolloutTimes, Run } from '../../operation/run.ts';
import type { ApplyContext } from '../../rollout/control-plane/observer.ts';
import type { Planned } from '../../rollout/control-plane/plan.ts';
import type { ApplyObjectsOptions } from '../../rollout/objects/apply-objects.ts';
import type { OnHidden } from '../../rollout/objects/diff-objects.ts';
import type { NodePlan, ObjectChange, Plan, PlanPart } from '../../rollout/plan/types.ts';
import type { SurveyedNode } from '../../rollout/survey.ts';
import type { WorkerPlan } from '../../rollout/workers/plan.ts';
import type { BootstrapError } from '../../util/errors.ts';
import type { Change } from './change.ts';
import type { DesiredState } from './endpoints.ts';
import type { MissingServingCertificates } from './kubelet-certificates.ts';
import type { RepairResult } from './repairs/results.ts';

/**
 * One step of a command: finds out what has to be done, describes it in the plan, and does it.
 * @param earlier the planned tasks that come before it in the list
 * @returns undefined if there is nothing to do
 */
export type Task = (input: TaskInput, earlier: readonly PlannedTask[]) => MaybePlanned | Promise<MaybePlanned>;

type MaybePlanned<Context = TaskContext> = PlannedTask<Context> | undefined;

type ApiPlanner = (input: ApiInput) => MaybePlanned<ApiContext> | Promise<MaybePlanned<ApiContext>>;

/** A task that needs no machine. `apply --objects` and `plan --kubeconfig` consist of these tasks of the list. */
export type ApiTask = ApiPlanner & { readonly needsOnlyApi: true };

export const apiTask = (plan: ApiPlanner): ApiTask => Object.assign(plan, { needsOnlyApi: true as const });

export const isApiTask = (task: Task | NodesTask): task is ApiTask => 'needsOnlyApi' in task;

/** A task that installs revisions. It runs at its place in the list, but is planned first: the other tasks depend on its plan. */
export interface NodesTask {
  readonly planNodes: (input: ClusterInput) => Promise<(PlannedTask & Partial<NodePlans>) | undefined>;
}

export type TaskList = readonly (Task | NodesTask)[];

/** The list of a command, whose order may depend on the cluster. */
export type TasksFor = (cluster: Cluster) => TaskList;

export interface PlannedTask<Context = TaskContext> {
  /** Shown while it runs. Undefined if it takes no time, or shows its own progress. */
  readonly step?: string;
  readonly part?: PlanPart;
  /** The API objects that it changes; `unknown` if no API server responds. */
  readonly objects?: readonly ObjectChange[] | 'unknown';
  /** What prevents the rollout; each begins with the node's name. */
  readonly obstacles?: readonly string[];
  /** Like `obstacles`, but `--force` ignores them. */
  readonly failedChecks?: readonly string[];
  readonly warnings?: readonly string[];
  /** What stays as it is, although the cluster file differs. */
  readonly notes?: readonly string[];
  /** What fails in the cluster, and is not repaired by the plan. */
  readonly problems?: readonly Problem[];
  /** Machines that run no pods yet. */
  readonly newMachines?: readonly string[];
  /** Called before the plan is shown, unless the command only plans. @throws if it must not be carried out */
  readonly check?: (plan: Plan) => void;
  /** Whether it runs. Default: if the plan changes anything. */
  readonly when?: (plan: Plan) => boolean;
  /** It changes nothing that runs. Such tasks come first, and the history entry begins after them. */
  readonly onlyPrepares?: boolean;
  /** It prepares too, but starts or restarts something, so the history entry begins before it. */
  readonly isRecorded?: boolean;
  readonly run?: (context: Context) => Promise<unknown>;
  /** Runs when another task has installed the files of a node, before that node is checked. */
  readonly afterActivation?: (node: string, permit: Permit) => Promise<void>;
  /** What it adds to each step on a node. */
  readonly rollout?: (context: TaskContext) => Pick<TaskContext, 'tests' | 'drains'>;
  /** Runs if this task or another one fails. @throws an error that replaces this one */
  readonly afterFailure?: (context: Context, error: unknown) => Promise<unknown>;
}

/** For `PlannedTask.when`. */
export const always = (): boolean => true;

export interface PlanRequest {
  readonly space: Workspace;
  readonly loaded: CheckedCluster;
  readonly chosen: ReadonlySet<string>;
  /** Also evicts pods that lose data or have no controller, adds machines that fail the preflight checks, and upgrades
   * with an unsupported containerd. */
  readonly force?: boolean | undefined;
  /** For a false alarm, or a change that breaks something on purpose. The health checks of each node still apply. */
  readonly skipWorkChecks?: boolean | undefined;
  /** Repeats repairs that did not help before. */
  readonly retry?: boolean | undefined;
}

/** The input for planning a `NodesTask`. */
export interface ClusterInput extends PlanRequest, DesiredState, Pick<Run, 'signal' | 'warn'> {
  readonly generations: Generations;
  /** Undefined if the command only plans. */
  readonly objectLock?: ObjectLock;
}

export interface NodePlans {
  /** Undefined if no control-plane node was chosen or exists: then no API objects change either. */
  readonly controlPlane: Planned | undefined;
  /** Through a control-plane node whose API server is ready. */
  readonly api: ApiClient | undefined;
  readonly workers: readonly WorkerPlan[];
  /** Chosen workers that are unreachable, with the reason. They are not in the plan. */
  readonly unreached: ReadonlyMap<string, BootstrapError>;
}

export interface ChangingNode extends Pick<SurveyedNode, 'running'> {
  readonly node: ManagedNode;
  readonly plan: NodePlan;
}

/** The input for planning an `ApiTask`. */
export type ApiInput = Pick<ClusterInput, 'space' | 'loaded' | 'chosen' | 'signal' | 'warn' | 'objectLock'> &
  Partial<Pick<NodePlans, 'controlPlane' | 'workers'>> & {
    readonly rendered: Pick<RenderedDirectory, 'identities' | 'trust'>;
  } & (
    | { readonly access: 'ssh'; readonly api: ApiClient | undefined; readonly connections: Connections }
    | { readonly access: 'api'; readonly api: ApiClient }
    | { readonly access: 'read-only'; readonly api: ReadingApi; readonly onHidden: OnHidden }
  );

/** The input for planning a `Task`. */
export interface TaskInput extends ClusterInput, NodePlans {
  readonly access: 'ssh';
  /** Chosen machines that are connected. */
  readonly machines: readonly ManagedNode[];
  readonly changing: readonly ChangingNode[];
  readonly surveyed: ReadonlyMap<string, SurveyedNode>;
}

/** What the tasks have done and found out. */
export interface TaskResults {
  /** Revisions that have become current. */
  readonly revisions: Map<string, number>;
  /** API objects that were created or changed. */
  readonly objects: string[];
  /** Nodes whose kubelets got a serving certificate through the API. */
  readonly approved: string[];
  /** While there are any, no API server verifies the certificates of kubelets. */
  uncertified?: MissingServingCertificates;
  /** There is no pod network, and the cluster file does not install one. */
  lacksPodNetwork?: boolean;
  lacksSchedulableNode?: boolean;
  /** What has become of the repairs. */
  repairs?: readonly RepairResult[];
  /** What still fails in the end. */
  problems?: readonly Problem[];
}

/** The context for running an `ApiTask`. */
export interface ApiContext extends Pick<ApplyContext, 'signal' | 'readySeconds' | 'gate'> {
  readonly run: Run;
  readonly plan: Plan;
  readonly results: TaskResults;
  readonly change: Change;
  /** How to wait for control-plane nodes to register. With it, nodes that do not are reported, and the run continues. */
  readonly registration?: Pick<ApplyObjectsOptions, 'registerRetry' | 'onWaiting'> & {
    readonly onTimeout: (nodes: readonly string[]) => void;
  };
}

/** The context for running a task. */
export interface TaskContext extends ApplyContext, ApiContext {
  readonly times: RolloutTimes;
  /** Plans, shows and runs more tasks, which could not be planned before. The user is not asked again. */
  readonly runMore: (
    desired: DesiredState,
    tasks: TaskList,
    own?: { readonly chosen: ReadonlySet<string>; readonly command: string },
  ) => Promise<void>;
}

/** For tasks that need the same answer: `find` is called once for each plan. */
export function shared<T, Input extends object = TaskInput>(find: (input: Input) => T): (input: Input) => T {
  const answers = new WeakMap<Input, { readonly answer: T }>();
  return (input) => {
    const known = answers.get(input) ?? { answer: find(input) };
    answers.set(input, known);
    return known.answer;
  };
}

/** A list with other tasks in the place of some. @param replacements a task, followed by those that replace it */
export function replaceTasks(list: TasksFor, ...replacements: readonly TaskList[]): TasksFor {
  return (cluster) =>
    list(cluster).flatMap((task) => replacements.find(([replaced]) => replaced === task)?.slice(1) ?? [task]);
}
