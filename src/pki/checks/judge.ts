import { listed } from '../../util/text.ts';
import type { ExtendedUsage, LeafEntry } from '../inventory.ts';
import {
  alternativeNames,
  type Certificate,
  hasSameKey,
  isAuthority,
  isIssuedBy,
  isSelfIssued,
  issuerText,
  subjectText,
} from '../x509/certificate.ts';
import { derContent, derElements } from '../x509/der.ts';
import { findExcludedHost, findExcludedName, limitsSubjects } from '../x509/name-constraints.ts';
import { PemError, unlessDamaged } from '../x509/pem-blocks.ts';

/** Finds certificates that TLS clients would reject, whatever the cluster file requires. This matters for those of an external CA. */

/** Why Kubernetes rejects a certificate. */
export interface Objection {
  readonly kind: 'issuer' | 'usage' | 'unsupported';
  /** A continuation of the certificate's name: `has a negative serial number, …`. */
  readonly message: string;
}

type Purpose =
  /** A trusted CA, and the certificates that it must issue. */
  | { readonly issues: readonly Pick<LeafEntry, 'path' | 'usages' | 'dnsNames' | 'addresses'>[] }
  /** A certificate that a server or client presents. */
  | { readonly issuer: Certificate; readonly usages: readonly ExtendedUsage[] };

/**
 * Judges a certificate as Kubernetes, etcd and kubectl do (Go's crypto/x509); `lifeState` judges its dates. A chain ends at the first
 * trusted certificate, so neither the signature of a CA nor its issuers matter. test/integration/certificate-forms.test.ts compares the
 * results with the real programs.
 * @returns empty if it is accepted
 */
export function judgeCertificate(certificate: Certificate, purpose: Purpose): readonly Objection[] {
  try {
    if ('issues' in purpose) {
      if (!isAuthority(certificate)) return [{ kind: 'usage', message: 'is not a CA certificate' }];
      const usages = [...new Set(purpose.issues.flatMap((leaf) => leaf.usages))];
      const excluded = findExcludedName(certificate, purpose.issues);
      return [...checkEncoding(certificate), ...checkUsages(certificate, usages), ...asUnsupported(excluded)];
    }

    const wrongIssuer = checkIssuer(certificate, purpose.issuer);
    // with a wrong signature, nothing else in it can be trusted
    if (wrongIssuer) return [{ kind: 'issuer', message: wrongIssuer }];

    const excluded = findExcludedName(purpose.issuer, [alternativeNames(certificate)]);
    return [
      ...checkEncoding(certificate),
      ...checkSignatureAlgorithm(certificate),
      ...checkUsages(certificate, purpose.usages),
      ...asUnsupported(excluded && `is from a CA that ${excluded}`),
    ];
  } catch (error) {
    if (!(error instanceof PemError)) throw error;
    return asUnsupported(error.message);
  }
}

/**
 * Judges the issuers of a CA as OpenSSL does. Unlike Go, it continues a chain up to its root, and applies the limits of each issuer
 * (RFC 5280 section 6.1).
 * @param known certificates that can be its issuers
 * @param servers the serving certificates that the CA issues
 * @returns the exceeded limits; each `message` is a sentence without its subject, which is `issuer`
 */
export function judgeIssuers(ca: Certificate, known: readonly Certificate[], servers: readonly LeafEntry[]) {
  const found: { readonly issuer: Certificate; readonly message: string }[] = [];
  const chain = [ca];
  let last = ca;
  while (!isSelfIssued(last)) {
    const issuer = known.find((each) => isIssuedBy(last, each) && !chain.some((other) => hasSameKey(each, other)));
    if (!issuer) break;

    const messages = unlessDamaged(() => [...exceededLimits(issuer, chain.length, servers)]);
    for (const message of messages ?? ['has an invalid extension']) found.push({ issuer, message });
    chain.push(issuer);
    last = issuer;
  }
  return found;
}

/** @param depth the number of CAs below the issuer */
function* exceededLimits(issuer: Certificate, depth: number, servers: readonly LeafEntry[]): Generator<string> {
  if (!isAuthority(issuer)) yield 'is not a CA certificate';

  const length = pathLengthOf(issuer);
  if (length < depth) yield `has the path length ${length}, but needs at least ${depth}`;

  const excluded = findExcludedHost(issuer, servers);
  if (excluded) yield excluded;
  if (limitsSubjects(issuer)) yield 'has a name constraint for subjects';

  for (const { message } of checkUsages(issuer, ['serverAuth'])) yield message;
  for (const id of issuer.criticalExtensions)
    if (!MAY_BE_CRITICAL.test(id)) yield `has the critical extension ${formatOid(id)}`;
}

// OIDs in this file are written as their DER content, in hex
const BASIC_CONSTRAINTS = '551d13';
const INTEGER = 0x02;

function pathLengthOf({ extensions }: Certificate): number {
  const extension = extensions.get(BASIC_CONSTRAINTS);
  const limit = extension && derElements(extension).find(([tag]) => tag === INTEGER);
  return limit ? Number.parseInt(hexOf(limit), 16) : Infinity;
}

