/**
 * Splits `upgrade --to` into steps of one minor version each. upgrade.ts has the edit of the cluster file for a single
 * step.
 */

import type { Cluster } from '../../config/cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { releaseOf } from '../../kubernetes/versions/version.ts';
import type { Renewal } from '../../pki/checks/assess.ts';
import { EXIT_STATUS } from '../../util/errors.ts';
import { addRolledBackChangeCheck } from '../apply/check/rolled-back.ts';
import type { PhaseListBuilder } from '../apply/task.ts';
import { applyChange, type Change, type ChangeInput, type CheckOptions, checkChange } from '../change-cluster-file.ts';
import { applyKeepingEmulation } from './emulation.ts';
import { renewalOnUpgrade, stepTasks, upgradeTo } from './upgrade.ts';

/** How many minor versions a kubelet may be older than the API server (Kubernetes' version skew policy). */
const MAX_KUBELET_SKEW = 3;

interface UpgradeRequest {
  readonly workspace: Workspace;
  /** The cluster before the upgrade. */
  readonly cluster: Cluster;
  /** The versions to install, in their order (`upgradePathTo`). */
  readonly upgradePath: readonly string[];
  /** From `renewalOfFirstStep`. */
  readonly renewal: Renewal | undefined;
  readonly options: CheckOptions & { readonly retry?: boolean | undefined };
}

/** The change to one version: an edit of the cluster file, and how to apply it. */
export interface UpgradeStep {
  readonly edit: (input: ChangeInput) => Change;
  readonly apply: typeof applyChange;
  readonly tasks: PhaseListBuilder;
  readonly renewal: Renewal | undefined;
  /** No other step follows in this run. */
  readonly isLast: boolean;
}

/**
 * `upgrade --to`: upgrades the cluster one minor version at a time. Only the last step can be undone.
 * @param takeStep asks the user, carries the step out, and returns its exit status
 * @returns the exit status, and whether all steps were taken
 */
export async function upgradeCluster(
  request: UpgradeRequest,
  takeStep: (step: UpgradeStep) => Promise<number>,
): Promise<{ readonly status: number; readonly isComplete: boolean }> {
  const { workspace, cluster, upgradePath, options } = request;

  // before the first upgrade, check that the cluster file is valid for each version of the upgrade path
  for (const version of upgradePath) await checkChange(workspace, options, (input) => upgradeTo(input, version, false));

  let hasSkippedWorkers = false;
  // begin with the current version, because an earlier run may have been interrupted while applying it
  for (const version of new Set([cluster.version.text, ...upgradePath])) {
    const status = await takeStep(stepTo(version, request));
    // unreachable workers are reported, but do not stop the upgrade
    if (status === EXIT_STATUS.unreachable) hasSkippedWorkers = true;
    else if (status !== 0) return { status, isComplete: false };
  }
  return { status: hasSkippedWorkers ? EXIT_STATUS.unreachable : 0, isComplete: true };
}

/** For `--dry-run` and `--no-apply`, which go no further than the first version of the upgrade path. */
export function firstStepOnly(request: UpgradeRequest): UpgradeStep {
  const { cluster, upgradePath, renewal } = request;
  const [version = cluster.version.text] = upgradePath;
  const hasLaterVersions = upgradePath.length > 1;

  return {
    edit: (input) => upgradeTo(input, version, !hasLaterVersions),
    apply: applyChange,
    tasks: stepTasks(upgradePath, hasLaterVersions),
    renewal,
    isLast: true,
  };
}

function stepTo(version: string, request: UpgradeRequest): UpgradeStep {
  const { upgradePath, renewal, options } = request;
  const isLast = version === upgradePath.at(-1);

  return {
    // only the last step keeps a downgrade possible
    edit: (input) => upgradeTo(input, version, isLast),
    apply: (run, applyRequest, change) => {
      // the user may have edited the version manually, without the setting that keeps a downgrade possible
      if (isLast && !change.isEdit) return applyKeepingEmulation(run, applyRequest, options);
      return applyChange(run, applyRequest, change);
    },
    tasks: addRolledBackChangeCheck(stepTasks(upgradePath, kubeletsSkip(version, request)), options),
    renewal: version === upgradePath[0] ? renewal : undefined,
    isLast,
  };
}

/** Kubelets skip the versions in between and are updated once at the end, unless they would fall too far behind. */
function kubeletsSkip(version: string, { cluster, upgradePath }: UpgradeRequest): boolean {
  const start = cluster.version.text;
  const target = upgradePath.at(-1);
  const isInBetween = version !== start && version !== target;
  return isInBetween && minorOf(target) - minorOf(start) <= MAX_KUBELET_SKEW;
}

const minorOf = (version = ''): number => releaseOf(version)?.minor ?? 0;

/** Certificates are renewed once, and only if the version changes. */
export function renewalOfFirstStep(
  workspace: Workspace,
  cluster: Cluster,
  upgradePath: readonly string[],
): Renewal | undefined {
  return upgradePath[0] === cluster.version.text ? undefined : renewalOnUpgrade(workspace, cluster);
}
