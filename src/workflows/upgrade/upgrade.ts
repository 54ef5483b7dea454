/**
 * The edits of the cluster file for `upgrade --to`, `--finish` and `--undo`. After a minor upgrade, Kubernetes emulates
 * the previous version (spec.upgrade.from), so it can be undone until `--finish` ends the emulation.
 */

import type { Cluster } from '../../config/cluster.ts';
import { withSpec } from '../../config/edit/edit-lists.ts';
import { at } from '../../config/tree.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { inventoryOf } from '../../directory/write/certificates.ts';
import { type OpenUpgrade, readOpenUpgrade } from '../../health/state/open-upgrade.ts';
import { KNOWN_MINORS, newestPatch, packageVersionProblem, parseVersion } from '../../kubernetes/versions/version.ts';
import type { Renewal } from '../../pki/checks/assess.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import type { HistoryEntry } from '../../session/history.ts';
import type { Run } from '../../session/run.ts';
import { type OpenRequest, openSession } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, describeOrigin } from '../../util/errors.ts';
import { isoSeconds, listed } from '../../util/text.ts';
import { DAY_MS } from '../../util/time-units.ts';
import type { ApplyClusterRequest } from '../apply/apply.ts';
import { checkUpgrade, createUpgradeCheck } from '../apply/check/upgrade-checks.ts';
import { editTasks, removeTask, replaceTask } from '../apply/edit-tasks.ts';
import { APPLY } from '../apply/phases.ts';
import { downloadAndInstallPackages, upgradeInstalledPackages } from '../apply/prepare/packages.ts';
import type { ApplyResult } from '../apply/run-tasks.ts';
import type { PhaseListBuilder } from '../apply/task.ts';
import { applyChange, type Change, type ChangeInput, type CheckedChange } from '../change-cluster-file.ts';

/** The newest known releases of the minor version in the cluster file and of the next one, if they are newer. */
export function versionsAhead({ version, upgradedFrom }: Pick<Cluster, 'version' | 'upgradedFrom'>) {
  const { minor, patch } = version;
  const newest = newestPatch(minor) ?? 0;
  // an upgrade in progress must be finished first
  const next = upgradedFrom ? undefined : newestPatch(minor + 1);
  return {
    patch: newest > patch ? `v1.${minor}.${newest}` : undefined,
    nextMinor: next === undefined ? undefined : `v1.${minor + 1}.${next}`,
  };
}

/**
 * The versions of an upgrade in several steps: the newest patch release of each minor version in between.
 * @param requested `v1.37.4`, or `1.37` for its newest patch release
 * @throws BootstrapError `usage` if it is not a valid version, or older than the current one
 */
export function upgradePathTo({ version, upgradedFrom }: Cluster, requested: string): readonly string[] {
  const [, minor] = /^v?1\.(\d{1,4})$/.exec(requested) ?? [];
  const newest = minor === undefined ? undefined : newestPatch(Number(minor));
  const to =
    packageVersionProblem(requested) ?? parseVersion(newest === undefined ? requested : `v1.${minor}.${newest}`);
  if ('error' in to) throw new BootstrapError('usage', `--to: ${to.error}`, to.hint ? { hint: to.hint } : {});

  if (to.minor < version.minor) {
    const hint = upgradedFrom
      ? `${suggest('bootstrap upgrade --undo')} returns to ${upgradedFrom.text}`
      : 'for a downgrade, restore an etcd snapshot from before the upgrade together with the old version';
    throw new BootstrapError('usage', `--to ${to.text}: older than ${version.text} in the cluster file`, { hint });
  }
  if (to.minor > version.minor && upgradedFrom) {
    const hint = `run ${suggest('bootstrap upgrade --finish')}, which makes a downgrade impossible, or ${suggest('bootstrap upgrade --undo')}`;
    throw new BootstrapError('refused', `the upgrade from ${upgradedFrom.text} is not finished`, { hint });
  }

  const between = KNOWN_MINORS.filter((each) => each > version.minor && each < to.minor);
  return [...between.map((each) => `v1.${each}.${newestPatch(each)}`), to.text];
}

/**
 * Like kubeadm, an upgrade renews the certificates of the control plane and of admins, but not those of kubelets. Those from the last day
 * are kept, so that a repeated command does not issue them again.
 */
export function renewalOnUpgrade(workspace: Workspace, cluster: Cluster): Renewal {
  const { leaves, certValidity } = inventoryOf(workspace, cluster);
  const renewed = leaves.filter(({ use }) => {
    const isOfKubelet = use.kind === 'node' && use.leaf.startsWith('kubelet');
    return use.kind !== 'serve' && !isOfKubelet;
  });
  // a certificate is renewed if it expires within this time: all but those from the last day, or from the first half of a
  // short validity
  const within = Math.max(certValidity - DAY_MS, certValidity / 2);
  return { paths: new Set(renewed.map(({ path }) => path)), named: false, within, keepKeys: false };
}