const asUnsupported = (message: string | undefined): readonly Objection[] =>
  message ? [{ kind: 'unsupported', message }] : [];

const hexOf = (element: Buffer | undefined): string => (element ? derContent(element).toString('hex') : '');

function checkIssuer(leaf: Certificate, issuer: Certificate): string | undefined {
  if (isIssuedBy(leaf, issuer)) return undefined;
  const actual = issuerText(leaf);
  const expected = subjectText(issuer);
  return `was not issued by ${expected}, but by ${actual === expected ? 'another CA with that name' : actual}`;
}

/**
 * The extensions that may be critical (crypto/x509, processExtensions): key usage, alternative names, basic and name constraints, CRL
 * distribution points, policies with their mappings and constraints, extended key usage, inhibit anyPolicy. OIDs are DER in hex.
 */
const MAY_BE_CRITICAL = /^551d(0f|11|13|1e|1f|20|21|24|25|36)$/;
/** P-256, P-384 and P-521. */
const NAMED_CURVES = ['2a8648ce3d030107', '2b81040022', '2b81040023'];
const SIGN_BIT = 0x80;

function checkEncoding({ serial, publicKey, publicKeyInfo, criticalExtensions }: Certificate): readonly Objection[] {
  const [algorithm = publicKeyInfo] = derElements(publicKeyInfo);
  const [, curve] = derElements(algorithm);
  const [firstSerialByte = 0] = derContent(serial);

  const found: string[] = [];
  if (firstSerialByte & SIGN_BIT) found.push('a negative serial number');
  if (publicKey.asymmetricKeyType === 'ec' && !NAMED_CURVES.includes(hexOf(curve)))
    found.push('a key with explicit curve parameters or an unknown curve');
  for (const id of criticalExtensions)
    if (!MAY_BE_CRITICAL.test(id)) found.push(`the critical extension ${formatOid(id)}`);

  return found.flatMap((what) => asUnsupported(`has ${what}, which Kubernetes rejects`));
}

/** `551d0e` → `2.5.29.14` (X.690 section 8.19). */
function formatOid(hex: string): string {
  // each byte has 7 bits of a number; the highest bit is set if more bytes follow
  const numbers = hex.match(/(?:[89a-f].)*[0-7]./g) ?? [];
  const [first = 0, ...others] = numbers.map((each) =>
    Buffer.from(each, 'hex').reduce((sum, byte) => sum * 128 + (byte & 0x7f), 0),
  );

  // the first number encodes two: X * 40 + Y
  const top = Math.min(2, Math.floor(first / 40));
  return [top, first - top * 40, ...others].join('.');
}

/** RSA and ECDSA with SHA-256, SHA-384 or SHA-512, and Ed25519. */
const SIGNATURES = /^(2a864886f70d01010[bcd]|2a8648ce3d04030[234]|2b6570)$/;
const SHA_1 = /^(2a864886f70d010105|2a8648ce3d0401|2b0e03021d)$/;
const RSA_PSS = '2a864886f70d01010a';
/** The same SHA-2 digest for the message and the mask, and a salt of that length (crypto/x509, getSignatureAlgorithmFromAI). */
const PSS_PARAMETERS = [
  /(608648016503040201.*){2}a203020120/, // SHA-256, 32 bytes
  /(608648016503040202.*){2}a203020130/, // SHA-384, 48 bytes
  /(608648016503040203.*){2}a203020140/, // SHA-512, 64 bytes
];

function checkSignatureAlgorithm({ signatureAlgorithm }: Certificate): readonly Objection[] {
  const [id = '', parameters = ''] = derElements(signatureAlgorithm).map(hexOf);
  if (SIGNATURES.test(id)) return [];

  if (id === RSA_PSS) {
    if (PSS_PARAMETERS.some((each) => each.test(parameters))) return [];
    return asUnsupported(
      'is signed with RSA-PSS parameters that Kubernetes rejects; use SHA-256 and a salt of 32 bytes',
    );
  }

  const name = SHA_1.test(id) ? 'SHA-1' : `the algorithm ${formatOid(id)}`;
  return asUnsupported(`is signed with ${name}, which Kubernetes rejects; use SHA-256`);
}

const EXTENDED_KEY_USAGE = '551d25';
const ANY_USAGE = '551d2500';
const USAGES: Readonly<Record<ExtendedUsage, string>> = {
  serverAuth: '2b06010505070301',
  clientAuth: '2b06010505070302',
};

/** The extended key usages of a CA limit those of its certificates. Go ignores the key usage of a leaf. */
function checkUsages({ extensions }: Certificate, needed: readonly ExtendedUsage[]): readonly Objection[] {
  const extension = extensions.get(EXTENDED_KEY_USAGE);
  const allowed = extension ? derElements(extension).map(hexOf) : [];
  if (!allowed.length || allowed.includes(ANY_USAGE)) return [];

  const missing = needed.filter((usage) => !allowed.includes(USAGES[usage]));
  return missing.length ? [{ kind: 'usage', message: `is not valid for ${listed(missing)}` }] : [];
}
