/**
 * Classifies the Nodes for `nodes replace --group` (see replace.ts): whether each is in the pool, and whether its
 * user-data is outdated.
 */

import { type Cluster, nodeNames } from '../../../config/cluster.ts';
import type { Machine } from '../../../health/state/pool-record.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { isReady, type Node, nodeAddresses, uidOf } from '../../../kubernetes/api/objects.ts';
import { releaseOf } from '../../../kubernetes/versions/version.ts';
import {
  comparesVersion,
  type DesiredPool,
  isWorkerNode,
  kubeletVersionOf,
  type LabelChange,
  labelChanges,
  poolOf,
  reasonsText,
  replacementTaint,
  workerState,
} from '../../../rules/pools.ts';

/** A Node, as the replacement of one pool sees it. */
export interface Worker extends Machine {
  /**
   * - `current`: it is in the pool, and new user-data would give it the same settings
   * - `outdated`: it is in the pool, and new user-data would give it other settings
   * - `unknown`: it is in the pool, but its labels do not record its settings
   * - `unlabelled`: it is in no pool, or its user-data is from an earlier release
   * - `foreign`: a control-plane node, a node of the cluster file, or a worker of another pool. It must never be replaced
   */
  readonly state: 'current' | 'outdated' | 'unknown' | 'unlabelled' | 'foreign';
  /** The pool that it claims to be in. */
  readonly pool: string | undefined;
  readonly labels: Readonly<Record<string, string>>;
  /** Why it is outdated or foreign; '' in the other states. */
  readonly why: string;
  /** What a replacement would change. */
  readonly changes: readonly LabelChange[];
  /** Its user-data was for another Kubernetes version. */
  readonly needsUpgrade: boolean;
  /** The version of its kubelet, if that is not of the desired minor version. */
  readonly wrongKubelet: string | undefined;
  readonly isReady: boolean;
  readonly isCordoned: boolean;
  /** It has the taint of a run for this pool. */
  readonly isTainted: boolean;
  /** It was cordoned because it has failed its test. */
  readonly hasFailedTest: boolean;
}

export const isInPool = ({ state }: Worker): boolean => state !== 'unlabelled' && state !== 'foreign';

/** Marks our cordon of a new worker, which is removed once that worker passes its test. */
export const FAILED_TEST = 'bootstrap/failed-test';

/** Classifies all Nodes of the cluster, also those outside of the pool. Pure. */
export function workersOf(nodes: readonly Node[], cluster: Cluster, desired: DesiredPool): readonly Worker[] {
  const listed = new Set(nodeNames(cluster).map((name) => name.toLowerCase()));
  const taint = replacementTaint(desired.name);

  return nodes.map((node) => ({
    name: nameOf(node),
    uid: uidOf(node),
    address: nodeAddresses(node, 'InternalIP', 'ExternalIP')[0] ?? '',
    providerID: node.spec?.providerID ?? '',
    bootID: node.status?.nodeInfo?.bootID ?? '',
    pool: poolOf(node),
    labels: node.metadata?.labels ?? {},
    changes: labelChanges(node, desired),
    ...stateOf(node, listed, desired),
    ...versionOf(node, desired),
    isReady: isReady(node),
    isCordoned: node.spec?.unschedulable === true,
    isTainted: node.spec?.taints?.some(({ key, value }) => key === taint.key && value === taint.value) === true,
    hasFailedTest: node.metadata?.annotations?.[FAILED_TEST] !== undefined,
  }));
}

function stateOf(node: Node, listed: ReadonlySet<string>, desired: DesiredPool): Pick<Worker, 'state' | 'why'> {
  // A kubelet can claim to be in any pool. It cannot change the cluster file, or remove the label of its role.
  if (!isWorkerNode(node)) return { state: 'foreign', why: 'a control-plane node' };
  if (listed.has(nameOf(node))) return { state: 'foreign', why: 'a node of the cluster file' };

  const pool = poolOf(node);
  if (pool === undefined) return { state: 'unlabelled', why: '' };
  if (pool !== desired.name) return { state: 'foreign', why: `a worker of the pool ${pool}` };

  const state = workerState(node, desired);
  return { state: state.kind, why: state.kind === 'outdated' ? reasonsText(state.reasons) : '' };
}

function versionOf(node: Node, desired: DesiredPool): Pick<Worker, 'needsUpgrade' | 'wrongKubelet'> {
  const state = workerState(node, desired);
  const kubelet = kubeletVersionOf(node);
  const minor = releaseOf(kubelet)?.minor;
  const isWrong = minor !== undefined && minor !== releaseOf(desired.values.version ?? '')?.minor;
  return {
    needsUpgrade: state.kind === 'outdated' && state.reasons.includes('version'),
    wrongKubelet: isWrong && comparesVersion(desired) ? kubelet : undefined,
  };
}
