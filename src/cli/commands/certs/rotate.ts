import type { Cluster } from '../../../config/cluster.ts';
import { reloadSeconds } from '../../../kubernetes/flags/file-flags.ts';
import { minorFacts } from '../../../kubernetes/versions/facts.ts';
import { ignoreImportedKeys } from '../../../operation/gitignore.ts';
import { type CheckedCluster, loadChecked, type Workspace } from '../../../operation/load-cluster.ts';
import type { Run } from '../../../operation/run.ts';
import {
  beginRollback,
  currentRecord,
  isOnlyPrepared,
  type Journal,
  resumeOption,
} from '../../../pki/rotation/journal.ts';
import { rebuildJournal, rejectLostJournal } from '../../../pki/rotation/lost-journal.ts';
import { readJournal } from '../../../pki/rotation/overlay.ts';
import { CAS, commandOf, kindOf, type Phase, phasesOf, type Subject } from '../../../pki/rotation/phases.ts';
import { openPlainStore } from '../../../pki/store.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { didYouMean } from '../../../util/text.ts';
import { loadForCertificates } from '../../../workflows/certs/load.ts';
import { rejectionOfEdit } from '../../../workflows/render/edited-input.ts';
import { beginRotation, discardIfRejected, repairJournal, restoreRotation } from '../../../workflows/rotation/begin.ts';
import type { RotationRun, RotationSettings } from '../../../workflows/rotation/context.ts';
import { forgetFinished, isSameRequest, readFinished } from '../../../workflows/rotation/finished.ts';
import { forgetPrinted } from '../../../workflows/rotation/manual/next-phase.ts';
import { findRemovedKeys } from '../../../workflows/rotation/old-keys.ts';
import { previewNextPhase } from '../../../workflows/rotation/preview.ts';
import { decideOnRestarts } from '../../../workflows/rotation/restarts-ahead.ts';
import { type Outcome, rollBackRotation, rotate } from '../../../workflows/rotation/rotate.ts';
import { announceStaticPods } from '../../../workflows/rotation/static-pods.ts';
import { warnAboutUserKubeconfigs } from '../../../workflows/rotation/user-kubeconfigs.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { CERTS_ROTATE_CA_OPTIONS, CERTS_ROTATE_SA_KEY_OPTIONS } from '../../definitions/certs.ts';
import { type Io, processIo } from '../../io.ts';
import { awaitNewMachines } from '../../new-machines.ts';
import { parseTime } from '../../output/format.ts';
import { planText } from '../../output/plan-text.ts';
import {
  keyCopiesData,
  keyCopiesLines,
  outcomeData,
  outcomeText,
  rotationData,
  rotationText,
} from '../../output/rotation-text.ts';
import { askYesOrNo, confirm, consentFor, rejectWithoutTerminal } from '../../rollout/rollout-request.ts';
import { rolloutTimes } from '../../rollout/rollout-times.ts';
import { withRun } from '../../run.ts';
import { unlock } from '../../unlock.ts';
import { withRenderedFiles, workspace } from '../../workspace.ts';
import { newCaFiles, readNewCaOptions } from './new-ca.ts';
import { printFinished, runNextPhase, showDelivery, showPreview } from './next-phase.ts';

export function rotateCa(options: RotationOptions, which?: string): Promise<number> {
  return runRotation(options, (cluster, journal) => {
    if (which !== undefined) return chosenAuthorities(which, cluster.etcd.kind === 'local');
    if (journal && kindOf(journal.subjects) === 'cas') return journal.subjects;
    throw new BootstrapError('usage', 'no CA given', {
      hint: 'name one: `bootstrap certs rotate-ca kubernetes`, etcd, front-proxy, or all',
    });
  });
}

export function rotateServiceAccountKey(options: RotationOptions): Promise<number> {
  return runRotation(options, () => ['service-account']);
}

export function rotateEncryption(options: RotationOptions): Promise<number> {
  return runRotation(options, () => ['encryption']);
}

