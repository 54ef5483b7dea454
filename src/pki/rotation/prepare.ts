import { randomBytes } from 'node:crypto';
import { BootstrapError } from '../../util/errors.ts';
import { SecretPem } from '../../util/secret.ts';
import type { Sources } from '../ensure.ts';
import { AUTHORITY_PATHS, type PkiInventory } from '../inventory.ts';
import type { PkiFile, PkiStore } from '../store.ts';
import type { GivenAuthority } from '../trust/given-authority.ts';
import { joinPem, readCertificate } from '../x509/certificate.ts';
import { matchesCertificate, privateKey, publicPem } from '../x509/keys.ts';
import { unlessDamaged } from '../x509/pem-blocks.ts';
import { issueAuthority } from '../x509/x509.ts';
import { NEW } from './journal.ts';
import { isPrepared } from './new-authority.ts';
import type { Subject } from './phases.ts';

/** The first phase of a rotation: generates or stores the new keys and CA certificates. `finish.ts` puts them in place of the old ones. */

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
