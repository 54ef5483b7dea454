/**
 * The state of a run that its automatic rollback needs. A "workload" (`own`) is a built-in one such as kube-proxy, and its
 * "canaries" are the nodes that get its new pod first. A "step" is the update of one node or workload, which has its own test,
 * and rolls itself back if that fails.
 */

import type { OwnWorkload } from '../../../health/checks/network/pods.ts';
import { type ClusterObject, objectName } from '../../../render/cluster/object.ts';
import type { CheckWithVerdict, Failures } from '../../smoke-test/await-verdict.ts';
import type { WorkloadChange } from '../change.ts';

/** What a run must know to roll its change back. Tasks report events, and only this module writes. */
export interface RollbackState {
  /** The checks that call for a rollback. */
  readonly failures: Failures;
  /** The nodes and workloads that have failed their own test, and whether their step has rolled them back. */
  readonly failedSteps: ReadonlyMap<string, 'kept' | 'undone'>;
  /** The workloads that worked, and that this run changes; without those that it has rolled back. */
  readonly workloads: ReadonlyMap<OwnWorkload, WorkloadChange>;
  /** The workloads whose canaries have all passed. */
  readonly testedWorkloads: ReadonlySet<OwnWorkload>;
  /** The canaries on which the new pod of a workload has passed. */
  readonly passedCanaries: (own: OwnWorkload) => readonly string[];
  /** The digests of the workload changes that this run has begun to roll back. */
  readonly revertedDigests: readonly string[];
  /** The ConfigMaps with the settings of the nodes, with their previous data. */
  readonly previousSettings: readonly ClusterObject[];

  readonly saveSettings: (configMaps: readonly ClusterObject[]) => void;
  readonly saveWorkload: (workload: WorkloadChange) => void;

  readonly onCanaryPassed: (own: OwnWorkload, node: string) => void;
  readonly onWorkloadPassed: (own: OwnWorkload) => void;

  /** A test has failed outside the step of a node or workload, so nothing is rolled back yet. */
  readonly onTestFailed: (failures: Failures) => void;
  /** Call this before the step of the node tries to roll it back (`rollout/roll-back-node.ts`). */
  readonly onNodeFailed: (node: string, failures: Failures) => void;
  /** Call this after the step of the workload has tried to roll it back. */
  readonly onWorkloadFailed: (own: OwnWorkload, failures: Failures) => void;

  /** A rollback has begun, whether or not it succeeds. */
  readonly onRollback: (workloads?: readonly WorkloadChange[]) => void;
  readonly onNodeRolledBack: (node: string) => void;
  readonly onWorkloadRolledBack: (own: OwnWorkload) => void;

  /** Sets how a rollback is recorded, so that the same change is rejected next time. Only some commands do that. */
  readonly rememberWith: (record: () => Promise<void>) => void;
  /** Records the rollback, if one has begun. Never throws. */
  readonly remember: () => Promise<void>;
}

export function createRollbackState(): RollbackState {
  const failures: CheckWithVerdict[] = [];
  const failedSteps = new Map<string, 'kept' | 'undone'>();
  const workloads = new Map<OwnWorkload, WorkloadChange>();
  const testedWorkloads = new Set<OwnWorkload>();
  const canaries = new Map<OwnWorkload, readonly string[]>();
  const passedCanaries = (own: OwnWorkload) => canaries.get(own) ?? [];
  const revertedDigests: string[] = [];
  const previousSettings: ClusterObject[] = [];
  let hasRolledBack = false;
  let recordRollback: (() => Promise<void>) | undefined;

  return {
    failures,
    failedSteps,
    workloads,
    testedWorkloads,
    passedCanaries,
    revertedDigests,
    previousSettings,

    saveSettings: (configMaps) => previousSettings.push(...configMaps),
    saveWorkload: (workload) => workloads.set(workload.own, workload),

    onCanaryPassed: (own, node) => canaries.set(own, [...passedCanaries(own), node]),
    onWorkloadPassed: (own) => testedWorkloads.add(own),

    onTestFailed: (checks) => failures.push(...checks),
    onNodeFailed: (node, checks) => {
      failures.push(...checks);
      failedSteps.set(node, 'kept');
    },
    onWorkloadFailed: (own, checks) => {
      failures.push(...checks);
      failedSteps.set(objectName(own), workloads.has(own) ? 'kept' : 'undone');
    },

    onRollback: (reverted = []) => {
      hasRolledBack = true;
      revertedDigests.push(...reverted.map(({ digest }) => digest));
    },
    onNodeRolledBack: (node) => {
      hasRolledBack = true;
      if (failedSteps.has(node)) failedSteps.set(node, 'undone');
    },
    onWorkloadRolledBack: (own) => workloads.delete(own),

    rememberWith: (record) => {
      recordRollback = record;
    },
    remember: async () => {
      if (hasRolledBack) await recordRollback?.();
    },
  };
}