/** Selects the CAs or keys to rotate. */
type SubjectChooser = (cluster: Cluster, journal: Journal | undefined) => readonly Subject[];

/** Shows, begins, resumes or rolls back a rotation, depending on the options. */
async function runRotation(options: RotationOptions, chooseSubjects: SubjectChooser): Promise<number> {
  const io = processIo(options);
  const space = workspace(options);
  const store = openPlainStore(space.dir);

  if (options.status) rejectLostJournal(store, undefined);
  const statusJournal = options.status ? readJournal(store) : undefined;
  // `--status` needs only the journal, unless `--next-phase` has printed delivery steps: repeating those needs the cluster and keys
  const awaitsDelivery = statusJournal && currentRecord(statusJournal).printed;
  if (options.status && !awaitsDelivery) return showJournal(statusJournal, io);

  const loaded = await loadForRotation(space, options, io);

  const rotationOf = (run: Run, subjects: readonly Subject[]): RotationRun => ({
    ...run,
    space,
    loaded,
    store,
    settings: rotationSettings(loaded.cluster, subjects, options),
    show: (plan) => {
      if (options.verbose) io.note(planText(plan, io));
    },
  });

  if (statusJournal)
    return withRun(io, { command: commandOf(statusJournal.subjects) }, (run) =>
      showDelivery(rotationOf(run, statusJournal.subjects), statusJournal, io),
    );

  if (options.dryRun) {
    const subjects = chooseSubjects(loaded.cluster, readJournal(store));
    return withRun(io, { command: commandOf(subjects) }, async (run) => {
      const rotation = rotationOf(run, subjects);
      return showPreview(rotation, await previewNextPhase(rotation, options.rollback === true), io);
    });
  }

  if (!options.nextPhase) await awaitNewMachines({ io, cluster: loaded.cluster }, options);
  if (options.fromNodes) {
    const run = { command: 'bootstrap certs rotate-ca --from-nodes', locked: space };
    const restored = await withRun(io, run, async (started) => {
      const rebuilt = await repairJournal({ ...started, loaded, store });
      return rebuilt ?? restoreRotation(started, { space, loaded, store });
    });
    return showJournal(restored, io);
  }

  if (options.apply) rejectWithoutTerminal(io, consentToRotate({ space, loaded }, options));
  // a function, because the journal must be read again under the lock
  const subjectsOf = () =>
    chooseSubjects(loaded.cluster, rebuildJournal(store, loaded.cluster) ?? readJournal(store) ?? readFinished(store));
  const command = commandOf(subjectsOf());
  const resume = `${command}${io.clusterFlags}${options.rollback ? ' --rollback' : ''} ${options.nextPhase ? '--next-phase' : '--apply'}`;
  const saying = `stopping; run \`${resume}\` to resume; press Ctrl-C again to exit immediately`;
  const status = await withRun(io, { command, locked: space, saying }, async (run, followsKilledRun) => {
    if (followsKilledRun && options.nextPhase && !options.rollback) await forgetPrinted(store);
    return beginOrResume(rotationOf(run, subjectsOf()), options, io);
  });
  // last, even after the release of the lock
  await forgetFinished(store);
  return status;
}

function showJournal(journal: Journal | undefined, io: Io): number {
  io.result(rotationData(journal), () => (journal ? rotationText(journal, io) : 'no rotation is in progress'));
  return 0;
}

async function loadForRotation(space: Workspace, options: RotationOptions, io: Io): Promise<CheckedCluster> {
  const loaded = withRenderedFiles(space, await loadChecked(space, options, undefined, 'keep'));
  await unlock(io, space, loaded.cluster);

  if (options.nextPhase && !options.rollback) {
    const rejection = rejectionOfEdit(
      space,
      {},
      await loadForCertificates(space, { ...options, allowsUnsafeSettings: true }),
    );
    if (rejection) throw rejection;
  }
  return loaded;
}

