/**
 * Remembers briefly that a rotation has ended, so that repeating a command that was killed at its very end does not
 * begin another one.
 */

import { isDeepStrictEqual } from 'node:util';
import type { Cluster } from '../../config/cluster.ts';
import { isRollback, JOURNAL, type Journal, parseJournal } from '../../pki/rotation/journal.ts';
import { encryptionSettingsOf } from '../../pki/secrets/encryption.ts';
import type { PkiStore } from '../../pki/store.ts';
import { keyFingerprint } from '../../pki/x509/keys.ts';
import { parseJson, textAt } from '../../util/json.ts';
import type { RotationRun } from './context.ts';

/**
 * Relative to `pki/`: the journal of a rotation that has ended, until its command exits. The user repeats a command that was killed, and
 * that must not start another rotation.
 */
const FINISHED = 'rotation-finished.json';

/**
 * After this time, the same command starts a new rotation. If it only reported the old one, the keys that the user wants to
 * replace would stay in use.
 */
const REPEAT_WITHIN_MS = 24 * 3600_000;

/** Call it before the journal is removed. */
export const recordFinished = (store: PkiStore, journal: Journal): Promise<void> =>
  store.write([{ path: FINISHED, content: `${JSON.stringify({ ...journal, ended: new Date() }, undefined, 2)}\n` }]);

/** Call it as the last step of the command, and before another rotation begins. */
export async function forgetFinished(store: PkiStore): Promise<void> {
  if (store.read(FINISHED)) await store.remove([FINISHED]);
}

/** The rotation that a killed command has ended, if any. */
export function readFinished(store: PkiStore): Journal | undefined {
  const stored = store.read(JOURNAL) ? undefined : store.read(FINISHED);
  const age = Date.now() - Date.parse(textAt(parseJson(stored?.text ?? ''), 'ended'));
  return stored && Math.abs(age) < REPEAT_WITHIN_MS ? parseJournal(stored.text, store.shown(FINISHED)) : undefined;
}

/** Whether this command asks for exactly what the rotation has done. */
export function isSameRequest({ config, settings }: RotationRun, journal: Journal, rollback: boolean): boolean {
  if (!isDeepStrictEqual(journal.subjects, settings.subjects) || isRollback(journal) !== rollback) return false;
  if (rollback) return true;

  const hasGivenCas = settings.given.every(
    ({ name, certificate }) => journal.keys?.[name]?.new.fingerprint === keyFingerprint(certificate.publicKey),
  );
  return hasGivenCas && hasDesiredEncryption(journal, config.cluster);
}

/** Whether a rotation of the encryption leads to `spec.encryption`. True for other rotations. */
export function hasDesiredEncryption({ encryption }: Journal, { encryption: [wanted] }: Cluster): boolean {
  if (!encryption) return true;

  const prepared = encryption.to && encryptionSettingsOf(encryption.to);
  // `encryptionSettingsOf` always sets `kms`, and the comparison distinguishes an undefined field from a missing one
  return isDeepStrictEqual(prepared, wanted && { kms: undefined, ...wanted });
}
