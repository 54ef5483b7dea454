import { suggest } from '../../util/advice.ts';
import { type Diagnostic, error } from '../../util/errors.ts';
import type { SecretPem } from '../../util/secret.ts';
import { lifeProblems } from '../checks/assess.ts';
import { judgeCertificate } from '../checks/judge.ts';
import type { PkiInventory } from '../inventory.ts';
import type { AuthorityName } from '../pki.ts';
import { type Certificate, isSelfIssued, issuerText } from '../x509/certificate.ts';

/** Checks a CA that the user supplies, before the cluster depends on it. */

/** A CA that the user has created. */
export interface GivenAuthority {
  readonly name: AuthorityName;
  /** For messages. */
  readonly file: string;
  readonly certificate: Certificate;
  /** Undefined for an external CA. */
  readonly key: SecretPem | undefined;
  readonly issuers: readonly Certificate[];
}

/** Why this cluster would not work with a CA. */
export function checkGivenAuthority(
  { name, file, certificate }: Pick<GivenAuthority, 'name' | 'file' | 'certificate'>,
  { leaves }: PkiInventory,
  now: Date,
): readonly Diagnostic[] {
  const objections = judgeCertificate(certificate, { issues: leaves.filter(({ authority }) => authority === name) });
  return [
    ...lifeProblems(certificate, file, now),
    ...objections.map(({ message }) =>
      error(`${file}: ${message}`, 'Kubernetes would reject its certificates: use another CA'),
    ),
  ];
}

/** What the user should know about an intermediate CA; empty for a root. */
export function describeIntermediate({ name, file, certificate, issuers }: GivenAuthority): readonly string[] {
  if (isSelfIssued(certificate)) return [];

  const trust = `${file}: is an intermediate CA: it is trusted directly, without its issuer`;
  if (name !== 'kubernetes' || issuers.some(isSelfIssued)) return [trust];

  const missing = issuerText(issuers.at(-1) ?? certificate);
  return [
    trust,
    `${file}: lacks the certificate of ${missing}. kubectl works without it, but clients such as Python's cannot verify the API server. Add it with ${suggest('bootstrap certs import FILE')} when no rotation is in progress`,
  ];
}
