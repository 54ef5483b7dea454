import type { Node } from '../../kubernetes/api/objects.ts';
import { type ClusterObject, objectName } from '../../render/cluster/object.ts';
import type { BootstrapError } from '../../util/errors.ts';
import { below, isMap, withEntries } from '../../util/json.ts';
import type { ApplyTests } from '../smoke-test/begin-tests.ts';
import type { UnfinishedRollout, WorkloadPlan } from './objects/workloads/plan.ts';
import type { RepairLog } from './repair/run.ts';
import { createRollbackState, type RollbackState } from './rollback/state.ts';

/** The rollout of a workload that bootstrap manages, such as kube-proxy. Its new pod is first tested on a few nodes, the canaries. */
export interface WorkloadChange extends WorkloadPlan, UnfinishedRollout {
  /** The nodes on which it worked before. */
  readonly workingNodes: ReadonlySet<string>;
  /** A node on which it already fails. If no rollback is possible, the change must repair this node before it reaches the canary. */
  readonly failingNode?: string | undefined;
}

/** What a run has done so far. Tasks fill it in for later tasks. */
export interface ChangeProgress {
  /** The confirmed revision of each node, in the order of the rollout. Those of `TaskContext.runMore` are recorded separately. */
  readonly revisions: Map<string, number>;
  readonly repairs: RepairLog;
  /** Waits for the API objects that a new cluster gets in the background. */
  finishEarlyObjects?: () => Promise<void>;
  hasUploadedDirectory?: boolean;
  /** A new cluster is created, and its bucket could not be listed. */
  isBucketUnread?: boolean;
  /** The releases that were skipped, because Helm is not installed. */
  readonly skippedCharts: Set<string>;
  /** `verify/tests.ts` sets it from the first test until the last one has found nothing to roll back. */
  test?: ApplyTests | undefined;
  readonly rollback: RollbackState;
  /** The nodes whose pods no longer fit, which the user has accepted. */
  readonly overfullNodes: Set<string>;
  /** The nodes whose kubelet rejects running pods for their sysctls, which the user has accepted. */
  readonly rejectingNodes: Set<string>;
  /** Why changes of workloads have not reached their pods. The run fails only at its end, so that they block nothing else. */
  readonly undelivered: string[];
  /** The nodes that were sent their timers through the API. `send` repeats that if the Node reports another boot. */
  awaitedUpkeep?: { readonly names: readonly string[]; send(name: string, object: Node): Promise<void> };
  /** Why none were sent. The run fails only at its end. */
  unsentUpkeep?: BootstrapError;
  /** The instance that the control-plane nodes have recorded. */
  instance?: string;
  /** Why the new machine of a node has not joined. That also fails the run only at its end. */
  failedReplacement?: { readonly node: string; readonly error: BootstrapError };
}

export const createChangeProgress = (): ChangeProgress => ({
  revisions: new Map(),
  repairs: { planned: [], results: new Map(), refusals: new Map() },
  skippedCharts: new Set(),
  rollback: createRollbackState(),
  overfullNodes: new Set(),
  rejectingNodes: new Set(),
  undelivered: [],
});

/** Keeps a DaemonSet from replacing any pod itself, until its canaries have passed. */
export function pauseUntestedDaemonSet({ rollback }: ChangeProgress, object: ClusterObject): ClusterObject {
  const change = [...rollback.workloads.values()].find(({ own }) => objectName(own) === objectName(object));
  if (!change || rollback.testedWorkloads.has(change.own)) return object;
  const spec = below(object.data, 'spec');
  if (object.kind !== 'DaemonSet' || !isMap(spec)) return object;

  const pausedSpec = withEntries(spec, { updateStrategy: { type: 'OnDelete' } });
  return { ...object, data: withEntries(object.data, { spec: pausedSpec }) };
}
