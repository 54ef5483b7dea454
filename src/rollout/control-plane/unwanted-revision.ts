/** What is known about a control-plane node whose revision was never confirmed, and is no longer desired. */
export interface UnwantedRevision {
  /** The nodes are updated one at a time. Otherwise the cluster has no quorum to lose. */
  readonly isRolling: boolean;
  /** The previous etcd version would not start in the current etcd cluster. */
  readonly cannotDowngradeEtcd: boolean;
  /** The node had no control plane before. The others might need its etcd member. */
  readonly isFirst: boolean;
  /** The previous revision contains certificates that have expired. */
  readonly hadExpired: boolean;
}

/**
 * - `commit-or-keep`: commit it if it works, otherwise keep it although it fails. It is never rolled back.
 * - `commit-or-roll-back`: commit it if it works, otherwise roll it back.
 * - `roll-back`: roll it back without checking it.
 */
export type Resolution = 'commit-or-keep' | 'commit-or-roll-back' | 'roll-back';

/** Decides what happens to such a revision before the desired one is installed. */
export function resolutionOf({ isRolling, cannotDowngradeEtcd, isFirst, hadExpired }: UnwantedRevision): Resolution {
  if (!isRolling) return 'roll-back';
  if (cannotDowngradeEtcd || isFirst) return 'commit-or-keep';
  return hadExpired ? 'commit-or-roll-back' : 'roll-back';
}
