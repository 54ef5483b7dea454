import { SecretPem } from '../util/secret.ts';
import { leafMismatches } from './checks/assess.ts';
import { judgeCertificate } from './checks/judge.ts';
import { caRenewalWindow, type LifeState, lifeState, renewalWindow } from './checks/life.ts';
import { type AuthorityEntry, type LeafEntry, leafName, leafNode, type PkiInventory } from './inventory.ts';
import type { AuthorityName } from './pki.ts';
import { NEW } from './rotation/journal.ts';
import { readJournal } from './rotation/overlay.ts';
import type { PkiStore } from './store.ts';
import { SERVICE_ACCOUNT, storedLeaf } from './stored.ts';
import { CHAIN, findIssuers } from './trust/chain.ts';
import {
  type Certificate,
  hasCertificate,
  isIssuedBy,
  isSelfIssued,
  readCertificates,
  uniqueCertificates,
} from './x509/certificate.ts';
import { type CertificateFacts, factsOf, type IssuerFacts } from './x509/facts.ts';
import { keyAlgorithm, privateKey, publicKeys } from './x509/keys.ts';
import { type PemError, unlessDamaged } from './x509/pem-blocks.ts';

/** Describes each certificate in `pki/` with its state, for the commands that list and check certificates. */

export interface PkiListOptions {
  readonly now: Date;
  /** Certificates that expire within this time are `ending`, in milliseconds. Default: those that `render` would renew. */
  readonly within?: number | undefined;
}

/**
 * Lists all certificates of the inventory as they are under `pki/`. Nothing is issued, and missing, damaged or expired certificates are
 * reported in the list instead of as errors.
 * @param store during a rotation, the files as its current phase presents them (rotation/overlay.ts)
 */
export function listPki(inventory: PkiInventory, store: PkiStore, { now, within }: PkiListOptions): ListedPki {
  const cas = inventory.authorities.flatMap((entry) => listAuthorities(entry, store));
  const issuerOf = issuerNames(cas);
  const listing = { inventory, store, now, within, cas, issuerOf };

  const authorities = cas.map((ca) => authorityRow(ca, listing));
  const leaves = inventory.leaves.map((entry) => leafRow(entry, listing));
  return { certificates: [...authorities, ...leaves], serviceAccount: listKeys(store), issuerOf };
}

/** The inputs of all rows. */
interface Listing extends PkiListOptions {
  readonly inventory: PkiInventory;
  readonly store: PkiStore;
  readonly cas: readonly ListedAuthority[];
  readonly issuerOf: IssuerOf;
}

function authorityRow({ certificate, damage, ...ca }: ListedAuthority, listing: Listing): ListedCertificate {
  const { inventory, within } = listing;
  const row = { ...ca, name: ca.authority, kind: 'authority', node: undefined } as const;
  if (!certificate) return { ...row, rejections: [], ...unreadableCondition(damage) };

  const issues = inventory.leaves.filter(({ authority }) => authority === ca.authority);
  const objections = ca.roles.includes('issues') ? judgeCertificate(certificate, { issues }) : [];
  const rejections = objections.map(({ message }) => message);

  const endingWithin = within ?? caRenewalWindow(certificate, inventory.certValidity);
  return {
    ...row,
    rejections,
    isIntermediate: !isSelfIssued(certificate),
    ...conditionOf(certificate, rejections, endingWithin, listing),
  };
}

