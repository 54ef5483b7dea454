import { BootstrapError } from '../../util/errors.ts';
import { type Pem, SecretPem } from '../../util/secret.ts';
import { AUTHORITY_PATHS } from '../inventory.ts';
import type { AuthorityName } from '../pki.ts';
import type { PkiStore, StoredFile } from '../store.ts';
import { CHAIN, findIssuers } from '../trust/chain.ts';
import {
  type Certificate,
  certificatesIn,
  hasCertificate,
  hasSameKey,
  joinPem,
  readCertificates,
  uniqueCertificates,
} from '../x509/certificate.ts';
import { publicKeys, publicPem, samePublicKey } from '../x509/keys.ts';
import { type PemError, pemBlocks, unlessDamaged } from '../x509/pem-blocks.ts';
import { currentRecord, isRollback, JOURNAL, type Journal, parseJournal } from './journal.ts';
import { CAS, hasReached, type Phase } from './phases.ts';

/** The directory of the new keys and CA certificates during a rotation, relative to `pki/`. */
export const NEW = 'rotation/new';

/**
 * The current rotation, if any.
 * @throws BootstrapError if its journal is invalid
 */
export function readJournal(store: PkiStore): Journal | undefined {
  const stored = store.read(JOURNAL);
  return stored && parseJournal(stored.text, store.shown(JOURNAL));
}

/** The paths of the file that a rotation removes and of the one that it keeps: the old and the new one, or the reverse in a rollback. */
export function sidesOf(journal: Journal, path: string): Readonly<Record<'removed' | 'kept', string>> {
  const fresh = `${NEW}/${path}`;
  return isRollback(journal) ? { removed: fresh, kept: path } : { removed: path, kept: fresh };
}

/**
 * The store with the files of the current rotation phase; without a rotation, the store itself. All files change to the next phase
 * with one rename, that of the journal, so `render` and `apply` never mix files of two phases.
 */
export function withRotation(store: PkiStore): PkiStore {
  const journal = readJournal(store);
  if (!journal) return store;

  const { phase } = currentRecord(journal);
  const views: Views = new Map();
  for (const subject of journal.subjects) {
    // the keys of `encryption` are in separate files, and the journal selects those of each phase
    if (subject === 'encryption') continue;
    if (subject === 'service-account') addServiceAccountViews(views, store, phase);
    else addAuthorityViews(views, store, subject, phase);
  }

  return {
    ...store,
    read: (path) => {
      const view = views.get(path);
      return view ? view() : store.read(path);
    },
  };
}

/** Path → the function that reads the file as it is in the current phase. */
type Views = Map<string, () => StoredFile | undefined>;

function addServiceAccountViews(views: Views, store: PkiStore, phase: Phase): void {
  if (phase === 'prepare') return;

  views.set('sa.pub', () => ({ text: acceptedKeys(store, phase), mode: 0o644 }));
  // this key has no phase `issue`: the condition is true from its phase `sign` on
  if (hasReached(phase, 'issue')) views.set('sa.key', () => readNewKey(store, 'sa'));
}

function addAuthorityViews(views: Views, store: PkiStore, name: AuthorityName, phase: Phase): void {
  if (phase === 'prepare') return;

  const path = AUTHORITY_PATHS[name];
  views.set(`${path}-bundle.crt`, () => ({ text: trustedBundle(store, path, phase), mode: 0o644 }));
  if (name === 'kubernetes') {
    views.set(CHAIN, () => {
      const text = untrustedIssuers(store, phase);
      return text ? { text, mode: 0o644 } : undefined;
    });
  }

  if (hasReached(phase, 'issue')) {
    views.set(`${path}.key`, () => readNewKey(store, path));
    views.set(`${path}.crt`, () => store.read(`${NEW}/${path}.crt`));
  }
}

function storedCertificates(store: PkiStore, file: string): readonly Certificate[] {
  const text = store.read(file)?.text;
  if (text === undefined) return [];

  const damaged = ({ message }: PemError) => {
    const hint = 'restore it from a copy of pki/';
    throw new BootstrapError('failed', `${store.shown(file)}: ${message}`, { hint });
  };
  return unlessDamaged(() => readCertificates(text), damaged) ?? [];
}

