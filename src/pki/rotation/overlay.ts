import type { Pem } from '../../util/secret.ts';
import { SecretPem } from '../../util/secret.ts';
import type { PkiStore, StoredFile } from '../store.ts';
import { CHAIN, findIssuers } from '../trust/chain.ts';
import { type Certificate, certificatesIn, hasCertificate, joinPem, uniqueCertificates } from '../x509/certificate.ts';
import { keyFingerprint, publicPem } from '../x509/keys.ts';
import { pemBlocks } from '../x509/pem-blocks.ts';
import { convertJournal } from './earlier-journal.ts';
import { describeFault, faultError, faultsIn, signerIn } from './faults.ts';
import { inspectFiles, keepsKey, pathsOf, type RotationFiles } from './files.ts';
import { rejectFinishedElsewhere } from './finished-elsewhere.ts';
import { currentRecord, isRollback, JOURNAL, type Journal, parseJournal, type Side } from './journal.ts';
import { fingerprintsIn } from './key-file.ts';
import { CAS, hasReached, type Phase, type Rotated, rotatedIn } from './phases.ts';

/**
 * The "overlay" is a view of `pki/` during a rotation. On disk, the old files stay in place until the end, and the new ones are in
 * `rotation/new/`. The overlay returns under the usual paths what the current phase needs, so rendering knows nothing about rotations.
 */

/**
 * The current rotation, if any.
 * @throws BootstrapError if its journal is invalid
 */
export function readJournal(store: PkiStore): Journal | undefined {
  const stored = store.read(JOURNAL);
  if (!stored) return undefined;
  return convertJournal(parseJournal(stored.text, store.shown(JOURNAL)), (journal) => removesIssuers(store, journal));
}

/**
 * The store with the files of the current rotation phase; without a rotation, the store itself. All files change to the next phase
 * with one rename, that of the journal, so `render` and `apply` never mix files of two phases.
 *
 * If the phase needs a file that does not match the journal, the files that depend on it exist, but reading their text throws a
 * BootstrapError with the name of that file. So a lost key never looks like an external one.
 */
export function withRotation(store: PkiStore): PkiStore {
  const journal = readJournal(store);
  if (!journal) return store;
  rejectFinishedElsewhere(store, journal);

  // the keys of `encryption` are in separate files, and the journal selects those of each phase
  const subjects = new Map<string, Rotated>();
  for (const subject of rotatedIn(journal.subjects)) {
    const { key, certificate, trusted } = pathsOf(subject);
    for (const path of [key.old, certificate.old, trusted]) subjects.set(path, subject);
    if (subject === 'kubernetes') subjects.set(CHAIN, subject);
  }

  const inspect = (path: string) => {
    const subject = subjects.get(path);
    return subject && inspectFiles(store, journal, subject);
  };

  return {
    ...store,
    shown: (path) => {
      const files = inspect(path);
      return store.shown(files ? pathOnDisk(files, path) : path);
    },
    read: (path) => {
      const files = inspect(path);
      return files ? readInPhase(files, path) : store.read(path);
    },
  };
}

/** The file that has the signing key or its certificate in the current phase. */
function pathOnDisk(files: RotationFiles, path: string): string {
  const { journal, paths } = files;
  const { phase } = currentRecord(journal);
  if (path === paths.key.old) return paths.key[signerIn(files, phase)];

  const isCertificate = path === paths.certificate.old && path !== paths.trusted;
  return isCertificate && hasReached(phase, 'issue') ? paths.certificate.new : path;
}

function readInPhase(files: RotationFiles, path: string): StoredFile | undefined {
  const { journal, subject, paths } = files;
  const { phase } = currentRecord(journal);

  const signingKey = pathOnDisk(files, paths.key.old);
  const isKey = path === paths.key.old;
  const faults = faultsIn(files, phase);
  // a fault of the signing key makes only that key unreadable. A fault of any other file makes all public files unreadable
  if (faults.some((each) => (each === signingKey) === isKey)) return unreadable(files, faults, isKey);

  if (path === paths.trusted) return readTrusted(files, phase);
  if (path === CHAIN && subject === 'kubernetes' && phase !== 'prepare') {
    const text = untrustedIssuers(files, phase);
    return text ? { text, mode: 0o644 } : undefined;
  }
  return files.read(pathOnDisk(files, path));
}

/** A file that exists, but throws the error about these faults when its text is read. */
function unreadable(files: RotationFiles, faults: readonly string[], isKey: boolean): StoredFile {
  return {
    mode: 0o600,
    // commands that only list keys can continue
    isLocked: isKey,
    get text(): string {
      throw faultError(faults.map((path) => describeFault(files, path)));
    },
  };
}