function leafRow(entry: LeafEntry, listing: Listing): ListedCertificate {
  const { store, now, within, cas, issuerOf } = listing;
  const { algorithm, certValidity } = listing.inventory;
  const { authority, path } = entry;

  const issuer = cas.find((each) => each.authority === authority && each.roles.includes('issues'));
  const ca = issuer?.certificate;
  const isRotating = issuer?.age !== undefined;

  const keyFile = store.read(`${path}.key`);
  const isLocked = keyFile?.isLocked ?? false;
  const key = keyFile && !isLocked ? new SecretPem(keyFile.text) : undefined;
  const leaf = storedLeaf(entry, store, key);
  const { certificate, damage } = leaf;

  const row = {
    name: leafName(entry),
    kind: 'leaf',
    node: leafNode(entry),
    authority,
    age: undefined,
    roles: [],
    path: `pki/${path}.crt`,
    hasKey: keyFile !== undefined,
  } as const;
  if (!certificate) return { rejections: [], ...row, ...unreadableCondition(damage) };

  const problems = leafMismatches({ ...leaf, isLocked }, ca, { algorithm, certValidity, now, renewBefore: 0 })
    // the field `time` reports the validity period
    .filter(({ kind }) => kind !== 'life')
    // the usual text would not distinguish the old and the new CA, which have the same name
    .map(({ kind, message }) =>
      kind === 'issuer' && isRotating ? `was issued by the ${issuerOf(certificate).issuer}` : message,
    );

  const objections = ca ? judgeCertificate(certificate, { issuer: ca, usages: entry.usages }) : [];
  // during a rotation, the old CA is still trusted
  const rejections = objections.filter(({ kind }) => kind !== 'issuer' || !isRotating).map(({ message }) => message);

  const endingWithin = within ?? renewalWindow(certValidity);
  return { rejections, ...row, ...conditionOf(certificate, problems, endingWithin, listing, entry.isExtendable) };
}

type Condition = Pick<ListedCertificate, 'state' | 'time' | 'problems' | 'facts'>;

/**
 * @param endingWithin a certificate that expires within this time is `ending`, in milliseconds
 * @param isExtendable the cluster file lets the node extend this certificate (spec.pki.extendOnNodes). If the certificate
 *   was also issued for that, its expiration here does not matter, because the node has a copy that lasts longer
 */
function conditionOf(
  certificate: Certificate,
  problems: readonly string[],
  endingWithin: number,
  { now, issuerOf }: Listing,
  isExtendable = false,
): Condition {
  const state = lifeState(certificate, now.getTime(), endingWithin);
  const time = isExtendable && certificate.isExtendable && state !== 'not-yet-valid' ? 'ok' : state;
  const isMisfit = problems.length > 0 && (time === 'ok' || time === 'ending');
  return { state: isMisfit ? 'misfit' : time, time, problems, facts: factsOf(certificate, issuerOf(certificate)) };
}

/** @param damage undefined if the file does not exist */
function unreadableCondition(damage: string | undefined): Condition {
  const state = damage === undefined ? 'missing' : 'misfit';
  return { state, time: undefined, problems: [damage ?? MISSING], facts: undefined };
}

const MISSING = 'is missing';

/** The keys for signing and verifying service account tokens. */
interface ListedKeys extends Pick<ListedCertificate, 'path' | 'hasKey' | 'problems'> {
  /** The algorithm of the signing key; undefined if it is missing or invalid. */
  readonly algorithm: string | undefined;
  /** The number of accepted public keys. */
  readonly accepted: number;
}

function listKeys(store: PkiStore): ListedKeys {
  const key = store.read(SERVICE_ACCOUNT.key);
  const publicKeysFile = store.read(SERVICE_ACCOUNT.publicKeys);
  const problems: string[] = key ? [] : [MISSING];

  const damagedKey = ({ message }: PemError) => problems.push(message);
  const isReadable = key !== undefined && !key.isLocked;
  const signingKey = isReadable ? unlessDamaged(() => privateKey(new SecretPem(key.text)), damagedKey) : undefined;

  const damagedPublicKeys = ({ message }: PemError) => problems.push(`its public key file ${message}`);
  // during a rotation, the public keys may have to be derived from an encrypted key
  const accepted = publicKeysFile?.isLocked ? '' : (publicKeysFile?.text ?? '');
  const keys = unlessDamaged(() => publicKeys(accepted), damagedPublicKeys) ?? [];

  // an encrypted key cannot be read, so the first public key shows the algorithm
  const readableKey = key?.isLocked ? keys[0] : signingKey;
  const algorithm = readableKey ? keyAlgorithm(readableKey) : undefined;
  return { path: `pki/${SERVICE_ACCOUNT.key}`, hasKey: key !== undefined, algorithm, accepted: keys.length, problems };
}

