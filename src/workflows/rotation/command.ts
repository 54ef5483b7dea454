/**
 * The steps that all commands for rotations share, with and without SSH: loading, locking, the dry run, and cleaning up
 * after killed runs.
 */

import { ignoreImportedKeys } from '../../directory/git/gitignore.ts';
import { unlockFor } from '../../directory/keys/unlock.ts';
import { loadChecked } from '../../directory/load/check-cluster.ts';
import type { CheckedCluster } from '../../directory/load/load-cluster.ts';
import { type Workspace, withRenderedFiles } from '../../directory/workspace.ts';
import type { Journal } from '../../pki/rotation/journal.ts';
import { rebuildJournal } from '../../pki/rotation/lost-journal.ts';
import { readJournal } from '../../pki/rotation/overlay.ts';
import { commandOf, type Subject } from '../../pki/rotation/phases.ts';
import type { Caller } from '../../session/caller.ts';
import type { Run } from '../../session/run.ts';
import { loadForCertificates } from '../certs/load.ts';
import { rejectionOfEdit } from '../render/edited-input.ts';
import { repairJournal } from './begin.ts';
import type { RotationRun } from './context.ts';
import { forgetFinished, isSameRequest, readFinished } from './finished.ts';
import { forgetPrinted } from './manual/next-phase.ts';
import { newCaFiles } from './new-ca.ts';
import { type PhasePreview, previewNextPhase } from './preview.ts';
import { type RotationChoices, rotationSettings, type SubjectChooser } from './settings.ts';

interface RotationRequest extends Pick<RotationRun, 'workspace' | 'config' | 'store' | 'show'> {
  readonly options: RotationChoices;
  readonly chooseSubjects: SubjectChooser;
  /** The message at the first signal, for this command. */
  readonly saying?: (command: string) => string;
}

/**
 * Loads the cluster, and decrypts its keys.
 * @throws BootstrapError `cluster-file` if a new phase would deliver an edit with errors
 */
export async function loadForRotation(
  caller: Caller,
  workspace: Workspace,
  options: RotationChoices,
): Promise<CheckedCluster> {
  const config = withRenderedFiles(workspace, await loadChecked(workspace, options, undefined, 'keep'));
  await unlockFor(caller, workspace, config.cluster);

  if (options.nextPhase && !options.rollback) {
    const rejection = rejectionOfEdit(
      workspace,
      {},
      await loadForCertificates(workspace, { ...options, allowsUnsafeSettings: true, reusesDrafts: true }),
    );
    if (rejection) throw rejection;
  }
  return config;
}

/** @throws BootstrapError `usage` for invalid options */
export function rotationOf(run: Run, request: RotationRequest, subjects: readonly Subject[]): RotationRun {
  const { workspace, config, store, show, options } = request;
  return { ...run, workspace, config, store, show, settings: rotationSettings(config.cluster, subjects, options) };
}

/** `--dry-run`, which takes no lock. */
export function previewRotation(caller: Caller, request: RotationRequest): Promise<PhasePreview> {
  const subjects = request.chooseSubjects(request.config.cluster, readJournal(request.store));
  return caller.withRun({ command: commandOf(subjects) }, (run) =>
    previewNextPhase(rotationOf(run, request, subjects), request.options.rollback === true),
  );
}

/** Runs `work` with the lock of the cluster directory. */
export async function withRotation<T>(
  caller: Caller,
  request: RotationRequest,
  work: (rotation: RotationRun) => Promise<T>,
): Promise<T> {
  const { workspace, store, options, chooseSubjects } = request;
  const { cluster } = request.config;
  // a function, because the journal must be read again under the lock
  const subjectsOf = () =>
    chooseSubjects(cluster, rebuildJournal(store, cluster) ?? readJournal(store) ?? readFinished(store));

  const command = commandOf(subjectsOf());
  const saying = request.saying?.(command);
  const result = await caller.withRun({ command, locked: workspace, saying }, async (run, followsKilledRun) => {
    // the user may have missed the steps that a killed run has printed, so they are printed again
    if (followsKilledRun && options.nextPhase && !options.rollback) await forgetPrinted(store);
    return work(rotationOf(run, request, subjectsOf()));
  });
  // the record of a finished rotation (finished.ts) is deleted last, even after the release of the lock, so that it
  // survives a kill at any earlier point
  await forgetFinished(store);
  return result;
}

export const ALREADY_FINISHED =
  'An interrupted run had already finished this rotation. The same command would now start a new one.';

/** The requested rotation, if an interrupted run has finished it already. Removes what that run has left. */
export async function takeEarlierEnd(rotation: RotationRun, options: RotationChoices): Promise<Journal | undefined> {
  const finished = options.apply || options.nextPhase ? readFinished(rotation.store) : undefined;
  if (!finished || !isSameRequest(rotation, finished, options.rollback === true)) return undefined;

  await rotation.store.removeTree('rotation');
  return finished;
}

/** Call it before `beginRotation`. It also keeps the keys of `--new-ca-key` out of git. */
export async function repairDirectory(rotation: RotationRun, options: RotationChoices): Promise<void> {
  await forgetFinished(rotation.store);
  await ignoreImportedKeys(rotation.workspace.dir, newCaFiles(options));
  await repairJournal(rotation, options.rollback);
}
