import type { KeyAlgorithm } from '../../config/cluster.ts';
import { addressBytes } from '../../kubernetes/values/addresses.ts';
import type { SecretPem } from '../../util/secret.ts';
import type { DistinguishedName, LeafEntry } from '../inventory.ts';
import { type Certificate, DNS_NAME, IP_ADDRESS, SUBJECT_ALT_NAME, subjectText } from '../x509/certificate.ts';
import { derContent, derElements } from '../x509/der.ts';
import { keyAlgorithm, matchesCertificate } from '../x509/keys.ts';
import { PemError } from '../x509/pem-blocks.ts';
import { judgeCertificate, type Objection } from './judge.ts';
import { day, days, expiresWithCa, lifeState, renewalWindow } from './life.ts';

/** A difference between a certificate and the requirements of the cluster. */
export interface Mismatch {
  readonly kind: Objection['kind'] | 'subject' | 'names' | 'algorithm' | 'key' | 'life' | 'unreadable';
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

/** OIDs of attributes in DER, as hex (RFC 5280 section 4.1.2.4). */
const COMMON_NAME = '550403';
const ORGANIZATION = '55040a';

/** Finds everything that is wrong with a certificate, except its key; empty if it matches. */
export function findMismatches(
  leaf: Certificate,
  entry: LeafEntry,
  issuer: Certificate,
  demands: CertificateRequirements,
): readonly Mismatch[] {
  try {
    const objections = judgeCertificate(leaf, { issuer, usages: entry.usages }).map(({ kind, text }) =>
      harmful(kind, text),
    );
    if (objections.some(({ kind }) => kind === 'issuer')) return objections;

    const found: (Mismatch | undefined)[] = [
      subjectMismatch(leaf, entry),
      ...nameMismatches(leaf, entry),
      algorithmMismatch(leaf, demands.algorithm),
      ...objections,
      ...extensionMismatches(leaf, issuer),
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

/** What Kubernetes accepts, but is a risk or fails with other clients. */
function extensionMismatches(leaf: Certificate, issuer: Certificate): readonly Mismatch[] {
  if (leaf.x509.ca) return [harmless('usage', 'is a CA certificate')];
  if (leaf.x509.checkIssued(issuer.x509)) return [];
  return [
    harmless(
      'usage',
      "has an authority key identifier that does not match its CA, so HAProxy and clients such as Python's reject it",
    ),
  ];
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

function attributeValues(name: Buffer, type: string): readonly string[] {
  return derElements(name)
    .flatMap(derElements)
    .map((attribute) => derElements(attribute).map(derContent))
    .filter(([id]) => id?.toString('hex') === type)
    .map(([, value]) => String(value));
}

/** Groups that can have rights in a new cluster. */
const RESERVED_GROUP = /^(system|kubeadm|bootstrap):/;

/** Kubernetes reads the user from the last CN and the groups from O. It ignores other attributes, and the subject of a server. */
function subjectMismatch(leaf: Certificate, { subject: wanted, usages }: LeafEntry): Mismatch | undefined {
  const groups = attributeValues(leaf.subject, ORGANIZATION);
  const otherGroups = groups.filter((group) => group !== wanted.organization);
  const isUser = attributeValues(leaf.subject, COMMON_NAME).at(-1) === wanted.commonName;
  const hasIdentity = isUser && (wanted.organization === undefined || groups.includes(wanted.organization));
  if (hasIdentity && !otherGroups.length) return undefined;

  const expected = [wanted.organization && `O=${wanted.organization}`, `CN=${wanted.commonName}`].filter(Boolean);
  const text = `has the subject ${subjectText(leaf)} instead of ${expected.join(', ')}`;
  const gainsRights = otherGroups.some((group) => RESERVED_GROUP.test(group));
  const isWrongClient = !hasIdentity && usages.includes('clientAuth');
  return gainsRights || isWrongClient ? harmful('subject', text) : harmless('subject', text);
}

function nameMismatches(leaf: Certificate, entry: LeafEntry): readonly Mismatch[] {
  const names = leaf.extensions.get(SUBJECT_ALT_NAME);
  const { missing } = compareNames(names, entry);
  // the common name does not count as an unneeded name, because Vault adds it
  const { extra } = compareNames(names, { ...entry, dnsNames: [...entry.dnsNames, entry.subject.commonName] });

  const mismatches: Mismatch[] = [];
  if (missing.length) mismatches.push(harmful('names', `lacks ${missing.join(', ')}`));
  if (extra.length) mismatches.push(harmless('names', `has unneeded names: ${extra.join(', ')}`));
  return mismatches;
}

/** Compares a subjectAltName with the required names; returns the differences as text. */
export function compareNames(extension: Buffer | undefined, entry: Pick<LeafEntry, 'dnsNames' | 'addresses'>) {
  const wanted = new Map<string, string>();
  for (const name of entry.dnsNames) wanted.set(`DNS:${name}`, `the DNS name ${name}`);
  for (const address of entry.addresses)
    wanted.set(`IP:${addressBytes(address).toString('hex')}`, `the address ${address}`);

  const extra: string[] = [];
  for (const name of extension ? derElements(extension) : []) {
    const isWanted = wanted.delete(comparableName(name));
    if (!isWanted) extra.push(describeName(name));
  }
  return { missing: [...wanted.values()], extra };
}

/** An entry of a subjectAltName, in the form of the keys in `compareNames`. The first byte is its type. */
function comparableName(name: Buffer): string {
  const content = derContent(name);
  if (name[0] === DNS_NAME) return `DNS:${content.toString('latin1')}`;
  return name[0] === IP_ADDRESS ? `IP:${content.toString('hex')}` : 'other';
}

function describeName(name: Buffer): string {
  const content = derContent(name);
  if (name[0] === DNS_NAME) return `the DNS name ${JSON.stringify(content.toString('latin1')).slice(1, -1)}`;
  if (name[0] !== IP_ADDRESS) return 'a name of a different type';
  if (content.length === 4) return `the address ${[...content].join('.')}`;

  const groups = content.toString('hex').match(/.{4}/g) ?? [];
  return `the address ${groups.join(':')}`;
}

function algorithmMismatch(leaf: Certificate, wanted: KeyAlgorithm): Mismatch | undefined {
  const actual = keyAlgorithm(leaf.publicKey);
  return actual === wanted ? undefined : harmless('algorithm', `has a key of type ${actual} instead of ${wanted}`);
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
