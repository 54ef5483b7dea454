import { isDeepStrictEqual } from 'node:util';
import {
  alternativeNames,
  type Certificate,
  commonNameOf,
  hasCertificate,
  hasSameKey,
  isIssuedBy,
} from '../x509/certificate.ts';
import { keyAlgorithm } from '../x509/keys.ts';
import { unlessDamaged } from '../x509/pem-blocks.ts';
import { expiresWithCa, type Life, lifeState } from './life.ts';

/**
 * Compares the certificate on a node (`installed`) with the one in the cluster directory (`own`), so that an outdated copy of
 * the directory never undoes a renewal.
 */

/**
 * - `replace`: the directory's certificate may be installed.
 * - `keep`: the installed certificate is newer, and matches the cluster file.
 * - `reissue`: the installed certificate is newer, but has other names or another type of key, or both have expired.
 *   Neither certificate can be used, so a new one must be issued.
 */
export type InstalledVerdict = 'replace' | 'keep' | 'reissue';

interface Comparison {
  readonly installed: Certificate;
  /** The certificate in the cluster directory. It shows what the cluster file requires. */
  readonly own: Certificate;
  /** The CA that currently issues this certificate, according to the cluster directory. */
  readonly issuer: Certificate;
  /** Milliseconds since 1970. */
  readonly now: number;
}

/**
 * Decides whether a node keeps its certificate. Newer means issued later, not expiring later, so that a shorter validity can be
 * installed. A certificate that is not valid now is never kept, and never replaces a valid one: it has expired, or is from a wrong clock.
 */
export function judgeInstalled({ installed, own, issuer, now }: Comparison): InstalledVerdict {
  if (!isIssuedBy(installed, issuer)) return 'replace';
  const haveBothExpired = installed.notAfter < now && own.notAfter < now;
  if (!isValid(installed, now)) return haveBothExpired && installed.notBefore > own.notBefore ? 'reissue' : 'replace';
  if (isValid(own, now) && installed.notBefore <= own.notBefore) return 'replace';

  return hasSameIdentity(installed, own) ? 'keep' : 'reissue';
}

/** Whether the directory's certificate ends with its CA, and a matching installed one lasts longer. */
export function isCutShort({ installed, own, issuer, now }: Comparison): boolean {
  if (!expiresWithCa(own, issuer) || installed.notAfter <= own.notAfter) return false;
  return isIssuedBy(installed, issuer) && isValid(installed, now) && hasSameIdentity(installed, own);
}

/**
 * Whether a node has made the installed certificate by extending the directory's (spec.pki.extendOnNodes). That keeps the key
 * and the start of the validity.
 */
export const isExtensionOf = (installed: Certificate, own: Certificate): boolean =>
  installed.isExtendable && installed.notBefore === own.notBefore && hasSameKey(installed, own);

/** Whether a process that serves this certificate has loaded the desired one. */
export const isSameOrExtended = (served: Certificate, desired: Certificate): boolean =>
  served.fingerprint === desired.fingerprint || isExtensionOf(served, desired);

/** Whether a node has a renewed certificate of the same CA. A CA with another key is a rotation, not a renewal. */
export function isRenewedAuthority({ installed, own, now }: Omit<Comparison, 'issuer'>): boolean {
  const isSameCa = hasSameKey(installed, own) && installed.subject.equals(own.subject);
  return (
    isSameCa && isValid(installed, now) && installed.notBefore > own.notBefore && installed.notAfter > own.notAfter
  );
}

/** The installed CA certificates that are renewals of the directory's, and that it lacks. */
export function findRenewed(installed: readonly Certificate[], own: readonly Certificate[], now: number) {
  const isRenewal = (each: Certificate) => own.some((one) => isRenewedAuthority({ installed: each, own: one, now }));
  return installed.filter((each) => !hasCertificate(own, each) && isRenewal(each));
}

const isValid = (life: Life, now: number): boolean => lifeState(life, now, 0) === 'ok';

const hasSameIdentity = (a: Certificate, b: Certificate): boolean =>
  unlessDamaged(() => isDeepStrictEqual(identityOf(a), identityOf(b))) ?? false;

/** What the cluster file determines. External CAs add other attributes to the subject, and the common name to the names. */
function identityOf(certificate: Certificate) {
  const { dnsNames, addresses } = alternativeNames(certificate);
  const { subject = '', keyUsage = [] } = certificate.x509;
  return {
    subject: new Set(subject.split('\n').filter((line) => /^(CN|O)=/.test(line))),
    names: new Set([commonNameOf(certificate), ...dnsNames, ...addresses]),
    usages: new Set(keyUsage),
    algorithm: keyAlgorithm(certificate.publicKey),
    isExtendable: certificate.isExtendable,
  };
}
