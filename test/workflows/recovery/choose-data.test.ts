import { describe, expect, test } from 'vitest';
import { isIntact, type ReadData, withHashes } from '../../../src/health/etcd/data/compare.ts';
import type { ReadCandidate } from '../../../src/workflows/recovery/candidates.ts';
import { chooseData, membersNewerThan, revisionAfterRestore } from '../../../src/workflows/recovery/choose-data.ts';
import { DAMAGED, dataAt, membersWith, UNREADABLE } from '../../support/data-fixtures.ts';

const OWN = 'recovered20260101T000000';
const members = (...all: readonly ReadData[]) => membersWith(...all).map((each) => ({ ...each, instance: OWN }));
const snapshot = (source: string, data: ReadData, more: Partial<ReadCandidate> = {}): ReadCandidate => ({
  source,
  instance: OWN,
  time: '2026-06-01T00:00:00Z',
  data,
  ...more,
});

/** The source that is chosen, or why none is, with the sources that it names. */
function chosen(candidates: readonly ReadCandidate[], { own }: { own?: string } = { own: OWN }): string {
  const choice = chooseData(withHashes(candidates), own);
  const sources = (some: readonly { source: string }[]) => some.map(({ source }) => source).join(' ');
  if (choice.kind === 'chosen') return choice.best.source;
  if (choice.kind === 'unreadable') return `unreadable ${sources(choice.unread)}, else ${choice.best?.source}`;
  if (choice.kind === 'disputed') return `disputed ${sources(choice.options)}`;
  return choice.kind === 'clusters' ? `clusters ${sources(choice.clusters.map(([newest]) => newest))}` : choice.kind;
}

const DENIED: ReadData = { kind: 'unreadable', why: 'HTTP 403', isDenied: true };
const wrong = (revision: number, id = 1) => dataAt(revision, { corrupt: [5, id] });

describe('the choice of data', () => {
  test.each<[string, readonly ReadCandidate[], string]>([
    ['is the newest member', members(dataAt(10), dataAt(30), dataAt(20)), 'cp2:db'],
    ['is a member if no key can read the bucket', [...members(dataAt(10)), snapshot('s3', DENIED)], 'cp1:db'],
    [
      'needs that key if nothing else is intact',
      [...members(DAMAGED), snapshot('s3', DENIED)],
      'unreadable s3, else undefined',
    ],
    [
      'still stops at other unreadable data',
      [...members(dataAt(10), UNREADABLE), snapshot('s3', DENIED)],
      'unreadable cp2:db s3, else cp1:db',
    ],
    ['is the first of equal ones', [...members(dataAt(10)), snapshot('a', dataAt(10))], 'cp1:db'],
    ['is the majority, even if it is older', members(dataAt(10), dataAt(20), wrong(30)), 'cp2:db'],
    [
      'is the majority, in whatever order the members come',
      members(wrong(30), wrong(30), dataAt(20), dataAt(10), dataAt(30)),
      'cp5:db',
    ],
    [
      'is the majority, although a snapshot that is not newer cannot be read',
      [...members(dataAt(10), dataAt(10), wrong(10)), snapshot('a', { kind: 'unreadable', why: '', atMost: 5 })],
      'cp1:db',
    ],
    [
      "is the user's if the only member disagrees with a snapshot",
      [...members(wrong(10)), snapshot('a', dataAt(10))],
      'disputed cp1:db a',
    ],
    [
      "is the user's if members agree at first, and then disagree",
      members(dataAt(3), dataAt(10), wrong(10)),
      'disputed cp2:db cp3:db',
    ],
    [
      'is not outvoted by members that do not have its revision yet',
      members(dataAt(3), dataAt(3), dataAt(3), dataAt(10), dataAt(10)),
      'cp4:db',
    ],
    ["is the user's if two members disagree", members(dataAt(10), wrong(30), DAMAGED), 'disputed cp2:db cp1:db'],
    ["is the user's in a tie", members(dataAt(9), dataAt(9), wrong(9), wrong(9)), 'disputed cp1:db cp3:db cp4:db'],
    [
      'is not decided by the snapshots of a wrong member',
      [...members(dataAt(10), wrong(10)), snapshot('a', wrong(10)), snapshot('b', wrong(10))],
      'disputed cp1:db cp2:db a b',
    ],
    [
      'is not disputed by data that is too old to be compared',
      members(wrong(10), dataAt(30, { oldestRevision: 11 })),
      'cp2:db',
    ],
    [
      'compares data from the revision that it has compacted',
      members(wrong(10), dataAt(30, { oldestRevision: 10 })),
      'disputed cp2:db cp1:db',
    ],
    [
      'compares only the history that all copies have',
      members(dataAt(30, { oldestRevision: 5 }), dataAt(30, { oldestRevision: 20 })),
      'cp1:db',
    ],
    [
      'ignores the times in the names of snapshots',
      [snapshot('old', dataAt(10), { time: '2030-01-01T00:00:00Z' }), snapshot('new', dataAt(20))],
      'new',
    ],
    [
      'goes on without an unreadable snapshot that is known not to be newer',
      [snapshot('a', { kind: 'unreadable', why: '', atMost: 20 }), snapshot('b', dataAt(20))],
      'b',
    ],
    [
      'stops at one that may be newer, and names the best of the others',
      [snapshot('a', { kind: 'unreadable', why: '', atMost: 21 }), snapshot('b', dataAt(20))],
      'unreadable a, else b',
    ],
    [
      'stops at a bucket that cannot be listed',
      [{ source: 's3', instance: OWN, data: UNREADABLE }],
      'unreadable s3, else undefined',
    ],
    ['finds nothing in damaged data', [...members(DAMAGED), snapshot('a', DAMAGED)], 'nothing'],
  ])('%s', (_, candidates, expected) => expect(chosen(candidates)).toBe(expected));
});

