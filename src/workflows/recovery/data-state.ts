/**
 * Decides whether the etcd members can continue with their data, or `recover` must restore some. observe-data.ts reads
 * the input. A "holder" is a node with etcd data. Data is "disputed" if members disagree and no majority shows which is
 * right, and "sound" if it is neither damaged nor disputed.
 *
 * During a restore, each node keeps a record with one of these states:
 * - `awaited`: an empty etcd cluster was created, and waits for the snapshot
 * - `prepared`: the restored data is next to the etcd data
 * - `stopped`: like `prepared`, and etcd was stopped
 * - `mixed`: like `stopped`, but data of another snapshot has already replaced the etcd data
 * - `placed`: the restored data has replaced the etcd data
 */

import { type Move, needsRestore } from '../../health/etcd/data/addresses.ts';
import type { DamagedMembers } from '../../health/etcd/data/damage.ts';
import { canRebuild, type DataVerdict, haveQuorumWithout } from '../../health/etcd/data/verdict.ts';
import { dataForQuorum, type Membership } from '../../health/etcd/data/voters.ts';
import { type EtcdMemberView, quorumOf } from '../../health/etcd/quorum.ts';
import { hasRestored, type NodeFacts, type RestoreFacts } from '../../machines/node-facts.ts';
import { isAt } from '../../rollout/control-plane/members.ts';
import { suggest } from '../../util/advice.ts';
import { nothingChanged } from '../../util/changed.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { DAY_MS } from '../../util/time-units.ts';

/** What was read from the machines, without the API. */
export interface ObservedEtcd extends Membership {
  /** Of the reachable nodes. */
  readonly facts: ReadonlyMap<string, Pick<NodeFacts, 'etcdData' | 'restore'>>;
  /** The desired peer URLs of each of their members. */
  readonly peerUrls: readonly (readonly string[])[];
  readonly leader: string | undefined;
  readonly move?: Move | undefined;
  /** Milliseconds since 1970. */
  readonly now: number;
}

/** `kind` names what has been lost: `none`, the `quorum`, or `all` data. */
export type EtcdDataState =
  /**
   * No data must be restored: there is a quorum, or enough members have undamaged data to form one.
   * `canRebuild`: the damaged ones can be replaced now.
   */
  | { readonly kind: 'none'; readonly damaged: DamagedMembers; readonly canRebuild: boolean }
  /** Too few members have undamaged data and their previous address for a quorum, or it is unknown which ones do. */
  | {
      readonly kind: 'quorum';
      readonly damaged: DamagedMembers;
      /** Nodes with data that is not known to be damaged. */
      readonly holders: readonly string[];
      /** Those of them with the data of a learner or of a removed member, if there are any. */
      readonly nonVoters?: readonly string[] | undefined;
      readonly disputed: readonly string[];
      readonly lost: readonly string[];
      /** etcd members at addresses that are not in the cluster file: `cp2 (https://10.0.0.12:2380)`. */
      readonly elsewhere: readonly string[];
    }
  /** No member has undamaged data. */
  | { readonly kind: 'all'; readonly damaged: DamagedMembers }
  | UnfinishedRestore;

/** An earlier run has started to restore a snapshot on these nodes, but was interrupted. */
interface UnfinishedRestore {
  readonly kind: 'unfinished';
  readonly begun: ReadonlyMap<string, RestoreFacts>;
  readonly restore: RestoreFacts;
  /** Nodes with etcd data. */
  readonly holders: readonly string[];
  /** It can go on where it has stopped. Otherwise, the snapshot must be restored again. */
  readonly isResumable: boolean;
  /** No node has its previous data any more, so the cluster may have run with the restored data since. */
  readonly isPlaced: boolean;
  /** Members whose restored data has been damaged since. */
  readonly damaged: DamagedMembers;
}

export const holdersIn = ({ facts }: Pick<ObservedEtcd, 'facts'>): readonly string[] =>
  [...facts].filter(([, { etcdData }]) => etcdData.length).map(([name]) => name);

