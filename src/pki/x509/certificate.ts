import { type KeyObject, X509Certificate } from 'node:crypto';
import { addressText } from '../../kubernetes/values/addresses.ts';
import { newCache } from '../../util/cache.ts';
import type { Pem } from '../../util/secret.ts';
import { sha256 } from '../../util/sha256.ts';
import { type CertificateFields, certificateFields, derContent, derElements } from './der.ts';
import { PemError, pemBlocks, pemOf, unlessDamaged } from './pem-blocks.ts';

/** Parses X.509 certificates, and answers simple questions about them, such as who has issued one. */

/** A parsed certificate. */
export interface Certificate extends CertificateFields {
  /** Only its PEM block, with a final newline. */
  readonly pem: Pem;
  readonly x509: X509Certificate;
  readonly publicKey: KeyObject;
  /** Milliseconds since 1970. */
  readonly notBefore: number;
  readonly notAfter: number;
  /** SHA-256 of the DER in hex; equal for identical certificates. */
  readonly fingerprint: string;
  /** It has the comment `EXTENDABLE`. */
  readonly isExtendable: boolean;
}

/**
 * The comment in certificates that are issued with spec.pki.extendOnNodes, which a timer on the node prolongs. Such a
 * certificate is delivered together with that timer. So a client that sees the comment knows without SSH that the machine has
 * the timer. Kubernetes ignores it.
 */
export const EXTENDABLE = 'extended by its node';
/** The OID of the extension "Netscape Comment" in DER. */
const COMMENT = '6086480186f842010d';

/** The PEM label of a certificate with OpenSSL's trust settings. Go skips such blocks. */
export const TRUST_ANCHOR = 'TRUSTED CERTIFICATE';

/**
 * Parses all certificates in a PEM text, in order.
 * @throws PemError if it contains no certificates, or anything else
 */
export function readCertificates(text: string): readonly Certificate[] {
  const blocks = pemBlocks(text).filter(({ label }) => label !== TRUST_ANCHOR);
  if (!blocks.length || isPkcs7(text)) throw noCertificate(text);

  return blocks.map(({ label, pem, der }) => {
    if (label !== 'CERTIFICATE') throw new PemError(`contains a block "${label}" instead of a certificate`);
    return cached(pem, () => {
      const fields = { ...parsed(der), ...certificateFields(der) };
      const isExtendable = fields.extensions.get(COMMENT)?.includes(EXTENDABLE) ?? false;
      return { pem: pem as Pem, fingerprint: sha256(der), ...fields, isExtendable };
    });
  });
}

/** Caches parsed certificates: every node has the same CAs, and OpenSSL needs a millisecond for each. */
const cached = newCache<Certificate>();

function parsed(der: Buffer): Pick<Certificate, 'x509' | 'publicKey' | 'notBefore' | 'notAfter'> {
  try {
    const x509 = new X509Certificate(der);
    const notBefore = Date.parse(x509.validFrom);
    const notAfter = Date.parse(x509.validTo);
    // OpenSSL ignores bytes after the certificate and invalid dates, Go rejects them
    if (x509.raw.equals(der) && notBefore <= notAfter) return { x509, publicKey: x509.publicKey, notBefore, notAfter };
  } catch {
    // the message of OpenSSL is for programmers
  }
  throw new PemError('contains an invalid certificate');
}

/**
 * Recognizes PKCS#7 by the OID signedData at its start, in base64 or DER. The PEM label is not enough, because Active Directory
 * Certificate Services labels such files as certificates.
 */
const isPkcs7 = (text: string): boolean =>
  /-----BEGIN (PKCS7|CERTIFICATE-----\s+MI.{4}YJKoZIhvcNAQcC)/.test(text) || text.slice(0, 16).includes('\x01\x07\x02');

/** The error for a file without a certificate. DER is the other common format, also with the extension `.crt` or `.cer`. */
export function noCertificate(text: string): PemError {
  // DER begins with the tag of a SEQUENCE (0x30, the digit 0), and is not valid UTF-8
  const isDer = text.startsWith('0') && text.includes('\ufffd');
  if (isPkcs7(text)) {
    const command = `openssl pkcs7 -print_certs${isDer ? ' -inform DER' : ''} -in FILE -out FILE.pem`;
    return new PemError('is a PKCS#7 file', `convert it with: ${command}`);
  }

  const hint = isDer ? 'convert DER to PEM with: openssl x509 -inform DER -in FILE' : undefined;
  return new PemError('contains no PEM certificate', hint);
}

/** Like `readCertificates`, but returns an empty list if the text is damaged or contains anything else. */
export function certificatesIn(text: string): readonly Certificate[] {
  return unlessDamaged(() => readCertificates(text)) ?? [];
}

