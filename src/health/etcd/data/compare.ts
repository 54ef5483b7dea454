/** Compares copies of the etcd data, from members or snapshots, by their hashes at a common revision. */

import { groupByKey } from '../../../util/text.ts';
import type { SnapshotContents } from './contents.ts';

/** A copy of the etcd data that could be read completely. */
export interface IntactData {
  readonly kind: 'intact';
  readonly revision: number;
  /** When the cluster last renewed a Lease, in milliseconds since 1970: about the time of the last write. */
  readonly time: number | undefined;
  /** The names of its Nodes. */
  readonly nodes?: readonly string[] | undefined;
  /** Its hash at the last revision of each compared copy, by revision. Revisions that it has not reached or has compacted are missing. */
  readonly hashes: ReadonlyMap<number, number>;
}

type UnusableData =
  /** It can never be used. */
  | { readonly kind: 'damaged'; readonly why: string }
  /** It may be intact. */
  | {
      readonly kind: 'unreadable';
      readonly why: string;
      /** The highest revision that it can have. */
      readonly atMost?: number | undefined;
      /** The available access keys may not read the storage bucket that contains it. */
      readonly isDenied?: boolean;
      /** Reading it was not attempted, because a later snapshot makes it unnecessary. */
      readonly isSkipped?: boolean;
    };

/** The database of a member, or a snapshot. */
export interface Copy<Data = IntactData | UnusableData> {
  /** Its name, as `recover --from` accepts it. */
  readonly source: string;
  /** The node whose member has it; undefined for a snapshot. */
  readonly member?: string | undefined;
  readonly data: Data;
}

type History = Pick<SnapshotContents, 'revision' | 'oldestRevision' | 'time' | 'hash'> & Pick<IntactData, 'nodes'>;

/** The result of reading a copy. */
export type ReadData = ({ readonly kind: 'intact' } & History) | UnusableData;

/** Keeps only the fields that a comparison needs. The keys and objects of a database need much memory. */
export const readDataOf = ({ revision, oldestRevision, time, hash, nodes }: History): ReadData => ({
  kind: 'intact',
  revision,
  oldestRevision,
  time,
  hash,
  nodes,
});

/** Computes the hashes that make these copies comparable. */
export function withHashes<T extends Copy<ReadData>>(copies: readonly T[]): readonly (Omit<T, 'data'> & Copy)[] {
  const intact = copies.flatMap(({ data }) => (data.kind === 'intact' ? data : []));
  const revisions = [...new Set(intact.map(({ revision }) => revision))];
  // Copies are compacted at different revisions, and their hashes are only comparable if they cover the same range. So for each
  // revision `to`, all copies that contain it (`having`) hash from the newest compaction among them.
  const ranges = revisions.map((to) => {
    const having = intact.filter(({ oldestRevision, revision }) => oldestRevision <= to && to <= revision);
    return { to, having, from: Math.max(...having.map(({ oldestRevision }) => oldestRevision)) };
  });

  return copies.map((copy) => {
    const data: ReadData = copy.data;
    if (data.kind !== 'intact') return { ...copy, data };

    const own = ranges.filter(({ having }) => having.includes(data));
    const hashes = new Map(own.map(({ from, to }) => [to, data.hash(from, to)]));
    return { ...copy, data: { kind: 'intact', revision: data.revision, time: data.time, nodes: data.nodes, hashes } };
  });
}

export const isIntact = <T extends Copy>(copy: T): copy is T & Copy<IntactData> => copy.data.kind === 'intact';

/** Whether two copies have a revision in common. */
export const areComparable = ({ data: one }: Copy<IntactData>, { data: other }: Copy<IntactData>): boolean =>
  [...one.hashes.keys()].some((revision) => other.hashes.has(revision));

/** Whether two copies have different data at the same revision. */
export const differ = ({ data: one }: Copy<IntactData>, { data: other }: Copy<IntactData>): boolean =>
  [...one.hashes].some(([revision, hash]) => (other.hashes.get(revision) ?? hash) !== hash);

/** The members that agree at a revision, and are more than half of those that may have it. */
export interface Majority {
  readonly revision: number;
  readonly members: readonly string[];
}

/** At least two members must agree, so that a single member cannot outvote a snapshot. */
const isMajority = (agreeing: number, voters: number): boolean => agreeing >= 2 && agreeing > voters / 2;

/**
 * Finds the copies that differ from the majority of the members, each with the majority that outvotes it. Only members vote: a
 * snapshot has the faults of the member that it was taken from. Unreadable members count as voters that do not agree. Pure.
 */
export function findMinority<T extends Copy>(copies: readonly T[]): ReadonlyMap<T, Majority> {
  const minority = new Map<T, Majority>();
  const unread = copies.filter(({ member, data }) => member !== undefined && data.kind === 'unreadable').length;
  const intact = copies.filter(isIntact);

  // The oldest revision comes first, because most members have it. A copy that is outvoted there does not vote again.
  const revisions = intact.map(({ data }) => data.revision).sort((a, b) => a - b);
  for (const revision of revisions) {
    const having = intact.filter((copy) => copy.data.hashes.has(revision) && !minority.has(copy));
    const votes = having.flatMap(({ member, data }) =>
      member === undefined ? [] : [[data.hashes.get(revision), member] as const],
    );

    for (const [hash, members] of groupByKey(votes)) {
      if (!isMajority(members.length, votes.length + unread)) continue;
      const outvoted = having.filter(({ data }) => data.hashes.get(revision) !== hash);
      for (const copy of outvoted) minority.set(copy, { revision, members });
    }
  }
  return minority;
}