export const unreachableIn = ({ nodes, facts }: ObservedEtcd): readonly string[] =>
  nodes.filter((name) => !facts.has(name));

/** A member that serves linearizable reads has a quorum, even if the other members are unreachable from here. */
const readersIn = ({ members }: ObservedEtcd) => members.filter(({ voter, healthy }) => voter && healthy);

export const isAlive = (observed: ObservedEtcd): boolean =>
  observed.leader !== undefined || readersIn(observed).length > 0;

/** Milliseconds after which the empty cluster of an interrupted recovery may be in use. */
const AWAITED_MS = DAY_MS;

/**
 * The restore that `recover` must finish, according to the records of the nodes. Pure.
 * @throws BootstrapError `refused` if a node is unreachable, or if finishing it would replace the data of a quorum
 */
export function unfinishedRestore(observed: ObservedEtcd): UnfinishedRestore | undefined {
  const holders = holdersIn(observed);
  const alive = isAlive(observed);
  const restores = [...observed.facts].flatMap(([name, { restore }]) => (restore ? [{ name, restore }] : []));
  // once a restored member is active, nodes without data join it as new members
  const isActive = restores.some(hasRestored);
  // the nodes that take part in the restore. Nodes that were only prepared are included, because all must get the same data
  const begun = restores.filter(
    ({ name, restore: { state } }) =>
      holders.includes(name) || state === 'stopped' || (state === 'awaited' && !isActive),
  );

  // while there is a quorum, its data was not replaced, and `apply` restarts stopped members
  const mustBeFinished = ({ state }: RestoreFacts) => state !== 'prepared' && (state !== 'stopped' || !alive);
  const records = begun.map((each) => each.restore);
  const restore = records.find(mustBeFinished);
  if (!restore) return undefined;
  rejectIfUnreachable(observed);

  const isSameEverywhere = findUnfinishedRestore(records, restore.sha256) !== undefined;
  const isPlaced = isSameEverywhere && records.every(({ state }) => state === 'placed');
  // the restored data is in place, but on too few nodes to ever form a quorum
  const hasTooFewMembers = !alive && restore.state === 'placed' && holders.length < quorumOf(observed.nodes.length);
  const isResumable = isPlaced || (isSameEverywhere && !hasTooFewMembers);

  // `restore.time` has no colons in its time of day, which `Date.parse` needs
  const isRecent = observed.now - Date.parse(restore.time.replace(/T(..)(..)/, 'T$1:$2:')) < AWAITED_MS;
  // etcd may have a quorum despite the unfinished restore. Finishing is then only safe if the quorum is the recent empty
  // cluster that awaits the snapshot, or if the restore can go on where it has stopped
  const isSafeWithQuorum = restore.state === 'awaited' ? isRecent : isResumable;
  if (alive && !isSafeWithQuorum) throw keepsQuorum(restore);

  return {
    kind: 'unfinished',
    begun: new Map(begun.map((each) => [each.name, each.restore])),
    restore,
    holders,
    isResumable,
    isPlaced,
    damaged: new Map(),
  };
}

/**
 * What `recover` must do. Data that a restore has put in place is judged like any other: it may have later writes, or damage.
 * @param judge compares the members; it is not called while some of them have restored data and others do not
 */
export async function stateOf(observed: ObservedEtcd, judge: () => Promise<DataVerdict>): Promise<EtcdDataState> {
  const unfinished = unfinishedRestore(observed);
  if (unfinished && !unfinished.isPlaced) return unfinished;
  const state = etcdDataState(observed, await judge());
  return unfinished && state.kind === 'none' ? { ...unfinished, damaged: state.damaged } : state;
}

/**
 * Finds an unfinished restore. All nodes are prepared in one run before anything stops, and a finished node no longer has a
 * record of it. So a restore is resumed if it is active on any node, or prepared on all nodes.
 */