/**
 * Changes the version in the cluster file.
 * @param allowsDowngrade a new minor version emulates the previous one, to allow a downgrade
 */
export function upgradeTo({ cluster, current }: ChangeInput, to: string, allowsDowngrade: boolean): Change {
  const { version, upgradedFrom } = cluster;
  const parsed = parseVersion(to);
  const isNewMinor = !('error' in parsed) && parsed.minor > version.minor;
  let from = upgradedFrom;
  if (isNewMinor) from = allowsDowngrade ? version : undefined;

  const summary = version.text === to ? `Kubernetes is at ${to}` : `Kubernetes goes from ${version.text} to ${to}`;
  return {
    ...versionChange({ cluster, current }, { kubernetesVersion: to, from: from?.text }, summary),
    endsEmulation: !allowsDowngrade,
  };
}

/**
 * Ends the emulation of the previous minor version. Afterwards a downgrade is impossible.
 * @param onNodes an upgrade that the cluster file does not record. The file then records its end, for reviews
 * @throws BootstrapError `usage` if no upgrade is in progress; `refused` before the end of the waiting time (spec.upgrade.soak)
 */
export function finishUpgrade(input: ChangeInput, onNodes?: OpenUpgrade): Change {
  const { cluster } = input;
  const { text } = cluster.version;
  const from = cluster.upgradedFrom?.text ?? onNodes?.from;
  if (!from) throw noUpgradeError();
  rejectUnsoaked(cluster, onNodes?.since ?? cluster.upgradedAt);

  const recordsEnd = onNodes && !cluster.isUpgradeFinished;
  const fields = { kubernetesVersion: text, from: undefined, ...(recordsEnd && { finished: text }) };
  return { ...versionChange(input, fields, `the upgrade from ${from} to ${text} is finished`), endsEmulation: true };
}

/**
 * Sets spec.upgrade.finished, so that the next `apply` ends the emulation.
 * @throws BootstrapError `usage` without spec.upgrade.from, because only the nodes know of such an upgrade; `refused` like `finishUpgrade`
 */
export function finishAtNextApply(input: ChangeInput): Change {
  const { version, upgradedFrom, upgradedAt } = input.cluster;
  if (!upgradedFrom)
    throw new BootstrapError('usage', 'the cluster file records no upgrade in progress', {
      hint: `to finish one that \`apply --frozen\` has started, set spec.upgrade.finished to ${version.text}, in the cluster file or in its profile`,
    });
  rejectUnsoaked(input.cluster, upgradedAt);

  const summary = `the upgrade from ${upgradedFrom.text} to ${version.text} is finished`;
  const fields = { kubernetesVersion: version.text, from: undefined, finished: version.text };
  return { ...versionChange(input, fields, summary), endsEmulation: true };
}

/**
 * Rejects the end of an upgrade before the new version has run for the "soak" time of spec.upgrade.soak.
 * @param since when the upgrade started; nothing is rejected if that is unknown
 */
export function rejectUnsoaked({ version, upgradeSoak }: Cluster, since: number | undefined): void {
  if (!upgradeSoak || since === undefined || since + upgradeSoak <= Date.now()) return;
  const message = `the upgrade to ${version.text} cannot be finished before ${isoSeconds(since + upgradeSoak)} (spec.upgrade.soak)`;
  const hint = 'run the same command then, or set a shorter time in the cluster file';
  throw new BootstrapError('refused', message, { hint });
}

/**
 * Returns to the previous version.
 * @param onNodes an upgrade that the cluster file does not record
 * @throws BootstrapError `usage` if no upgrade is in progress
 */
export function undoUpgrade(input: ChangeInput, onNodes?: OpenUpgrade): Change {
  const { version, upgradedFrom } = input.cluster;
  const from = upgradedFrom?.text ?? onNodes?.from;
  if (!from) throw noUpgradeError();
  const summary = `Kubernetes goes back from ${version.text} to ${from}`;
  return versionChange(input, { kubernetesVersion: from, from: undefined }, summary);
}

/** Like `undoUpgrade`, without connecting to the nodes. */
export function undoAtNextApply(input: ChangeInput): Change {
  if (input.cluster.upgradedFrom) return undoUpgrade(input);
  throw noUpgradeError(
    `if ${suggest('bootstrap apply --frozen')} has started one, revert the commit that raised spec.kubernetesVersion`,
  );
}

