import type { Cluster } from '../../config/cluster.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { endsWithState, GENERATIONS, type Generation, readGenerations } from '../records/generation.ts';
import type { PkiStore } from '../store.ts';
import { inspectFiles, keepsKey, type RotationFiles } from './files.ts';
import { rejectFinishedElsewhere } from './finished-elsewhere.ts';
import { beginJournal, enterPhase, isOnlyPrepared, JOURNAL, type Journal, markTime, NEW } from './journal.ts';
import { fingerprintsIn, readRendered } from './key-file.ts';
import { readJournal } from './overlay.ts';
import { changeOf, possibleStates, stateIn } from './phase-state.ts';
import {
  CAS,
  commandOf,
  parseRecordedPhase,
  type RecordedPhase,
  type Rotated,
  rotatedIn,
  subjectsText,
} from './phases.ts';

/**
 * Detects and rebuilds a lost or outdated journal of a rotation. That is possible because each phase that was rendered has
 * added an entry with its name to the history in `pki/generations` (records/generation.ts).
 */

/** A phase of a rotation of CAs or the service-account key. */
interface RenderedPhase extends RecordedPhase {
  readonly subjects: readonly Rotated[];
  readonly since: Date;
}

function phaseOf({ what, since }: Generation): RenderedPhase | undefined {
  const recorded = parseRecordedPhase(what);
  const subjects = rotatedIn(recorded?.subjects ?? []);
  if (!recorded || !subjects.length || Number.isNaN(Date.parse(since))) return undefined;
  return { ...recorded, subjects, since: new Date(since) };
}

/** Whether the last change was the end of a rollback. */
export function endsWithRollback(store: PkiStore): boolean {
  const last = readGenerations(store.read(GENERATIONS)?.text ?? '').at(-1);
  return last !== undefined && phaseOf(last)?.phase === 'prepare' && phaseOf(last)?.direction === 'back';
}

/** The phases of the rotation with which the generations end, oldest first. */
export function lastRotationIn(generations: readonly Generation[]): readonly RenderedPhase[] {
  const phases: RenderedPhase[] = [];
  for (const generation of generations.toReversed()) {
    const found = phaseOf(generation);
    if (!found || found.phase === 'prepare') break;

    const [later] = phases;
    const isOfEarlierRotation = found.phase === 'distrust' && later && later.phase !== 'distrust';
    if (isOfEarlierRotation) break;
    phases.unshift(found);
  }
  return phases;
}

/**
 * The journal that `pki/` should have, if its own is lost, or older than the last phase that was rendered. That phase is repeated.
 * @param store without the overlay of a rotation
 * @throws BootstrapError `refused` if its own is left over from a finished rotation
 */
export function rebuildJournal(store: PkiStore, cluster: Cluster | undefined): Journal | undefined {
  const stored = readJournal(store);
  if (stored) rejectFinishedElsewhere(store, stored);

  const generations = readGenerations(store.read(GENERATIONS)?.text ?? '');
  const phases = lastRotationIn(generations);
  const [first] = phases;
  const last = phases.at(-1);
  if (!first || !last) return undefined;

  if ((stored && !isBehind(stored, last)) || !isInPhase(store, cluster, stored, generations, last)) return undefined;

  let journal = beginJournal(last.subjects, first.since);
  for (const { phase, since } of phases)
    journal = enterPhase(markTime(markTime(journal, 'placed', since), 'proven', since), phase, since);
  return { ...stored, ...journal, direction: last.direction, settings: '', isRebuilt: true };
}

/**
 * Whether the journal lacks the last rendered phase of the same rotation. Only the forward direction counts, because a rollback
 * that was rejected also leaves a generation without a record in the journal.
 */
function isBehind({ subjects, records }: Journal, last: RenderedPhase): boolean {
  const hasSameSubjects = `${subjects}` === `${last.subjects}`;
  return hasSameSubjects && last.direction === 'forward' && !records.some(({ phase }) => phase === last.phase);
}

/**
 * Whether `pki/` needs a journal for this phase. Usually, its keys show that it is in the phase. The description of a generation only
 * says which phase to try.
 */
