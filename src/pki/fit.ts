import type { KeyAlgorithm } from '../config/cluster.ts';
import { addressBytes } from '../kubernetes/addresses.ts';
import type { SecretPem } from '../util/secret.ts';
import { type Certificate, subjectText } from './certificate.ts';
import { derContent, derElements } from './der.ts';
import type { DistinguishedName, ExtendedUsage, LeafEntry } from './inventory.ts';
import { keyAlgorithm, matchesCertificate } from './keys.ts';
import { day, days, expiresWithCa, lifeState, renewalWindow } from './life.ts';
import { PemError } from './pem-blocks.ts';

/** A difference between a certificate and the requirements of the cluster. */
export interface Mismatch {
  readonly kind: 'subject' | 'names' | 'issuer' | 'algorithm' | 'usage' | 'key' | 'life' | 'unreadable';
  /** A continuation of the certificate's name: `lacks the DNS name api.example.com`. */
  readonly text: string;
  /** The certificate does not work like this; otherwise it should only be reissued. */
  readonly harmful: boolean;
}

/** Requirements in addition to the inventory entry. */
export interface CertificateRequirements {
  readonly algorithm: KeyAlgorithm;
  readonly now: Date;
  /** The minimum remaining time, in milliseconds. Default: `renewalWindow`. */
  readonly renewBefore?: number | undefined;
  /** The lifetime of new certificates, in milliseconds. */
  readonly certValidity: number;
}

/** OIDs of extensions, usages and attributes in DER, as hex (RFC 5280 sections 4.2 and 4.1.2.4). */
const SUBJECT_KEY_ID = '551d0e';
const KEY_USAGE = '551d0f';
export const SUBJECT_ALT_NAME = '551d11';
const BASIC_CONSTRAINTS = '551d13';
const AUTHORITY_KEY_ID = '551d23';
const EXTENDED_KEY_USAGE = '551d25';
const USAGES: Readonly<Record<ExtendedUsage, string>> = {
  serverAuth: '2b06010505070301',
  clientAuth: '2b06010505070302',
};
const COMMON_NAME = '550403';
const ORGANIZATION = '55040a';

/** BIT STRING digitalSignature, keyEncipherment. */
const LEAF_KEY_USAGE = '030205a0';
/** An empty SEQUENCE: `cA` is FALSE by default. */
const NOT_A_CA = '3000';

/** Tag of the key identifier in an authorityKeyIdentifier. */
const KEY_IDENTIFIER = 0x80;
/** GeneralName tags, context-specific. */
const DNS_NAME = 0x82;
const IP_ADDRESS = 0x87;

/** Finds everything that is wrong with a certificate, except its key; empty if it matches. */
export function findMismatches(
  leaf: Certificate,
  entry: LeafEntry,
  issuer: Certificate,
  demands: CertificateRequirements,
): readonly Mismatch[] {
  try {
    const foreign = issuerMismatch(leaf, issuer);
    // with a wrong signature, nothing else in it can be trusted
    if (foreign) return [foreign];
    const found: (Mismatch | undefined)[] = [
      subjectMismatch(leaf, entry.subject),
      ...nameMismatches(leaf, entry),
      algorithmMismatch(leaf, demands.algorithm),
      ...usageMismatches(leaf, entry.usages),
      lifeMismatch(leaf, issuer, demands),
    ];
    return found.filter((misfit) => misfit !== undefined);
  } catch (error) {
    if (!(error instanceof PemError)) throw error;
    return [harmful('unreadable', error.message)];
  }
}

/** Compares a certificate with the key next to it. */
export function keyMismatch(leaf: Certificate, key: SecretPem): Mismatch | undefined {
  try {
    return matchesCertificate(leaf, key) ? undefined : harmful('key', 'does not match its key file');
  } catch (error) {
    if (!(error instanceof PemError)) throw error;
    return harmful('key', `has a key file that ${error.message}`);
  }
}

function issuerMismatch(leaf: Certificate, issuer: Certificate): Mismatch | undefined {
  // OpenSSL ignores case and string type of names, Go compares their bytes
  if (!leaf.issuer.equals(issuer.subject) || namesAnotherKey(leaf, issuer)) {
    return harmful('issuer', `was not issued by ${subjectText(issuer)}`);
  }
  return leaf.x509.verify(issuer.publicKey) ? undefined : harmful('issuer', 'was not signed with the key of its CA');
}

/** OpenSSL rejects a leaf whose authorityKeyIdentifier differs from the CA's identifier; Go ignores it. */
function namesAnotherKey(leaf: Certificate, issuer: Certificate): boolean {
  const [wanted, own] = [leaf.extensions.get(AUTHORITY_KEY_ID), issuer.extensions.get(SUBJECT_KEY_ID)];
  const named = wanted && derElements(wanted).find((field) => field[0] === KEY_IDENTIFIER);
  return own !== undefined && named !== undefined && !derContent(named).equals(derContent(own));
}