/** The two commands that end an upgrade, as the history records them. */
export const UNDO = 'upgrade --undo';
export const FINISH = 'upgrade --finish';

/** Reads from the nodes an upgrade that `apply --frozen` has started. */
export const findUpgradeOnNodes = async (run: Run, request: OpenRequest): Promise<OpenUpgrade | undefined> => {
  await using session = await openSession(run, request);
  const { connections } = session;
  return await readOpenUpgrade(connections.controlPlane);
};

/** Whether this command was the last change of the cluster, and did not succeed. It has already edited the cluster file. */
export function isLastCommandUnfinished(history: readonly HistoryEntry[], command: string): boolean {
  const last = history.findLast((entry) => entry.command !== undefined);
  return last?.command === command && (last.ended === undefined || last.error !== undefined);
}

/** Continues an interrupted `--undo` or `--finish`. */
export const resumeUpgrade = (input: ChangeInput): Change => upgradeTo(input, input.cluster.version.text, false);

function noUpgradeError(advice = `run ${suggest('bootstrap apply')} to resume an interrupted one`): BootstrapError {
  const hint = `${advice}; ${suggest('bootstrap upgrade')} shows the available versions`;
  return new BootstrapError('usage', 'no upgrade is in progress', { hint });
}

/** `spec.kubernetesVersion`, and the fields of `spec.upgrade`. */
interface VersionFields {
  readonly kubernetesVersion: string;
  readonly from: string | undefined;
  readonly finished?: string;
  /** Default: now, if `from` is set. */
  readonly since?: number | undefined;
}

/** The edit that sets these fields in the cluster file. */
export function versionChange(
  { cluster, current }: Pick<ChangeInput, 'cluster' | 'current'>,
  { kubernetesVersion, from, finished, since = from === undefined ? undefined : Date.now() }: VersionFields,
  summary: string,
): Change {
  const { upgradedFrom, version } = cluster;
  const given = versionOption(cluster);
  if (given) {
    const message = `${given.path} is set by ${describeOrigin(given.origin)}, for this run only`;
    throw new BootstrapError('usage', message, { hint: 'leave that option out: this changes the cluster file' });
  }

  const isSame = version.text === kubernetesVersion && upgradedFrom?.text === from && finished === undefined;
  const fields = {
    kubernetesVersion: version.text === kubernetesVersion ? undefined : kubernetesVersion,
    upgrade: { from, since: since === undefined ? undefined : isoSeconds(since), finished },
  };
  return {
    text: isSame ? current.text : withSpec(current, fields),
    summary,
    data: { kubernetesVersion, from: from ?? null },
    nodes: undefined,
  };
}

/** The version or upgrade field, if it comes from a command-line option instead of the cluster file. */
export const versionOption = ({ spec }: Pick<Cluster, 'spec'>) =>
  [at(spec, ['kubernetesVersion']), at(spec, ['upgrade'])].find((tree) => tree?.origin.kind === 'option');

/** The tasks of `apply` without package updates: for the versions in between, and for `--undo`. */
export const WITHOUT_PACKAGES = editTasks(
  APPLY,
  removeTask(downloadAndInstallPackages),
  removeTask(upgradeInstalledPackages),
);

/** The tasks of each step of an upgrade: the first step already checks the machines for the last version. */
export function stepTasks(upgradePath: readonly string[], keepsPackages: boolean): PhaseListBuilder {
  const last = parseVersion(upgradePath.at(-1) ?? '');
  const checks = 'error' in last ? checkUpgrade : createUpgradeCheck(last);
  return editTasks(keepsPackages ? WITHOUT_PACKAGES : APPLY, replaceTask(checkUpgrade, checks));
}

/** Applies `--finish`. */
export function applyFinish(run: Run, request: ApplyClusterRequest, change: CheckedChange): Promise<ApplyResult> {
  const check = rejectUntried(change.config.cluster, `run ${suggest('bootstrap apply')} first`);
  return applyChange(run, { ...request, check, command: FINISH }, change);
}

/** Applies `--undo`. */
export const applyUndo: typeof applyChange = (run, request, change) =>
  applyChange(run, { ...request, command: UNDO }, change);

/** Rejects the end of the emulation while the new minor version does not run on all control-plane nodes. */
export const rejectUntried =
  ({ version }: Cluster, hint: string) =>
  ({ emulationEnd }: Plan): void => {
    if (!emulationEnd?.untried.length) return;
    const message = `${listed(emulationEnd.untried)} ${emulationEnd.untried.length > 1 ? 'do' : 'does'} not run ${version.text} yet`;
    throw new BootstrapError('refused', message, { hint });
  };
