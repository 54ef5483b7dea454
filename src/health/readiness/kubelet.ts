/**
 * Does this kubelet report? Only its Lease shows that: a kubelet that cannot authenticate keeps running, and passes its health check. The
 * same rules apply to the Lease of a leader.
 */

import type { Lease } from '../../kubernetes/api/objects.ts';
import type { Fact } from '../../util/fact.ts';

export interface HeartbeatFacts {
  readonly lease: Fact<Lease | undefined>;
  /** Its `renewTime` in an earlier read; '' if it did not exist then. */
  readonly earlierRenewal?: string | undefined;
  /** The current time on the machine that renews the Lease. Without it, only a changed `renewTime` proves that the kubelet reports. */
  readonly clock?: number | undefined;
  /** An older renewal does not count, such as one before new certificates were installed. */
  readonly maxAgeMs?: number | undefined;
}

export type KubeletVerdict =
  | { readonly kind: 'reporting' | 'no-lease' }
  /** It has missed a renewal, but its Lease is still valid. */
  | { readonly kind: 'late' }
  /** Only its next renewal can show that it reports. */
  | { readonly kind: 'awaited' }
  /** Its Lease has expired. */
  | { readonly kind: 'silent'; readonly ageMs: number }
  | { readonly kind: 'unknown'; readonly reason: string };

/** Milliseconds in which a kubelet renews its Lease twice, by default. */
const LEASE_LATE_AFTER_MS = 20_000;
const DEFAULT_LEASE_SECONDS = 40;

/** Decides from its Lease whether a kubelet reports. Pure. */
export function judgeKubelet({ lease, earlierRenewal, clock, maxAgeMs = Infinity }: HeartbeatFacts): KubeletVerdict {
  if (!lease.isKnown) return { kind: 'unknown', reason: lease.error.message };

  const { renewTime, leaseDurationSeconds = DEFAULT_LEASE_SECONDS } = lease.value?.spec ?? {};
  if (!renewTime) return { kind: 'no-lease' };
  if (earlierRenewal !== undefined && renewTime !== earlierRenewal) return { kind: 'reporting' };
  if (clock === undefined) return { kind: 'awaited' };

  const ageMs = clock - Date.parse(renewTime);
  if (ageMs > leaseDurationSeconds * 1000) return { kind: 'silent', ageMs };
  if (ageMs > maxAgeMs) return { kind: 'awaited' };
  return { kind: ageMs > LEASE_LATE_AFTER_MS ? 'late' : 'reporting' };
}

export const hasValidLease = ({ kind }: KubeletVerdict): boolean => kind === 'reporting' || kind === 'late';