export function findUnfinishedRestore(
  begun: readonly (RestoreFacts | undefined)[],
  sha256: string,
): RestoreFacts | undefined {
  const known = begun.flatMap((each) => each ?? []);
  const first = known.find(({ state }) => state === 'placed') ?? begun[0];
  const isSame = known.every(
    (each) =>
      (each.state === 'placed' || each.state === 'stopped') && each.sha256 === sha256 && each.time === first?.time,
  );

  // no node can be finished before one is active
  const hasReachedAllNodes = first?.state === 'placed' || known.length === begun.length;
  return isSame && hasReachedAllNodes ? first : undefined;
}

/**
 * Decides whether the members can continue with their data, if no restore is unfinished. Pure.
 * @throws BootstrapError `refused` if a restore would create a second cluster, or might lose the data of an unreachable member
 */
export function etcdDataState(observed: ObservedEtcd, verdict: DataVerdict): EtcdDataState {
  const { nodes, members, leader, peerUrls, move } = observed;
  const { damaged, disputed } = verdict;
  const holders = holdersIn(observed);
  const sound = holders.filter((name) => !damaged.has(name));

  // `counted`: the sound nodes whose data counts for a quorum. `possible`: the same if all unreachable nodes had sound data
  const { counted, isEnough } = dataForQuorum(observed, sound);
  const possible = dataForQuorum(observed, [...sound, ...unreachableIn(observed)]);
  const hasQuorum = damaged.size ? haveQuorumWithout(damaged, members) : leader !== undefined;
  const isMoved = move !== undefined && needsRestore(move, possible.counted);
  const canKeepData = !disputed.length && !isMoved && (hasQuorum || isEnough);
  if (canKeepData)
    return { kind: 'none', damaged, canRebuild: hasQuorum || canRebuild(verdict, members, nodes.length) };

  rejectIfUnreachable(observed);
  const elsewhere = members.filter(
    (member) => !holders.includes(member.name) && !peerUrls.some((urls) => isAt(member, urls)),
  );
  const shown = elsewhere.map((member) => `${memberName(member)} (${member.peerUrls.join(', ')})`);

  const readers = readersIn(observed).map(memberName);
  // members with damaged or disputed data still vote; a quorum that includes them does not prevent a restore
  const isHeldByWrong = !elsewhere.length && readers.some((name) => damaged.has(name) || disputed.includes(name));
  if (isAlive(observed) && !isHeldByWrong) throw livesOn(readers, shown);
  if (!sound.length) return { kind: 'all', damaged };

  const names = members.filter((member) => member.voter && !elsewhere.includes(member)).map(memberName);
  const lost = (members.length ? names : nodes).filter((name) => !holders.includes(name));
  const nonVoters = counted.length < sound.length ? sound.filter((name) => !counted.includes(name)) : undefined;
  return { kind: 'quorum', damaged, holders: sound, nonVoters, disputed, lost, elsewhere: shown };
}

/**
 * The damaged members whose data can be moved aside, because the others rebuild them. Pure.
 * @param only the node that the user wants to replace; default: all
 * @throws BootstrapError `refused` if their data may be needed, or another member must be rebuilt too
 */
export function membersToDiscard(
  verdict: DataVerdict,
  members: readonly EtcdMemberView[],
  nodes: number,
  only: string | undefined,
): DamagedMembers {
  const { damaged, blocked, disputed } = verdict;
  const refused = (what: string, hint: string) =>
    new BootstrapError('refused', `${what}; ${nothingChanged()}`, { hint });

  if (disputed.length)
    throw refused(
      `the etcd members disagree, and no majority shows whether the data of ${listed(disputed, 5)} is right`,
      `${suggest('bootstrap recover')} compares all copies, and lets you choose`,
    );

  const names = [...damaged.keys()];
  const what = `the etcd data of ${listed(names, 5)} is damaged`;
  const forAll = `${suggest('bootstrap recover')} rebuilds the damaged members`;
  if (only !== undefined && damaged.size && blocked.includes(only))
    throw refused(`${what}, not that of ${only}`, forAll);
  const hasNothingToDiscard = only === undefined ? !damaged.size : !damaged.has(only);
  if (hasNothingToDiscard) return new Map();

  if (!canRebuild(verdict, members, nodes))
    throw refused(
      `${what}, and the other members have no quorum`,
      only === undefined
        ? `${suggest('bootstrap status')} shows why the other members do not work`
        : `${suggest('bootstrap recover')} restores the newest intact data`,
    );
  // etcd accepts no new member while another one is down
  if (only !== undefined && damaged.size > 1) throw refused(what, forAll);
  return damaged;
}