describe('snapshots of other clusters of the same directory', () => {
  const [EARLIER, EMPTY] = ['created20250101T000000', 'created20260301T000000'];
  const earlier = snapshot('earlier', dataAt(900), { instance: EARLIER, time: '2025-06-01T00:00:00Z' });

  test('do not count while a member may have data, or the cluster has its own', () => {
    expect(chosen([...members(dataAt(10), DAMAGED), earlier])).toBe('cp1:db');
    expect(chosen([...members(UNREADABLE), earlier])).toBe('unreadable cp1:db, else undefined');
    expect(chosen([earlier, snapshot('own', dataAt(10))])).toBe('own');
  });

  test('count next to the data on a reinstalled machine, which does not know its cluster', () => {
    expect(chosen([...members(dataAt(10)), earlier], {})).toBe('earlier');
    expect(chosen([...members(dataAt(1000)), earlier], {})).toBe('cp1:db');
  });

  test('count on new machines, and for a cluster that was recovered from them', () => {
    expect(chosen([earlier], {})).toBe('earlier');
    expect(chosen([...members(DAMAGED), earlier])).toBe('earlier');
  });

  test('need the choice of the user if there are several, or an empty cluster has replaced them', () => {
    const empty = snapshot('empty', dataAt(10), { instance: EMPTY });
    expect(chosen([earlier, empty], {})).toBe('clusters earlier empty');
    expect(chosen([earlier], { own: EMPTY })).toBe('clusters earlier');
    expect(chosen([empty], { own: EMPTY })).toBe('empty');
    expect(chosen([], { own: EMPTY })).toBe('nothing');
  });
});

const [MINUTE, NOON] = [60_000, Date.parse('2026-12-30T12:00:00Z')];
/** Nothing of the history before a restore can be compared. */
const since = (revision: number, time: number) => dataAt(revision, { oldestRevision: revision, time });

