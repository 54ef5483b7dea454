import type { Pem } from '../../util/secret.ts';
import type { Authority } from '../pki.ts';
import {
  type Certificate,
  certificatesIn,
  hasSameKey,
  isIssuedBy,
  isSelfIssued,
  TRUST_ANCHOR,
  uniqueCertificates,
} from '../x509/certificate.ts';
import { pemOf } from '../x509/pem-blocks.ts';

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
