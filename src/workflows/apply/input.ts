import type { ApiClient, ReadingApi } from '../../clients/api-client.ts';
import type { RenderedDirectory } from '../../directory/cluster-directory.ts';
import type { CheckedCluster } from '../../directory/load/load-cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import type { Planned } from '../../rollout/control-plane/plan.ts';
import type { OnHidden } from '../../rollout/objects/diff-objects.ts';
import type { NodePlan } from '../../rollout/plan/types.ts';
import type { SurveyedNode } from '../../rollout/survey.ts';
import type { WorkerPlan } from '../../rollout/workers/plan.ts';
import type { Connections } from '../../session/connections.ts';
import type { ObjectLock } from '../../session/object-lock.ts';
import type { Run } from '../../session/run.ts';
import type { Generations } from '../../session/session.ts';
import type { BootstrapError } from '../../util/errors.ts';
import type { DesiredState } from '../desired/endpoints.ts';
import type { ApiReaders, ClusterReaders } from './readers.ts';

/**
 * What a task (`task.ts`) gets while it plans. `context.ts` has what it gets when it runs. "Chosen" nodes are those
 * that the command updates: all, or those of `--node`.
 */

export interface PlanRequest {
  readonly workspace: Workspace;
  readonly config: CheckedCluster;
  readonly chosen: ReadonlySet<string>;
  /**
   * Also evicts pods that lose data or have no controller, adds machines that fail the preflight checks, and upgrades with an
   * unsupported containerd.
   */
  readonly force?: boolean | undefined;
  /** Skips the functional tests, after a false alarm or for a change that breaks something on purpose. Health checks still apply. */
  readonly skipWorkChecks?: boolean | undefined;
  /** Repeats repairs that did not help before. */
  readonly retry?: boolean | undefined;
}

/** The input for planning a `NodeUpdateTask`. */
export interface NodePlanningInput extends PlanRequest, DesiredState, Pick<Run, 'signal' | 'warn'> {
  readonly generations: Generations;
  /** Caches what is read from the cluster during planning. It is not used afterwards. */
  readonly state: ClusterState;
  /** Undefined if the command only plans. */
  readonly objectLock?: ObjectLock;
}

export interface NodePlans {
  /** Undefined if no control-plane node was chosen or exists: then no API objects change either. */
  readonly controlPlane: Planned | undefined;
  /** The API, through a control-plane node whose API server is ready. Its reads are cached in `NodePlanningInput.state`. */
  readonly api: ApiClient | undefined;
  readonly workers: readonly WorkerPlan[];
  /** Chosen workers that are unreachable, with the reason. They are not in the plan. */
  readonly unreached: ReadonlyMap<string, BootstrapError>;
}

export interface NodeToUpdate extends Pick<SurveyedNode, 'running'> {
  readonly node: ManagedNode;
  readonly plan: NodePlan;
}

/** The input for planning an `ApiTask`. */
export type ApiTaskInput = ApiTaskInputWithoutReaders & { readonly read: ApiReaders };

/**
 * `access` tells how the command reaches the cluster: over `ssh` (`apply`, `plan`), through the `api` only (`apply --objects`),
 * or `read-only` (`plan --kubeconfig`). Over SSH, `api` is undefined while no API server is ready.
 */
export type ApiTaskInputWithoutReaders = Pick<
  NodePlanningInput,
  'workspace' | 'config' | 'chosen' | 'signal' | 'warn' | 'objectLock'
> &
  Partial<Pick<NodePlans, 'controlPlane' | 'workers'>> & {
    readonly rendered: Pick<RenderedDirectory, 'identities' | 'trust'>;
  } & (
    | {
        readonly access: 'ssh';
        readonly api: ApiClient | undefined;
        readonly connections: Connections;
        readonly generations: Generations;
      }
    | { readonly access: 'api'; readonly api: ApiClient }
    | {
        readonly access: 'read-only';
        readonly api: ReadingApi;
        readonly onHidden: OnHidden;
        readonly isReader: boolean;
      }
  );

/** The input for planning a `Task`. */
export interface TaskInput extends NodePlanningInput, NodePlans {
  readonly access: 'ssh';
  /** Chosen machines that are connected. */
  readonly machines: readonly ManagedNode[];
  /** The names of the `machines` that have never been nodes. */
  readonly newMachines: ReadonlySet<string>;
  readonly read: ClusterReaders;
  /** The nodes that the plan changes. */
  readonly changing: readonly NodeToUpdate[];
  /** The current state of each machine that was read, by node name. */
  readonly surveyed: ReadonlyMap<string, SurveyedNode>;
}
