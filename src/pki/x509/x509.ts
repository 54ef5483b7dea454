import { hash, type KeyObject, sign } from 'node:crypto';
import type { asn1 } from 'node-forge';
import { addressBytes, canonicalAddress } from '../../kubernetes/values/addresses.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { Pem, SecretPem } from '../../util/secret.ts';
import type { AuthorityEntry, DistinguishedName, KeyUsage, LeafEntry } from '../inventory.ts';
import type { KeyPair } from '../pki.ts';
import { type Certificate, EXTENDABLE, readCertificate, SUBJECT_KEY_ID } from './certificate.ts';
import { derContent, derElements } from './der.ts';
import { generateKey, ownPublicKeyInfo, privateKey, signatureDigest } from './keys.ts';
import { pemOf } from './pem-blocks.ts';

/** Issues certificates and signing requests. node-forge only encodes them; node:crypto signs. */

type Asn1 = asn1.Asn1;
type Forge = typeof import('./forge-library.ts');

/** Loaded on first use: this takes about 20 ms, and most commands issue no certificates. */
const loadForge = (): Promise<Forge> => import('./forge-library.ts');

/** Parameters of issuing a certificate. */
export interface Issuing {
  /** 16 random bytes. */
  readonly serial: Buffer;
  readonly now: Date;
  /** Lifetime in milliseconds, starting at `now`. */
  readonly validity: number;
  /** Signs with the key of the CA, instead of node:crypto. */
  readonly sign?: ((content: Buffer) => Buffer) | undefined;
}

/** The identity and usages in a certificate. */
type LeafContents = Pick<LeafEntry, 'subject' | 'usages' | 'dnsNames' | 'addresses' | 'isExtendable'> & KeyUsage;

/** A CA with its parsed key. */
export interface Signer {
  readonly certificate: Certificate;
  readonly key: KeyObject;
}

/** Certificates are backdated by this time, for nodes with slow clocks. */
export const BACKDATED_MS = 5 * 60_000;

/** RFC 5280 section 4.1.2.5: the latest possible expiration. */
const LAST_MOMENT = Date.UTC(9999, 11, 31, 23, 59, 59);
const FIRST_GENERALIZED_TIME = Date.UTC(2050, 0, 1);

const OID = {
  commonName: '2.5.4.3',
  organization: '2.5.4.10',
  subjectKeyIdentifier: '2.5.29.14',
  /** PKCS#9, RFC 2985 section 5.4.2. */
  extensionRequest: '1.2.840.113549.1.9.14',
} as const;

/** X.509 GeneralName tags. */
const DNS_NAME = 2;
const IP_ADDRESS = 7;

/** RSA has NULL parameters, ECDSA has none (RFC 4055 section 5, RFC 5758 section 3.2). */
const RSA_WITH_SHA256 = '1.2.840.113549.1.1.11';
const ECDSA_WITH = {
  sha256: '1.2.840.10045.4.3.2',
  sha384: '1.2.840.10045.4.3.3',
  sha512: '1.2.840.10045.4.3.4',
} as const;

/**
 * Issues a self-signed CA certificate like kubeadm's (no path length, no cRLSign, common name as DNS name).
 * @throws PemError if the key is invalid
 */
export async function issueAuthority(entry: AuthorityEntry, key: SecretPem, issuing: Issuing): Promise<Pem> {
  const forge = await loadForge();
  const signer = privateKey(key);
  const publicKey = ownPublicKeyInfo(key);
  const subject = distinguishedName(forge, entry.subject);

  const extensions = [
    { ...keyUsage(entry, key), keyCertSign: true },
    { name: 'basicConstraints', critical: true, cA: true },
    { id: OID.subjectKeyIdentifier, value: keyIdentifier(forge, publicKey) },
    subjectAltName([entry.subject.commonName], []),
  ];
  return signCertificate(forge, {
    issuer: subject,
    subject,
    publicKey,
    extensions,
    signer,
    issuing,
    notAfter: LAST_MOMENT,
  });
}

/**
 * Issues a certificate for `key`. It expires with its issuer at the latest.
 * @throws PemError if the key is invalid; BootstrapError for a name or address that a certificate cannot contain
 */
export async function issueLeaf(entry: LeafContents, key: SecretPem, signer: Signer, issuing: Issuing): Promise<Pem> {
  const forge = await loadForge();
  const { certificate } = signer;

  const extensions = [...leafExtensions(entry, key)];
  const issuerKeyId = certificate.extensions.get(SUBJECT_KEY_ID);
  // omitted if the issuer has no identifier, because OpenSSL rejects any value that differs from the issuer's
  if (issuerKeyId)
    extensions.push({ name: 'authorityKeyIdentifier', keyIdentifier: derContent(issuerKeyId).toString('latin1') });

  return signCertificate(forge, {
    issuer: sameBytes(forge, certificate.subject),
    subject: distinguishedName(forge, entry.subject),
    publicKey: ownPublicKeyInfo(key),
    extensions,
    signer: signer.key,
    issuing,
    notAfter: certificate.notAfter,
  });
}

