import { suggest } from '../../util/advice.ts';
import { count, timeInWords } from '../../util/text.ts';
import { DAY_MS, MINUTE_MS } from '../../util/time-units.ts';

/** When a certificate counts as expiring, so that it is renewed or reported. */

/** The validity period of a certificate. */
export interface Life {
  /** Milliseconds since 1970. */
  readonly notBefore: number;
  readonly notAfter: number;
}

/** Whether a certificate is valid now. `ending`: it expires soon. */
export type LifeState = 'ok' | 'ending' | 'expired' | 'not-yet-valid';

const MONTH = 30 * DAY_MS;
/** Tolerance for rounding to whole seconds, when comparing the end of a certificate with that of its CA. */
const TOLERANCE_MS = 60_000;

/**
 * How long before its expiration a certificate is renewed: 30 days, or a third of its lifetime if that is less.
 * @param validity the lifetime of such certificates (`spec.pki.certValidity`), in milliseconds
 */
export function renewalWindow(validity: number): number {
  return Math.min(MONTH, validity / 3);
}

/**
 * With spec.pki.extendOnNodes, a timer on each control-plane node extends its certificates. This is its schedule, in
 * milliseconds.
 * @param validity `spec.pki.certValidity`
 */
export function extensionSchedule(validity: number) {
  const margin = renewalWindow(validity) / 2;
  const interval = Math.min(15 * MINUTE_MS, margin / 10);
  return {
    /** How long before the expiration: halfway through the time in which the cluster directory renews them. */
    margin,
    /** How often it checks. */
    interval,
    /** With less time left, the extension has failed. */
    overdue: margin - 2 * interval,
  };
}

/**
 * How long before its expiration a certificate on a node is reported, if the cluster directory has issued it.
 * @param within the user's own limit. It does not apply to a certificate that its node extends
 */
export function reportWindow({ isExtendable }: { readonly isExtendable?: boolean }, validity: number, within?: number) {
  return isExtendable ? extensionSchedule(validity).overdue : (within ?? renewalWindow(validity));
}

/**
 * How long before its expiration a CA is reported. That is never later than the renewal of its certificates, which expire with it.
 * @param certValidity `spec.pki.certValidity`, in milliseconds
 */
export function caRenewalWindow({ notBefore, notAfter }: Life, certValidity: number): number {
  return renewalWindow(Math.max(certValidity, notAfter - notBefore));
}

/**
 * Whether a certificate has expired or expires soon.
 * @param within certificates that expire within this time are `ending`, in milliseconds. Default: depends on the certificate's own
 * lifetime, for CAs and certificates of other issuers
 */
export function lifeState({ notBefore, notAfter }: Life, now: number, within?: number): LifeState {
  if (notAfter <= now) return 'expired';
  if (notBefore > now) return 'not-yet-valid';
  return notAfter - now < (within ?? renewalWindow(notAfter - notBefore)) ? 'ending' : 'ok';
}

/** Whether the certificate expires with its CA, so that renewing it would not extend it. */
export function expiresWithCa({ notAfter }: Pick<Life, 'notAfter'>, issuer: Pick<Life, 'notAfter'>): boolean {
  return notAfter >= issuer.notAfter - TOLERANCE_MS;
}

/** The remaining whole days, 0 on the last day; negative after the expiration. */
export function daysLeft(notAfter: number, now: number): number {
  // `|| 0` turns -0 into 0
  return Math.trunc((notAfter - now) / DAY_MS) || 0;
}

/** `12 days`, rounded down. */
export function days(milliseconds: number): string {
  return milliseconds < DAY_MS ? 'less than a day' : count(Math.floor(milliseconds / DAY_MS), 'day');
}

/** `12 days`, `30 hours`; rounded down. */
export function lifeInWords(milliseconds: number): string {
  const left = Math.abs(milliseconds);
  return left < 2 * DAY_MS ? timeInWords(left) : days(left);
}

/** `12 days left`, `expired less than a day ago`. */
export function leftInWords(notAfter: number, now: number): string {
  return notAfter > now ? `${days(notAfter - now)} left` : `expired ${days(now - notAfter)} ago`;
}

/** `2026-11-23` (UTC). */
export function day(moment: number): string {
  return new Date(moment).toISOString().slice(0, 10);
}

/** The procedure for an expired CA, which cannot be rotated: no component trusts it (docs/guides/disaster-recovery.md#expired-ca). */
export const EXPIRED_CA_ADVICE = `delete the certificate of the expired CA in pki/, and its -bundle.crt if there is one, but keep its key. ${suggest('bootstrap apply')} then issues a new certificate for that key, and restarts the control plane`;

/** The procedure for an expiring or expired CA that bootstrap has not created. */
export const RENEWED_CA_ADVICE = `get a valid certificate for the same key from its issuer, and run ${suggest('bootstrap certs import FILE')}`;
