import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { parseJson } from '../../util/json.ts';
import type { ResourceEncryption } from '../secrets/encryption.ts';
import type { PkiStore } from '../store.ts';
import { isRemoval, type Phase, phasesOf, phaseText, type Rotated, SUBJECTS, type Subject } from './phases.ts';

/**
 * The journal records how far a rotation has come, so that any later run can resume it or roll it back. `phases.ts` describes the
 * phases. Except for `writeJournal`, the functions return a changed copy and write nothing.
 */

/** The progress of a phase, with times in ISO 8601. */
interface PhaseRecord {
  readonly phase: Phase;
  readonly begun: string;
  /** When its steps were printed for a user who delivers the files. That user then confirms `placed` and `proven`. */
  readonly printed?: string;
  /** When all control-plane nodes had its files. */
  readonly placed?: string;
  /** When it was verified. */
  readonly proven?: string;
  /** Workers that have completed and verified the phase. */
  readonly workers?: readonly string[];
  /** For `trust`: when the volumes of all pods had both CAs, if that was observed. */
  readonly podsUpdated?: string;
  /** Without SSH, for a phase that changes the signing CA: when the control plane was first seen with its files. */
  readonly seen?: string;
}

export type Side = 'old' | 'new';

interface RecordedKey {
  /** See `keyFingerprint`. */
  readonly fingerprint: string;
  /** False if the private key is external, or the user has declared it lost. */
  readonly hasKey: boolean;
}

/** The old and the new key of a CA, or of the service accounts. */
export interface RotatedKeys extends Readonly<Record<Side, RecordedKey>> {
  /** The fingerprints of the issuers of the old CA. */
  readonly issuers: readonly string[];
  /** The bundle, the chains or `sa.pub`, if they existed at the start: path → fingerprints. */
  readonly lists: Readonly<Record<string, readonly string[]>>;
}

/** The state of a rotation: `pki/rotation.json`. The last record is the current phase. */
export interface Journal {
  readonly version: 1;
  readonly subjects: readonly Subject[];
  readonly direction: 'forward' | 'back';
  /** For `encryption`: the old and new encryption; undefined = unencrypted. */
  readonly encryption?: { readonly from?: ResourceEncryption; readonly to?: ResourceEncryption };
  /** A digest of the cluster file at the start of the phase (workflows/rotation/phase-files.ts). */
  readonly settings?: string;
  /** An earlier run without SSH could connect to the API. So if it does not respond now, it is down. */
  readonly hasSeenApi?: true;
  /** The fingerprints of the old and new keys. A subject that is not listed gets them from its files: see `inspectFiles`. */
  readonly keys?: Readonly<Partial<Record<Rotated, RotatedKeys>>>;
  /** The journal was lost, and the records were rebuilt from the generations. */
  readonly isRebuilt?: true;
  /** The new files have begun to replace the old ones. */
  readonly isFinishing?: true;
  /** In chronological order; never empty. */
  readonly records: readonly PhaseRecord[];
}

/** Relative to `pki/`. */
export const JOURNAL = 'rotation.json';

/** The directory of the new keys and CA certificates during a rotation, relative to `pki/`. */
export const NEW = 'rotation/new';

export const isRollback = ({ direction }: Journal): boolean => direction === 'back';

/** The side that a rotation removes and the one that it keeps. A rollback keeps the old one. */
export const sidesOf = (journal: Journal): Readonly<Record<'removed' | 'kept', Side>> =>
  isRollback(journal) ? { removed: 'new', kept: 'old' } : { removed: 'old', kept: 'new' };

/** The record of the current phase. */
export function currentRecord({ records }: Journal): PhaseRecord {
  const record = records.at(-1);
  if (!record) throw new Error('a journal without a record');
  return record;
}

/** The next phase in the direction of the rotation; undefined after the last one. */
export function nextPhase(journal: Journal): Phase | undefined {
  const phases = phasesOf(journal.subjects);
  const at = phases.indexOf(currentRecord(journal).phase);
  return phases[isRollback(journal) ? at - 1 : at + 1];
}