function keyUsage({ onlyRsaEnciphers }: KeyUsage, key: SecretPem) {
  const keyEncipherment = !onlyRsaEnciphers || privateKey(key).asymmetricKeyType === 'rsa';
  return { name: 'keyUsage', critical: true, digitalSignature: true, keyEncipherment };
}

/** The usages and names of a leaf certificate, as extensions for forge. */
function leafExtensions(entry: LeafContents, key: SecretPem): readonly object[] {
  const { usages, dnsNames, addresses, isExtendable } = entry;
  return [
    keyUsage(entry, key),
    { name: 'extKeyUsage', ...Object.fromEntries(usages.map((usage) => [usage, true])) },
    { name: 'basicConstraints', critical: true, cA: false },
    ...(dnsNames.length + addresses.length ? [subjectAltName(dnsNames, addresses)] : []),
    ...(isExtendable ? [{ name: 'nsComment', comment: EXTENDABLE }] : []),
  ];
}

/** Generates a key and issues a client certificate for it. */
export async function issueClient(
  issuer: { readonly certificate: string; readonly key: SecretPem },
  subject: DistinguishedName,
  issuing: Issuing,
): Promise<KeyPair> {
  const key = await generateKey('ECDSA-P256');
  const signer = { certificate: readCertificate(issuer.certificate), key: privateKey(issuer.key) };
  const entry = { subject, usages: ['clientAuth'], dnsNames: [], addresses: [] } as const;
  return { key, certificate: await issueLeaf(entry, key, signer, issuing) };
}

/**
 * Creates a signing request (PKCS#10, RFC 2986) for the same certificate that {@link issueLeaf} would issue.
 * @throws PemError if the key is invalid; BootstrapError for a name or address that a certificate cannot contain
 */
export async function requestLeaf(entry: LeafEntry, key: SecretPem): Promise<Pem> {
  const forge = await loadForge();
  const { asn1 } = forge;
  const signer = privateKey(key);

  const [extensions] = wrappedExtensions(forge, leafExtensions(entry, key)).value as Asn1[];
  if (!extensions) throw new BootstrapError('internal', 'a request without extensions');
  const extensionRequest = sequence(forge, [
    primitive(forge, asn1.Type.OID, asn1.oidToDer(OID.extensionRequest).getBytes()),
    asn1.create(asn1.Class.UNIVERSAL, asn1.Type.SET, true, [extensions]),
  ]);

  const version1 = primitive(forge, asn1.Type.INTEGER, '\0');
  const info = sequence(forge, [
    version1,
    distinguishedName(forge, entry.subject),
    sameBytes(forge, ownPublicKeyInfo(key)),
    asn1.create(asn1.Class.CONTEXT_SPECIFIC, 0, true, [extensionRequest]),
  ]);
  return signedPem(forge, 'CERTIFICATE REQUEST', info, signer);
}

interface Contents {
  readonly issuer: Asn1;
  readonly subject: Asn1;
  /** SubjectPublicKeyInfo. */
  readonly publicKey: Buffer;
  readonly extensions: readonly object[];
  readonly signer: KeyObject;
  readonly issuing: Issuing;
  /** An upper limit for the expiration, in milliseconds since 1970. */
  readonly notAfter: number;
}

function signCertificate(forge: Forge, contents: Contents): Pem {
  const { asn1 } = forge;
  const { now, validity, serial } = contents.issuing;

  // TBSCertificate, RFC 5280 section 4.1
  const version3 = primitive(forge, asn1.Type.INTEGER, '\x02');
  const tbs = sequence(forge, [
    asn1.create(asn1.Class.CONTEXT_SPECIFIC, 0, true, [version3]),
    primitive(forge, asn1.Type.INTEGER, positiveSerial(serial)),
    signatureAlgorithm(forge, contents.signer),
    contents.issuer,
    sequence(forge, [
      time(forge, now.getTime() - BACKDATED_MS),
      time(forge, Math.min(now.getTime() + validity, contents.notAfter, LAST_MOMENT)),
    ]),
    contents.subject,
    sameBytes(forge, contents.publicKey),
    wrappedExtensions(forge, contents.extensions),
  ]);
  return signedPem(forge, 'CERTIFICATE', tbs, contents.signer, contents.issuing.sign);
}

/** `[3] EXPLICIT Extensions`, as in certificates. */
function wrappedExtensions({ pki }: Forge, extensions: readonly object[]): Asn1 {
  const withExtensions = pki.createCertificate();
  withExtensions.setExtensions(extensions);
  return pki.certificateExtensionsToAsn1(withExtensions.extensions);
}

/** Signs the content of a certificate or request and formats it as PEM. */
function signedPem(forge: Forge, label: string, content: Asn1, signer: KeyObject, ownSign?: Issuing['sign']): Pem {
  const { asn1 } = forge;
  const der = Buffer.from(asn1.toDer(content).getBytes(), 'latin1');
  const signature = ownSign?.(der) ?? sign(signingDigest(signer), der, signer);

  const signed = sequence(forge, [
    content,
    signatureAlgorithm(forge, signer),
    // the first byte of a BIT STRING is the number of unused bits
    primitive(forge, asn1.Type.BITSTRING, `\0${signature.toString('latin1')}`),
  ]);
  return pemOf(label, Buffer.from(asn1.toDer(signed).getBytes(), 'latin1')) as Pem;
}

