import type { Node, NodeTaint } from '../kubernetes/api/objects.ts';
import { isDnsLabel } from '../kubernetes/values/names.ts';
import { CONTROL_PLANE_LABEL } from '../render/cluster/object.ts';
import { suggest } from '../util/advice.ts';

/**
 * A pool is the workers that have booted from `user-data --workers NAME`. Their kubelets register labels that record what the user-data
 * was generated from. A kubelet can claim any label: use them for reports and selection, never for trust. It sets them only when it
 * creates its Node, so a new machine that takes over the Node of an old one keeps the old labels.
 */
const POOL_LABEL = 'bootstrap/pool';

/** Why a worker can be outdated. The keys are part of labels and of the JSON output. */
const REASONS = {
  version: 'Kubernetes version',
  kubelet: 'kubelet settings',
  machine: 'files and machine settings',
  secrets: 'registry logins or secret files',
  endpoint: 'API endpoint or load balancer',
  trust: 'trusted CAs',
  signer: 'signing CA',
} as const;

export type OutdatedReason = keyof typeof REASONS;

export const OUTDATED_REASONS = Object.keys(REASONS) as readonly OutdatedReason[];

/** `kubelet settings, trusted CAs`. */
export const reasonsText = (reasons: readonly OutdatedReason[]): string =>
  reasons.map((reason) => REASONS[reason]).join(', ');

/** What new user-data of a pool would be generated from. `desiredPools` in src/directory/pools.ts computes it. */
export interface DesiredPool {
  readonly name: string;
  /**
   * A label value for each reason: the kubelet's version, `KEY.DIGEST` for secrets, and otherwise a digest. Undefined if there is nothing
   * to compare, or it cannot be computed, as without keys.
   */
  readonly values: Readonly<Record<OutdatedReason, string | undefined>>;
  /** The cluster file sets no version, so that only a new release of `bootstrap` changes it. */
  readonly hasDefaultVersion?: boolean;
  /** An upgrade is not finished. Until it is, no version is outdated: new workers would have to be replaced again. */
  readonly isUpgrading?: boolean;
  /** The user-data installs the kubelet. Otherwise it comes from the machine's image. */
  readonly installsKubelet?: boolean;
  /** What the user must do before `user-data --workers` works, and why. */
  readonly blocker?: string | undefined;
}

export const labelOf = (reason: OutdatedReason) => `${POOL_LABEL}-${reason}`;

/** The labels with which the kubelets of a pool register. */
export function poolLabels({ name, values }: DesiredPool): Readonly<Record<string, string>> {
  const labels: Record<string, string> = { [POOL_LABEL]: name };
  for (const reason of OUTDATED_REASONS) {
    const value = values[reason];
    if (value !== undefined) labels[labelOf(reason)] = value;
  }
  return labels;
}

/** The pool that a Node claims to be in; undefined if it has joined with kubeadm, or with user-data of an earlier release. */
export function poolOf(node: Node): string | undefined {
  const name = node.metadata?.labels?.[POOL_LABEL];
  return name !== undefined && isDnsLabel(name) && isWorkerNode(node) ? name : undefined;
}

export const isWorkerNode = (node: Node): boolean => node.metadata?.labels?.[CONTROL_PLANE_LABEL] === undefined;

/** Whether the user-data of this worker had secrets besides its token. */
export const hasSecrets = (node: Node): boolean => node.metadata?.labels?.[labelOf('secrets')] !== undefined;

export type WorkerState =
  { readonly kind: 'current' | 'unknown' } | { readonly kind: 'outdated'; readonly reasons: readonly OutdatedReason[] };

/** Whether new user-data would give this worker different settings. It is `unknown` if its labels do not record them. */
export function workerState(node: Node, desired: DesiredPool | undefined): WorkerState {
  const labels = node.metadata?.labels ?? {};
  const recorded = OUTDATED_REASONS.filter((reason) => labels[labelOf(reason)] !== undefined);
  if (!desired || poolOf(node) !== desired.name || !recorded.length) return { kind: 'unknown' };

  const reasons = recorded.filter((reason) => differs(reason, labels[labelOf(reason)] ?? '', node, desired));
  return reasons.length ? { kind: 'outdated', reasons } : { kind: 'current' };
}

/** A label that a replacement would change. A type, so that it can be printed as data. */
export type LabelChange = { readonly reason: OutdatedReason; readonly from: string; readonly to: string };

export function labelChanges(node: Node, desired: DesiredPool): readonly LabelChange[] {
  const state = workerState(node, desired);
  if (state.kind !== 'outdated') return [];

  const labels = node.metadata?.labels ?? {};
  return state.reasons.map((reason) => ({
    reason,
    from: labels[labelOf(reason)] ?? '',
    to: desired.values[reason] ?? '',
  }));
}

function differs(reason: OutdatedReason, recorded: string, node: Node, desired: DesiredPool): boolean {
  const value = desired.values[reason];
  if (value === undefined || value === recorded) return false;

  // the value is `KEY.DIGEST`. Different digests only show different secrets if they were made with the same key
  if (reason === 'secrets') return recorded.split('.')[0] === value.split('.')[0];
  // a worker that already runs the desired kubelet is current despite its label, for example if the kubelet is from the machine's image
  if (reason === 'version') return comparesVersion(desired) && kubeletVersionOf(node) !== value;
  return true;
}

export const comparesVersion = ({ hasDefaultVersion, isUpgrading }: DesiredPool): boolean =>
  !hasDefaultVersion && !isUpgrading;

/** Without the build metadata of a distribution. */
export const kubeletVersionOf = (node: Node): string =>
  (node.status?.nodeInfo?.kubeletVersion ?? '').replace(/\+.*/, '');

/**
 * The taint for workers that are about to be replaced. It keeps evicted pods off the workers that are drained next, and marks
 * the Nodes that a killed run may have cordoned.
 */
export const replacementTaint = (pool: string): NodeTaint => ({
  key: 'bootstrap/to-be-replaced',
  value: pool,
  effect: 'PreferNoSchedule',
});

/** The command that replaces these Nodes by workers of a pool; by default, its outdated workers. */
export const replaceCommand = (pool: string, nodes: readonly string[] = []): string =>
  ['bootstrap nodes replace', ...nodes, `--group ${pool} --with PROGRAM`].join(' ');

/** The advice for a pool with outdated workers, as a sentence without a capital letter and a period. */
export function replaceAdvice(
  { name, blocker }: Pick<DesiredPool, 'name' | 'blocker'>,
  nodes?: readonly string[],
): string {
  const steps = `give new machines the output of ${suggest(`bootstrap user-data --workers ${name}`)}, and run ${suggest(replaceCommand(name, nodes))}`;
  return blocker ? `${blocker}. Then ${steps}` : steps;
}
