import type { Cluster } from '../../config/cluster.ts';
import { endOfLife, endOfLifeNote } from '../../kubernetes/versions/end-of-life.ts';
import { isNewerThanKnown, releaseOf } from '../../kubernetes/versions/version.ts';
import { loadChecked, type Workspace } from '../../operation/load-cluster.ts';
import { BootstrapError, describeDiagnostic, EXIT_STATUS } from '../../util/errors.ts';
import { count, listed } from '../../util/text.ts';
import { addRolledBackChangeCheck } from '../../workflows/apply/check/rolled-back.ts';
import { APPLY } from '../../workflows/apply/phases.ts';
import { applyChange, checkChange } from '../../workflows/change-cluster-file.ts';
import { listNodes } from '../../workflows/nodes/list-nodes.ts';
import { readHistory } from '../../workflows/read-history.ts';
import {
  applyFinish,
  applyKeepingEmulation,
  applyUndo,
  FINISH,
  finishUpgrade,
  isLastCommandUnfinished,
  renewalOnUpgrade,
  resumeUpgrade,
  stepTasks,
  UNDO,
  undoUpgrade,
  upgradeTo,
  versionsAhead,
  WITHOUT_PACKAGES,
  wayTo,
} from '../../workflows/upgrade/upgrade.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { UPGRADE_OPTIONS } from '../definitions/change.ts';
import { type Io, processIo } from '../io.ts';
import { awaitNewMachines, checkSshOptions, hasSshOptions } from '../new-machines.ts';
import { table } from '../output/format.ts';
import { changeFile } from '../rollout/change-file.ts';
import { withRun } from '../run.ts';
import { type OpenedCluster, openCluster, workspace } from '../workspace.ts';

type UpgradeOptions = OptionsOf<typeof UPGRADE_OPTIONS>;

/** `upgrade`: upgrades Kubernetes one minor version at a time; can be undone until `--finish`. */
export async function upgrade(given: UpgradeOptions): Promise<number> {
  checkSshOptions(given, given.apply === false && 'cannot be used with --no-apply');
  if (hasSshOptions(given)) await awaitNewMachines(await openCluster(given), given);
  // not again for each version
  const options = { ...given, waitForSsh: undefined, acceptNewHostKeys: false };
  const { to, check, finish, undo, apply: willApply = true } = options;
  const change = { ...options, dryRun: Boolean(check || options.dryRun) };
  if (finish) {
    const { cluster } = await loadChecked(workspace(change), change);
    noteEndOfLife(processIo(options), cluster.version.text);
    const decide = (await isResumed(cluster, change, FINISH)) ? resumeUpgrade : finishUpgrade;
    const tasks = addRolledBackChangeCheck(APPLY, options);
    const status = await changeFile({ ...change, tasks }, 'upgrade', (input) => decide(input, !willApply), applyFinish);
    if (willApply && !change.dryRun && status === 0) await adviseKubelets(await openCluster(options));
    return status;
  }
  if (undo) {
    const { cluster } = await loadChecked(workspace(change), change);
    noteEndOfLife(processIo(options), (cluster.upgradedFrom ?? cluster.version).text);
    const decide = (await isResumed(cluster, change, UNDO)) ? resumeUpgrade : undoUpgrade;
    // newer kubelets work with the older API server, and updating them could delay the rollback
    return changeFile({ ...change, tasks: WITHOUT_PACKAGES }, 'upgrade', decide, applyUndo);
  }
  if (options.rehearse) return rehearse(options);
  if (to === undefined) return whatThereIs(options);
  const { io, space, cluster } = await openCluster(options);
  const way = announcedWay(io, cluster, to);
  const [first = to, second] = way;
  const renewal = first === cluster.version.text ? undefined : renewalOnUpgrade(space, cluster);
  if (second !== undefined)
    io.note(`upgrading one minor version at a time: ${[cluster.version.text, ...way].join(', ')}`);
  if (change.dryRun || !willApply)
    return changeFile({ ...change, renewal, tasks: stepTasks(way, second !== undefined) }, 'upgrade', (input) =>
      upgradeTo(input, first, second === undefined),
    );
  // before the first upgrade, check that the cluster file is valid for each version on the way
  for (const stop of way) await checkChange(space, options, (input) => upgradeTo(input, stop, false));
  let worst = 0;
  // an earlier run may have been interrupted at any version
  for (const stop of new Set([cluster.version.text, ...way])) {
    const isLast = stop === way.at(-1);
    // kubelets may be three minors older: update them once at the end, unless they would be further behind
    const keepsPackages =
      !isLast && stop !== cluster.version.text && minorOf(way.at(-1)) - minorOf(cluster.version.text) <= 3;
    const tasks = addRolledBackChangeCheck(stepTasks(way, keepsPackages), options);
    const status = await changeFile(
      { ...change, ...(stop === first && { renewal }), isStep: !isLast, tasks },
      'upgrade',
      (input) => upgradeTo(input, stop, isLast),
      // the version may already be in the cluster file
      (run, request, checked) =>
        isLast && !checked.isEdit ? applyKeepingEmulation(run, request, options) : applyChange(run, request, checked),
    );
    // unreachable workers are reported, but do not stop the upgrade
    if (status !== 0 && status !== EXIT_STATUS.unreachable) return status;
    worst ||= status;
  }
  const { cluster: now } = await openCluster(options);
  if (now.upgradedFrom)
    io.note(
      `\`bootstrap upgrade --undo\` returns to ${now.upgradedFrom.text}; \`bootstrap upgrade --finish\` completes the upgrade`,
    );
  return worst;
}

