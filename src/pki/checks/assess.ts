import type { KeyAlgorithm } from '../../config/cluster.ts';
import { type Diagnostic, error } from '../../util/errors.ts';
import type { SecretPem } from '../../util/secret.ts';
import type { CertifiedAuthority } from '../pki.ts';
import type { PkiStore } from '../store.ts';
import type { ParsedPki, StoredLeaf } from '../stored.ts';
import { type Certificate, isSelfIssued } from '../x509/certificate.ts';
import { keyAlgorithm, privateKey } from '../x509/keys.ts';
import { unlessDamaged } from '../x509/pem-blocks.ts';
import { type CertificateRequirements, findMismatches, keyMismatch, type Mismatch } from './fit.ts';
import { day, EXPIRED_CA_ADVICE, expiresWithCa, lifeState, RENEWED_CA_ADVICE } from './life.ts';

/** Decides for `ensure.ts` whether a stored certificate is kept or issued again. A "leaf" is a certificate that is not a CA. */

/** What to do with a leaf certificate. */
export interface LeafVerdict {
  readonly leaf: StoredLeaf;
  /** Undefined to keep it. */
  readonly change: 'created' | 'reissued' | 'renewed' | undefined;
  /** The existing key, to keep it or to issue the certificate for it; undefined to generate a new one. */
  readonly key: SecretPem | undefined;
  /** What is wrong with the existing certificate. */
  readonly reasons: readonly Mismatch[];
  /** It should be renewed. */
  readonly isDue: boolean;
}

/** Reasons not to issue anything: a CA has expired, or is not valid yet. */
export function blockers(stored: ParsedPki, now: Date, store: PkiStore): readonly Diagnostic[] {
  return [...stored.authorities.values()].flatMap(({ entry, certificate, key }) =>
    certificate ? lifeProblems(certificate, store.shown(`${entry.path}.crt`), now, key !== undefined) : [],
  );
}

/**
 * Why a CA certificate cannot be used now.
 * @param file its name for messages.
 * @param hasKey whether the CA is in `pki/` with its key; this only selects the hint
 */
export function lifeProblems(certificate: Certificate, file: string, now: Date, hasKey = false): readonly Diagnostic[] {
  const state = lifeState(certificate, now.getTime());
  if (state === 'expired') {
    const message = `${file}: the CA expired on ${day(certificate.notAfter)}`;
    return [error(message, hasKey && isSelfIssued(certificate) ? EXPIRED_CA_ADVICE : RENEWED_CA_ADVICE)];
  }

  if (state !== 'not-yet-valid') return [];
  const from = new Date(certificate.notBefore).toISOString();
  return [error(`${file}: the CA is not valid before ${from}`, 'check the clock of this machine')];
}

/**
 * Decides what to do with a leaf certificate.
 * @returns a problem if it must be issued although the key of its CA is not here
 */
export function assessLeaf(
  leaf: StoredLeaf,
  issuer: CertifiedAuthority,
  requirements: CertificateRequirements,
  store: PkiStore,
  renewal: Renewal | undefined,
): LeafVerdict | Diagnostic {
  const { entry, certificate, key, damage } = leaf;
  const reasons = leafMismatches(leaf, issuer.certificate, requirements);
  const isDue = renewal !== undefined && isSelected(renewal, leaf, issuer.certificate, requirements.now);
  const keep: LeafVerdict = { leaf, change: undefined, key, reasons, isDue };

  if (!issuer.key) {
    const whyNeeded = isDue && renewal.named ? 'should be renewed' : whyUnusable(leaf, reasons);
    // without the CA's key, nothing can be issued here. So a certificate that works is kept, even with harmless mismatches
    if (whyNeeded === undefined) return keep;

    const file = store.shown(`${entry.path}.crt`);
    const issuerKeyFile = store.shown(`${issuer.entry.path}.key`);
    return error(`${file}: ${whyNeeded}; issuing it needs ${issuerKeyFile}`);
  }

  const isMissing = certificate === undefined && damage === undefined;
  if (isMissing) return { ...keep, change: 'created', key: reusableKey(key, requirements) };
  if (isDue) return { ...keep, change: 'renewed', key: renewal.keepKeys ? reusableKey(key, requirements) : undefined };
  if (!key || reasons.length) return { ...keep, change: 'reissued', key: undefined };
  return keep;
}

/** Undefined if the certificate works, despite these mismatches. */
function whyUnusable({ certificate, key }: StoredLeaf, reasons: readonly Mismatch[]): string | undefined {
  if (certificate && key && !reasons.some(preventsRendering)) return undefined;
  return reasons.map(({ message }) => message).join('; ') || 'is missing';
}

function reusableKey(key: SecretPem | undefined, { algorithm }: CertificateRequirements): SecretPem | undefined {
  return key && keyHasAlgorithm(key, algorithm) ? key : undefined;
}

/**
 * Whether a mismatch makes a certificate unusable. The kind `unsupported` does not count: `certs import` rejects such
 * certificates, but a cluster that already runs with one must stay manageable.
 */
export const preventsRendering = ({ kind, harmful }: Mismatch): boolean => harmful && kind !== 'unsupported';

/**
 * Finds everything that is wrong with a leaf certificate and its key; empty if there is no certificate.
 * @param issuer undefined skips the comparison with the CA
 */
export function leafMismatches(
  { entry, certificate, key, isLocked, damage }: StoredLeaf,
  issuer: Certificate | undefined,
  requirements: CertificateRequirements,
): readonly Mismatch[] {
  if (damage !== undefined) return [{ kind: 'unreadable', message: damage, harmful: true }];
  if (!certificate) return [];
  if (!key && !isLocked) return [{ kind: 'key', message: 'has no key file', harmful: true }];

  const found = issuer ? findMismatches(certificate, entry, issuer, requirements) : [];
  if (found.some(({ kind }) => kind === 'issuer' || kind === 'unreadable')) return found;

  const misfit = key && keyMismatch(certificate, key);
  return misfit ? [...found, misfit] : found;
}

/** Whether the key is readable and has this algorithm. */
export function keyHasAlgorithm(key: SecretPem, algorithm: KeyAlgorithm): boolean {
  return unlessDamaged(() => keyAlgorithm(privateKey(key))) === algorithm;
}

/** Which valid certificates to renew. */
export interface Renewal {
  /** Paths under `pki/`, without extension. */
  readonly paths: ReadonlySet<string>;
  /** The user selected them by name: a missing CA key is then an error. */
  readonly named: boolean;
  /** Only certificates that expire within this time, in milliseconds. */
  readonly within: number | undefined;
  /** Keep existing keys if their algorithm matches. */
  readonly keepKeys: boolean;
}

/**
 * Whether this renewal applies to a certificate. It skips missing ones, which are issued anyway. With `within`, it also skips
 * those that expire with their CA, because they would not last longer.
 */
function isSelected({ paths, within }: Renewal, { entry, certificate }: StoredLeaf, issuer: Certificate, now: Date) {
  if (!certificate || !paths.has(entry.path)) return false;
  if (within === undefined) return true;
  return lifeState(certificate, now.getTime(), within) !== 'ok' && !expiresWithCa(certificate, issuer);
}
