import type { Cluster } from '../../config/cluster.ts';
import { caRenewalWindow, day, days, lifeState, RENEWED_CA_ADVICE } from '../../pki/checks/life.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import type { Authority, AuthorityName, Pki } from '../../pki/pki.ts';
import { JOURNAL, NEW } from '../../pki/rotation/journal.ts';
import type { PkiReading } from '../../pki/stored.ts';
import { findIssuers } from '../../pki/trust/chain.ts';
import {
  type Certificate,
  certificatesIn,
  hasCertificate,
  isSelfIssued,
  readCertificate,
  subjectText,
} from '../../pki/x509/certificate.ts';
import { manualPage, suggest } from '../../util/advice.ts';
import { type Diagnostic, warning } from '../../util/errors.ts';
import { HOUR_MS } from '../../util/time-units.ts';
import {
  desiredExternalCertificates,
  expiredExternalCas,
  externalRenewalAdvice,
  longestPerKey,
} from './external-etcd.ts';

/** Warnings about the expiry of certificates that bootstrap does not renew itself. */

/** A certificate that expires soon, and that `certs renew` cannot extend. */
export interface Expiring {
  /** For a sentence: `the etcd CA`. */
  readonly name: string;
  readonly notAfter: number;
  /** Its message includes the advice, because `-o json` lists only the messages of warnings. */
  readonly warning: Diagnostic;
}

interface ExpiryInput {
  readonly cluster: Cluster;
  readonly authorities: Pki['authorities'];
  /** Without the overlay of a rotation. */
  readonly store: PkiReading;
  readonly now: number;
  /** Milliseconds. It can only widen the time in which `certs check` reports a CA. */
  readonly within?: number | undefined;
}

/**
 * Finds the CAs that issue the cluster's certificates, their issuers, and the certificates for an external etcd, if they expire soon or
 * have expired. The first to expire is on top. An old CA that a rotation still trusts, but that no longer issues, is left out.
 */
export function findExpiring(input: ExpiryInput): readonly Expiring[] {
  const ofAuthorities = [...input.authorities].flatMap(([name, authority]) => expiringOfCa(name, authority, input));
  return [...ofAuthorities, ...expiringOfExternalEtcd(input)].sort((a, b) => a.notAfter - b.notAfter);
}

function expiringOfCa(name: AuthorityName, authority: Authority, input: ExpiryInput): readonly Expiring[] {
  const { cluster, store, now, within = 0 } = input;
  const isDue = (certificate: Certificate) => {
    const window = caRenewalWindow(certificate, cluster.pki.certValidityHours * HOUR_MS);
    return certificate.notAfter - now < Math.max(window, within);
  };

  const ca = readCertificate(authority.certificate);
  const known = longestPerKey(certificatesIn(authority.bundle + (authority.chain ?? '')));
  const found = findIssuers([ca], known)
    .filter(isDue)
    .map((issuer) => expiringIssuer(issuer, name, now));
  if (!isDue(ca)) return found;

  const file = `${AUTHORITY_PATHS[name]}.crt`;
  const next = store.read(JOURNAL) ? certificatesIn(store.read(`${NEW}/${file}`)?.text ?? '') : [];
  const isNew = hasCertificate(next, ca);
  const advice = next.length && !isNew ? FINISH_ROTATION : adviceForCa(name, ca, authority);
  const text = `${store.shown(isNew ? `${NEW}/${file}` : file)}: the CA ${expiryText(ca, now)}; its certificates expire with it`;
  return [{ name: `the ${name} CA`, notAfter: ca.notAfter, warning: warning(`${text}; ${advice}`) }, ...found];
}

const FINISH_ROTATION = `finish its rotation before that: ${suggest('bootstrap certs rotate-ca --status')} shows the next step`;

function adviceForCa(name: AuthorityName, ca: Certificate, { key }: Authority): string {
  if (!key || !isSelfIssued(ca)) return RENEWED_CA_ADVICE;
  return `${suggest(`bootstrap certs rotate-ca ${name} --apply`)} replaces it. Without SSH or before the first boot, see ${manualPage('docs/guides/certs.md')}#a-ca-expires-soon`;
}

function expiringIssuer(issuer: Certificate, ca: AuthorityName, now: number): Expiring {
  const name = `an issuer of the ${ca} CA`;
  const text = `${name}, ${subjectText(issuer)}, ${expiryText(issuer, now)}; clients that verify the complete chain need it`;
  return { name, notAfter: issuer.notAfter, warning: warning(`${text}; ${RENEWED_CA_ADVICE}`) };
}

function expiringOfExternalEtcd({ cluster, now, within = 0 }: ExpiryInput): readonly Expiring[] {
  const due = desiredExternalCertificates(cluster, now).filter(
    ({ certificate }) =>
      ['ending', 'expired'].includes(lifeState(certificate, now)) || certificate.notAfter - now < within,
  );
  const unique = new Map(due.map((each) => [each.certificate.fingerprint, each]));

  return [...unique.values()].map(({ role, path, certificate }) => {
    const name = role === 'ca' ? 'a CA of the external etcd' : 'the client certificate for the external etcd';
    const text = `${path}: ${name}, ${subjectText(certificate)}, ${expiryText(certificate, now)}`;
    return {
      name,
      notAfter: certificate.notAfter,
      warning: warning(`${text}; ${externalRenewalAdvice('source', path)}`),
    };
  });
}

/** Warns about expired CAs in the `caFile` of an external etcd that also has valid ones: only the members show which one they need. */
export function warnOfExpiredExternalCas(cluster: Cluster, now: number): readonly Diagnostic[] {
  return expiredExternalCas(cluster, now).map(({ path, certificate }) => {
    const text = `${path}: a CA of the external etcd, ${subjectText(certificate)}, ${expiryText(certificate, now)}`;
    return warning(`${text}; if no member uses it, remove it. Otherwise ${externalRenewalAdvice('source', path)}`);
  });
}

/** `expires on 2027-01-13, in 9 days`. */
function expiryText({ notAfter }: Certificate, now: number): string {
  return notAfter > now ? `expires on ${day(notAfter)}, in ${days(notAfter - now)}` : `expired on ${day(notAfter)}`;
}
