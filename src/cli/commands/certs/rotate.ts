import {
  beginRollback,
  currentRecord,
  isOnlyPrepared,
  type Journal,
  resumeOption,
} from '../../../pki/rotation/journal.ts';
import { rejectLostJournal } from '../../../pki/rotation/lost-journal.ts';
import { readJournal } from '../../../pki/rotation/overlay.ts';
import { commandOf } from '../../../pki/rotation/phases.ts';
import { openPlainStore } from '../../../pki/store.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { beginRotation, repairJournal, restoreRotation } from '../../../workflows/rotation/begin.ts';
import {
  ALREADY_FINISHED,
  loadForRotation,
  previewRotation,
  repairDirectory,
  rotationOf,
  takeEarlierEnd,
  withRotation,
} from '../../../workflows/rotation/command.ts';
import type { RotationRun } from '../../../workflows/rotation/context.ts';
import { findRemovedKeys } from '../../../workflows/rotation/old-keys.ts';
import { decideOnRestarts } from '../../../workflows/rotation/restarts-ahead.ts';
import { type Outcome, rollBackRotation, rotate } from '../../../workflows/rotation/rotate.ts';
import { chooseAuthorities, type SubjectChooser } from '../../../workflows/rotation/settings.ts';
import { announceStaticPods } from '../../../workflows/rotation/static-pods.ts';
import { warnAboutUserKubeconfigs } from '../../../workflows/rotation/user-kubeconfigs.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { CERTS_ROTATE_CA_OPTIONS, CERTS_ROTATE_SA_KEY_OPTIONS } from '../../definitions/certs.ts';
import { type Io, processIo } from '../../io.ts';
import { awaitNewMachines } from '../../new-machines.ts';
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
import { withRun } from '../../run.ts';
import { callerOf, workspaceFor } from '../../workspace.ts';
import { runNextPhase, showDelivery, showPreview } from './next-phase.ts';

/**
 * The commands that rotate the CAs, the service-account key and the encryption key. src/workflows/rotation has the phases.
 * The *subjects* of a rotation are the CAs or keys that it replaces. Its *journal*, in pki/, records the current phase.
 */

export function rotateCa(options: RotationOptions, which?: string): Promise<number> {
  return runRotation(options, chooseAuthorities(which));
}

export function rotateServiceAccountKey(options: RotationOptions): Promise<number> {
  return runRotation(options, () => ['service-account']);
}

export function rotateEncryption(options: RotationOptions): Promise<number> {
  return runRotation(options, () => ['encryption']);
}

/** Shows, begins, resumes or rolls back a rotation, depending on the options. */
async function runRotation(options: RotationOptions, chooseSubjects: SubjectChooser): Promise<number> {
  const io = processIo(options);
  const workspace = workspaceFor(options);
  const store = openPlainStore(workspace.dir);

  if (options.status) rejectLostJournal(store, undefined);
  const statusJournal = options.status ? readJournal(store) : undefined;
  // `--status` needs only the journal, unless `--next-phase` has printed delivery steps: repeating those needs the cluster and keys
  const awaitsDelivery = statusJournal && currentRecord(statusJournal).printed;
  if (options.status && !awaitsDelivery) return showJournal(statusJournal, io);

  const caller = callerOf(io);
  const config = await loadForRotation(caller, workspace, options);
  const show: RotationRun['show'] = (plan) => {
    if (options.verbose) io.note(planText(plan, io));
  };
  const request = { workspace, config, store, show, options, chooseSubjects };

  if (statusJournal)
    return withRun(io, { command: commandOf(statusJournal.subjects) }, (run) =>
      showDelivery(rotationOf(run, request, statusJournal.subjects), statusJournal, io),
    );

  if (options.dryRun) return showPreview(workspace, await previewRotation(caller, request), io);

  if (!options.nextPhase) await awaitNewMachines({ io, cluster: config.cluster }, options);
  // `--from-nodes` restores a rotation in an older copy of the cluster directory, and then shows its journal
  if (options.fromNodes) {
    const run = { command: 'bootstrap certs rotate-ca --from-nodes', locked: workspace };
    const restored = await withRun(io, run, async (started) => {
      const rebuilt = await repairJournal({ ...started, config, store });
      return rebuilt ?? restoreRotation(started, { workspace, config, store });
    });
    return showJournal(restored, io);
  }

  if (options.apply) rejectWithoutTerminal(io, consentToRotate({ workspace, config }, options));
  const flags = `${io.clusterFlags}${options.rollback ? ' --rollback' : ''} ${options.nextPhase ? '--next-phase' : '--apply'}`;
  // the message at the first Ctrl-C
  const saying = (command: string) =>
    `stopping; run ${suggest(`${command}${flags}`)} to resume; press Ctrl-C again to exit immediately`;
  return withRotation(caller, { ...request, saying }, (rotation) =>
    options.nextPhase ? runNextPhase(rotation, io, options) : beginOrResume(rotation, options, io),
  );
}

function showJournal(journal: Journal | undefined, io: Io): number {
  io.result(rotationData(journal), () => (journal ? rotationText(journal, io) : 'no rotation is in progress'));
  return 0;
}

function consentToRotate({ workspace, config }: Pick<RotationRun, 'workspace' | 'config'>, { yes }: RotationOptions) {
  const all = new Set(config.cluster.controlPlaneNodes.map(({ name }) => name));
  return consentFor(workspace, config.cluster, all, yes);
}

async function beginOrResume(rotation: RotationRun, options: RotationOptions, io: Io): Promise<number> {
  const finished = await takeEarlierEnd(rotation, options);
  if (finished) {
    io.err(ALREADY_FINISHED);
    return printOutcome(rotation, { journal: finished, pause: undefined }, options, io);
  }

  await repairDirectory(rotation, options);
  const journal = await beginRotation(rotation, { rollback: options.rollback === true });
  if (isOnlyPrepared(journal) && !options.rollback)
    warnAboutUserKubeconfigs(rotation, '`--pause-before issue` and `--pause-before distrust` give users time for this');
  if (options.apply) return rotateOverSsh(rotation, journal, options, io);

  if (options.rollback)
    throw new BootstrapError('usage', '--rollback needs --apply or --next-phase, so nothing was rolled back', {
      hint: `run ${suggest(`${commandOf(journal.subjects)} --rollback ${resumeOption(journal)}`)}`,
    });
  showJournal(journal, io);
  return 0;
}

async function printOutcome(rotation: RotationRun, outcome: Outcome, options: RotationOptions, io: Io) {
  // once the rotation has ended, and is not just paused, list the remaining copies of the removed keys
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
  io.err(`The rotation stays prepared; ${suggest(`${commandOf(journal.subjects)} --rollback --apply`)} discards it.`);
}

type RotationOptions = Partial<
  OptionsOf<typeof CERTS_ROTATE_CA_OPTIONS> & OptionsOf<typeof CERTS_ROTATE_SA_KEY_OPTIONS>
>;
