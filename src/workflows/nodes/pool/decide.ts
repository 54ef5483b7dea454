/**
 * The decisions of `nodes replace --group` (see replace.ts), as pure functions: which workers to replace, in which
 * batches, and which new Node replaces which old one. A "removal" is the record of an old machine that awaits its
 * replacement.
 *
 * "The program" is the user's program that replaces a machine (`--with`). `PoolRecord` is the progress that a run stores in
 * the API, so that the next one can resume. workers.ts defines the states of a worker, such as `current` and `foreign`.
 */

import type { PoolRecord, Removal } from '../../../health/state/pool-record.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { compareTexts, didYouMean } from '../../../util/text.ts';
import { isInPool, type Worker } from './workers.ts';

/** The Nodes that have registered since machines were removed. */
export interface Arrivals {
  /** For each removal, in their order. */
  readonly pairs: readonly { readonly removal: Removal; readonly replacement: Worker | undefined }[];
  /** The Nodes of removed machines: they were not deleted yet, or their kubelets have registered again. */
  readonly returned: readonly Worker[];
  /** New workers that are not current. */
  readonly outdated: readonly Worker[];
  /** New Nodes without the labels of a pool, and with new names. They may be replacements, or unrelated. */
  readonly strangers: readonly Worker[];
  /** Nodes outside of the pool that have the name of a removed machine. The program must never get such a name. */
  readonly namesakes: readonly Worker[];
}

export const isSameMachine = (
  removal: Removal,
  { name, uid, bootID }: Pick<Worker, 'name' | 'uid' | 'bootID'>,
): boolean => removal.name === name && (removal.uid === uid || (bootID !== '' && removal.bootID === bootID));

/**
 * Finds the replacements of removed machines. Any new worker of the pool counts, so an autoscaler may add or remove others meanwhile.
 * @param names Nodes that the user says belong to the pool
 */
export function findArrivals(
  { removals, known }: PoolRecord,
  workers: readonly Worker[],
  names: readonly string[] = [],
): Arrivals {
  // `known` lists the Nodes from before the removals. Without removals, no Node counts as new
  const old = new Set(removals.length ? known : workers.map(({ uid }) => uid));
  const others = workers.filter(({ state }) => state !== 'foreign');
  const returned = others.filter((worker) => removals.some((removal) => isSameMachine(removal, worker)));
  const added = others.filter((worker) => !old.has(worker.uid) && !returned.includes(worker));

  const hasRemovedName = ({ name }: Worker) => removals.some((removal) => removal.name === name);
  const arrived = added.filter((worker) => isInPool(worker) || hasRemovedName(worker) || names.includes(worker.name));
  // current workers are assigned first, and among equals the ready ones
  const rank = ({ state, isReady }: Worker) => Number(state !== 'current') * 2 + Number(!isReady);
  const unassigned = arrived.filter((worker) => !hasRemovedName(worker)).sort((a, b) => rank(a) - rank(b));

  const pairs = removals.map((removal) => {
    const namesake = arrived.find(({ name }) => name === removal.name);
    // before the program has run, a worker with another name was added for another reason
    return { removal, replacement: namesake ?? (removal.step === 'removed' ? undefined : unassigned.shift()) };
  });

  const outdated = arrived.filter(({ state }) => state !== 'current');
  const strangers = added.filter((worker) => !arrived.includes(worker));
  const namesakes = workers.filter((worker) => worker.state === 'foreign' && hasRemovedName(worker));
  return { pairs, returned, outdated, strangers, namesakes };
}

/**
 * The record after these Nodes have been rejected. It loses the removals that they belong to, as the old machine or as its
 * replacement. The Nodes are remembered, so that they are replaced first.
 */
export function withRejected(record: PoolRecord, { pairs }: Arrivals, rejected: readonly Worker[]): PoolRecord {
  const uids = rejected.map(({ uid }) => uid);
  const open = pairs.filter(
    ({ removal, replacement }) => !rejected.some((each) => each === replacement || isSameMachine(removal, each)),
  );
  return {
    ...record,
    removals: open.map(({ removal }) => removal),
    known: [...record.known, ...uids],
    rejected: [...new Set([...record.rejected, ...uids])],
  };
}

/** The record after a machine that was not replaced has got a Node with this UID. It is the first to be replaced again. */
export function withReturned(record: PoolRecord, removal: Removal, uid: string): PoolRecord {
  const removals = record.removals.filter((each) => each.uid !== removal.uid);
  const earlier = record.rejected.filter((each) => each !== removal.uid);
  return {
    ...record,
    removals,
    known: [...record.known, uid],
    rejected: [...earlier, uid],
    knownAtReturn: [...(record.knownAtReturn.length ? record.knownAtReturn : record.known), uid],
  };
}