function isInPhase(
  store: PkiStore,
  cluster: Cluster | undefined,
  stored: Journal | undefined,
  generations: readonly Generation[],
  { subjects, phase, since }: RenderedPhase,
): boolean {
  const states = possibleStates(store, cluster);
  const endsWithOwnKeys = (history: readonly Generation[]) => states.some((state) => endsWithState(history, state));
  // the end of a rotation adds no generation. So if the keys on disk already give the last generation, the rotation has
  // finished
  if ((!stored || isOnlyPrepared(stored)) && endsWithOwnKeys(generations)) return false;

  const rotated = subjects.map((subject) => inspectFiles(store, stored ?? beginJournal(subjects, since), subject));
  const hasNewFiles = rotated.some(({ paths }) => store.read(paths.certificate.new) ?? store.read(paths.key.new));
  // the new files are lost too, so a rebuilt journal could not put them into use. It is still needed, to prevent a return to
  // old keys. In the last phase, that is a risk only if the keys on disk are those of an earlier generation
  if (!stored && !hasNewFiles)
    return phase !== 'distrust' || generations.some((_, i) => endsWithOwnKeys(generations.slice(0, i)));

  // the phase is proven if the keys on disk, changed as that phase changes them, give the last generation
  const changes = rotated.map((files) => changeOf(files, phase));
  if (states.some((state) => endsWithState(generations, stateIn(phase, state, changes)))) return true;
  // no state matches if other files of pki/ were lost or changed too. Then `nodes/` is the evidence: it trusts both keys
  return phase !== 'distrust' && rotated.every(isRenderedWithBoth);
}

function isRenderedWithBoth({ store, paths, keys }: RotationFiles): boolean {
  const trusted = fingerprintsIn(readRendered(store, paths.trusted)?.text ?? '');
  return [keys.old, keys.new].every(({ fingerprint }) => trusted.includes(fingerprint));
}

/**
 * Without its journal, the directory would return to the old keys.
 * @param store without the overlay of a rotation
 * @throws BootstrapError `refused` if the journal is lost or outdated
 */
export function rejectLostJournal(store: PkiStore, cluster: Cluster | undefined): void {
  const rebuilt = rebuildJournal(store, cluster);
  if (!rebuilt) {
    rejectUnrecordedRotation(store);
    return;
  }

  const command = `${commandOf(rebuilt.subjects)}${rebuilt.direction === 'back' ? ' --rollback' : ''}`;
  throw new BootstrapError('refused', lostJournalText(store, rebuilt), {
    hint: `restore it with git, or from a backup of pki/. Otherwise ${suggest(command)} rebuilds it, and changes no node`,
  });
}

/**
 * Detects a rotation whose journal and generations are both lost. Call it after the attempt to rebuild the journal.
 * @throws BootstrapError `refused` if `nodes/` trusts new keys of `pki/rotation/`
 */
export function rejectUnrecordedRotation(store: PkiStore): void {
  if (store.read(JOURNAL)) return;

  const isRendered = (subject: Rotated) => {
    const files = inspectFiles(store, beginJournal([subject], new Date()), subject);
    const { paths, keys } = files;
    if (!(store.read(paths.certificate.new) ?? store.read(paths.key.new)) || keepsKey(files)) return false;

    const trusts = (file: { text: string } | undefined) =>
      fingerprintsIn(file?.text ?? '').includes(keys.new.fingerprint);
    // the user may have added the CA of --new-ca to the bundle beforehand
    return trusts(readRendered(store, paths.trusted)) && !trusts(store.read(paths.trusted));
  };
  if (![...CAS, 'service-account' as const].some(isRendered)) return;

  const message = `${store.shown(JOURNAL)}: is missing, and ${store.shown(GENERATIONS)} shows no rotation, but nodes/ already trusts the keys in ${store.shown(NEW)}`;
  throw new BootstrapError('refused', message, {
    hint: 'restore both files with git, or from a backup of pki/. Otherwise copy /var/lib/bootstrap/generations from a control-plane node to pki/, and repeat the command of that rotation, which rebuilds the journal',
  });
}

export function lostJournalText(store: PkiStore, { subjects, records }: Journal): string {
  const problem = store.read(JOURNAL) ? 'is out of date' : 'is missing';
  const rotation = `a rotation of ${subjectsText(subjects)} in the phase "${records.at(-1)?.phase}"`;
  return `${store.shown(JOURNAL)}: ${problem}: ${store.shown(GENERATIONS)} shows ${rotation}`;
}
