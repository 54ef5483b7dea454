import { type Copy, type ReadData, readDataOf } from '../../src/health/etcd/data/compare.ts';

interface History {
  /** The revision of a write that has changed on this disk, and a number that tells this change from others. */
  readonly corrupt?: readonly [revision: number, id: number];
  readonly oldestRevision?: number;
  readonly time?: number;
}

/** Data that is equal to all other data up to its revision, unless it is corrupt. */
export const dataAt = (revision: number, { corrupt, oldestRevision = 0, time }: History = {}): ReadData =>
  readDataOf({
    revision,
    oldestRevision,
    time,
    // what it has compacted is missing from its hash
    hash: (from, to) =>
      Math.max(from, oldestRevision) * 1e6 + to * 100 + (corrupt && corrupt[0] <= to ? corrupt[1] : 0),
  });

export const DAMAGED: ReadData = { kind: 'damaged', why: 'it has no valid header' };
export const UNREADABLE: ReadData = { kind: 'unreadable', why: 'the connection broke' };

/** The databases of cp1, cp2, … */
export const membersWith = (...all: readonly ReadData[]): readonly Copy<ReadData>[] =>
  all.map((data, i) => ({ source: `cp${i + 1}:db`, member: `cp${i + 1}`, data }));
