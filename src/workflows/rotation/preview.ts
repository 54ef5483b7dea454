/** The dry run of a rotation: simulates the next run on an in-memory copy of `pki/`. */

import { renderClusterDirectory } from '../../directory/cluster-directory.ts';
import { explainNextPhase, explainPhase, type PhaseEffects } from '../../directory/phase-changes.ts';
import {
  beginRollback,
  currentRecord,
  enterPhase,
  isOnlyPrepared,
  isRollback,
  type Journal,
  nextPhase,
} from '../../pki/rotation/journal.ts';
import { readJournal } from '../../pki/rotation/overlay.ts';
import { inMemory, type PkiFile, type PkiStore } from '../../pki/store.ts';
import { beginRotation } from './begin.ts';
import type { RotationRun } from './context.ts';
import { isPauseRequested } from './manual/next-phase.ts';

/** What the next run of a rotation does, if the checks of the cluster pass. */
export interface PhasePreview extends PhaseEffects {
  readonly action: 'enter' | 'repeat' | 'pause' | 'end';
  /** With the phase that the run enters or repeats; otherwise with the current one. */
  readonly journal: Journal;
  /** The new keys exist only in memory, so the real run generates others. */
  readonly hasTrialKeys: boolean;
}

/**
 * `--dry-run`: writes nothing, and connects to no machine.
 * @throws BootstrapError like `beginRotation`
 */
export async function previewNextPhase(onDisk: RotationRun, rollback: boolean): Promise<PhasePreview> {
  const run = { ...onDisk, store: discardingChanges(onDisk.store) };
  const isNew = !readJournal(onDisk.store);
  const journal = await beginRotation(run, { rollback, listsFiles: false, advises: false, usesSsh: false });
  const hasTrialKeys = isNew && journal.subjects.length > run.settings.given.length;

  const { action, next } = chooseAction(run, journal, rollback);
  const preview = { action, journal: next, hasTrialKeys };
  if (action === 'pause' || action === 'end') return { ...preview, files: [], manifests: [] };

  // the journal names the keys for Secrets that are compared, so it is no error if `pki/` has no current key yet
  const rendering = { dryRun: true, ...(journal.encryption && { withoutEncryptionKey: 'ignore' as const }) };
  const context = { run, journal, rendered: await renderClusterDirectory(run.workspace, run.config, rendering) };
  return { ...preview, ...(action === 'enter' ? explainNextPhase(context, next) : explainPhase(context)) };
}

function chooseAction(
  run: RotationRun,
  journal: Journal,
  rollback: boolean,
): { readonly action: PhasePreview['action']; readonly next: Journal } {
  const now = new Date();
  if (rollback && !isRollback(journal))
    return { action: isOnlyPrepared(journal) ? 'end' : 'enter', next: beginRollback(journal, now) };

  const { printed, proven } = currentRecord(journal);
  if (!printed && !proven) return { action: 'repeat', next: journal };
  if (isPauseRequested(run, journal)) return { action: 'pause', next: journal };

  const phase = nextPhase(journal);
  return phase ? { action: 'enter', next: enterPhase(journal, phase, now) } : { action: 'end', next: journal };
}

/** Like `inMemory`, but files can be removed too. */
function discardingChanges(store: PkiStore): PkiStore {
  const written = new Map<string, PkiFile>();
  const removed: string[] = [];
  const isWithin = (path: string, other: string) => path === other || path.startsWith(`${other}/`);
  const remove = async (paths: readonly string[]) => {
    removed.push(...paths);
    for (const path of written.keys()) if (paths.some((each) => isWithin(path, each))) written.delete(path);
  };

  const read: PkiStore['read'] = (path) =>
    removed.some((each) => isWithin(path, each)) ? undefined : store.read(path);
  return { ...inMemory({ ...store, read }, written), remove, removeTree: (path) => remove([path]) };
}
