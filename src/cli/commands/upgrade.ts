import type { Cluster } from '../../config/cluster.ts';
import { loadChecked } from '../../directory/load/check-cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { endOfLife, endOfLifeNote } from '../../kubernetes/versions/end-of-life.ts';
import { isNewerThanKnown } from '../../kubernetes/versions/version.ts';
import { suggest, suggestLine } from '../../util/advice.ts';
import { BootstrapError, describeDiagnostic, EXIT_STATUS } from '../../util/errors.ts';
import { addRolledBackChangeCheck } from '../../workflows/apply/check/rolled-back.ts';
import { APPLY } from '../../workflows/apply/phases.ts';
import { type Change, type ChangeInput, checkChange } from '../../workflows/change-cluster-file.ts';
import { readHistory } from '../../workflows/read-history.ts';
import { listNotesFromFiles } from '../../workflows/upgrade/notes.ts';
import { rejectMissingPins } from '../../workflows/upgrade/pins.ts';
import { firstStepOnly, renewalOfFirstStep, type UpgradeStep, upgradeCluster } from '../../workflows/upgrade/steps.ts';
import {
  applyFinish,
  applyUndo,
  FINISH,
  findUpgradeOnNodes,
  finishAtNextApply,
  finishUpgrade,
  isLastCommandUnfinished,
  resumeUpgrade,
  UNDO,
  undoAtNextApply,
  undoUpgrade,
  upgradePathTo,
  upgradeTo,
  versionsAhead,
  WITHOUT_PACKAGES,
} from '../../workflows/upgrade/upgrade.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { UPGRADE_OPTIONS } from '../definitions/change.ts';
import { type Io, processIo } from '../io.ts';
import { awaitNewMachines, checkSshOptions, hasSshOptions } from '../new-machines.ts';
import { table } from '../output/format.ts';
import { adviseKubelets } from '../rollout/advise-kubelets.ts';
import { changeFile } from '../rollout/change-file.ts';
import { withRun } from '../run.ts';
import { type OpenedCluster, openCluster, workspaceFor } from '../workspace.ts';

type UpgradeOptions = OptionsOf<typeof UPGRADE_OPTIONS>;

/** `upgrade`: upgrades Kubernetes one minor version at a time; can be undone until `--finish`. */
export async function upgrade(given: UpgradeOptions): Promise<number> {
  checkSshOptions(given, given.apply === false && 'cannot be used with --no-apply');
  if (hasSshOptions(given)) await awaitNewMachines(await openCluster({ ...given, allowsMissingPins: true }), given);

  const dryRun = Boolean(given.check || given.dryRun);
  // wait for the machines only once, not again for each version
  const options = { ...given, dryRun, waitForSsh: undefined, acceptNewHostKeys: false };
  if (options.finish) return finish(options);
  if (options.undo) return undo(options);
  if (options.rehearse) return rehearse(options);
  if (options.to === undefined) return listVersions(options);
  return upgradeToVersion(options.to, options);
}

async function upgradeToVersion(to: string, options: UpgradeOptions): Promise<number> {
  const opened = await openCluster(options);
  const { io, workspace, cluster } = opened;
  const versions = planAndAnnounceVersions(io, cluster, to);
  await rejectMissingPins(workspace, options, cluster, versions);
  const renewal = renewalOfFirstStep(workspace, cluster, versions);
  if (versions.length > 1)
    io.note(`upgrading one minor version at a time: ${[cluster.version.text, ...versions].join(', ')}`);

  const request = { workspace, cluster, upgradePath: versions, renewal, options };
  const takeStep = (step: UpgradeStep) =>
    changeFile(
      { ...options, renewal: step.renewal, tasks: step.tasks, isStep: !step.isLast },
      'upgrade',
      step.edit,
      step.apply,
    );
  if (options.apply === false) return takeStep(await withUpgradeNotes(firstStepOnly(request), opened, versions));
  if (options.dryRun) return takeStep(firstStepOnly(request));

  const { status, isComplete } = await upgradeCluster(request, takeStep);
  if (!isComplete) return status;

  const { cluster: upgraded } = await openCluster(options);
  if (upgraded.upgradedFrom)
    io.note(
      `${suggest('bootstrap upgrade --undo')} returns to ${upgraded.upgradedFrom.text}; ${suggest('bootstrap upgrade --finish')} completes the upgrade`,
    );
  return status;
}

