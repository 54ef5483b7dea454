import { SecretPem } from '../../util/secret.ts';
import { settle } from '../secrets/encryption.ts';
import type { PkiFile, PkiStore } from '../store.ts';
import { CHAIN } from '../trust/chain.ts';
import { recordRetired } from '../trust/retired.ts';
import { readCertificates } from '../x509/certificate.ts';
import { signerIn } from './faults.ts';
import { inspectFiles, type RotationFiles, withFingerprints } from './files.ts';
import { currentRecord, isOnlyPrepared, isRollback, JOURNAL, type Journal, writeJournal } from './journal.ts';
import { probeFile } from './key-file.ts';
import { acceptedKeys, trustedBundle, untrustedIssuers } from './overlay.ts';
import { rotatedIn } from './phases.ts';

/** The end of a rotation or of its rollback: after the last phase, only the keys and certificates that stay in use are left in `pki/`. */

interface FinishOptions {
  /** `pki/rotation/` is not deleted. */
  readonly keepsNewFiles?: boolean;
  /** Runs after the unused keys were deleted, while the journal still exists. So an interrupted run calls it again. */
  report?(): Promise<void>;
}

/**
 * Ends a rotation. If it was completed, the new keys and certificates replace the old ones; if it was rolled back, the old ones stay.
 * Until the journal is removed, the store returns the files of the last phase, so an interrupted run does no harm and can be
 * resumed with the same call.
 * @param store without the overlay of a rotation
 */
export async function finishRotation(
  store: PkiStore,
  journal: Journal,
  { keepsNewFiles = false, report }: FinishOptions = {},
): Promise<void> {
  // stores which keys encrypt Secrets from now on
  if (journal.encryption) await settle(store, journal);
  if (currentRecord(journal).phase === 'distrust') await adoptNewKeys(store, journal);

  if (isRollback(journal)) {
    await retireNewKeys(store, journal);
    // before the journal is removed: otherwise the next rotation would reuse the keys that an interruption leaves
    if (!keepsNewFiles) await store.removeTree('rotation');
  }

  await report?.();
  await store.remove([JOURNAL]);
  if (!keepsNewFiles) await store.removeTree('rotation');
}

async function adoptNewKeys(store: PkiStore, journal: Journal): Promise<void> {
  const subjects = rotatedIn(journal.subjects);
  if (!subjects.length) return;

  // from here on, a bundle or chain that is missing has been removed on purpose
  const finishing = await writeJournal(store, { ...withFingerprints(store, journal), isFinishing: true });
  for (const subject of subjects) {
    await recordRetired(inspectFiles(store, finishing, subject));

    const files = inspectFiles(store, finishing, subject);
    if (subject === 'service-account') await replaceTokenKey(files);
    else await replaceAuthority(files);
  }
}

async function retireNewKeys(store: PkiStore, journal: Journal): Promise<void> {
  if (isOnlyPrepared(journal)) return;

  for (const subject of rotatedIn(journal.subjects)) {
    await recordRetired(inspectFiles(store, journal, subject));
    await untrustNew(inspectFiles(store, journal, subject));
  }
}

/** Removes the new key from the bundle or `sa.pub` on disk. It is there only if the user has restored that file from a node. */
async function untrustNew(files: RotationFiles): Promise<void> {
  const { store, subject, paths, keys } = files;
  if (!probeFile(store, paths.trusted).fingerprints.includes(keys.new.fingerprint)) return;

  const content = subject === 'service-account' ? acceptedKeys(files, 'prepare') : trustedBundle(files, 'prepare');
  await store.write([{ path: paths.trusted, content }]);
}

/** Replaces the service-account key, in an order that allows repeating this after an interruption. */
async function replaceTokenKey(files: RotationFiles): Promise<void> {
  const { store, paths } = files;
  const key = files.read(paths.key[signerIn(files, 'distrust')]);
  const accepted = acceptedKeys(files, 'distrust');

  // sa.pub is written first: if the journal has no fingerprints, only the old sa.key shows which public key to remove from it
  if (key) await store.write([{ path: paths.trusted, content: accepted }, secret(paths.key.old, key.text)]);
}

/** Replaces the files of a CA, in an order that allows repeating this after an interruption. */
async function replaceAuthority(files: RotationFiles): Promise<void> {
  const { store, subject, paths } = files;
  const key = files.read(paths.key[signerIn(files, 'distrust')]);
  const certificate = files.read(paths.certificate.new);
  if (!certificate) return;

  const bundle = trustedBundle(files, 'distrust');
  if (subject === 'kubernetes') {
    // the chain is written before the bundle, which may have the only copy of the root
    const chain = untrustedIssuers(files, 'distrust');
    if (chain) await store.write([{ path: CHAIN, content: chain }]);
    else await store.remove([CHAIN]);
  }

  // the bundle is written before the CA certificate: if the journal has no fingerprints, only the old one shows which CA to remove
  if (readCertificates(bundle).length > 1) await store.write([{ path: paths.trusted, content: bundle }]);
  else await store.remove([paths.trusted]);

  // for an external CA, the old key is removed first: next to the new certificate, it would count as the key of the new CA
  if (!key) await store.remove([paths.key.old]);
  await store.write([
    ...(key ? [secret(paths.key.old, key.text)] : []),
    { path: paths.certificate.old, content: certificate.text },
  ]);
}

function secret(path: string, text: string): PkiFile {
  return { path, content: new SecretPem(text) };
}
