import type { Damage } from '../../health/etcd/data/damage.ts';
import { hasRestored } from '../../machines/node-facts.ts';
import type { EtcdDataState } from './data-state.ts';

/** Decides which steps `recover` takes in each state of the etcd data. */

/** The members have enough undamaged data for a quorum. */
export type Sufficient = Extract<EtcdDataState, { kind: 'none' }>;
/** Data must be restored. */
export type Lost = Exclude<EtcdDataState, Sufficient>;

interface RecoveryFacts {
  readonly state: EtcdDataState;
  /** The snapshot of `--from`. */
  readonly from: string | undefined;
  /** Whether an interrupted run has restored this snapshot. */
  readonly wasRestored: (snapshot: string) => boolean;
  /** The number of members that etcd lists. */
  readonly members: number;
  /** The number of control-plane nodes in the cluster file. */
  readonly nodes: number;
}

export function decideRecovery({ state, from, wasRestored, members, nodes }: RecoveryFacts) {
  const isResumed = state.kind === 'none' && from !== undefined && wasRestored(from);
  const rejectedSnapshot = !isResumed && state.kind === 'none' ? from : undefined;
  const replacesData = state.kind !== 'none' || state.damaged.size > 0;
  // an interrupted recovery may have restored only the first member
  const hasBegun = replacesData || isResumed || (members === 1 && nodes > 1);
  return { isResumed, rejectedSnapshot, hasBegun };
}

export function decideRebuild(state: Sufficient) {
  return {
    replacesData: state.damaged.size > 0,
    // the undamaged members may only need to be started; the damaged ones fail
    startsMembersFirst: Boolean(state.damaged.size && !state.canRebuild),
    discardsDamaged: Boolean(state.canRebuild || state.damaged.size),
  };
}

export const isInPlace = (state: Lost, sha256: string): boolean =>
  state.kind === 'unfinished' && state.isPlaced && sha256 === state.restore.sha256;

export function decideResume(state: Lost, { sha256, isMove }: { readonly sha256: string; readonly isMove: boolean }) {
  if (state.kind === 'unfinished' && state.restore.state !== 'awaited') {
    // the prepared data may be for other addresses, also those of a move that was given up
    const isOutdated = isMove
      ? !state.isPlaced
      : ![...state.begun.values()].some((restore) => hasRestored({ restore }));
    const isAnew = !state.isResumable || isOutdated || sha256 !== state.restore.sha256;
    // restoring only some of the members would create a second cluster
    const names = [...state.begun.keys(), ...(isAnew ? state.holders : [])];
    const nodes = new Set(names.filter((name) => isAnew || !state.damaged.has(name)));
    return { nodes, isAnew, discardsDamaged: Boolean(state.damaged.size && !isAnew) };
  }
  return undefined;
}

export function membersToReplace(state: Lost): ReadonlyMap<string, Damage> {
  const outdated = state.kind === 'quorum' ? state.holders.map((name) => [name, OUTDATED] as const) : [];
  return new Map([...outdated, ...(state.kind === 'unfinished' ? [] : state.damaged)]);
}

const OUTDATED: Damage = { kind: 'outdated', evidence: 'there is a newer snapshot' };
