/**
 * Decides which etcd data `recover` restores, in pure functions. candidates.ts reads the input. Revisions here are
 * etcd's write counters, and an "instance" is one of the clusters that were created from this directory
 * (../backup/instances.ts).
 */

import { type Copy, differ, findMinority, type IntactData, isIntact } from '../../health/etcd/data/compare.ts';
import { beganEmpty, byInstance, type Instance } from '../backup/instances.ts';

/** Data that a cluster could continue with: the database of a member, a snapshot, or a place whose snapshots could not be listed. */
export interface Candidate<Data = Copy['data']> extends Copy<Data> {
  /** The cluster that it is from. */
  readonly instance: Instance;
  /** Only for snapshots: the time in their name, in ISO 8601. It distinguishes a recovery drill from the cluster that has outlived it. */
  readonly time?: string;
  /** It was taken with this copy of the cluster directory. */
  readonly isLocal?: boolean;
}

export type IntactCandidate = Candidate & Copy<IntactData>;

type Snapshot<Data> = Candidate<Data> & { readonly time: string };

/** The snapshots of each cluster, newest first. */
export type Clusters<Data> = ReturnType<typeof byInstance<Snapshot<Data>>>;

export type Choice =
  | { readonly kind: 'chosen'; readonly best: IntactCandidate }
  /** These may be newer than `best`. */
  | { readonly kind: 'unreadable'; readonly unread: readonly Candidate[]; readonly best: IntactCandidate | undefined }
  /** These contradict each other, and no majority shows which one is right. */
  | { readonly kind: 'disputed'; readonly options: readonly IntactCandidate[] }
  /** It is unclear whose snapshots are meant. */
  | { readonly kind: 'clusters'; readonly clusters: Clusters<Copy['data']> }
  | { readonly kind: 'nothing' };

/**
 * Chooses the data that a cluster continues with: the newest that is intact, by its content. Pure.
 * @param candidates of equal ones, the first is preferred
 * @param own the instance that has run on the nodes; undefined if they are new
 */
export function chooseData(candidates: readonly Candidate[], own: Instance | undefined): Choice {
  const clusters = clustersOf(candidates, own);
  const instance = clusters[0]?.[0].instance;
  // the nodes run a cluster that began empty. Only the user knows whether that was a mistake, and the earlier data should replace it
  const isOfEarlierCluster = instance !== undefined && instance !== own && beganEmpty(own ?? '');
  if (clusters.length > 1 || isOfEarlierCluster) return { kind: 'clusters', clusters };

  // candidates without a time are not snapshots, and always count
  const ours = candidates.filter((each) => each.time === undefined || each.instance === instance);
  const [best, ...others] = newestFirst(ours);
  const mayBeNewer = ({ data }: Candidate) =>
    data.kind === 'unreadable' && (data.atMost ?? Infinity) > (best?.data.revision ?? 0);
  const unread = ours.filter(mayBeNewer);
  // write-only bucket credentials are recommended, so denied access must not prevent a recovery from the data of a member
  const hasOwnData = ours.some((each) => each.member !== undefined && isIntact(each));
  if (unread.some((each) => !hasOwnData || !isDenied(each))) return { kind: 'unreadable', unread, best };
  if (!best) return { kind: 'nothing' };

  const rivals = others.filter((other) => contradicts(other, best));
  return rivals.length ? { kind: 'disputed', options: [best, ...rivals] } : { kind: 'chosen', best };
}

export const isDenied = ({ data }: Candidate): boolean => data.kind === 'unreadable' && data.isDenied === true;

/**
 * The snapshots that may be restored, grouped by cluster instance. While a member may have data, only the snapshots of `own` count.
 * @param own the instance that has run on the nodes; undefined if they are new or were reinstalled
 */
