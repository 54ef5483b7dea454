import { randomBytes } from 'node:crypto';
import { BootstrapError } from '../../util/errors.ts';
import { SecretPem } from '../../util/secret.ts';
import type { Sources } from '../ensure.ts';
import { AUTHORITY_PATHS, type PkiInventory } from '../inventory.ts';
import { settle } from '../secrets/encryption.ts';
import type { PkiFile, PkiStore } from '../store.ts';
import { CHAIN } from '../trust/chain.ts';
import type { GivenAuthority } from '../trust/given-authority.ts';
import { recordRetired } from '../trust/retired.ts';
import { joinPem, readCertificate, readCertificates } from '../x509/certificate.ts';
import { matchesCertificate, privateKey, publicPem } from '../x509/keys.ts';
import { unlessDamaged } from '../x509/pem-blocks.ts';
import { issueAuthority } from '../x509/x509.ts';
import { signerIn } from './faults.ts';
import { inspectFiles, type RotationFiles, withFingerprints } from './files.ts';
import { currentRecord, isOnlyPrepared, isRollback, JOURNAL, type Journal, NEW } from './journal.ts';
import { probeFile } from './key-file.ts';
import { isPrepared } from './new-authority.ts';
import { acceptedKeys, trustedBundle, untrustedIssuers } from './overlay.ts';
import { rotatedIn, type Subject } from './phases.ts';

/**
 * Writes the new keys, then the new CA certificates to `pki/rotation/new/`, where they are not used yet. Reuses files of an
 * interrupted run.
 * @param store without the overlay of a rotation
 * @param given new CAs that are not generated
 * @param isKeyLost the keys of the old CAs are not needed
 * @throws BootstrapError if a CA key is not here and no new certificate is given
 */
export async function prepareNew(
  subjects: readonly Subject[],
  inventory: PkiInventory,
  store: PkiStore,
  sources: Sources,
  given: readonly GivenAuthority[] = [],
  isKeyLost = false,
): Promise<readonly string[]> {
  const entries = inventory.authorities.filter(({ name }) => subjects.includes(name));
  const written: string[] = [];
  const write = async (files: readonly PkiFile[]) => {
    await store.write(files);
    written.push(...files.map(({ path }) => path));
  };

  for (const entry of entries) {
    const path = `${NEW}/${entry.path}`;
    const givenCa = given.find(({ name }) => name === entry.name);
    if (givenCa) {
      written.push(...(await prepareGiven(givenCa, store)));
      continue;
    }

    if (!isKeyLost && !store.read(`${entry.path}.key`)) {
      const message = `the key of the CA ${entry.name} is not here: ${store.shown(`${entry.path}.key`)}`;
      const hint = `generate the new CA where the old key is, and pass its certificate: --new-ca ${entry.name}=FILE. If that key is lost, or the new CA should not be external: --lost-key`;
      throw new BootstrapError('usage', message, { hint });
    }

    const earlierKey = preparedKey(store, `${entry.path}.key`);
    if (earlierKey && hasKeyPair(store, path)) continue;

    const key = earlierKey ?? (await sources.generateKey(inventory.algorithm));
    if (!earlierKey) await write([{ path: `${path}.key`, content: key }]);

    const issuing = { now: sources.now, validity: inventory.caValidity, serial: randomBytes(16) };
    await write([{ path: `${path}.crt`, content: await issueAuthority(entry, key, issuing) }]);
  }

  if (subjects.includes('service-account')) written.push(...(await prepareTokenKey(inventory, store, sources)));
  return written;
}

/** @returns the path of the key, if it was generated */
async function prepareTokenKey(inventory: PkiInventory, store: PkiStore, sources: Sources): Promise<readonly string[]> {
  const earlierKey = preparedKey(store, 'sa.key');
  const key = earlierKey ?? (await sources.generateKey(inventory.serviceAccountAlgorithm));
  const generated = earlierKey ? [] : [{ path: `${NEW}/sa.key`, content: key }];
  // with the public key, a rollback works even if the private one is lost
  await store.write([...generated, { path: `${NEW}/sa.pub`, content: publicPem(key) }]);
  return generated.map(({ path }) => path);
}

/**
 * Stores a CA of the user as the new one, instead of any that was prepared before.
 * @returns the written paths
 */
export async function prepareGiven(given: GivenAuthority, store: PkiStore): Promise<readonly string[]> {
  const { name, certificate, key, issuers } = given;
  const path = `${NEW}/${AUTHORITY_PATHS[name]}`;

  const files: PkiFile[] = [];
  if (issuers.length && store.read(`${path}-chain.crt`)?.text !== joinPem(issuers))
    files.push({ path: `${path}-chain.crt`, content: joinPem(issuers) });
  if (!isPrepared(given, store)) {
    if (key) files.push({ path: `${path}.key`, content: key });
    files.push({ path: `${path}.crt`, content: certificate.pem });
  }
  await store.write(files);

  // a key that does not match was generated for another CA, before the user passed this one
  if (!hasKeyPair(store, path)) await store.remove([`${path}.key`]);
  return files.map((file) => file.path);
}

