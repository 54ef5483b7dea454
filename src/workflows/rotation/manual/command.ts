/**
 * One run of a rotation command with `--next-phase`: connects the prompts and output of the caller with the steps in
 * next-phase.ts.
 */

import { finishRotation } from '../../../pki/rotation/finish.ts';
import { isOnlyPrepared, isRollback, type Journal } from '../../../pki/rotation/journal.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { beginRotation, discardIfRejected, warnAboutNewAuthorities } from '../begin.ts';
import { ALREADY_FINISHED, repairDirectory, takeEarlierEnd } from '../command.ts';
import type { PhaseContext, RotationRun } from '../context.ts';
import { recordFinished } from '../finished.ts';
import { findRemovedKeys, type KeyCopies } from '../old-keys.ts';
import type { RotationChoices } from '../settings.ts';
import { advanceOnePhase, type ManualOutcome, recordPrinted, reverseOnePhase } from './next-phase.ts';

/** The questions and results of one run without SSH. The confirmations throw if the user does not give them. */
export interface PhaseDialog<T> {
  /** See `beginRotation`. */
  readonly listsFiles: boolean;
  readonly advises: boolean;
  confirmWarnings(): Promise<void>;
  confirmDelivery(journal: Journal, unverified: readonly string[]): Promise<void>;
  onAlreadyFinished(text: string): void;
  /** Once it returns, the user has the steps, and the next run may leave this phase. */
  deliver(context: PhaseContext, unverified: readonly string[]): Promise<T>;
  paused(journal: Journal, why: string, unverified: readonly string[]): Promise<T>;
  finished(journal: Journal, copies: KeyCopies, unverified: readonly string[]): Promise<T>;
}

/**
 * `--next-phase`: begins a rotation, enters its next phase, or ends it, for users who deliver `nodes/` themselves. Call it in `withRotation`.
 * @throws BootstrapError `refused` if the cluster shows that the current phase was not delivered, or a client would lose access
 */
export async function runOnePhase<T>(run: RotationRun, options: RotationChoices, dialog: PhaseDialog<T>): Promise<T> {
  const finished = await takeEarlierEnd(run, options);
  if (finished) {
    dialog.onAlreadyFinished(ALREADY_FINISHED);
    return dialog.finished(finished, await findRemovedKeys(run, finished, options), []);
  }

  await repairDirectory(run, options);
  return discardIfRejected(run, async () => {
    const { listsFiles, advises } = dialog;
    const rollback = options.rollback === true;
    const from = await beginRotation(run, { rollback, listsFiles, advises, usesSsh: false });
    // ask now: the new CAs cannot be changed after the phase `trust` has begun
    if (isOnlyPrepared(from) && !rollback && warnAboutNewAuthorities(run, from).length) await dialog.confirmWarnings();

    const beginsRollback = rollback && !isRollback(from);
    const outcome = await (beginsRollback
      ? reverseOnePhase(run, from)
      : advanceOnePhase(run, from, dialog.confirmDelivery));
    return conclude(run, outcome, options, dialog);
  });
}

async function conclude<T>(
  run: RotationRun,
  outcome: ManualOutcome,
  options: RotationChoices,
  dialog: PhaseDialog<T>,
): Promise<T> {
  const { journal, unverified } = outcome;
  if (outcome.kind === 'paused') return dialog.paused(journal, outcome.why, unverified);

  if (outcome.kind === 'finished') {
    const copies = await findRemovedKeys(run, journal, options);
    await finishRotation(run.store, journal, { report: () => recordFinished(run.store, journal) });
    return dialog.finished(journal, copies, unverified);
  }

  const result = await dialog.deliver(outcome, unverified);
  if (run.signal.aborted) throw new BootstrapError('failed', 'interrupted');
  await recordPrinted(outcome);
  return result;
}