/** The versions on the way to `--to`, with notes on the last one. A minor version without a patch never lowers the patch. */
function announcedWay(io: Io, cluster: Cluster, to: string): readonly string[] {
  const { version } = cluster;
  const isKept = to.replace(/^v/, '') === `1.${version.minor}` && isNewerThanKnown(version);
  if (isKept)
    io.note(
      `keeping ${version.text}, which is newer than the patches that this version of bootstrap knows; pass a full version, or update bootstrap`,
    );

  const way = wayTo(cluster, isKept ? version.text : to);
  noteEndOfLife(io, way.at(-1) ?? to);
  return way;
}

function noteEndOfLife(io: Io, version: string): void {
  const note = endOfLifeNote(version, Date.now());
  if (note) io.note(note);
}

async function rehearse(options: UpgradeOptions): Promise<number> {
  if (options.to === undefined) throw new BootstrapError('usage', '--rehearse needs --to VERSION');
  const { io, space, cluster } = await openCluster(options);
  const [to = '', later] = announcedWay(io, cluster, options.to);

  // without the emulation of the current version, as after `--finish`
  const { loaded } = await checkChange(space, options, (input) => upgradeTo(input, to, false));
  const { rehearseUpgrade } = await import('../../workflows/upgrade/rehearse.ts');
  const found = await withRun(io, { command: 'bootstrap upgrade' }, (run) => rehearseUpgrade(run, { space, loaded }));

  const passed = found.checks.every(({ problems }) => !problems.length);
  const notShown = [...found.notShown, ...(later ? [`the steps after ${to}`] : [])];
  io.result({ kubernetesVersion: to, passed, ...found, notShown }, () => [
    `Kubernetes ${to} on a new snapshot, on ${found.node}:`,
    ...found.checks.flatMap(({ text, problems }) => [
      `${problems.length ? io.color.red('✗') : io.color.green('✓')} ${text}`,
      ...problems.map((problem) => `    ${problem}`),
    ]),
    'Not tested:',
    ...notShown.map((text) => `  ${text}`),
  ]);
  return passed ? 0 : 2;
}

