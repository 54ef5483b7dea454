/** Decides which steps `recover` takes in each state of the etcd data (data-state.ts), in pure functions. */

import type { Damage } from '../../health/etcd/data/damage.ts';
import { hasRestored } from '../../machines/node-facts.ts';
import type { EtcdDataState } from './data-state.ts';

/** The members have enough undamaged data for a quorum: `none` of it must be restored. */
export type Sufficient = Extract<EtcdDataState, { kind: 'none' }>;
/** Data must be restored. */
export type Lost = Exclude<EtcdDataState, Sufficient>;
export type Unfinished = Extract<EtcdDataState, { kind: 'unfinished' }>;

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

interface RecoveryDecision {
  /** An interrupted run has already restored the snapshot of `--from`. */
  readonly isResumed: boolean;
  /** The snapshot of `--from`, if it must not replace the data of the members. */
  readonly rejectedSnapshot?: string;
  /** This run or an earlier one changes the etcd data, so it is too late to stop the recovery. */
  readonly hasBegun: boolean;
}

/** Decides whether this run resumes an earlier one, can still be stopped, or must reject the snapshot of `--from`. */
export function decideRecovery(facts: RecoveryFacts): RecoveryDecision {
  const { state, from, wasRestored } = facts;
  if (needsData(state)) return { isResumed: false, hasBegun: true };

  const hasBegun = hasDamagedMembers(state) || hasOnlyFirstMember(facts);
  if (from === undefined) return { isResumed: false, hasBegun };
  if (wasRestored(from)) return { isResumed: true, hasBegun: true };
  return { isResumed: false, hasBegun, rejectedSnapshot: from };
}

export function needsData(state: EtcdDataState): state is Lost {
  return state.kind !== 'none';
}

function hasDamagedMembers({ damaged }: EtcdDataState): boolean {
  return damaged.size > 0;
}

/** An interrupted recovery may have restored only one member. */
function hasOnlyFirstMember({ members, nodes }: RecoveryFacts): boolean {
  return members === 1 && nodes > 1;
}

/** The steps of a recovery from the other members. */
export function decideRebuild(state: Sufficient) {
  const isDamaged = hasDamagedMembers(state);
  return {
    replacesData: isDamaged,
    // without a quorum, the members are started first: the undamaged ones may then form one, while the damaged ones fail again
    startsMembersFirst: isDamaged && !state.canRebuild,
    // with a quorum, this step runs even without known damage, because it also finds the data of removed members
    discardsDamaged: isDamaged || state.canRebuild,
  };
}

/** Whether an interrupted restore of this snapshot has already replaced the data on all of its nodes. */
export function isInPlace(state: Lost, sha256: string): boolean {
  return state.kind === 'unfinished' && state.isPlaced && sha256 === state.restore.sha256;
}

interface ChosenRestore {
  /** Of the snapshot. */
  readonly sha256: string;
  /** The nodes also get new addresses. */
  readonly isMove: boolean;
}

/**
 * How an interrupted restore is finished.
 * @returns the nodes to restore, whether to start over (`isAnew`), and whether damaged members are moved aside afterwards;
 *   undefined if no restore was interrupted, or if it has only created an empty cluster (the state `awaited`)
 */
export function decideResume(state: Lost, chosen: ChosenRestore) {
  if (state.kind !== 'unfinished' || state.restore.state === 'awaited') return undefined;

  const begun = [...state.begun.keys()];
  if (mustStartOver(state, chosen)) {
    // restoring only some of the members would create a second cluster
    return { nodes: new Set([...begun, ...state.holders]), isAnew: true, discardsDamaged: false };
  }

  const undamaged = begun.filter((name) => !state.damaged.has(name));
  return { nodes: new Set(undamaged), isAnew: false, discardsDamaged: hasDamagedMembers(state) };
}

function mustStartOver(state: Unfinished, { sha256, isMove }: ChosenRestore): boolean {
  if (!state.isResumable || sha256 !== state.restore.sha256) return true;

  // data that is not in place yet may have been prepared for other addresses, such as those of a move that was abandoned.
  // So a move starts over unless all nodes have the data, and any other restore unless at least one has it
  if (isMove) return !state.isPlaced;
  const hasReplacedData = [...state.begun.values()].some((restore) => hasRestored({ restore }));
  return !hasReplacedData;
}

/** The members whose data a new restore replaces, with the reason. */
export function membersToReplace(state: Lost): ReadonlyMap<string, Damage> {
  if (state.kind === 'unfinished') return new Map();
  if (state.kind === 'all') return state.damaged;

  const outdated = state.holders.map((name) => [name, OUTDATED] as const);
  return new Map([...outdated, ...state.damaged]);
}

const OUTDATED: Damage = { kind: 'outdated', evidence: 'there is a newer snapshot' };
