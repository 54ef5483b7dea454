/**
 * Before a rotation removes the old CA, no kubelet may still use a client certificate from it. Kubelets renew these
 * themselves, and the API does not show them, so this file infers the issuer.
 */

import type { KubeletObservation } from '../../clients/kubelet-client.ts';
import { type CaPair, certificatesOf } from '../../pki/trust/trust-bundles.ts';
import { HOUR_MS, MINUTE_MS } from '../../util/time-units.ts';

/** When the CA that a rotation keeps has certainly signed the requests of kubelets, in milliseconds since 1970. */
export interface SigningTime {
  /** From this time on, the kept CA has signed all requests. */
  readonly since: number;
  /** Before this time, the kept CA has signed none. Undefined in a rollback. */
  readonly notBefore?: number | undefined;
  /** Only in a rollback, which keeps the original CA: that CA has also signed all requests before this time. */
  readonly before?: number | undefined;
  /** Milliseconds for which issued certificates are valid (--cluster-signing-duration). */
  readonly duration: number;
}

/** Tolerated difference between the clocks of two machines. */
export const CLOCK_TOLERANCE_MS = MINUTE_MS;

/** kube-controller-manager checks the files of its CA every minute, so it may sign with the previous one for that long. */
export const SIGNER_RELOAD_MS = MINUTE_MS;

/** kube-controller-manager backdates the end of a certificate too, unless it is short-lived (pkg/controller/certificates/signer). */
const BACKDATING_MS = 5 * MINUTE_MS;
const SHORT_LIVED_MS = 8 * HOUR_MS;

/**
 * Which CA has issued the client certificate of a kubelet; `old` is the one that is being removed. A listed request is evidence. Without
 * one, the time of signing is estimated from the end of the certificate, which is all that a kubelet reports.
 * @param requested the last certificate that the cluster has signed for it, if the API still lists the request
 * @returns `unknown` if the estimate is inconclusive, which callers must count as `old`
 */
export function issuerOfKubelet(
  { certificateEnds: ends, startedAt }: KubeletObservation,
  requested: { readonly isOld: boolean } | undefined,
  { pair, signing, now }: { readonly pair: CaPair; readonly signing: SigningTime; readonly now: number },
): 'old' | 'new' | 'unknown' {
  if (requested) return requested.isOld ? 'old' : 'new';

  const { since, before = Number.NEGATIVE_INFINITY, duration } = signing;
  // a kubelet without certificate rotation reports no expiry, and keeps the certificate with which it has started. That one
  // is only known to be from the kept CA in a rollback, if the kubelet has started before the switch
  if (ends === undefined) return startedAt !== undefined && startedAt < before ? 'new' : 'unknown';

  // a certificate is shortened to the lifetime of its CA, and then does not show when it was signed
  const endsWith = (ca: string) => certificatesOf(ca).some(({ notAfter }) => endsAt(notAfter, ends));
  if (endsWith(pair.old)) return 'unknown';
  if (endsWith(pair.fresh)) return 'new';

  const signedAt = ends - duration + (duration < SHORT_LIVED_MS ? 0 : BACKDATING_MS);
  // a time in the future means that it was signed manually, or with another duration
  if (signedAt > now + CLOCK_TOLERANCE_MS) return 'unknown';
  if (signedAt >= since || signedAt < before) return 'new';

  return signing.notBefore !== undefined && signedAt < signing.notBefore ? 'old' : 'unknown';
}

/** Whether a certificate can be the one whose end a kubelet reports. */
export const endsAt = (notAfter: number, reported: number): boolean =>
  Math.abs(notAfter - reported) < CLOCK_TOLERANCE_MS;