export interface PlanInput {
  readonly record: PoolRecord;
  readonly workers: readonly Worker[];
  /** The Nodes that the user has named. Without any, the outdated workers are replaced. */
  readonly names: readonly string[];
  /** The UIDs of the workers that an open rotation waits for. */
  readonly awaited: ReadonlySet<string>;
  /**
   * Identifies the desired settings of the pool. If it differs from `record.desired`, they have changed since the last run.
   */
  readonly desired: string;
  /** Repeats the program for machines that are missing, or whose replacements have failed. */
  readonly retry: boolean;
  /** Milliseconds since the epoch. */
  readonly now: number;
}

export interface Target {
  readonly worker: Worker;
  readonly why: string;
}

export interface PoolPlan {
  /** Its removals are finished first. */
  readonly record: PoolRecord;
  /** In the order of their replacement. */
  readonly targets: readonly Target[];
  /** Named Nodes that an earlier run has replaced. */
  readonly done: readonly string[];
}

/**
 * Chooses the workers to replace, and updates the record that an earlier run may have left.
 * @throws BootstrapError `usage` for a name that is unknown, or is not a worker of this pool
 */
export function planPool(input: PlanInput): PoolPlan {
  const { workers, names } = input;
  for (const name of names) rejectInvalidName(input, name);

  const record = resume(input);
  // new workers from an earlier run, which still have to pass their checks
  const underTest = findArrivals(record, workers).pairs.map(({ replacement }) => replacement);

  const reasonFor = (worker: Worker): string | undefined => {
    if (worker.state === 'foreign' || record.removals.some((removal) => isSameMachine(removal, worker)))
      return undefined;
    return underTest.includes(worker) ? undefined : reasonToReplace({ ...input, record }, worker);
  };

  // workers that are already unavailable, or have failed as replacements, are replaced first
  const rank = ({ isReady, isCordoned, uid }: Worker) => {
    if (!isReady) return 0;
    if (record.rejected.includes(uid)) return 1;
    return isCordoned ? 2 : 3;
  };
  const targets = workers
    .toSorted((a, b) => rank(a) - rank(b) || compareTexts(a.name, b.name))
    .flatMap((worker) => {
      const why = reasonFor(worker);
      return why === undefined ? [] : { worker, why };
    });

  const targetNamed = (name: string) => targets.find(({ worker }) => worker.name === name)?.worker;
  // remember which Node each name meant, so that repeating the command does not replace a new machine of the same name
  const named = names.map((name) => ({ name, uid: (targetNamed(name) ?? earlierNamed(record, name))?.uid ?? '' }));
  const done = names.filter((name) => !targetNamed(name) && !record.removals.some((each) => each.name === name));
  // the command of an unfinished run must still be accepted, also if its Nodes are gone
  const isUnfinished = input.record.removals.length > 0 || input.record.rejected.length > 0;
  const kept = isUnfinished ? record.named.filter(({ name }) => !names.includes(name)) : [];
  // forget rejected Nodes that this run neither checks again nor replaces
  const rejected = record.rejected.filter((uid) =>
    [...underTest, ...targets.map(({ worker }) => worker)].some((each) => each?.uid === uid),
  );
  // keep waiting for the pods that an earlier run has evicted, if that was recent or its removals are still open
  const isRecent = input.now - Date.parse(record.workSince) < EVICTED_MS;
  const work = isRecent || input.record.removals.length ? record.work : [];
  return { record: { ...record, named: [...kept, ...named], rejected, work }, targets, done };
}

/** Pods that an earlier run has evicted may still be starting. After this time, they count as broken for another reason. */
const EVICTED_MS = 60 * 60_000;

function reasonToReplace({ record, names, awaited, retry }: PlanInput, worker: Worker): string | undefined {
  const isNamed = names.includes(worker.name);
  const isRejected = record.rejected.includes(worker.uid);
  if (isRejected && (worker.state !== 'current' || retry || isNamed))
    return worker.why || 'the last attempt has failed';
  if (names.length && !isNamed) return undefined;

  if (worker.state === 'outdated') return worker.why;
  if (awaited.has(worker.uid)) return 'the rotation of the CA waits for it';
  return isNamed && !isReplaced(record, worker) ? 'you have named it' : undefined;
}