/** The state of a certificate; `misfit`: it does not match the cluster file. */
export type ListedState = LifeState | 'misfit' | 'missing';

/**
 * What a CA certificate is used for. `issues`: it issues the certificates in `pki/`; `signs`: always listed together with `issues`;
 * `prepared`: generated by a rotation, but not used yet; `chain`: an issuer of the cluster CA that is not trusted.
 */
type AuthorityRole = 'issues' | 'signs' | 'trusted' | 'prepared' | 'chain';

/** Distinguishes two CAs with the same name during a rotation. */
type Age = 'old' | 'new';

/** An existing or missing certificate of the cluster. */
export interface ListedCertificate {
  /** The name for `certs renew` and `certs rotate-ca`: `apiserver`, `etcd/server`, `super-admin`; for a CA `kubernetes`. */
  readonly name: string;
  readonly kind: 'authority' | 'leaf';
  /** Undefined for a certificate that does not belong to a node. */
  readonly node: string | undefined;
  /** The CA itself, or the CA that should have issued the certificate. */
  readonly authority: AuthorityName;
  readonly age: Age | undefined;
  /** Empty if it is not a CA. */
  readonly roles: readonly AuthorityRole[];
  /** A CA that another CA has issued. */
  readonly isIntermediate?: boolean;
  /** Relative to the cluster directory, with slashes: `pki/nodes/cp1/apiserver.crt`. */
  readonly path: string;
  /** Whether its private key exists. */
  readonly hasKey: boolean;
  readonly state: ListedState;
  /** The validity, regardless of other problems; undefined if the certificate is missing or invalid. */
  readonly time: LifeState | undefined;
  /** What else is wrong with it, as continuations of its name. */
  readonly problems: readonly string[];
  /** The problems for which Kubernetes rejects it. */
  readonly rejections: readonly string[];
  /** Undefined if the certificate is missing or invalid. */
  readonly facts: CertificateFacts | undefined;
}

export interface ListedPki {
  /** CAs first, then certificates of the cluster, then those of the nodes. */
  readonly certificates: readonly ListedCertificate[];
  readonly serviceAccount: ListedKeys;
  /** Names the issuer of any certificate, also of one that is not in `pki/`. */
  readonly issuerOf: IssuerOf;
}

/** A CA certificate and its roles. */
interface ListedAuthority extends Pick<ListedCertificate, 'authority' | 'age' | 'roles' | 'path' | 'hasKey'> {
  /** Undefined if the file is missing or damaged. */
  readonly certificate: Certificate | undefined;
  /** What is wrong with a damaged file, as a phrase that follows its name. */
  readonly damage?: string | undefined;
}

/**
 * All certificates of a CA in their current roles: the issuing one and all trusted ones, the old one first. Damaged files are reported
 * in the result instead of as errors.
 * @param store with the overlay of a rotation, if there is one
 */