/** Whether the new CA has the key of the old one. Earlier versions started such rotations. */
export function keepsKey(store: PkiStore, path: string): boolean {
  const [old] = storedCertificates(store, `${path}.crt`);
  const [fresh] = storedCertificates(store, `${NEW}/${path}.crt`);
  return old !== undefined && fresh !== undefined && hasSameKey(old, fresh);
}

/** The key of the new CA, or the new service account key; undefined for an external CA. */
export function readNewKey(store: PkiStore, path: string): StoredFile | undefined {
  const key = store.read(`${NEW}/${path}.key`);
  if (key) return key;
  return keepsKey(store, path) ? store.read(`${path}.key`) : undefined;
}

/** All certificates that can be issuers of the old or the new CA. */
export function knownCertificates(store: PkiStore, path: string): readonly Certificate[] {
  const files = [`${NEW}/${path}-chain.crt`, CHAIN, `${path}-bundle.crt`, `${path}.crt`];
  return files.flatMap((file) => storedCertificates(store, file));
}

/**
 * The trusted certificates: the old ones and the new one, without duplicates and in a stable order. The last phase removes the old CA and
 * the issuers of both CAs. If an issuer stayed trusted, a client of any CA below it could still authenticate by sending its chain.
 */
export function trustedBundle(store: PkiStore, path: string, phase: Exclude<Phase, 'prepare'>): Pem {
  const read = (file: string) => storedCertificates(store, file);
  const old = read(`${path}.crt`);
  const fresh = read(`${NEW}/${path}.crt`);
  const all = uniqueCertificates([...read(`${path}-bundle.crt`), ...old, ...fresh]);
  if (phase !== 'distrust') return joinPem(all);

  const removed = [...old, ...findIssuers([...old, ...fresh], knownCertificates(store, path))];
  const isRemoved = (one: Certificate) => !hasCertificate(fresh, one) && removed.some((each) => hasSameKey(each, one));
  return joinPem(all.filter((one) => !isRemoved(one)));
}

/** Whether the last phase removes more than the old CAs. */
export function removesIssuers(store: PkiStore, { subjects }: Journal): boolean {
  return CAS.filter((name) => subjects.includes(name)).some((name) => {
    const countIn = (phase: 'issue' | 'distrust') =>
      certificatesIn(trustedBundle(store, AUTHORITY_PATHS[name], phase)).length;
    return countIn('issue') - countIn('distrust') > 1;
  });
}

/** The content of `CHAIN` in a phase; '' if the trusted cluster CAs have no other issuers. */
export function untrustedIssuers(store: PkiStore, phase: Exclude<Phase, 'prepare'>): Pem {
  const path = AUTHORITY_PATHS.kubernetes;
  return joinPem(findIssuers(certificatesIn(trustedBundle(store, path, phase)), knownCertificates(store, path)));
}

/** The public keys whose tokens are accepted, as PEM; in the last phase without the old key. */
export function acceptedKeys(store: PkiStore, phase: Phase): string {
  const old = publicHalf(store, 'sa.key');
  const fresh = freshTokenKey(store);
  const all = [...pemBlocks(store.read('sa.pub')?.text ?? ''), ...pemBlocks(fresh)].map(({ pem }) => pem);

  const removesOld = phase === 'distrust' && old !== fresh;
  const kept = removesOld ? all.filter((pem) => !isSameKey(pem, old)) : all;
  const unique = kept.filter((pem, i) => kept.findIndex((other) => isSameKey(pem, other)) === i);
  return unique.join('');
}

/** The new public service account key as PEM. If the new private key is lost, `sa.pub` is read, so that a rollback still works. */
export function freshTokenKey(store: PkiStore): Pem {
  const fromPrivateKey = publicHalf(store, `${NEW}/sa.key`);
  if (fromPrivateKey) return fromPrivateKey as Pem;
  return (store.read(`${NEW}/sa.pub`)?.text ?? '') as Pem;
}

function publicHalf(store: PkiStore, keyFile: string): string {
  const stored = store.read(keyFile);
  return stored ? publicPem(new SecretPem(stored.text)) : '';
}

function isSameKey(a: string, b: string): boolean {
  const one = publicKeys(a)[0];
  const other = publicKeys(b)[0];
  return one !== undefined && other !== undefined && samePublicKey(one, other);
}