const earlierNamed = ({ named }: PoolRecord, name: string) => named.find((each) => each.name === name);

/** Whether this is the new machine of a name that the last run was given, and nothing is wrong with it. */
function isReplaced(record: PoolRecord, { name, uid, state, isReady, isCordoned }: Worker): boolean {
  const earlier = earlierNamed(record, name);
  return earlier !== undefined && earlier.uid !== uid && state === 'current' && isReady && !isCordoned;
}

function rejectInvalidName({ record, workers }: PlanInput, name: string): void {
  const worker = workers.find((each) => each.name === name);
  if (worker?.state === 'foreign')
    throw new BootstrapError('usage', `${name} is ${worker.why}`, {
      hint: '--group only replaces workers of that pool, and named Nodes that are in no pool',
    });

  if (worker || [...record.named, ...record.removals].some((each) => each.name === name)) return;
  const all = workers.map((each) => each.name);
  const hint = didYouMean(name, all) ?? `${suggest('bootstrap nodes list')} shows all nodes`;
  throw new BootstrapError('usage', `node ${JSON.stringify(name)} does not exist`, { hint });
}

/** Ends the removals of an earlier run whose Nodes must be replaced again. */
function resume(input: PlanInput): PoolRecord {
  const { record, workers, names, desired, retry } = input;
  const arrivals = findArrivals(record, workers, names);

  const again = arrivals.pairs.flatMap(({ removal, replacement }) => {
    const oldMachine = arrivals.returned.find((worker) => isSameMachine(removal, worker));
    // the old machine has a Node again. Start over with it, unless a new machine may be starting; with --retry, start over
    // as long as no new machine has registered
    if (oldMachine && (!isCreating(removal) || (retry && !replacement))) return oldMachine;
    return replacement && isReplacedAgain(input, removal, replacement) ? replacement : [];
  });

  const closed = withRejected(record, arrivals, again);
  const isMissing = (removal: Removal) => arrivals.pairs.some((each) => each.removal === removal && !each.replacement);
  // the step `failed` makes this run repeat the program
  const repeat = (removal: Removal): Removal =>
    retry && isMissing(removal) ? { ...removal, step: 'failed' } : removal;
  return { ...closed, desired, removals: closed.removals.map(repeat) };
}

/** Whether the program is running or has succeeded for this removal, so that a new machine may be starting. */
const isCreating = ({ step }: Removal): boolean => step === 'started' || step === 'ran';

/** Whether the new worker that an earlier run has got for this removal must itself be replaced. */
function isReplacedAgain({ record, names, desired, retry }: PlanInput, removal: Removal, replacement: Worker): boolean {
  // if the last run was given this name too, the user means the old machine, not its replacement
  if (names.includes(replacement.name) && !earlierNamed(record, replacement.name)) return true;
  if (record.rejected.includes(replacement.uid) && retry) return true;

  // if the program has created an outdated worker although the settings are unchanged, it uses old user-data, and repeating it is useless
  const isExplained = !isCreating(removal) || record.desired !== desired;
  return replacement.state !== 'current' && isExplained;
}

export type Batch =
  | { readonly kind: 'replace'; readonly workers: readonly Worker[] }
  /** The pool cannot spare a worker while these are unavailable. */
  | { readonly kind: 'short'; readonly unavailable: readonly Worker[] };

/**
 * The workers to replace next. Those that are not ready come first, because they take no capacity away.
 * @param targets the UIDs of the workers that are left to replace, in their order
 * @param limits.size the most workers to replace now
 * @param limits.maxUnavailable also counts the workers that are unavailable for other reasons
 */
export function nextBatch(
  workers: readonly Worker[],
  targets: readonly string[],
  { size, maxUnavailable }: { readonly size: number; readonly maxUnavailable: number },
): Batch {
  const byUid = new Map(workers.map((worker) => [worker.uid, worker]));
  const left = targets.flatMap((uid) => byUid.get(uid) ?? []).filter(({ state }) => state !== 'foreign');
  const broken = left.filter(({ isReady }) => !isReady);
  const others = workers.filter((worker) => isInPool(worker) && !left.includes(worker));
  const unavailable = others.filter(({ isReady, isCordoned }) => !isReady || isCordoned);

  const spare = Math.max(0, maxUnavailable - broken.length - unavailable.length);
  const batch = [...broken, ...left.filter(({ isReady }) => isReady).slice(0, spare)].slice(0, size);
  return left.length && !batch.length ? { kind: 'short', unavailable } : { kind: 'replace', workers: batch };
}