/**
 * The key that an interrupted preparation left. Undefined if it is damaged, or if it equals the key in use: it is then left over from a
 * finished rotation.
 */
function preparedKey(store: PkiStore, path: string): SecretPem | undefined {
  const made = store.read(`${NEW}/${path}`)?.text;
  if (made === undefined || made === store.read(path)?.text) return undefined;

  const key = new SecretPem(made);
  return unlessDamaged(() => privateKey(key)) && key;
}

/** Whether a key and its certificate exist. */
function hasKeyPair(store: PkiStore, path: string): boolean {
  const key = store.read(`${path}.key`);
  const certificate = store.read(`${path}.crt`);
  if (!key || !certificate) return false;

  return unlessDamaged(() => matchesCertificate(readCertificate(certificate.text), new SecretPem(key.text))) ?? false;
}

/** Writes the journal, which activates the files of the next phase. */
export async function writeJournal(store: PkiStore, journal: Journal): Promise<Journal> {
  await store.write([{ path: JOURNAL, content: `${JSON.stringify(journal, undefined, 2)}\n` }]);
  return journal;
}

/**
 * Ends a rotation. If it was completed, the new keys and certificates replace the old ones; if it was rolled back, the old ones stay.
 * Until the journal is removed, the store returns the files of the last phase, so an interrupted run does no harm and can be
 * resumed with the same call.
 * @param store without the overlay of a rotation
 * @param keepsNewFiles `pki/rotation/` stays
 */
export async function finishRotation(
  store: PkiStore,
  journal: Journal,
  { keepsNewFiles = false, report }: Finish = {},
): Promise<void> {
  if (journal.encryption) await settle(store, journal);

  const subjects = rotatedIn(journal.subjects);
  if (currentRecord(journal).phase === 'distrust' && subjects.length) {
    // from here on, a bundle or chain that is missing has been removed on purpose
    const finishing = await writeJournal(store, { ...withFingerprints(store, journal), isFinishing: true });
    for (const subject of subjects) {
      await recordRetired(inspectFiles(store, finishing, subject));
      await replace(inspectFiles(store, finishing, subject));
    }
  }

  if (isRollback(journal)) {
    for (const subject of isOnlyPrepared(journal) ? [] : subjects) {
      await recordRetired(inspectFiles(store, journal, subject));
      await untrustNew(inspectFiles(store, journal, subject));
    }
    // before the journal: the next rotation would take over keys that are left
    if (!keepsNewFiles) await store.removeTree('rotation');
  }

  await report?.();
  await store.remove([JOURNAL]);
  if (!keepsNewFiles) await store.removeTree('rotation');
}

interface Finish {
  readonly keepsNewFiles?: boolean;
  /** Runs when the keys were deleted, but a second run would still finish this rotation. */
  report?(): Promise<void>;
}

/** The bundle or `sa.pub` has the new key only if the user has restored it from a node. */
async function untrustNew(files: RotationFiles): Promise<void> {
  const { store, subject, paths, keys } = files;
  if (!probeFile(store, paths.trusted).fingerprints.includes(keys.new.fingerprint)) return;

  const content = subject === 'service-account' ? acceptedKeys(files, 'prepare') : trustedBundle(files, 'prepare');
  await store.write([{ path: paths.trusted, content }]);
}

/** Replaces the old files of a CA or key by the new ones, in an order that allows repeating this after an interruption. */
async function replace(files: RotationFiles): Promise<void> {
  const { store, subject, paths } = files;
  const key = files.read(paths.key[signerIn(files, 'distrust')]);
  if (subject === 'service-account') {
    const accepted = acceptedKeys(files, 'distrust');
    // sa.pub is written first: for earlier versions, the old sa.key shows which public key to remove from it
    if (key) await store.write([{ path: paths.trusted, content: accepted }, secret(paths.key.old, key.text)]);
    return;
  }

  const certificate = files.read(paths.certificate.new);
  if (!certificate) return;

  const bundle = trustedBundle(files, 'distrust');
  if (subject === 'kubernetes') {
    // the chain is written before the bundle, which may have the only copy of the root
    const chain = untrustedIssuers(files, 'distrust');
    if (chain) await store.write([{ path: CHAIN, content: chain }]);
    else await store.remove([CHAIN]);
  }

  // the bundle is written before the CA certificate: for earlier versions, the old certificate shows which CA to remove from it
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
