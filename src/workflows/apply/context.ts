import type { DiagnosedProblem } from '../../health/causes/diagnose.ts';
import type { ApplyContext } from '../../rollout/control-plane/observer.ts';
import type { ApplyObjectsOptions } from '../../rollout/objects/apply-objects.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import type { RolloutTimes, Run } from '../../session/run.ts';
import type { DesiredState } from '../desired/endpoints.ts';
import type { MissingServingCertificates } from '../desired/kubelet-certificates.ts';
import type { ChangeProgress } from './change.ts';
import type { RepairResult } from './repair/results.ts';
import type { Phase } from './task.ts';

/** What a planned task (`task.ts`) gets when it runs. `input.ts` has what it gets while it plans. */

/** What the tasks have done and found out. */
export interface TaskResults {
  /** Revisions that have become current. */
  readonly revisions: Map<string, number>;
  /** API objects that were created or changed. */
  readonly objects: string[];
  /** Nodes whose kubelets got a serving certificate through the API. */
  readonly approved: string[];
  /** The kubelets without a valid serving certificate. While there are any, no API server verifies the certificates of kubelets. */
  uncertified?: MissingServingCertificates;
  /** There is no pod network, and the cluster file does not install one. */
  lacksPodNetwork?: boolean;
  lacksSchedulableNode?: boolean;
  /** What has become of the repairs. */
  repairs?: readonly RepairResult[];
  /** What still fails in the end. */
  problems?: readonly DiagnosedProblem[];
}

/** The context for running an `ApiTask`. */
export interface ApiTaskContext extends Pick<ApplyContext, 'signal' | 'readySeconds' | 'gate'> {
  readonly run: Run;
  readonly plan: Plan;
  readonly results: TaskResults;
  readonly change: ChangeProgress;
  /**
   * How to wait for control-plane nodes to register. If it is set, nodes that do not register in time are passed to `onTimeout`,
   * and the run continues.
   */
  readonly registration?: Pick<ApplyObjectsOptions, 'registerRetry' | 'onWaiting'> & {
    readonly onTimeout: (nodes: readonly string[]) => void;
  };
}

/** The context for running a task. */
export interface TaskContext extends ApplyContext, ApiTaskContext {
  readonly times: RolloutTimes;
  /** Plans, shows and runs more tasks, which could not be planned before. The user is not asked again. */
  readonly runMore: (
    desired: DesiredState,
    phases: readonly Phase[],
    overrides?: { readonly chosen: ReadonlySet<string>; readonly command: string },
  ) => Promise<void>;
}