function consentToRotate({ space, loaded }: Pick<RotationRun, 'space' | 'loaded'>, { yes }: RotationOptions) {
  const all = new Set(loaded.cluster.controlPlaneNodes.map(({ name }) => name));
  return consentFor(space, loaded.cluster, all, yes);
}

async function beginOrResume(rotation: RotationRun, options: RotationOptions, io: Io): Promise<number> {
  const finished = options.apply || options.nextPhase ? readFinished(rotation.store) : undefined;
  if (finished && isSameRequest(rotation, finished, options.rollback === true))
    return reportEarlierEnd(rotation, finished, options, io);
  await forgetFinished(rotation.store);

  await ignoreImportedKeys(rotation.space.dir, newCaFiles(options));
  await repairJournal(rotation, options.rollback);

  const listsFiles = io.verbose || !options.nextPhase;
  // the first step of a delivery gives the same advice
  const showsSteps = options.nextPhase && !options.quiet && !io.isData && options.pauseBefore !== 'trust';
  const begin = () =>
    beginRotation(rotation, {
      rollback: options.rollback === true,
      listsFiles,
      advises: !showsSteps,
      usesSsh: !options.nextPhase,
    });
  if (options.nextPhase)
    return discardIfRejected(rotation, async () => runNextPhase(rotation, await begin(), io, options));

  const journal = await begin();
  if (isOnlyPrepared(journal) && !options.rollback)
    warnAboutUserKubeconfigs(rotation, '`--pause-before issue` and `--pause-before distrust` give users time for this');
  if (options.apply) return rotateOverSsh(rotation, journal, options, io);

  if (options.rollback)
    throw new BootstrapError('usage', '--rollback needs --apply or --next-phase, so nothing was rolled back', {
      hint: `run \`${commandOf(journal.subjects)} --rollback ${resumeOption(journal)}\``,
    });
  showJournal(journal, io);
  return 0;
}

async function reportEarlierEnd(rotation: RotationRun, journal: Journal, options: RotationOptions, io: Io) {
  await rotation.store.removeTree('rotation');
  io.err('An interrupted run had already finished this rotation. The same command would now start a new one.');
  if (options.nextPhase) return printFinished(journal, await findRemovedKeys(rotation, journal, options), io);
  return printOutcome(rotation, { journal, pause: undefined }, options, io);
}

async function printOutcome(rotation: RotationRun, outcome: Outcome, options: RotationOptions, io: Io) {
  const copies = outcome.pause === undefined ? await findRemovedKeys(rotation, outcome.journal, options) : undefined;
  io.result({ ...outcomeData(outcome), ...(copies && keyCopiesData(copies)) }, () => [
    outcomeText(outcome, io),
    ...(copies ? keyCopiesLines(outcome.journal, copies) : []),
  ]);
  return 0;
}

async function rotateOverSsh(
  rotation: RotationRun,
  journal: Journal,
  options: RotationOptions,
  io: Io,
): Promise<number> {
  const consent = consentToRotate(rotation, options);
  const askToRestart = async (workloads: readonly string[], when: string) => {
    // --yes confirms the rotation, not restarts of the user's pods
    if (options.yes || !io.interactive) return false;
    io.note([`These workloads must be restarted ${when}:`, ...workloads].join('\n  '));
    return askYesOrNo('Restart them at that time?');
  };

  if (!options.quiet) io.note(rotationText(options.rollback ? beginRollback(journal, new Date()) : journal, io));
  try {
    await announceStaticPods(rotation, journal);
    const decided = options.rollback ? rotation : await decideOnRestarts(rotation, journal, askToRestart);
    await confirm(io, 'Continue? Each phase updates and checks one control-plane node at a time.', consent);

    const outcome = options.rollback ? await rollBackRotation(decided, journal) : await rotate(decided, journal);
    return await printOutcome(rotation, outcome, options, io);
  } catch (error) {
    if (!options.rollback) notePrepared(readJournal(rotation.store), io);
    throw error;
  }
}