/** Whether a DER name consists of exactly these attributes. */
export function isNamed(name: Buffer, wanted: DistinguishedName): boolean {
  const expected = [
    ...(wanted.organization === undefined ? [] : [`${ORGANIZATION}=${wanted.organization}`]),
    `${COMMON_NAME}=${wanted.commonName}`,
  ];
  // RDNSequence: a SEQUENCE of SETs of SEQUENCEs of type and value
  const actual = derElements(name).map((set) =>
    derElements(set)
      .map((attribute) => derElements(attribute).map(derContent))
      .map(([type, value]) => `${type?.toString('hex')}=${value?.toString('utf8')}`)
      .join(),
  );
  return JSON.stringify(actual) === JSON.stringify(expected);
}

function subjectMismatch(leaf: Certificate, wanted: DistinguishedName): Mismatch | undefined {
  if (isNamed(leaf.subject, wanted)) return undefined;
  const text = [wanted.organization && `O=${wanted.organization}`, `CN=${wanted.commonName}`]
    .filter(Boolean)
    .join(', ');
  return harmful('subject', `has the subject ${subjectText(leaf)} instead of ${text}`);
}

function nameMismatches(leaf: Certificate, entry: LeafEntry): readonly Mismatch[] {
  const { missing, extra } = compareNames(leaf.extensions.get(SUBJECT_ALT_NAME), entry);
  return [
    ...(missing.length ? [harmful('names', `lacks ${missing.join(', ')}`)] : []),
    ...(extra.length ? [harmless('names', `has unneeded names: ${extra.join(', ')}`)] : []),
  ];
}

/** Compares a subjectAltName with the required names; returns the differences as text. */
export function compareNames(extension: Buffer | undefined, entry: Pick<LeafEntry, 'dnsNames' | 'addresses'>) {
  const wanted = new Map<string, string>();
  for (const name of entry.dnsNames) wanted.set(`DNS:${name}`, `the DNS name ${name}`);
  for (const address of entry.addresses)
    wanted.set(`IP:${addressBytes(address).toString('hex')}`, `the address ${address}`);
  const extra: string[] = [];
  for (const name of extension ? derElements(extension) : []) {
    if (!wanted.delete(alternativeName(name))) extra.push(describeName(name));
  }
  return { missing: [...wanted.values()], extra };
}

function alternativeName(name: Buffer): string {
  const content = derContent(name);
  if (name[0] === DNS_NAME) return `DNS:${content.toString('latin1')}`;
  return name[0] === IP_ADDRESS ? `IP:${content.toString('hex')}` : 'other';
}

function describeName(name: Buffer): string {
  const content = derContent(name);
  if (name[0] === DNS_NAME) return `the DNS name ${JSON.stringify(content.toString('latin1')).slice(1, -1)}`;
  if (name[0] !== IP_ADDRESS) return 'a name of a different type';
  const groups = content.toString('hex').match(/.{4}/g) ?? [];
  return `the address ${content.length === 4 ? [...content].join('.') : groups.join(':')}`;
}

function algorithmMismatch(leaf: Certificate, wanted: KeyAlgorithm): Mismatch | undefined {
  const actual = keyAlgorithm(leaf.publicKey);
  return actual === wanted ? undefined : harmless('algorithm', `has a key of type ${actual} instead of ${wanted}`);
}

function usageMismatches({ extensions }: Certificate, wanted: readonly ExtendedUsage[]): readonly Mismatch[] {
  const found: Mismatch[] = [];
  const hex = (oid: string) => extensions.get(oid)?.toString('hex');
  if (hex(KEY_USAGE) !== LEAF_KEY_USAGE || hex(BASIC_CONSTRAINTS) !== NOT_A_CA) {
    found.push(harmless('usage', 'has a key usage other than digital signature and key encipherment'));
  }
  const extended = extensions.get(EXTENDED_KEY_USAGE);
  const actual = new Set((extended ? derElements(extended) : []).map((oid) => derContent(oid).toString('hex')));
  const missing = wanted.filter((usage) => !actual.delete(USAGES[usage]));
  if (missing.length) found.push(harmful('usage', `is not valid for ${missing.join(' and ')}`));
  if (actual.size) found.push(harmless('usage', 'has unneeded extended key usages'));
  return found;
}

function lifeMismatch(leaf: Certificate, issuer: Certificate, demands: CertificateRequirements): Mismatch | undefined {
  const { notBefore, notAfter } = leaf;
  const now = demands.now.getTime();
  switch (lifeState(leaf, now, demands.renewBefore ?? renewalWindow(demands.certValidity))) {
    case 'ok':
      return undefined;
    case 'not-yet-valid':
      return harmful('life', `is not valid before ${new Date(notBefore).toISOString()}`);
    case 'expired':
      return harmful('life', `expired on ${day(notAfter)}`);
    case 'ending':
      return expiresWithCa(leaf, issuer)
        ? undefined
        : harmless('life', `expires on ${day(notAfter)}, in ${days(notAfter - now)}`);
  }
}

function harmful(kind: Mismatch['kind'], text: string): Mismatch {
  return { kind, text, harmful: true };
}

function harmless(kind: Mismatch['kind'], text: string): Mismatch {
  return { kind, text, harmful: false };
}
