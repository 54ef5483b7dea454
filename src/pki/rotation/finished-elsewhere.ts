import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { PkiStore } from '../store.ts';
import { pathsOf } from './files.ts';
import { currentRecord, isOnlyPrepared, JOURNAL, type Journal } from './journal.ts';
import { probeFile } from './key-file.ts';
import { type Rotated, rotatedIn, subjectsText } from './phases.ts';

/**
 * Detects a leftover journal. If a rotation was finished in another copy of the cluster directory, and the user copies that
 * `pki/` over this one, the keys are replaced, but the journal of this copy remains.
 */

export const removalAdvice = (store: PkiStore): string =>
  `remove ${store.shown(JOURNAL)} and ${store.shown('rotation')}/, then run ${suggest('bootstrap render')}`;

/**
 * @param store without the overlay of the rotation
 * @throws BootstrapError `refused` if the new keys have replaced the old ones, but not in this directory
 */
export function rejectFinishedElsewhere(store: PkiStore, journal: Journal): void {
  const { phase, proven } = currentRecord(journal);
  const mayBeFinishing = journal.isFinishing || (phase === 'distrust' && proven !== undefined);
  const subjects = rotatedIn(journal.subjects);
  // if this directory is finishing the rotation itself, the new keys are expected. A prepared rotation adapts to them
  // (files.ts)
  if (mayBeFinishing || isOnlyPrepared(journal) || !subjects.length) return;
  if (!subjects.every((subject) => isReplaced(store, journal, subject))) return;

  const rotation = `the rotation of ${subjectsText(journal.subjects)}`;
  const message = `${store.shown(JOURNAL)}: is left over: ${rotation} was finished in another copy of this directory, and pki/ already has the new keys`;
  throw new BootstrapError('refused', message, { hint: removalAdvice(store) });
}

/** Whether the files at the usual paths have the new key, and no certificate file has the old one. */
function isReplaced(store: PkiStore, journal: Journal, subject: Rotated): boolean {
  const keys = journal.keys?.[subject];
  if (!keys) return false;

  const { key, certificate } = pathsOf(subject);
  const has = (path: string, { fingerprint }: typeof keys.old) =>
    probeFile(store, path).fingerprints.includes(fingerprint);
  // if the old key is still in either file, the old and the new files may only have been swapped
  if (!has(certificate.old, keys.new) || Object.values(certificate).some((path) => has(path, keys.old))) return false;
  return !keys.new.hasKey || has(key.old, keys.new) || probeFile(store, key.old).state === 'locked';
}
