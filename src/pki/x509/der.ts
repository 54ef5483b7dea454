import { PemError } from './pem-blocks.ts';

/** A minimal reader for DER, the binary encoding of certificates, in which each element has a tag, a length and a content. */

/**
 * Fields of a certificate that Node's X509Certificate does not return: names, which Go compares byte by byte, and extensions such as
 * key usage and key identifiers. For writing certificates, see node-forge.
 */
export interface CertificateFields {
  /** In DER. Like all elements here, it includes tag and length. */
  readonly issuer: Buffer;
  readonly subject: Buffer;
  readonly serial: Buffer;
  readonly signatureAlgorithm: Buffer;
  /** X.509 version 1, which has no extensions. */
  readonly isVersion1: boolean;
  /** SubjectPublicKeyInfo. Exporting the key takes OpenSSL longer than parsing the certificate. */
  readonly publicKeyInfo: Buffer;
  /** The value of each extension, by its OID in DER without tag and length, in hex: `551d0e` is subjectKeyIdentifier. */
  readonly extensions: ReadonlyMap<string, Buffer>;
  /** The OIDs of the extensions that are marked as critical. */
  readonly criticalExtensions: readonly string[];
}

/** The tags of the fields [0] and [3] of a TBSCertificate. */
const VERSION = 0xa0;
const EXTENSIONS = 0xa3;

/** @param certificate in DER, already parsed by OpenSSL */
export function certificateFields(certificate: Buffer): CertificateFields {
  const [tbs = certificate] = derElements(certificate);
  // TBSCertificate, RFC 5280 section 4.1: [0] version, serial, algorithm, issuer, validity, subject, key, …, [3] extensions
  const fields = derElements(tbs);
  const isVersion1 = fields[0]?.[0] !== VERSION;
  const [serial, signatureAlgorithm, issuer, , subject, publicKeyInfo] = isVersion1 ? fields : fields.slice(1);
  if (!serial || !signatureAlgorithm || !issuer || !subject || !publicKeyInfo)
    throw new PemError('contains an invalid certificate');

  const [list] = fields.filter(([tag]) => tag === EXTENSIONS).flatMap(derElements);
  const extensions = new Map<string, Buffer>();
  const criticalExtensions: string[] = [];
  for (const extension of list ? derElements(list) : []) {
    // the OID, an optional BOOLEAN `critical`, and the value
    const [id = extension, ...rest] = derElements(extension).map(derContent);
    const oid = id.toString('hex');
    const isCritical = rest.length > 1 && Boolean(rest[0]?.[0]);
    extensions.set(oid, rest.at(-1) ?? id);
    if (isCritical) criticalExtensions.push(oid);
  }

  return { issuer, subject, serial, signatureAlgorithm, isVersion1, publicKeyInfo, extensions, criticalExtensions };
}

/**
 * The content of a DER element.
 * @throws PemError if it is truncated
 */
export function derContent(element: Buffer): Buffer {
  const { content, end } = header(element, 0);
  return element.subarray(content, end);
}

/**
 * The elements in a constructed element, each with tag and length.
 * @throws PemError if one is truncated
 */
export function derElements(element: Buffer): readonly Buffer[] {
  const inside = derContent(element);
  const elements: Buffer[] = [];
  for (let at = 0; at < inside.length;) {
    const { end } = header(inside, at);
    elements.push(inside.subarray(at, end));
    at = end;
  }
  return elements;
}

/** With this bit, the first byte of a length is the number of its other bytes (X.690 section 8.1.3). */
const LONG_FORM = 0x80;

/** The offsets at which the content of an element begins and ends. */
function header(der: Buffer, at: number): { readonly content: number; readonly end: number } {
  const firstLengthByte = der[at + 1];
  // the long form without other bytes is the indefinite length of BER, which DER does not allow
  if (firstLengthByte === undefined || firstLengthByte === LONG_FORM) throw truncated();

  const lengthBytes = firstLengthByte < LONG_FORM ? 0 : firstLengthByte - LONG_FORM;
  const content = at + 2 + lengthBytes;
  if (lengthBytes > 4 || content > der.length) throw truncated();

  const length = lengthBytes === 0 ? firstLengthByte : der.readUIntBE(at + 2, lengthBytes);
  const end = content + length;
  if (end > der.length) throw truncated();
  return { content, end };
}

const truncated = (): PemError => new PemError('contains a truncated certificate or key');
