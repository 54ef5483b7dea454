import { randomBytes } from 'node:crypto';
import { BootstrapError } from '../../util/errors.ts';
import { SecretPem } from '../../util/secret.ts';
import type { Sources } from '../ensure.ts';
import { AUTHORITY_PATHS, type PkiInventory } from '../inventory.ts';
import { settle } from '../secrets/encryption.ts';
import type { PkiFile, PkiStore } from '../store.ts';
import { CHAIN } from '../trust/chain.ts';
import type { GivenAuthority } from '../trust/given-authority.ts';
import { joinPem, readCertificate, readCertificates } from '../x509/certificate.ts';
import { matchesCertificate, privateKey } from '../x509/keys.ts';
import { unlessDamaged } from '../x509/pem-blocks.ts';
import { issueAuthority } from '../x509/x509.ts';
import { currentRecord, JOURNAL, type Journal } from './journal.ts';
import { isPrepared } from './new-authority.ts';
import { acceptedKeys, NEW, readNewKey, trustedBundle, untrustedIssuers } from './overlay.ts';
import type { Subject } from './phases.ts';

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

  if (subjects.includes('service-account') && !preparedKey(store, 'sa.key')) {
    await write([{ path: `${NEW}/sa.key`, content: await sources.generateKey(inventory.serviceAccountAlgorithm) }]);
  }
  return written;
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

/** The key that an interrupted preparation left. Undefined if it equals the key in use: it is then left over from a finished rotation. */
function preparedKey(store: PkiStore, path: string): SecretPem | undefined {
  const made = store.read(`${NEW}/${path}`)?.text;
  return made === undefined || made === store.read(path)?.text ? undefined : new SecretPem(made);
}

/** Whether a key and its certificate exist. */
function hasKeyPair(store: PkiStore, path: string): boolean {
  const key = store.read(`${path}.key`);
  const certificate = store.read(`${path}.crt`);
  if (!key || !certificate) return false;

  const pem = new SecretPem(key.text);
  const matches = unlessDamaged(() => {
    privateKey(pem); // throws if the key is invalid
    return matchesCertificate(readCertificate(certificate.text), pem);
  });
  return matches ?? false;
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
 */
export async function finishRotation(store: PkiStore, journal: Journal): Promise<void> {
  if (journal.encryption) await settle(store, journal);
  if (currentRecord(journal).phase === 'distrust') {
    for (const subject of journal.subjects) await replace(store, subject);
  }

  await store.remove([JOURNAL]);
  await store.removeTree('rotation');
}

/** Replaces the old files of a CA or key by the new ones, in an order that allows repeating this after an interruption. */
async function replace(store: PkiStore, subject: Subject): Promise<void> {
  if (subject === 'encryption') return;
  if (subject === 'service-account') {
    const key = store.read(`${NEW}/sa.key`);
    const accepted = acceptedKeys(store, 'distrust');
    // sa.pub is written first, because the old sa.key shows which public key to remove from it
    if (key) await store.write([{ path: 'sa.pub', content: accepted }, secret('sa.key', key.text)]);
    return;
  }

  const path = AUTHORITY_PATHS[subject];
  const key = readNewKey(store, path);
  const certificate = store.read(`${NEW}/${path}.crt`);
  if (!certificate) return;

  const bundle = trustedBundle(store, path, 'distrust');
  if (subject === 'kubernetes') {
    // the chain is written before the bundle, which may have the only copy of the root
    const chain = untrustedIssuers(store, 'distrust');
    if (chain) await store.write([{ path: CHAIN, content: chain }]);
    else await store.remove([CHAIN]);
  }

  // the bundle is written before the CA certificate, because the old certificate shows which CA to remove from it
  if (readCertificates(bundle).length > 1) await store.write([{ path: `${path}-bundle.crt`, content: bundle }]);
  else await store.remove([`${path}-bundle.crt`]);

  // for an external CA, the old key is removed first: next to the new certificate, it would count as the key of the new CA
  if (!key) await store.remove([`${path}.key`]);
  await store.write([
    ...(key ? [secret(`${path}.key`, key.text)] : []),
    { path: `${path}.crt`, content: certificate.text },
  ]);
}

function secret(path: string, text: string): PkiFile {
  return { path, content: new SecretPem(text) };
}