/**
 * Compares the state before and after the confirmation prompt, which may have waited for hours.
 * @throws BootstrapError `refused` if the cluster has a quorum again, or a disk has returned
 */
export function rejectIfImproved(before: ObservedEtcd, now: ObservedEtcd): void {
  const returned = holdersIn(now).filter((name) => !holdersIn(before).includes(name));
  const hasQuorum = isAlive(now) && !isAlive(before);
  if (!returned.length && !hasQuorum) return;

  const what = hasQuorum ? 'etcd has a quorum again' : `the etcd data of ${listed(returned)} has returned`;
  throw new BootstrapError('refused', `${what}, so nothing was restored`, {
    hint: `run ${suggest('bootstrap recover')} again`,
  });
}

const memberName = ({ name, id }: EtcdMemberView): string => name || id;

function keepsQuorum({ time }: RestoreFacts): BootstrapError {
  const message = `a restore was interrupted (${time}), but etcd has a quorum now: finishing it would discard the writes since then`;
  const hint = `${suggest('bootstrap etcd restore FILE')} ends the interrupted restore with that snapshot. To keep the current data, take it with ${suggest('bootstrap etcd snapshot')} first`;
  return new BootstrapError('refused', message, { hint });
}

function livesOn(readers: readonly string[], elsewhere: readonly string[]): BootstrapError {
  const but = elsewhere.length
    ? `these members are not in the cluster file: ${listed(elsewhere)}`
    : 'too few of its members respond';
  const message = `etcd has a quorum, because ${listed(readers)} can read from it, but ${but}`;
  const hint = `a restore would create a second cluster. Set the previous addresses of moved nodes in the cluster file again, then replace one machine at a time, each with its own ${suggest('bootstrap apply')}`;
  return new BootstrapError('refused', message, { hint });
}

/** The cluster file needs an odd number of members, and the profile `ha` at least three. */
function lostInMoveHint(reachable: number): string {
  const kept = reachable % 2 ? reachable : reachable - 1;
  const profile = kept === 1 ? ', with the profile single instead of ha' : '';
  const loss = kept < reachable ? '. The node that you leave out must stay off, and its last writes may be lost' : '';
  return `If a machine is permanently lost, give its node the address of a new machine. Without one, keep only ${kept} of the reachable control-plane nodes in that file${profile}${loss}`;
}

function rejectIfUnreachable(observed: ObservedEtcd): void {
  const nodes = unreachableIn(observed);
  if (!nodes.length) return;

  if (observed.move)
    throw new BootstrapError(
      'refused',
      `${listed(nodes)} cannot be reached, but a move to new addresses needs all control-plane nodes`,
      {
        hint: `check that their machines run, and have the addresses in the cluster file. ${lostInMoveHint(observed.facts.size)}`,
      },
    );

  if (!dataForQuorum(observed, nodes).counted.length)
    throw new BootstrapError(
      'refused',
      `${listed(nodes)} cannot be reached, but a recovery needs all control-plane nodes`,
      {
        hint: 'start or create each missing machine, with SSH access and without user-data; then run this command again',
      },
    );

  const [it, is, machine] =
    nodes.length === 1 ? ['it', 'it is', 'a new machine'] : ['them', 'they are', 'new machines'];
  throw new BootstrapError('refused', `${listed(nodes)} cannot be reached, and may have the missing data`, {
    hint: `start ${it}: then etcd recovers automatically. If ${is} permanently lost, set up ${machine} with the same address, or change the cluster file; then run this command again`,
  });
}