export function clustersOf<Data extends { readonly kind: string }>(
  candidates: readonly Candidate<Data>[],
  own: Instance | undefined,
): Clusters<Data> {
  const hasMember = candidates.some(({ member, data }) => member !== undefined && data.kind !== 'damaged');
  const snapshots = candidates.filter((each): each is Snapshot<Data> => each.time !== undefined);
  const isOnlyOwn = hasMember && own !== undefined;
  return byInstance(isOnlyOwn ? snapshots.filter(({ instance }) => instance === own) : snapshots, own);
}

/** The intact candidates, highest revision first, without those that the majority contradicts or a restore has replaced. */
export function newestFirst(candidates: readonly Candidate[]): readonly IntactCandidate[] {
  const minority = findMinority(candidates);
  const right = candidates.filter(isIntact).filter((each) => !minority.has(each));
  return right
    .filter((each) => !right.some((other) => hasReplaced(other.data, each.data)))
    .sort((a, b) => b.data.revision - a.data.revision);
}

/** More writes than a cluster gets between two restores. */
const RESTORE_GAP = 1e9;

/**
 * A revision shows how its data was restored. Earlier releases added the time in milliseconds to the snapshot's revision, which gives a
 * value between these two limits. A revision above `MICROSECONDS` comes from `revisionAfterRestore`.
 */
const ADDED_TIME = 1e12;
const MICROSECONDS = 1e15;

/**
 * The revision at which restored data continues: the time in microseconds. So it is higher than that of all data that it replaces, even
 * of data that can no longer be read. Watchers need that too: they request all changes after the last revision that they have received
 * (etcd#16028).
 * @param known the revisions of the snapshot and of the members, in case the clock is behind
 */
export const revisionAfterRestore = (now: number, known: readonly number[]): number =>
  Math.max(now * 1000, ...known.map((revision) => revision + RESTORE_GAP));

/**
 * Whether a restore has replaced `earlier` with `later`, although `earlier` has the higher revision. That happens because earlier
 * releases added the time at each restore: data that was restored twice outranks a snapshot that was restored once afterwards.
 */
function hasReplaced(later: IntactData, earlier: IntactData): boolean {
  const isInflated = earlier.revision > ADDED_TIME && earlier.revision < MICROSECONDS;
  return isInflated && earlier.revision - later.revision > RESTORE_GAP && isLater(later, earlier, 0);
}

/** Milliseconds by which the clocks of nodes may differ. */
const CLOCK_MS = 60_000;

/**
 * Whether `one` was written more than `by` milliseconds after the other data was last written or restored. The time of the restore
 * counts too, because restored data keeps the last write time of its snapshot until the control plane runs.
 */
function isLater(one: IntactData, { revision, time }: IntactData, by: number): boolean {
  const restored = revision > MICROSECONDS ? revision / 1000 : 0;
  return one.time !== undefined && time !== undefined && one.time > Math.max(time, restored) + by;
}

/**
 * Whether two candidates cannot be from the same history: their contents disagree, or the one with the lower revision has
 * later writes. The latter happens after a manual restore, or with data from another cluster.
 */
const contradicts = (older: IntactCandidate, newer: IntactCandidate): boolean =>
  differ(older, newer) || isLater(older.data, newer.data, CLOCK_MS);

/** Whether `data` was restored from this snapshot, and no control plane has run with it. */
const isUnusedRestore = (data: IntactData, snapshot: IntactData): boolean =>
  data.revision - snapshot.revision >= RESTORE_GAP && data.time !== undefined && data.time === snapshot.time;

/**
 * The members that have later writes than the snapshot that the user has named, and could still run with them.
 * @param sound nodes whose member is neither damaged nor disputed
 */
export function membersNewerThan(
  named: IntactCandidate,
  members: readonly Candidate[],
  sound: readonly string[],
): readonly string[] {
  const hasLaterWrites = (each: IntactCandidate) =>
    each.data.revision > named.data.revision && !contradicts(named, each) && !isUnusedRestore(each.data, named.data);
  const isNewer = (each: IntactCandidate) =>
    each.instance !== named.instance || hasReplaced(each.data, named.data) || hasLaterWrites(each);

  return sound.filter((name) => members.filter(isIntact).some((each) => each.member === name && isNewer(each)));
}