/** After a failure, reports a rotation that is still prepared, because it blocks other rotations. */
function notePrepared(journal: Journal | undefined, io: Io): void {
  if (!journal || !isOnlyPrepared(journal)) return;
  io.progress('');
  io.err(`The rotation stays prepared; \`${commandOf(journal.subjects)} --rollback --apply\` discards it.`);
}

type RotationOptions = Partial<
  OptionsOf<typeof CERTS_ROTATE_CA_OPTIONS> & OptionsOf<typeof CERTS_ROTATE_SA_KEY_OPTIONS>
>;

/**
 * How long each phase waits for processes to reload their files.
 * Servers check their files every minute, etcd at each handshake. client-go checks every five minutes, but reads the
 * client certificate again for each new connection (client-go, transport/transport.go). Each phase restarts processes
 * that use older certificates or CAs.
 */
const SETTLE_MS: Readonly<Record<Subject, number>> = {
  kubernetes: 90_000,
  'front-proxy': 90_000,
  etcd: 5000,
  'service-account': 0,
  // API servers reload it every minute (apiserver, encryptionconfig/controller), unless metrics show an earlier reload
  encryption: 75_000,
};

/**
 * The default of `--settle` in milliseconds. It is longer if the API servers verify kubelet certificates: they reload the CA for
 * those connections as rarely as client-go does.
 */
function settleTime({ checksKubelets, version }: Cluster, subjects: readonly Subject[]): number {
  const reloadsLate =
    checksKubelets && subjects.includes('kubernetes') && minorFacts(version.minor).clientsReloadAuthorities;
  const late = reloadsLate ? reloadSeconds('kube-apiserver', 'kubelet-certificate-authority') * 1000 : 0;
  return Math.max(late, ...subjects.map((subject) => SETTLE_MS[subject]));
}

/** @throws BootstrapError `usage` */
function rotationSettings(cluster: Cluster, subjects: readonly Subject[], options: RotationOptions): RotationSettings {
  return {
    subjects,
    pauseBefore: pausePhase(subjects, options.pauseBefore),
    settleMs: options.settle === undefined ? settleTime(cluster, subjects) : parseTime('--settle', options.settle),
    tokensLastMs: parseTime('--tokens-last', options.tokensLast ?? '24h'),
    acceptLosses: options.acceptLosses === true,
    force: options.force === true,
    restartWorkloads: options.restartWorkloads === true,
    given: readNewCaOptions(cluster, subjects, options),
    isKeyLost: options.lostKey === true,
    times: rolloutTimes(options),
  };
}

function pausePhase(subjects: readonly Subject[], text: string | undefined): Phase | undefined {
  if (text === undefined) return undefined;
  // the first phase only prepares the rotation, so there is no pause before it
  const phases = phasesOf(subjects).slice(1);
  const phase = phases.find((each) => each === text);
  if (phase) return phase;
  throw new BootstrapError('usage', `--pause-before ${text}: unknown phase`, {
    hint: didYouMean(text, phases) ?? `phases: ${phases.join(', ')}`,
  });
}

/**
 * @param hasOwnEtcd false for an external etcd, whose CA bootstrap does not have.
 * @throws BootstrapError `usage`
 */
function chosenAuthorities(which: string, hasOwnEtcd: boolean): readonly Subject[] {
  const managed = CAS.filter((name) => name !== 'etcd' || hasOwnEtcd);
  if (which === 'all') return managed;

  const names = which.split(',');
  const invalid = names.find((each) => !managed.some((name) => name === each));
  if (invalid === undefined) return managed.filter((name) => names.includes(name));

  const why = invalid === 'etcd' ? 'etcd is external, so its CA is not managed by bootstrap' : `unknown CA ${invalid}`;
  throw new BootstrapError('usage', why, {
    hint: didYouMean(invalid, [...managed, 'all']) ?? `CAs: ${managed.join(', ')}, or all`,
  });
}