/** The phase from which the current one is entered. */
export function previousPhase(journal: Journal): Phase | undefined {
  return nextPhase({ ...journal, direction: isRollback(journal) ? 'forward' : 'back' });
}

/** Whether the current phase changes the CA or key that signs, rather than those that are trusted. */
export function changesSigner(journal: Journal): boolean {
  const { phase } = currentRecord(journal);
  return isRollback(journal) ? phase === 'trust' : phase === 'issue' || phase === 'sign';
}

/**
 * @param file its name for messages.
 * @throws BootstrapError if it is not a valid journal
 */
export function parseJournal(text: string, file: string): Journal {
  const damaged = (problem: string) =>
    new BootstrapError('failed', `${file}: ${problem}`, {
      hint: 'restore it with git, or from a backup of pki/. Otherwise remove it, and repeat the command of the rotation, which continues from the last phase in pki/generations',
    });

  const read = parseJson(text);
  if (read === undefined) throw damaged('is not valid JSON');
  if (!isJournal(read)) throw damaged('is not a rotation journal that this version supports');
  return read;
}

function isJournal(value: unknown): value is Journal {
  const { version, subjects, direction, encryption, keys = {}, records } = Object(value) as Partial<Journal>;
  if (version !== 1 || !Array.isArray(subjects) || !Array.isArray(records)) return false;

  const phases: readonly unknown[] = storedPhasesOf(subjects);

  return (
    (direction === 'forward' || direction === 'back') &&
    subjects.length > 0 &&
    subjects.every((subject) => SUBJECTS.includes(subject)) &&
    subjects.includes('encryption') === (encryption !== undefined) &&
    records.length > 0 &&
    records.every((record) => phases.includes(record?.phase) && typeof record.begun === 'string') &&
    keys !== null &&
    Object.values(keys).every(isRotatedKeys)
  );
}

/** The phases that a stored journal can name. `convertJournal` removes the phase `sign` of the cluster CA, which no longer exists. */
function storedPhasesOf(subjects: readonly Subject[]): readonly Phase[] {
  return subjects.includes('kubernetes') ? [...phasesOf(subjects), 'sign'] : phasesOf(subjects);
}

function isRotatedKeys(value: unknown): boolean {
  const { old, new: fresh, issuers, lists } = Object(value) as Partial<RotatedKeys>;
  const isKey = (key: RecordedKey | undefined) => /^[0-9a-f]{64}$/.test(`${key?.fingerprint}`);
  return isKey(old) && isKey(fresh) && [issuers, ...Object.values(lists ?? [undefined])].every(Array.isArray);
}

/** Starts a rotation whose new keys are on disk. */
export function beginJournal(subjects: readonly Subject[], now: Date, encryption?: Journal['encryption']): Journal {
  const moment = now.toISOString();
  // this phase has no files for control-plane nodes
  const record: PhaseRecord = { phase: 'prepare', begun: moment, placed: moment, proven: moment };
  return { version: 1, subjects, direction: 'forward', ...(encryption && { encryption }), records: [record] };
}

/**
 * What to do next: install the files of the current phase on all control-plane nodes (`place`), verify that they work
 * (`prove`), begin the next phase (`enter`), or end the rotation.
 */
export function nextAction(journal: Journal): 'place' | 'prove' | 'enter' | 'end' {
  const { placed, proven } = currentRecord(journal);
  if (placed === undefined) return 'place';
  if (proven === undefined) return 'prove';
  return nextPhase(journal) ? 'enter' : 'end';
}

export function enterPhase(journal: Journal, phase: Phase, now: Date): Journal {
  return { ...journal, records: [...journal.records, { phase, begun: now.toISOString() }] };
}

/**
 * Prepares the journal of a rotation of the encryption key for another run. Before the old key is removed, an earlier phase
 * rewrites all resources with the new one. But since then, a node may have been rolled back, or etcd restored from a snapshot.
 * So that phase is entered again if the removal is next, or has not reached all nodes. Repeating it does no harm.
 */