function signingDigest(signer: KeyObject): keyof typeof ECDSA_WITH {
  const digest = signatureDigest(signer);
  if (!digest) throw new BootstrapError('internal', 'a key that cannot sign was not rejected earlier');
  return digest;
}

/** Go rejects negative serial numbers, OpenSSL warns about zero: sets the two highest bits to 01. */
function positiveSerial(serial: Buffer): string {
  if (serial.length !== 16) throw new BootstrapError('internal', 'a serial number needs 16 random bytes');
  const bytes = Buffer.from(serial);
  bytes[0] = ((serial[0] ?? 0) & 0x7f) | 0x40;
  return bytes.toString('latin1');
}

function signatureAlgorithm(forge: Forge, signer: KeyObject): Asn1 {
  const { asn1 } = forge;
  const rsa = signer.asymmetricKeyType === 'rsa';
  const oid = asn1.oidToDer(rsa ? RSA_WITH_SHA256 : ECDSA_WITH[signingDigest(signer)]).getBytes();
  return sequence(forge, [
    primitive(forge, asn1.Type.OID, oid),
    ...(rsa ? [primitive(forge, asn1.Type.NULL, '')] : []),
  ]);
}

/** RFC 5280 section 4.1.2.5: UTCTime through 2049, GeneralizedTime from 2050; whole seconds. */
function time(forge: Forge, moment: number): Asn1 {
  const { asn1 } = forge;
  const date = new Date(Math.floor(moment / 1000) * 1000);
  return moment < FIRST_GENERALIZED_TIME
    ? primitive(forge, asn1.Type.UTCTIME, asn1.dateToUtcTime(date))
    : primitive(forge, asn1.Type.GENERALIZEDTIME, asn1.dateToGeneralizedTime(date));
}

/** Organization first, like Go. Always UTF8String, because forge does not validate PrintableStrings. */
function distinguishedName({ asn1, pki }: Forge, { commonName, organization }: DistinguishedName): Asn1 {
  const attribute = (type: string, value: string) => {
    const wellFormed = Buffer.from(value, 'utf8').toString('utf8') === value;
    if (!value || !wellFormed || /[\x00-\x1f\x7f]/.test(value)) {
      throw new BootstrapError('cluster-file', `${JSON.stringify(value)} is not a valid name for a certificate`);
    }
    return { type, value, valueTagClass: asn1.Type.UTF8 };
  };

  return pki.distinguishedNameToAsn1({
    attributes: [
      ...(organization === undefined ? [] : [attribute(OID.organization, organization)]),
      attribute(OID.commonName, commonName),
    ],
  });
}

function subjectAltName(dnsNames: readonly string[], addresses: readonly string[]): object {
  const unfit = dnsNames.find((name) => !/^[\x21-\x7e]+$/.test(name));
  if (unfit !== undefined) {
    throw new BootstrapError('cluster-file', `${JSON.stringify(unfit)} is not a valid DNS name for a certificate`);
  }

  // passed as bytes, because forge's own parser accepts invalid octets and zones
  const bytes = addresses.map((address) => {
    if (canonicalAddress(address) !== address) throw new BootstrapError('internal', `"${address}" is not canonical`);
    return addressBytes(address).toString('latin1');
  });

  const altNames = [
    ...dnsNames.map((value) => ({ type: DNS_NAME, value })),
    ...bytes.map((value) => ({ type: IP_ADDRESS, value })),
  ];
  return { name: 'subjectAltName', altNames };
}

/** RFC 7093 section 2 (1), like Go since 1.25: the first 160 bits of the SHA-256 of the public key bits. */
function keyIdentifier(forge: Forge, publicKey: Buffer): Asn1 {
  const bits = derElements(publicKey)[1];
  if (!bits) throw new BootstrapError('internal', 'a public key without bits');
  // the first byte of a BIT STRING is the number of unused bits, not part of the key
  const digest = hash('sha256', derContent(bits).subarray(1), 'buffer').subarray(0, 20);
  return primitive(forge, forge.asn1.Type.OCTETSTRING, digest.toString('latin1'));
}

/**
 * Reuses existing DER unchanged.
 * @throws BootstrapError if forge would encode it differently
 */
function sameBytes({ asn1 }: Forge, der: Buffer): Asn1 {
  const binary = der.toString('latin1');
  const parsed = asn1.fromDer(binary);
  if (asn1.toDer(parsed).getBytes() !== binary) {
    throw new BootstrapError('failed', 'the subject of a CA certificate is encoded in a way that cannot be copied');
  }
  return parsed;
}

function sequence({ asn1 }: Forge, elements: Asn1[]): Asn1 {
  return asn1.create(asn1.Class.UNIVERSAL, asn1.Type.SEQUENCE, true, elements);
}

function primitive({ asn1 }: Forge, type: Parameters<typeof asn1.create>[1], value: string): Asn1 {
  return asn1.create(asn1.Class.UNIVERSAL, type, false, value);
}