describe('data that a restore has replaced', () => {
  test('has a lower revision, however often it had been restored, and also if the clock is behind', () => {
    const twice = revisionAfterRestore(NOON + MINUTE, [revisionAfterRestore(NOON - 60 * MINUTE, [100])]);
    expect(revisionAfterRestore(NOON + 2 * MINUTE, [100])).toBeGreaterThan(twice + 1e6);
    expect(revisionAfterRestore(NOON - 60 * MINUTE, [100, twice])).toBeGreaterThan(twice + 1e6);
    expect(Number.isSafeInteger(twice)).toBe(true);
  });

  test('is not newer, although it has later writes than the restored snapshot', () => {
    const restored = since(revisionAfterRestore(NOON, [100]), NOON - 600 * MINUTE);
    for (const revision of [5000, NOON, revisionAfterRestore(NOON - 100 * MINUTE, [1])])
      expect(chosen([...members(restored), snapshot('replaced', since(revision, NOON - MINUTE))])).toBe('cp1:db');
  });

  test('is not newer if an earlier release had restored it twice', () => {
    const replaced = snapshot('replaced', since(2 * NOON, NOON));
    expect(chosen([...members(since(NOON + MINUTE, NOON + 1)), replaced])).toBe('cp1:db');
    // an outdated member from before the second restore
    expect(chosen([...members(since(NOON, NOON - 1)), replaced])).toBe('replaced');
    // the clock of a node is a little ahead
    expect(chosen([...members(since(2 * NOON - 1, NOON + 1)), replaced])).toBe('replaced');
  });

  test('needs the choice of the user after a manual restore, which keeps the revision', () => {
    const withLater = (revision: number, later: number) =>
      chosen([...members(since(100, NOON + later)), snapshot('replaced', since(revision, NOON))]);
    for (const revision of [5000, 2e9, revisionAfterRestore(NOON, [1])]) {
      expect(withLater(revision, MINUTE + 1)).toBe('disputed replaced cp1:db');
      expect(withLater(revision, MINUTE)).toBe('replaced');
    }
    expect(chosen([...members(since(100, NOON)), snapshot('encrypted', dataAt(5000))])).toBe('encrypted');
  });
});

test.each<[string, ReadCandidate, ReadData, boolean]>([
  ['an older snapshot', snapshot('a', dataAt(10)), dataAt(20), true],
  ['a snapshot of another cluster', snapshot('a', dataAt(30), { instance: '' }), dataAt(20), true],
  ['a snapshot that a restore has replaced', snapshot('a', since(2 * NOON, NOON)), since(NOON, NOON + 1), true],
  ['a snapshot with the same revision', snapshot('a', dataAt(20)), dataAt(20), false],
  ['the snapshot that it was restored from', snapshot('a', since(10, NOON)), since(NOON * 1000, NOON), false],
  ['that snapshot, once it has been used', snapshot('a', since(10, NOON)), since(NOON * 1000, NOON + 1), true],
  ['that snapshot, if that is unknown', snapshot('a', dataAt(10)), dataAt(NOON, { oldestRevision: NOON }), true],
  ['a snapshot from a moment earlier', snapshot('a', since(NOON, NOON)), since(NOON + 1, NOON), true],
  ['a newer snapshot', snapshot('a', dataAt(30)), dataAt(20), false],
  ['an older snapshot that contradicts it', snapshot('a', dataAt(10)), wrong(20), false],
  ['any snapshot, if it cannot be read', snapshot('a', dataAt(10), { instance: '' }), UNREADABLE, false],
])('whether an undamaged member is preferred to %s that the user names', (_, given, data, isPreferred) => {
  const [named, ...others] = withHashes([given, ...members(data, DAMAGED, dataAt(99, { oldestRevision: 99 }))]);
  if (!named || !isIntact(named)) throw new Error('the snapshot is intact');
  expect(membersNewerThan(named, others, ['cp1'])).toEqual(isPreferred ? ['cp1'] : []);
});