export function markResumed(journal: Journal, now: Date): Journal {
  if (!journal.encryption) return journal;

  const { phase, placed } = currentRecord(journal);
  const next = nextPhase(journal);
  if (next && removesTrust(journal, next)) return enterPhase(journal, phase, now);

  const isRemovalUnfinished = removesTrust(journal, phase) && !placed;
  const hasRewritten = journal.records.some((record) => record.phase === 'encrypt');
  const before = previousPhase(journal);
  if (isRemovalUnfinished && hasRewritten && before) return enterPhase(journal, before, now);
  return journal;
}

type PhaseEvent = Exclude<keyof PhaseRecord, 'phase' | 'begun' | 'workers'>;

/** Records when something happened in the current phase. */
export function markTime(journal: Journal, event: PhaseEvent, time: Date): Journal {
  return updateRecord(journal, { [event]: time.toISOString() });
}

export function markNotPrinted(journal: Journal): Journal {
  const { printed: _, ...record } = currentRecord(journal);
  return { ...journal, records: [...journal.records.slice(0, -1), record] };
}

/** Whether the user has delivered any phase without SSH, or is doing so. */
export const isManual = ({ records }: Journal): boolean => records.some(({ printed }) => printed !== undefined);

/** The option with which the user has continued the rotation so far. */
export const resumeOption = (journal: Journal): string => (isManual(journal) ? '--next-phase' : '--apply');

/** Records that these workers have also completed the current phase. */
export function markWorkersDone(journal: Journal, workers: readonly string[]): Journal {
  const earlier = currentRecord(journal).workers ?? [];
  return updateRecord(journal, { workers: [...new Set([...earlier, ...workers])].sort() });
}

function updateRecord(journal: Journal, more: Partial<PhaseRecord>): Journal {
  return { ...journal, records: [...journal.records.slice(0, -1), { ...currentRecord(journal), ...more }] };
}

/** Whether a rollback is possible: the old CA or key is trusted everywhere until the first node removes its trust. */
export function canRollBack(journal: Journal): boolean {
  return isRollback(journal) || !journal.records.some(({ phase }) => phase === 'distrust');
}

/** Reverses the direction and enters the previous phase, whose files also undo a partially completed phase. */
export function beginRollback(journal: Journal, now: Date): Journal {
  if (isRollback(journal)) return journal;
  const back: Journal = { ...journal, direction: 'back' };
  const before = nextPhase(back);
  return before ? enterPhase(back, before, now) : back;
}

/** Whether no node has files of the rotation yet. */
export function isOnlyPrepared({ records }: Journal): boolean {
  return records.length === 1;
}

/** When files were last changed on control-plane nodes, in milliseconds since 1970. Reloads can take minutes. */
export function lastPlaced({ records }: Journal): number {
  return Math.max(...records.map((record) => (record.placed === undefined ? 0 : Date.parse(record.placed))));
}

/** When all control-plane nodes were last updated for a phase, in milliseconds since 1970. */
export function placedAt({ records }: Journal, phase: Phase): number {
  const placed = records.findLast((record) => record.phase === phase && record.placed !== undefined)?.placed;
  return placed === undefined ? 0 : Date.parse(placed);
}

/** Whether this phase removes trust: in the old CA or key, or in the new one during a rollback. */
export function removesTrust(journal: Journal, phase: Phase): boolean {
  return isRemoval({ phase, direction: journal.direction });
}

/** During a rotation, the files of a CA are not in their usual places. */
export function rejectDuringRotation(store: PkiStore, action: 'exported' | 'imported'): void {
  if (!store.read(JOURNAL)) return;
  throw new BootstrapError('refused', `a rotation is in progress: CAs cannot be ${action} until it is complete`, {
    hint: `${suggest('bootstrap certs rotate-ca --status')} shows its progress`,
  });
}

/** The state after the current phase. */
export function currentPhaseText(journal: Journal): string {
  const { phase } = currentRecord(journal);
  return isRollback(journal) && phase === 'prepare'
    ? 'only the old one is trusted again'
    : phaseText(phase, journal.subjects);
}

/** Writes the journal, which activates the files of the next phase. */
export async function writeJournal(store: PkiStore, journal: Journal): Promise<Journal> {
  await store.write([{ path: JOURNAL, content: `${JSON.stringify(journal, undefined, 2)}\n` }]);
  return journal;
}