/** With `--no-apply`, there is no plan that would show the upgrade notes. So they are printed here, and added to the result. */
async function withUpgradeNotes(
  step: UpgradeStep,
  opened: OpenedCluster,
  upgradePath: readonly string[],
): Promise<UpgradeStep> {
  const { warnings, notes } = await listNotesFromFiles(opened, upgradePath.at(-1) ?? '');
  for (const text of warnings) opened.io.warn(text);
  for (const text of notes) opened.io.note(text);

  const edit = (input: ChangeInput) => {
    const change = step.edit(input);
    return warnings.length || notes.length ? { ...change, data: { ...change.data, warnings, notes } } : change;
  };
  return { ...step, edit };
}

/** `--finish`: the components stop emulating the previous minor version, so the upgrade can no longer be undone. */
async function finish(options: UpgradeOptions): Promise<number> {
  const { apply: willApply = true, dryRun } = options;
  const { cluster } = await loadChecked(workspaceFor(options), options);
  noteEndOfLife(processIo(options), cluster.version.text);

  const decide = willApply ? await chooseEdit(cluster, options, FINISH, finishUpgrade) : finishAtNextApply;
  const tasks = addRolledBackChangeCheck(APPLY, options);
  const status = await changeFile({ ...options, tasks }, 'upgrade', decide, applyFinish);

  if (willApply && !dryRun && status === 0) await adviseKubelets(await openCluster(options));
  return status;
}

/** `--undo`: returns to the version before an unfinished upgrade. */
async function undo(given: UpgradeOptions): Promise<number> {
  const options = { ...given, allowsMissingPins: true };
  const { cluster } = await loadChecked(workspaceFor(options), options);
  noteEndOfLife(processIo(options), (cluster.upgradedFrom ?? cluster.version).text);

  const decide = options.apply === false ? undoAtNextApply : await chooseEdit(cluster, options, UNDO, undoUpgrade);
  // newer kubelets work with the older API server, and updating them could delay the rollback
  return changeFile({ ...options, tasks: WITHOUT_PACKAGES }, 'upgrade', decide, applyUndo);
}

/**
 * The versions to upgrade through, ending with `--to`; also prints notes about that target.
 * `--to 1.34` means the newest known patch, unless the cluster already runs a newer one.
 */
function planAndAnnounceVersions(io: Io, cluster: Cluster, to: string): readonly string[] {
  const { version } = cluster;
  const isKept = to.replace(/^v/, '') === `1.${version.minor}` && isNewerThanKnown(version);
  if (isKept)
    io.note(
      `keeping ${version.text}, which is newer than the patches that this version of bootstrap knows; pass a full version, or update bootstrap`,
    );

  const versions = upgradePathTo(cluster, isKept ? version.text : to);
  noteEndOfLife(io, versions.at(-1) ?? to);
  return versions;
}

function noteEndOfLife(io: Io, version: string): void {
  const note = endOfLifeNote(version, Date.now());
  if (note) io.note(note);
}

/** `--rehearse`: tries the next version on an etcd snapshot, and changes nothing. Returns 2 if a check fails. */
async function rehearse(options: UpgradeOptions): Promise<number> {
  if (options.to === undefined) throw new BootstrapError('usage', '--rehearse needs --to VERSION');
  const { io, workspace, cluster } = await openCluster(options);
  const [to = '', nextVersion] = planAndAnnounceVersions(io, cluster, options.to);
  await rejectMissingPins(workspace, options, cluster, [to]);

  // `false`: the new version does not emulate the current one, as after `--finish`
  const { config } = await checkChange(workspace, options, (input) => upgradeTo(input, to, false));
  const { rehearseUpgrade } = await import('../../workflows/upgrade/rehearse.ts');
  const found = await withRun(io, { command: 'bootstrap upgrade' }, (run) =>
    rehearseUpgrade(run, { workspace, config }),
  );

  const passed = found.checks.every(({ problems }) => !problems.length);
  const notShown = nextVersion ? [...found.notShown, `the steps after ${to}`] : found.notShown;
  io.result({ kubernetesVersion: to, passed, ...found, notShown }, () => [
    `Kubernetes ${to} on a new snapshot, on ${found.node}:`,
    ...found.checks.flatMap(({ text, problems }) => [
      `${problems.length ? io.color.red('✗') : io.color.green('✓')} ${text}`,
      ...problems.map((problem) => `    ${problem}`),
    ]),
    'Not tested:',
    ...notShown.map((text) => `  ${text}`),
  ]);
  return passed ? 0 : EXIT_STATUS.difference;
}

