/**
 * For `plan --base` (see review.ts): either side may be in the middle of a rotation. This file selects the certificates
 * of its phase, and reports how the rotation advances.
 */

import type { Pki } from '../../pki/pki.ts';
import { signerIn } from '../../pki/rotation/faults.ts';
import { inspectFiles, pathsOf } from '../../pki/rotation/files.ts';
import { currentPhaseText, currentRecord, isRollback, JOURNAL, type Journal } from '../../pki/rotation/journal.ts';
import { fingerprintsIn } from '../../pki/rotation/key-file.ts';
import { readJournal, withRotation } from '../../pki/rotation/overlay.ts';
import { type Rotated, rotatedIn, subjectsText } from '../../pki/rotation/phases.ts';
import type { PkiStore } from '../../pki/store.ts';
import { CHAIN } from '../../pki/trust/chain.ts';
import type { PlanPart } from '../../rollout/plan/types.ts';
import { unlessInvalid } from '../../util/errors.ts';
import { SecretPem } from '../../util/secret.ts';

/** The public files of `pki/` on one side of a review, as the phase of its rotation selects them. */
export interface PhaseView {
  readonly store: PkiStore;
  readonly journal: Journal | undefined;
  /** The keys that sign, for the rotated CAs or the service-account key. */
  readonly signers: ReadonlyMap<Rotated, { readonly fingerprint: string; readonly hasKey: boolean }>;
  /** The journal is damaged, or a public file of its phase is missing. `store` then ignores the rotation. */
  readonly isUnknown: boolean;
}

export function viewPhase(store: PkiStore): PhaseView {
  const plain = { store, journal: undefined, signers: new Map(), isUnknown: false };
  if (!store.read(JOURNAL)) return plain;
  return unlessInvalid(() => readPhase(store)) ?? { ...plain, isUnknown: true };
}

/** @throws BootstrapError if the phase cannot be read */
function readPhase(store: PkiStore): PhaseView | undefined {
  // a git revision has no keys. Encrypted keys are only checked for their existence, so this view reports each key as
  // existing and encrypted
  const isKey = (path: string) => /\.key(?:\.age)?$/.test(path);
  const locked = { text: '', mode: 0o600, isLocked: true };
  const readKey = (path: string) => (path.endsWith('.key') ? locked : undefined);
  const keyless: PkiStore = { ...store, read: (path) => (isKey(path) ? readKey(path) : store.read(path)) };
  const journal = readJournal(keyless);
  if (!journal) return undefined;

  const overlay = withRotation(keyless);
  const subjects = rotatedIn(journal.subjects);
  const paths = subjects.map(pathsOf).flatMap(({ certificate, trusted }) => [certificate.old, trusted, CHAIN]);
  // reading the text throws if a file that it depends on is missing
  const texts = new Map(paths.map((path) => [path, overlay.read(path)?.text]));
  if (texts.values().some((text) => text === '')) return undefined;

  const read: PkiStore['read'] = (path) => {
    if (!texts.has(path)) return store.read(path);
    const text = texts.get(path);
    return text === undefined ? undefined : { text, mode: 0o644 };
  };
  const signers = subjects.map((subject) => {
    const files = inspectFiles(keyless, journal, subject);
    return [subject, files.keys[signerIn(files, currentRecord(journal).phase)]] as const;
  });
  return { store: { ...store, read }, journal, signers: new Map(signers), isUnknown: false };
}

/**
 * Gives the signing keys placeholders that differ between the sides exactly if the keys do.
 * @param other the other side of the review
 */
export function withSigners(pki: Pki, view: PhaseView, other: PhaseView): Pki {
  const authorities = [...pki.authorities].map(([name, ca]) => {
    const hasKey = view.signers.get(name)?.hasKey ?? ca.key !== undefined;
    return [name, { ...ca, key: hasKey ? placeholderFor(fingerprintsIn(ca.certificate)) : undefined }] as const;
  });

  const own = possibleTokenSigners(view);
  const others = possibleTokenSigners(other);
  const isReplaced = own.length > 0 && others.length > 0 && !own.some((each) => others.includes(each));
  const serviceAccount = { ...pki.serviceAccount, key: placeholderFor(isReplaced ? own : []) };
  return { ...pki, authorities: new Map(authorities), serviceAccount };
}

const placeholderFor = (fingerprints: readonly string[]) => new SecretPem(`placeholder of a key ${fingerprints}`);

/** Outside of a rotation, only the private key shows which of the public keys signs. */
function possibleTokenSigners({ store, signers }: PhaseView): readonly string[] {
  const signer = signers.get('service-account');
  return signer ? [signer.fingerprint] : fingerprintsIn(store.read('sa.pub')?.text ?? '');
}

/**
 * The rotation that the working tree starts, continues or ends.
 * @param changed the files in `pki/` that differ
 */
export function rotationPart(
  changed: readonly string[],
  { before, after }: Readonly<Record<'before' | 'after', PhaseView>>,
): readonly PlanPart[] {
  if (!changed.includes(JOURNAL)) return [];
  if (before.isUnknown || after.isUnknown) {
    const rows = ['its files in pki/ are incomplete or damaged; only a plan with keys shows its restarts'];
    return [{ label: 'rotation', rows, summary: ['a rotation continues'], restarts: ['unknown'], data: {} }];
  }

  const journal = after.journal ?? before.journal;
  if (!journal) return [];

  const [from = null, to = null] = [before, after].map((side) => side.journal && currentRecord(side.journal).phase);
  const { subjects, direction } = journal;
  const name = `${isRollback(journal) ? 'rollback of the ' : ''}rotation of ${subjectsText(subjects)}`;
  const summary = to ? `the ${name} enters the phase "${to}"` : `the ${name} ends`;
  const rows = [to ? `${summary}: ${currentPhaseText(journal)}` : summary];
  const data = { rotation: { subjects, direction, phase: to, previousPhase: from } };

  const isSame =
    from === to && before.journal?.direction === direction && `${before.journal.subjects}` === `${subjects}`;
  return isSame ? [] : [{ label: 'rotation', rows, summary: [summary], data }];
}
