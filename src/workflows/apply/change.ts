import type { OwnWorkload } from '../../health/checks/network/pods.ts';
import { type ClusterObject, objectName } from '../../render/cluster/object.ts';
import type { BootstrapError } from '../../util/errors.ts';
import { below, isMap, withEntries } from '../../util/json.ts';
import type { CheckWithVerdict } from '../smoke-test/await-verdict.ts';
import type { TestSession } from '../smoke-test/change-test.ts';
import type { UnfinishedRollout, WorkloadPlan } from './objects/workloads/plan.ts';
import type { RepairLog } from './repair/run.ts';

/** The rollout of a workload that bootstrap manages, such as kube-proxy. Its new pod is first tested on a few nodes, the canaries. */
export interface WorkloadChange extends WorkloadPlan, UnfinishedRollout {
  /** The nodes on which it worked before. */
  readonly workingNodes: ReadonlySet<string>;
  /** The canaries whose new pod has passed. */
  readonly passedNodes: Set<string>;
  /** All canaries have passed. */
  isTested: boolean;
}

/** What a run has done so far. Tasks fill it in for later tasks, and for the rollback. */
export interface ChangeProgress {
  /** The confirmed revision of each node, in the order of the rollout. Those of `TaskContext.runMore` are recorded separately. */
  readonly revisions: Map<string, number>;
  readonly repairs: RepairLog;
  /** Waits for the API objects that a new cluster gets in the background. */
  finishEarlyObjects?: () => Promise<void>;
  hasUploadedDirectory?: boolean;
  /** The releases that were skipped, because Helm is not installed. */
  readonly skippedCharts: Set<string>;
  /** Undefined before the first test, and in a run without tests. */
  test?: TestSession | undefined;
  /** The checks that call for a rollback. */
  readonly failures: CheckWithVerdict[];
  /** The nodes and workloads that have failed their own test, and whether their step has rolled them back. */
  readonly failedSteps: Map<string, 'kept' | 'undone'>;
  hasRolledBack?: boolean;
  /** Records a rollback, so that the same change is rejected next time. Only some commands set it. Never throws. */
  rememberRollback?: () => Promise<void>;
  /** The nodes whose pods no longer fit, which the user has accepted. */
  readonly overfullNodes: Set<string>;
  /** The workloads that worked, and that this run changes; without those that it has rolled back. */
  readonly workloads: Map<OwnWorkload, WorkloadChange>;
  /** The digests of the workload changes that this run has rolled back. */
  readonly revertedDigests: string[];
  /** Why changes of workloads have not reached their pods. The run fails only at its end, so that they block nothing else. */
  readonly undelivered: string[];
  /** Why the new machine of a node has not joined. That also fails the run only at its end. */
  failedReplacement?: { readonly node: string; readonly error: BootstrapError };
  /** The ConfigMaps with the settings of the nodes, with their previous data. */
  previousSettings?: readonly ClusterObject[];
}

export const createChangeProgress = (): ChangeProgress => ({
  revisions: new Map(),
  repairs: { planned: [], results: new Map(), refusals: new Map() },
  skippedCharts: new Set(),
  failures: [],
  failedSteps: new Map(),
  overfullNodes: new Set(),
  workloads: new Map(),
  revertedDigests: [],
  undelivered: [],
});

/** Keeps a DaemonSet from replacing any pod itself, until its canaries have passed. */
export function pauseUntestedDaemonSet({ workloads }: ChangeProgress, object: ClusterObject): ClusterObject {
  const change = [...workloads.values()].find(({ own }) => objectName(own) === objectName(object));
  if (!change || change.isTested) return object;
  const spec = below(object.data, 'spec');
  if (object.kind !== 'DaemonSet' || !isMap(spec)) return object;

  const pausedSpec = withEntries(spec, { updateStrategy: { type: 'OnDelete' } });
  return { ...object, data: withEntries(object.data, { spec: pausedSpec }) };
}
