import { type Diagnostic, error } from '../../util/errors.ts';
import type { AuthorityEntry, PkiInventory } from '../inventory.ts';
import type { PkiFile } from '../store.ts';
import type { ParsedPki, StoredAuthority } from '../stored.ts';
import { CHAIN, findIssuers } from '../trust/chain.ts';
import { checkGivenAuthority } from '../trust/given-authority.ts';
import {
  type Certificate,
  hasCertificate,
  hasSameKey,
  joinPem,
  SUBJECT_KEY_ID,
  subjectText,
  uniqueCertificates,
} from '../x509/certificate.ts';
import { derContent } from '../x509/der.ts';

/** The part of `certs import` that handles CA certificates: a CA that was renewed with the same key, and its issuers. */

/** A CA certificate to import, with the name of its file. */
export interface GivenCertificate {
  readonly file: string;
  readonly certificate: Certificate;
}

/** A new certificate for the key of a CA, or a certificate of one of its issuers. */
export interface RenewedAuthority extends GivenCertificate {
  readonly entry: AuthorityEntry;
  readonly role: 'authority' | 'issuer';
}

/**
 * Selects the CA certificates that can be imported without a rotation, because they change no trusted key.
 * @returns `files` must be written in their order
 */
export function acceptRenewedAuthorities(
  given: readonly GivenCertificate[],
  { authorities }: ParsedPki,
  inventory: PkiInventory,
  now: Date,
) {
  const longestFirst = given.toSorted((a, b) => b.certificate.notAfter - a.certificate.notAfter);
  const renewalOf = (current: Certificate) => longestFirst.find(({ certificate }) => isRenewalOf(certificate, current));
  const renewed: RenewedAuthority[] = [];
  const files: PkiFile[] = [];
  const diagnostics: Diagnostic[] = [];

  for (const authority of authorities.values()) {
    const { entry, certificate: current, bundle, chain } = authority;
    if (!current) continue;

    // the CA itself
    const next = findReissued(current, longestFirst);
    const newest = next?.certificate ?? current;
    if (next) {
      diagnostics.push(...checkSameIdentity(next, current));
      diagnostics.push(...checkGivenAuthority({ ...next, name: entry.name }, inventory, now));
      renewed.push({ ...next, entry, role: 'authority' });
    }

    // the other trusted certificates
    const renewedBundle = bundle.map((each) => {
      if (hasSameKey(each, current)) return next ? newest : each;
      const longer = renewalOf(each);
      if (!longer) return each;

      diagnostics.push(...checkSameIdentity(longer, each));
      renewed.push({ ...longer, entry, role: 'issuer' });
      return longer.certificate;
    });
    if (renewed.some((each) => each.entry === entry))
      files.push(...replaceCertificates(authority, newest, renewedBundle));

    // the chain file has the issuers that are not trusted; only the cluster CA (`kubernetes`) has one
    if (entry.name !== 'kubernetes') continue;
    const { issuers, added } = completeChain(newest, [...renewedBundle, ...chain], given);
    renewed.push(...added.map((each) => ({ ...each, entry, role: 'issuer' as const })));
    if (added.length) files.push({ path: CHAIN, content: joinPem(issuers) });
  }

  return { renewed, files, diagnostics };
}

/**
 * The given certificate that replaces the current one of a CA, for the same key. It was either issued later, or lasts longer. A
 * later one may have a shorter life, for example if the current certificate is about to be revoked.
 */
function findReissued(current: Certificate, longestFirst: readonly GivenCertificate[]): GivenCertificate | undefined {
  // a file can contain both an older, longer certificate and the current, shorter one. The older one is then skipped: otherwise
  // each import of that file would switch between the two
  const isCurrentGiven = longestFirst.some(({ certificate }) => certificate.fingerprint === current.fingerprint);
  return longestFirst.find(({ certificate }) => {
    if (certificate.notBefore > current.notBefore) return hasSameKey(certificate, current);
    return isRenewalOf(certificate, current) && !(isCurrentGiven && certificate.notBefore < current.notBefore);
  });
}

/** Finds the longest-lived certificate of each issuer of a CA. `added` are the ones that were not known before. */
function completeChain(ca: Certificate, known: readonly Certificate[], given: readonly GivenCertificate[]) {
  const all = [...known, ...given.map(({ certificate }) => certificate)];
  const longest = all.filter((each) => !all.some((other) => isRenewalOf(other, each)));
  const issuers = findIssuers([ca], longest);
  const added = given.filter(
    ({ certificate }) => hasCertificate(issuers, certificate) && !hasCertificate(known, certificate),
  );
  return { issuers, added };
}

const isRenewalOf = (next: Certificate, current: Certificate): boolean =>
  hasSameKey(next, current) && next.notAfter > current.notAfter;

/**
 * The writes that replace a CA certificate. The bundle must contain the certificate in the `.crt` file even if the run is interrupted, so
 * it first gets both certificates, and loses the old one last.
 */
function replaceCertificates(
  { entry, bundle, hasBundleFile }: StoredAuthority,
  next: Certificate,
  nextBundle: readonly Certificate[],
): readonly PkiFile[] {
  const certificateFile = { path: `${entry.path}.crt`, content: next.pem };
  if (!hasBundleFile) return [certificateFile];

  const bundleOf = (all: readonly Certificate[]) => ({
    path: `${entry.path}-bundle.crt`,
    content: joinPem(uniqueCertificates(all)),
  });
  return [bundleOf([...bundle, next]), certificateFile, bundleOf(nextBundle)];
}

/** Existing certificates refer to their CA by its subject. OpenSSL also compares its key identifier. */
function checkSameIdentity({ file, certificate }: GivenCertificate, current: Certificate): readonly Diagnostic[] {
  if (!certificate.subject.equals(current.subject)) {
    const text = `${file}: has the key of the CA ${subjectText(current)}, but another subject or another encoding of it, so existing certificates would be rejected`;
    return [
      error(
        text,
        'request it with the same subject: openssl x509 -x509toreq -in CA.crt -signkey CA.key; with Vault, pass use_csr_values=true to sign-intermediate',
      ),
    ];
  }

  const before = current.extensions.get(SUBJECT_KEY_ID);
  const after = certificate.extensions.get(SUBJECT_KEY_ID);
  if (!before || !after || before.equals(after)) return [];

  const text = `${file}: has another key identifier than the CA ${subjectText(current)}, so HAProxy and clients such as Python's would reject existing certificates`;
  return [error(text, `issue it with subjectKeyIdentifier=${derContent(before).toString('hex')}`)];
}