function readTrusted(files: RotationFiles, phase: Phase): StoredFile | undefined {
  const { journal, subject, paths } = files;
  const stored = files.read(paths.trusted);
  // in `prepare`, the file is used unchanged. A rollback also ends in that phase, and must remove the new key, which the file
  // has if the user has restored it from a node
  if (phase === 'prepare' && (!stored || !isRollback(journal))) return stored;
  if (subject !== 'service-account') return { text: trustedBundle(files, phase), mode: 0o644 };

  // if a public key must be derived from a private key that was not decrypted, the result is locked too
  const sources = [publicKeyFile(files, 'old'), publicKeyFile(files, 'new')];
  const locked = sources.find((file) => file?.isLocked);
  return locked ?? { text: acceptedKeys(files, phase), mode: 0o644 };
}

const certificatesOf = ({ read }: RotationFiles, ...paths: readonly string[]): readonly Certificate[] =>
  paths.flatMap((path) => certificatesIn(read(path)?.text ?? ''));

/** All certificates that can be issuers of the old or the new CA. */
export function knownCertificates(files: RotationFiles): readonly Certificate[] {
  const { chains, trusted, certificate } = files.paths;
  return certificatesOf(files, ...chains, trusted, certificate.old);
}

/**
 * The trusted certificates: the old ones and the new one, without duplicates and in a stable order. The last phase removes the old CA and
 * the issuers of both CAs. If an issuer stayed trusted, a client of any CA below it could still authenticate by sending its chain.
 */
export function trustedBundle(files: RotationFiles, phase: Phase): Pem {
  const { paths, keys } = files;
  const fingerprintOf = ({ publicKey }: Certificate) => keyFingerprint(publicKey);
  const before = certificatesOf(files, paths.trusted, paths.certificate.old);
  if (phase === 'prepare')
    return joinPem(uniqueCertificates(before).filter((ca) => !isAdded(files, fingerprintOf(ca))));

  const fresh = certificatesOf(files, paths.certificate.new);
  const all = uniqueCertificates([...before, ...fresh]);
  if (phase !== 'distrust') return joinPem(all);

  const old = all.filter((ca) => fingerprintOf(ca) === keys.old.fingerprint);
  const issuers = findIssuers([...old, ...fresh], knownCertificates(files));
  const removed = [keys.old.fingerprint, ...keys.issuers, ...issuers.map(fingerprintOf)];
  return joinPem(all.filter((ca) => hasCertificate(fresh, ca) || !removed.includes(fingerprintOf(ca))));
}

/** Whether this is the new key, and it was not trusted before the rotation. */
function isAdded(files: RotationFiles, fingerprint: string | undefined): boolean {
  const { journal, subject, paths, keys } = files;
  const wasTrusted = journal.keys?.[subject]?.lists[paths.trusted]?.includes(keys.new.fingerprint);
  return fingerprint === keys.new.fingerprint && !keepsKey(files) && !wasTrusted;
}

/** Whether the last phase removes more than the old CAs. */
function removesIssuers(store: PkiStore, journal: Journal): boolean {
  return CAS.filter((name) => journal.subjects.includes(name)).some((name) => {
    const files = inspectFiles(store, journal, name);
    const countIn = (phase: Phase) => certificatesIn(trustedBundle(files, phase)).length;
    return countIn('issue') - countIn('distrust') > 1;
  });
}

/** The content of `CHAIN` in a phase; '' if the trusted cluster CAs have no other issuers. */
export function untrustedIssuers(files: RotationFiles, phase: Phase): Pem {
  return joinPem(findIssuers(certificatesIn(trustedBundle(files, phase)), knownCertificates(files)));
}

/** The public keys whose tokens are accepted in a phase, as PEM. */
export function acceptedKeys(files: RotationFiles, phase: Phase): string {
  const { paths, keys } = files;
  const before = files.read(paths.trusted)?.text ?? publicTokenKey(files, 'old') ?? '';
  const fresh = phase === 'prepare' ? '' : (publicTokenKey(files, 'new') ?? '');
  const all = `${before}\n${fresh}`;

  const isRemoved = (fingerprint: string | undefined) => {
    if (phase === 'prepare') return isAdded(files, fingerprint);
    return phase === 'distrust' && fingerprint === keys.old.fingerprint && !keepsKey(files);
  };
  const fingerprints = fingerprintsIn(all);
  const isKept = (fingerprint: string, i: number) => fingerprints.indexOf(fingerprint) === i && !isRemoved(fingerprint);
  const kept = pemBlocks(all).filter((_, i) => isKept(fingerprints[i] ?? '', i));
  return kept.map(({ pem }) => pem).join('');
}

/** The file with a public service account key, or otherwise the one with its private key. */
function publicKeyFile({ paths, read }: RotationFiles, side: Side): StoredFile | undefined {
  return read(paths.certificate[side]) ?? read(paths.key[side]);
}

/** A public service account key as PEM; undefined if no file has it. */
export function publicTokenKey(files: RotationFiles, side: Side): Pem | undefined {
  const text = publicKeyFile(files, side)?.text ?? '';
  if (text.includes('PRIVATE KEY')) return publicPem(new SecretPem(text));
  return pemBlocks(text)[fingerprintsIn(text).indexOf(files.keys[side].fingerprint)]?.pem as Pem | undefined;
}
