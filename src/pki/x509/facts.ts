import { canonicalAddress } from '../../kubernetes/values/addresses.ts';
import type { Life } from '../checks/life.ts';
import { type Certificate, certificatesIn, subjectText } from './certificate.ts';
import { keyAlgorithm } from './keys.ts';

/** The main fields of a certificate, for output. */
export interface CertificateFacts extends Life {
  /** `O=system:nodes, CN=system:node:cp1`. */
  readonly subject: string;
  /** `DNS:localhost`, `IP:10.0.0.11`. */
  readonly sans: readonly string[];
  /** `CN=kubernetes`, or `kubernetes CA` if it was found among the CAs of the cluster. */
  readonly issuer: string;
  /** The CA of this cluster that issued it, or the certificate itself. Undefined if neither did, or if that was not checked. */
  readonly issuedBy?: IssuedBy | undefined;
  /** `ECDSA-P256`. */
  readonly algorithm: string;
  /** Lowercase hex. */
  readonly serial: string;
  /** SHA-256 of the DER, hex. */
  readonly fingerprint: string;
  /** A timer on its node prolongs it before it expires (spec.pki.extendOnNodes). */
  readonly isExtendable?: true;
}

type IssuedBy = 'itself' | { readonly ca: string; readonly age: 'old' | 'new' | undefined };

export type IssuerFacts = Pick<CertificateFacts, 'issuer' | 'issuedBy'>;

/** @param issuer name of the issuer, if known */
export function factsOf(certificate: Certificate, issuer?: IssuerFacts): CertificateFacts {
  const { subjectAltName, serialNumber, issuer: name } = certificate.x509;
  return {
    subject: subjectText(certificate),
    sans: (subjectAltName?.split(', ') ?? []).map(formatName),
    ...(issuer ?? { issuer: name?.replaceAll('\n', ', ') || 'a CA without a name' }),
    algorithm: keyAlgorithm(certificate.publicKey),
    notBefore: certificate.notBefore,
    notAfter: certificate.notAfter,
    serial: serialNumber.toLowerCase(),
    fingerprint: certificate.fingerprint,
    ...(certificate.isExtendable && { isExtendable: true }),
  };
}

/** The facts of all certificates in a file, in order; empty if it is damaged or contains anything else. */
export function factsIn(content: Buffer | string | undefined): readonly CertificateFacts[] {
  if (!content?.includes('-----BEGIN CERTIFICATE-----')) return [];
  return certificatesIn(content.toString()).map((certificate) => factsOf(certificate));
}

/** `DNS:localhost` → `localhost`. */
export function hostIn(san: string): string {
  return san.replace(/^(?:DNS|IP):/, '');
}

/** Shortens IPv6 addresses, which OpenSSL writes in full. */
function formatName(name: string): string {
  const address = /^IP Address:(.*)$/.exec(name)?.[1];
  return address === undefined ? name : `IP:${canonicalAddress(address) ?? address}`;
}