/** A PEM block, also indented or with escaped line ends; or a PEM text in base64, as in a kubeconfig. */
const EMBEDDED = /-----BEGIN CERTIFICATE-----([^-]+)-----END|LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0t[\w+/]+/g;

/** The valid certificates in any file, in order. It may also contain keys, or be a document that embeds them. */
export function certificatesAnywhere(content: Buffer | undefined): readonly Certificate[] {
  if (!content) return [];
  return [...content.toString().matchAll(EMBEDDED)].flatMap(([match, body]) => {
    if (body === undefined) return certificatesAnywhere(Buffer.from(match, 'base64'));
    return certificatesIn(pemOf('CERTIFICATE', Buffer.from(body.replace(/\\[rn]/g, ''), 'base64')));
  });
}

/**
 * Parses a PEM text with exactly one certificate.
 * @throws PemError if it contains none or several
 */
export function readCertificate(text: string): Certificate {
  const [first, ...others] = readCertificates(text);
  if (!first) throw new PemError('contains no PEM certificate');
  if (others.length) throw new PemError(`contains ${others.length + 1} certificates instead of one`);
  return first;
}

/** The subject on one line, as OpenSSL prints it: `O=system:nodes, CN=system:node:cp1`. */
export function subjectText(certificate: Certificate): string {
  return certificate.x509.subject?.replaceAll('\n', ', ') ?? '';
}

/** The name of the issuer, like {@link subjectText}. */
export const issuerText = ({ x509 }: Certificate): string => x509.issuer?.replaceAll('\n', ', ') ?? '';

export const joinPem = (all: readonly Certificate[]): Pem => all.map(({ pem }) => pem).join('') as Pem;

export const isSelfIssued = ({ issuer, subject }: Certificate): boolean => issuer.equals(subject);

/** Whether it may issue certificates. Roots of X.509 version 1 have no extension that says so. */
export const isAuthority = (certificate: Certificate): boolean =>
  certificate.x509.ca || (certificate.isVersion1 && isSelfIssued(certificate));

export const hasSameKey = (a: Certificate, b: Certificate): boolean => a.publicKeyInfo.equals(b.publicKeyInfo);

/** The OID of subjectKeyIdentifier in DER. */
export const SUBJECT_KEY_ID = '551d0e';

/** The OID of subjectAltName in DER, and the tags of its GeneralNames. */
export const SUBJECT_ALT_NAME = '551d11';
export const DNS_NAME = 0x82;
export const IP_ADDRESS = 0x87;

/** @throws PemError if the extension is damaged */
export function alternativeNames({ extensions }: Certificate): Record<'dnsNames' | 'addresses', readonly string[]> {
  const extension = extensions.get(SUBJECT_ALT_NAME);
  const names = extension ? derElements(extension) : [];
  const namesOf = (type: number) => names.filter(([tag]) => tag === type).map(derContent);

  return {
    dnsNames: namesOf(DNS_NAME).map((name) => name.toString('latin1')),
    addresses: namesOf(IP_ADDRESS).map((bytes) =>
      addressText(BigInt(`0x0${bytes.toString('hex')}`), bytes.length === 4 ? 4 : 6),
    ),
  };
}

type Fingerprinted = Pick<Certificate, 'fingerprint'>;

/** Whether a list contains exactly this certificate. */
export function hasCertificate(all: readonly Fingerprinted[], { fingerprint }: Fingerprinted): boolean {
  return all.some((each) => each.fingerprint === fingerprint);
}

/** Removes duplicates and keeps the order. */
export function uniqueCertificates<T extends Fingerprinted>(all: readonly T[]): readonly T[] {
  return all.filter(({ fingerprint }, i) => all.findIndex((other) => other.fingerprint === fingerprint) === i);
}

/** The common name of the subject, which Kubernetes uses as the user name; '' if it has none. */
export function commonNameOf(certificate: Certificate): string {
  const lines = certificate.x509.subject?.split('\n') ?? [];
  return lines.find((line) => line.startsWith('CN='))?.slice(3) ?? '';
}

/** Whether a CA signed it. Checked by the signature, because old and new CAs have the same name. */
export function isIssuedBy(certificate: Certificate, issuer: Certificate): boolean {
  if (verifiedIssuers.get(certificate) === issuer) return true;

  const isIssued = certificate.issuer.equals(issuer.subject) && certificate.x509.verify(issuer.publicKey);
  if (isIssued) verifiedIssuers.set(certificate, issuer);
  return isIssued;
}

/** Several steps of a command check the same certificates. */
const verifiedIssuers = new WeakMap<Certificate, Certificate>();

/** Whether both lists contain the same CA, compared by key: a CA can have several certificates. */
export function shareAuthority(some: readonly Certificate[], others: readonly Certificate[]): boolean {
  return some.some((one) => others.some((other) => hasSameKey(one, other)));
}
