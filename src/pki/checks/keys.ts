import { suggest } from '../../util/advice.ts';
import { listFaults } from '../rotation/faults.ts';
import { pathsOf } from '../rotation/files.ts';
import { probeFile, shownOnDisk } from '../rotation/key-file.ts';
import { readJournal } from '../rotation/overlay.ts';
import { CAS, type Rotated } from '../rotation/phases.ts';
import type { PkiStore } from '../store.ts';

/** A file of a CA or of the service-account key pair that cannot be used. */
export interface KeyFault {
  readonly subject: Rotated;
  /** Its name for messages. */
  readonly file: string;
  /** A phrase that follows the name. */
  readonly message: string;
  readonly hint: string;
}

/**
 * The signing keys that are damaged or do not match their certificates, and the files that a rotation in progress lacks.
 * Outside of a rotation, a missing key is not reported: a CA without its key is an external CA.
 * @param store the files as they are on disk, and not as `rotation/overlay.ts` presents them during a rotation
 */
export function findKeyFaults(store: PkiStore): readonly KeyFault[] {
  const journal = readJournal(store);
  const subjects: readonly Rotated[] = [...CAS, 'service-account'];
  const others = subjects.filter((subject) => !journal?.subjects.includes(subject));
  const faults = [...(journal ? listFaults(store, journal) : []), ...others.flatMap((each) => checkKey(store, each))];
  return faults.map(({ path, ...fault }) => ({ ...fault, file: shownOnDisk(store, path) }));
}

/** Checks a CA or the service-account key that is not being rotated. Its files have the paths that a rotation calls `old`. */
function checkKey(store: PkiStore, subject: Rotated) {
  const { key, certificate } = pathsOf(subject);
  const {
    damage,
    fingerprints: [fingerprint],
  } = probeFile(store, key.old);
  const expected = probeFile(store, certificate.old).fingerprints;
  const isMismatch = fingerprint !== undefined && expected.length > 0 && !expected.includes(fingerprint);
  const message = isMismatch ? `does not match ${store.shown(certificate.old)}` : damage;
  if (message === undefined) return [];

  const ifLost =
    subject === 'service-account'
      ? 'Control-plane nodes have it in /etc/kubernetes/pki'
      : `If it is lost, remove the file, and run ${suggest(`bootstrap certs rotate-ca ${subject} --lost-key --apply`)}`;
  return [{ subject, path: key.old, message, hint: `restore it with git, or from a backup of pki/. ${ifLost}` }];
}
