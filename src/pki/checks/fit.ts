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

/** Compares a certificate with its entry in the inventory (`inventory.ts`): subject, names, type of key and validity. */

/** A difference between a certificate and the requirements of the cluster. */
export interface Mismatch {
  readonly kind: Objection['kind'] | 'subject' | 'names' | 'algorithm' | 'key' | 'life' | 'unreadable';
  /** A continuation of the certificate's name: `lacks the DNS name api.example.com`. */
  readonly message: string;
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
  requirements: CertificateRequirements,
): readonly Mismatch[] {
  try {
    const objections = judgeCertificate(leaf, { issuer, usages: entry.usages }).map(({ kind, message }) =>
      harmful(kind, message),
    );
    // a certificate from a different CA must be replaced in any case, so further differences do not matter
    if (objections.some(({ kind }) => kind === 'issuer')) return objections;

    const found: (Mismatch | undefined)[] = [
      ...contentMismatches(contentOf(leaf), entry, requirements.algorithm),
      ...objections,
      ...extensionMismatches(leaf, issuer),
      lifeMismatch(leaf, issuer, requirements),
    ];
    return found.filter((misfit) => misfit !== undefined);
  } catch (error) {
    if (!(error instanceof PemError)) throw error;
    return [harmful('unreadable', error.message)];
  }
}

/** The parts of a certificate that depend on the cluster file. */
interface Content {
  readonly subject: string;
  readonly commonName: string | undefined;
  readonly groups: readonly string[];
  readonly names: readonly AltName[];
  readonly algorithm: string | undefined;
  /** It is marked as a certificate that the node may extend itself before it expires (spec.pki.extendOnNodes). */
  readonly isExtendable: boolean;
}

type AltName = readonly [comparable: string, description: string];

const contentOf = (leaf: Certificate): Content => ({
  subject: subjectText(leaf),
  commonName: attributeValues(leaf.subject, COMMON_NAME).at(-1),
  groups: attributeValues(leaf.subject, ORGANIZATION),
  names: namesIn(leaf.extensions.get(SUBJECT_ALT_NAME)),
  algorithm: keyAlgorithm(leaf.publicKey),
  isExtendable: leaf.isExtendable,
});

/** The content of a certificate that was issued for this entry. */
export const issuedContent = (entry: LeafEntry, algorithm: KeyAlgorithm): Content => ({
  subject: nameText(entry.subject),
  commonName: entry.subject.commonName,
  groups: entry.subject.organization === undefined ? [] : [entry.subject.organization],
  names: requiredNames(entry),
  algorithm,
  isExtendable: entry.isExtendable ?? false,
});

/** The mismatches that an edit of the cluster file can cause. */
export function contentMismatches(content: Content, entry: LeafEntry, algorithm: KeyAlgorithm): readonly Mismatch[] {
  const found = [
    subjectMismatch(content, entry),
    ...nameMismatches(content, entry),
    algorithmMismatch(content, algorithm),
    extendableMismatch(content, entry),
  ];
  return found.filter((mismatch) => mismatch !== undefined);
}

export const nameText = ({ organization, commonName }: DistinguishedName): string =>
  `${organization ? `O=${organization}, ` : ''}CN=${commonName}`;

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
export function isNamed(name: Buffer, required: DistinguishedName): boolean {
  const expected = [
    ...(required.organization === undefined ? [] : [`${ORGANIZATION}=${required.organization}`]),
    `${COMMON_NAME}=${required.commonName}`,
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
function subjectMismatch(
  { subject, commonName, groups }: Content,
  { subject: required, usages }: LeafEntry,
): Mismatch | undefined {
  const otherGroups = groups.filter((group) => group !== required.organization);
  const isUser = commonName === required.commonName;
  const hasIdentity = isUser && (required.organization === undefined || groups.includes(required.organization));
  if (hasIdentity && !otherGroups.length) return undefined;

  const message = `has the subject ${subject} instead of ${nameText(required)}`;
  const gainsRights = otherGroups.some((group) => RESERVED_GROUP.test(group));
  const isWrongClient = !hasIdentity && usages.includes('clientAuth');
  return gainsRights || isWrongClient ? harmful('subject', message) : harmless('subject', message);
}

function nameMismatches({ names }: Content, entry: LeafEntry): readonly Mismatch[] {
  const { missing } = differingNames(names, entry);
  // the common name does not count as an unneeded name, because Vault adds it
  const { extra } = differingNames(names, { ...entry, dnsNames: [...entry.dnsNames, entry.subject.commonName] });

  const mismatches: Mismatch[] = [];
  if (missing.length) mismatches.push(harmful('names', `lacks ${missing.join(', ')}`));
  if (extra.length) mismatches.push(harmless('names', `has unneeded names: ${extra.join(', ')}`));
  return mismatches;
}

type RequiredNames = Pick<LeafEntry, 'dnsNames' | 'addresses'>;

/** Compares a subjectAltName with the required names; returns the differences as text. */
export const compareNames = (extension: Buffer | undefined, entry: RequiredNames) =>
  differingNames(namesIn(extension), entry);

const namesIn = (extension: Buffer | undefined): readonly AltName[] =>
  extension ? derElements(extension).map((name) => [comparableName(name), describeName(name)]) : [];

const requiredNames = ({ dnsNames, addresses }: RequiredNames): readonly AltName[] => [
  ...dnsNames.map((name) => [`DNS:${name}`, `the DNS name ${name}`] as const),
  ...addresses.map((address) => [`IP:${addressBytes(address).toString('hex')}`, `the address ${address}`] as const),
];

function differingNames(names: readonly AltName[], entry: RequiredNames) {
  const required = new Map(requiredNames(entry));
  const extra: string[] = [];
  for (const [name, description] of names) {
    const isRequired = required.delete(name);
    if (!isRequired) extra.push(description);
  }
  return { missing: [...required.values()], extra };
}

/** An entry of a subjectAltName, in the form of the keys in `requiredNames`. The first byte is its type. */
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

function algorithmMismatch({ algorithm: actual }: Content, required: KeyAlgorithm): Mismatch | undefined {
  return actual === required ? undefined : harmless('algorithm', `has a key of type ${actual} instead of ${required}`);
}

/** The mark in the certificate must follow spec.pki.extendOnNodes, so a change of that setting reissues it. */
function extendableMismatch({ isExtendable }: Content, entry: LeafEntry): Mismatch | undefined {
  if (isExtendable === (entry.isExtendable ?? false)) return undefined;
  return harmless('usage', `was issued ${isExtendable ? 'with' : 'without'} spec.pki.extendOnNodes`);
}

function lifeMismatch(
  leaf: Certificate,
  issuer: Certificate,
  requirements: CertificateRequirements,
): Mismatch | undefined {
  const { notBefore, notAfter } = leaf;
  const now = requirements.now.getTime();
  switch (lifeState(leaf, now, requirements.renewBefore ?? renewalWindow(requirements.certValidity))) {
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

function harmful(kind: Mismatch['kind'], message: string): Mismatch {
  return { kind, message, harmful: true };
}

function harmless(kind: Mismatch['kind'], message: string): Mismatch {
  return { kind, message, harmful: false };
}