/**
 * Chooses how `--finish` or `--undo` edits the cluster file: normally with `edit`. If the file records no upgrade, the cluster is
 * asked. Either an earlier run of `command` has edited the file and was interrupted, and is now resumed. Or `apply --frozen`,
 * which writes no files, has started the upgrade, and `edit` gets it from the nodes.
 */
async function chooseEdit(
  cluster: Cluster,
  options: UpgradeOptions,
  command: string,
  edit: typeof finishUpgrade,
): Promise<(input: ChangeInput) => Change> {
  if (cluster.upgradedFrom) return edit;
  const opened = await openCluster(options);

  try {
    return await withRun(opened.io, { command: 'bootstrap upgrade' }, async (run) => {
      const { entries } = await readHistory(run, opened);
      if (isLastCommandUnfinished(entries, command)) return resumeUpgrade;

      const onNodes = await findUpgradeOnNodes(run, opened);
      return (input: ChangeInput) => edit(input, onNodes);
    });
  } catch (error) {
    // without the nodes, the command fails with a hint to run `apply`, which also resumes the upgrade
    if (error instanceof BootstrapError && error.code === 'unreachable') return edit;
    throw error;
  }
}

/** `upgrade` without options: lists the possible upgrades, and what must be fixed before each. */
async function listVersions(options: UpgradeOptions): Promise<number> {
  const { io, workspace, cluster } = await openCluster(options);
  const { version, upgradedFrom } = cluster;
  const { patch, nextMinor } = versionsAhead(cluster);
  const releases = [patch, nextMinor].filter((release) => release !== undefined);
  const ahead = await Promise.all(
    releases.map(async (release) => ({ release, blockers: await blockersTo(workspace, options, release) })),
  );

  const row = (action: string, flags: string) => [action, suggestLine(`bootstrap upgrade ${flags}${io.clusterFlags}`)];
  const rows: string[][] = [];
  if (upgradedFrom)
    rows.push(
      row(`complete the upgrade to ${version.text}`, '--finish'),
      row(`return to ${upgradedFrom.text}`, '--undo'),
    );
  for (const release of releases) rows.push(row(`upgrade to ${release}`, `--to ${release}`));

  const origin = upgradedFrom ? ` (upgraded from ${upgradedFrom.text})` : '';
  const lines = [`Kubernetes ${version.text}${origin}`];
  if (rows.length) lines.push(table(['ACTION', 'COMMAND'], rows));
  else lines.push('this version of bootstrap supports no newer Kubernetes version');
  for (const { release, blockers } of ahead) {
    if (blockers.length) lines.push(`fix before the upgrade to ${release}:`, ...blockers.map((line) => `  ${line}`));
  }

  const aheadData = ahead.map(({ release, blockers }) => ({ release, obstacles: blockers }));
  io.result(
    { kubernetesVersion: version.text, from: upgradedFrom?.text, endOfLife: endOfLife(version.text), ahead: aheadData },
    () => lines,
  );
  noteEndOfLife(io, version.text);
  return 0;
}

/** Settings in the cluster file that the version no longer supports. */
async function blockersTo(workspace: Workspace, options: UpgradeOptions, release: string): Promise<readonly string[]> {
  try {
    const change = (input: ChangeInput) => upgradeTo(input, release, true);
    const { config } = await checkChange(workspace, { ...options, allowsMissingPins: true }, change);
    await rejectMissingPins(workspace, options, config.cluster, [release]);
    return [];
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return error.diagnostics.length ? error.diagnostics.map(describeDiagnostic) : [error.message];
  }
}