async function isResumed(cluster: Cluster, options: UpgradeOptions, command: string): Promise<boolean> {
  if (cluster.upgradedFrom || options.apply === false) return false;
  const opened = await openCluster(options);

  const history = withRun(opened.io, { command: 'bootstrap upgrade' }, (run) => readHistory(run, opened));
  // without the history, the error names `apply`, which resumes too
  return history.then(
    ({ entries }) => isLastCommandUnfinished(entries, command),
    (error: unknown) =>
      error instanceof BootstrapError && error.code === 'unreachable' ? false : Promise.reject(error),
  );
}

const minorOf = (version = ''): number => releaseOf(version)?.minor ?? 0;

async function whatThereIs(options: UpgradeOptions): Promise<number> {
  const { io, space, cluster } = await openCluster(options);
  const { version, upgradedFrom } = cluster;
  const { patch, nextMinor } = versionsAhead(cluster);
  const releases = [patch, nextMinor].flatMap((release) => release ?? []);
  const ahead = await Promise.all(
    releases.map(async (release) => ({ release, obstacles: await obstaclesTo(space, options, release) })),
  );

  const row = (action: string, flags: string) => [action, `bootstrap upgrade ${flags}${io.clusterFlags}`];
  const rows = [
    ...(upgradedFrom
      ? [row(`complete the upgrade to ${version.text}`, '--finish'), row(`return to ${upgradedFrom.text}`, '--undo')]
      : []),
    ...releases.map((release) => row(`upgrade to ${release}`, `--to ${release}`)),
  ];

  io.result(
    { kubernetesVersion: version.text, from: upgradedFrom?.text, endOfLife: endOfLife(version.text), ahead },
    () => [
      `Kubernetes ${version.text}${upgradedFrom ? ` (upgraded from ${upgradedFrom.text})` : ''}`,
      ...(rows.length
        ? [table(['ACTION', 'COMMAND'], rows)]
        : ['this version of bootstrap supports no newer Kubernetes version']),
      ...ahead.flatMap(({ release, obstacles }) =>
        obstacles.length ? [`fix before the upgrade to ${release}:`, ...obstacles.map((line) => `  ${line}`)] : [],
      ),
    ],
  );
  noteEndOfLife(io, version.text);
  return 0;
}

/** Settings in the cluster file that the version no longer supports. */
async function obstaclesTo(space: Workspace, options: UpgradeOptions, release: string): Promise<readonly string[]> {
  try {
    await checkChange(space, options, (input) => upgradeTo(input, release, true));
    return [];
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return error.diagnostics.length ? error.diagnostics.map(describeDiagnostic) : [error.message];
  }
}

/** If spec.packages is not set, shows how to upgrade kubelets that are older than the control plane. */
async function adviseKubelets({ io, space, loaded, cluster }: OpenedCluster): Promise<void> {
  const { packages, upgradedFrom, version } = cluster;
  if (packages || upgradedFrom) return;

  const { nodes, silent } = await withRun(io, { command: 'bootstrap upgrade' }, (run) =>
    listNodes(run, { space, loaded }),
  );
  if (silent !== undefined)
    io.warn(
      `the versions of the kubelets are unknown: ${silent}; run \`bootstrap nodes list\` when the API is available`,
    );

  const behind = nodes.filter(({ api }) => (releaseOf(api?.version ?? '')?.minor ?? version.minor) < version.minor);
  if (!behind.length) return;
  const names = listed(behind.map(({ name }) => name));
  io.note(
    `${count(behind.length, 'kubelet')} with an older minor version: ${names}. They keep working. Upgrade them yourself, one node at a time (or set spec.packages):
  bootstrap nodes drain NODE${io.clusterFlags}
  on NODE: apt-get install --allow-change-held-packages 'kubelet=${version.text.slice(1)}-*' && systemctl restart kubelet
  bootstrap nodes uncordon NODE${io.clusterFlags}`,
  );
}