function listAuthorities(entry: AuthorityEntry, store: PkiStore): readonly ListedAuthority[] {
  const file = `${entry.path}.crt`;
  const bundleFile = `${entry.path}-bundle.crt`;
  const newFile = `${NEW}/${entry.path}.crt`;
  const hasKey = (path: string) => store.read(path.replace(/crt$/, 'key')) !== undefined;
  const { name: authority } = entry;

  const damaged: ListedAuthority[] = [];
  // records a damaged file in `damaged`, and also the CA's own certificate if it is missing. The other files are optional
  const read = (path: string, ...roles: readonly AuthorityRole[]): readonly Certificate[] => {
    const text = store.read(path)?.text;
    const report = (error?: PemError) =>
      damaged.push({
        authority,
        age: undefined,
        roles,
        path: `pki/${path}`,
        certificate: undefined,
        damage: error?.message,
        hasKey: hasKey(file),
      });
    if (text !== undefined) return unlessDamaged(() => readCertificates(text), report) ?? [];
    if (path === file) report();
    return [];
  };

  const isRotated = readJournal(store)?.subjects.includes(authority) ?? false;
  const issuing = read(file, 'issues', 'signs', 'trusted');
  const bundle = read(bundleFile, 'trusted');
  const fresh = isRotated ? read(newFile, 'prepared') : [];

  const found = uniqueCertificates([...bundle, ...issuing, ...fresh]);
  // The old CA is the issuing one or, once the new CA issues, the first in the bundle. Other trusted certificates have no age.
  const others = fresh.length ? found.filter((each) => !hasCertificate(fresh, each)) : [];
  const old = others.find((each) => hasCertificate(issuing, each)) ?? others[0];

  const ageOf = (certificate: Certificate): Age | undefined => {
    if (hasCertificate(fresh, certificate)) return 'new';
    return certificate === old ? 'old' : undefined;
  };

  const rolesOf = (certificate: Certificate): readonly AuthorityRole[] => {
    const roles: AuthorityRole[] = [];
    if (hasCertificate(issuing, certificate)) roles.push('issues', 'signs');
    if (hasCertificate(bundle.length ? bundle : issuing, certificate)) roles.push('trusted');
    return roles.length ? roles : ['prepared'];
  };

  // the file on disk: during a rotation, the overlay also returns the new CA for `file` and `bundleFile`
  const realFileOf = (certificate: Certificate): string => {
    if (hasCertificate(fresh, certificate)) return newFile;
    return hasCertificate(issuing, certificate) || certificate === old ? file : bundleFile;
  };

  const hasKeyOf = (certificate: Certificate): boolean => {
    if (hasCertificate(issuing, certificate)) return hasKey(file);
    return hasCertificate(fresh, certificate) && hasKey(newFile);
  };

  const listed = found.map((certificate) => ({
    authority,
    age: ageOf(certificate),
    roles: rolesOf(certificate),
    path: `pki/${realFileOf(certificate)}`,
    hasKey: hasKeyOf(certificate),
    certificate,
  }));

  const issuers = authority === 'kubernetes' ? findIssuers(found, read(CHAIN, 'chain')) : [];
  const chain = issuers.map(
    (certificate): ListedAuthority => ({
      authority,
      age: undefined,
      roles: ['chain'],
      path: `pki/${CHAIN}`,
      hasKey: false,
      certificate,
    }),
  );
  return [...damaged, ...listed, ...chain];
}

/** Finds the issuer of a certificate by its key, because CAs can have the same name. */
type IssuerOf = (certificate: Certificate) => IssuerFacts;

function issuerNames(cas: readonly ListedAuthority[]): IssuerOf {
  return (certificate) => {
    const find = (test: (ca: Certificate) => boolean) => cas.find(({ certificate: ca }) => ca && test(ca));

    const found = find((ca) => isIssuedBy(certificate, ca));
    if (found) return { issuer: authorityLabel(found), issuedBy: { ca: found.authority, age: found.age } };
    if (isIssuedBy(certificate, certificate)) return { issuer: 'itself', issuedBy: 'itself' };

    const namesake = find((ca) => certificate.issuer.equals(ca.subject));
    return { issuer: `${namesake ? 'a different CA named ' : ''}${factsOf(certificate).issuer}` };
  };
}

/** `etcd CA`, `kubernetes CA (old)`. */
export function authorityLabel({
  authority,
  age,
  roles,
}: Pick<ListedCertificate, 'authority' | 'age' | 'roles'>): string {
  if (roles.includes('chain')) return `${authority} CA (issuer)`;
  return age ? `${authority} CA (${age})` : `${authority} CA`;
}
