import { type Diagnostic, warning } from '../util/errors.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import type { Pem } from '../util/secret.ts';
import { listed } from '../util/text.ts';
import {
  type Certificate,
  certificatesIn,
  hasCertificate,
  hasSameKey,
  isIssuedBy,
  isSelfIssued,
  subjectText,
  TRUST_ANCHOR,
  uniqueCertificates,
} from './certificate.ts';
import { AUTHORITY_PATHS } from './inventory.ts';
import { pemOf } from './pem-blocks.ts';
import type { Authority, AuthorityName } from './pki.ts';
import type { PkiReading } from './stored.ts';

/**
 * The issuers of an intermediate cluster CA, in `pki/`. Clients that use OpenSSL need them to verify the API server. No server may
 * trust them: it would accept clients of every CA with the same root.
 */
export const CHAIN = 'ca-chain.crt';

/** The candidates that have issued one of these CAs, directly or through other candidates; the root last. */
export function findIssuers(
  authorities: readonly Certificate[],
  candidates: readonly Certificate[],
): readonly Certificate[] {
  const others = uniqueCertificates(candidates).filter((each) => !authorities.some((ca) => hasSameKey(ca, each)));
  const direct = others.filter((each) => authorities.some((ca) => isIssuedBy(ca, each)));
  return direct.length ? [...direct, ...findIssuers(direct, others)] : [];
}

/** The certificates with which users and pods verify the API server. */
export const serverTrustOf = ({ bundle, chain }: Authority): Pem => `${bundle}${chain ?? ''}` as Pem;

/** OpenSSL's X509_CERT_AUX in DER, as `openssl x509 -addtrust serverAuth` appends it. */
const TRUSTED_FOR_SERVERS = Buffer.from('300c300a06082b06010505070301', 'hex');

/** A bundle for HAProxy. OpenSSL ends a chain at an intermediate CA only if that CA is marked as a trust anchor. */
export function withTrustAnchors(bundle: Pem): string {
  const all = certificatesIn(bundle);
  const intermediates = all.filter((ca) => !isSelfIssued(ca) && !findIssuers([ca], all).length);
  const anchors = intermediates.map(({ x509 }) => pemOf(TRUST_ANCHOR, Buffer.concat([x509.raw, TRUSTED_FOR_SERVERS])));
  return [...anchors, bundle].join('');
}

/** A warning for each CA whose issuers are trusted too, with the way to remove them. */
export function warnAboutTrustedIssuers(store: PkiReading): readonly Diagnostic[] {
  const read = (file: string) => certificatesIn(store.read(file)?.text ?? '');
  return Object.entries(AUTHORITY_PATHS).flatMap(([name, path]) => {
    const [own, bundle] = [read(`${path}.crt`), read(`${path}-bundle.crt`)];
    const issuers = findIssuers(own, [...bundle, ...read(CHAIN)]).filter((each) => hasCertificate(bundle, each));
    if (!issuers.length) return [];
    const names = listed(issuers.map(subjectText));
    const text = `${store.shown(`${path}-bundle.crt`)}: trusts ${names}, so the cluster accepts client certificates from every CA below it, not only from the CA ${name}`;
    const hasOthers = bundle.length > own.length + issuers.length || store.read(CHAIN) !== undefined;
    const edit = describeRemoval(name as AuthorityName, store, hasOthers ? names : undefined);
    const published = '`kubectl delete configmap extension-apiserver-authentication -n kube-system`';
    const after = name === 'etcd' ? '' : ` and ${published}`;
    return warning(
      text,
      `a rotation of this CA removes it. Without a rotation, ${edit}, then run \`bootstrap apply\`${after}`,
    );
  });
}

/** @param only the certificates to remove; undefined if the whole bundle is unnecessary */
function describeRemoval(name: AuthorityName, { shown }: PkiReading, only: string | undefined): string {
  const [bundle, chain] = [`${AUTHORITY_PATHS[name]}-bundle.crt`, CHAIN].map((file) => shellQuoted(shown(file)));
  if (name !== 'kubernetes') return only ? `delete ${only} from that file` : `run \`rm ${bundle}\``;
  return only ? `move ${only} from that file to ${chain}` : `run \`mv ${bundle} ${chain}\``;
}
