import { type ClusterObject, objectName } from '../../render/cluster/object.ts';
import { below, isMap, withEntries } from '../../util/json.ts';
import type { ApplyTests } from '../smoke-test/begin-tests.ts';
import type { UnfinishedRollout, WorkloadPlan } from './objects/workloads/plan.ts';
import type { RepairLog } from './repair/run.ts';
import { createRollbackState, type RollbackState } from './rollback/state.ts';

/** The mutable state that the tasks of one run pass to each other, as `context.change`. */

/** The rollout of a workload that bootstrap manages, such as kube-proxy. Its new pod is first tested on a few nodes, the canaries. */
export interface WorkloadChange extends WorkloadPlan, UnfinishedRollout {
  /** The nodes on which it worked before. */
  readonly workingNodes: ReadonlySet<string>;
  /**
   * A node on which the workload already fails. If no rollback is possible, the new version is tried there first, and must work
   * there before a healthy node gets it.
   */
  readonly failingNode?: string | undefined;
}

/** What all tasks of a run share. State that only some tasks need is in their own file: see `defineTaskState`. */
export interface ChangeProgress {
  /** The confirmed revision of each node, in the order of the rollout. Those of `TaskContext.runMore` are recorded separately. */
  readonly revisions: Map<string, number>;
  readonly repairs: RepairLog;
  /**
   * The functional tests of this change. `verify/tests.ts` sets it before the first test, and clears it when the last one has
   * found nothing to roll back.
   */
  test?: ApplyTests | undefined;
  readonly rollback: RollbackState;
}

export const createChangeProgress = (): ChangeProgress => ({
  revisions: new Map(),
  repairs: { planned: [], results: new Map(), refusals: new Map() },
  rollback: createRollbackState(),
});

/**
 * Declares state that the tasks of one file pass to each other.
 * @returns a function that gets the state of a run. Do not export it: other files should ask through functions
 */
export function defineTaskState<State>(create: () => State): (change: ChangeProgress) => State {
  const states = new WeakMap<ChangeProgress, State>();
  return (change) => states.getOrInsertComputed(change, create);
}

/**
 * Sets the update strategy `OnDelete` on a changed DaemonSet whose canaries have not passed yet. Kubernetes then replaces only
 * the pods that bootstrap deletes. Other objects are returned unchanged.
 */
export function pauseUntestedDaemonSet({ rollback }: ChangeProgress, object: ClusterObject): ClusterObject {
  const change = [...rollback.workloads.values()].find(({ own }) => objectName(own) === objectName(object));
  if (!change || rollback.testedWorkloads.has(change.own)) return object;
  const spec = below(object.data, 'spec');
  if (object.kind !== 'DaemonSet' || !isMap(spec)) return object;

  const pausedSpec = withEntries(spec, { updateStrategy: { type: 'OnDelete' } });
  return { ...object, data: withEntries(object.data, { spec: pausedSpec }) };
}
