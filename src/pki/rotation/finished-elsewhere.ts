import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { PkiStore } from '../store.ts';
import { pathsOf } from './files.ts';
import { currentRecord, isOnlyPrepared, JOURNAL, type Journal } from './journal.ts';
import { probeFile } from './key-file.ts';
import { type Rotated, rotatedIn, subjectsText } from './phases.ts';

/** Copying a newer `pki/` over an older one leaves the journal of a rotation that has ended. */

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
  if (mayBeFinishing || isOnlyPrepared(journal) || !subjects.length) return;
  if (!subjects.every((subject) => isReplaced(store, journal, subject))) return;

  const rotation = `the rotation of ${subjectsText(journal.subjects)}`;
  const message = `${store.shown(JOURNAL)}: is left over: ${rotation} was finished in another copy of this directory, and pki/ already has the new keys`;
  throw new BootstrapError('refused', message, { hint: removalAdvice(store) });
}

function isReplaced(store: PkiStore, journal: Journal, subject: Rotated): boolean {
  const keys = journal.keys?.[subject];
  if (!keys) return false;

  const { key, certificate } = pathsOf(subject);
  const has = (path: string, { fingerprint }: typeof keys.old) =>
    probeFile(store, path).fingerprints.includes(fingerprint);
  // also if the old and the new files were exchanged
  if (!has(certificate.old, keys.new) || Object.values(certificate).some((path) => has(path, keys.old))) return false;
  return !keys.new.hasKey || has(key.old, keys.new) || probeFile(store, key.old).state === 'locked';
}
