import { expect, test } from 'vitest';
import { withHashes } from '../../../src/health/etcd/data/compare.ts';
import type { ReadCandidate } from '../../../src/workflows/recovery/candidates.ts';
import { chooseData } from '../../../src/workflows/recovery/choose-data.ts';
import { DAMAGED, dataAt, UNREADABLE } from '../../support/data-fixtures.ts';

// @module-tag slow: 5 s

const OWN = 'created20260101T000000';

/** A revision and the write from which on it is wrong, or a state without data. */
type State = readonly [revision: number, wrongFrom?: number] | 'damaged' | 'unreadable' | 'lost';

const MEMBER_STATES: readonly State[] = [
  [30],
  [20],
  [10],
  [30, 5],
  [30, 25],
  [20, 15],
  'damaged',
  'unreadable',
  'lost',
];
const SNAPSHOT_STATES: readonly State[] = [[15], [35], [40, 5], 'damaged', 'unreadable'];

/** Each choice of `size` states, in which a state can repeat. */
const clustersOf = (size: number, states = MEMBER_STATES): readonly (readonly State[])[] =>
  size ? states.flatMap((first, i) => clustersOf(size - 1, states.slice(i)).map((rest) => [first, ...rest])) : [[]];

const SNAPSHOT_SETS = Array.from({ length: 2 ** SNAPSHOT_STATES.length }, (_, bits) =>
  SNAPSHOT_STATES.filter((_, i) => (bits >> i) & 1),
);

/** What is wrong with the decision for these members and snapshots; undefined if nothing. */
function faultOf(ofMembers: readonly State[], ofSnapshots: readonly State[], isReversed: boolean): string | undefined {
  const states = [...ofMembers, ...ofSnapshots];
  const candidates = states.flatMap((state, i): readonly ReadCandidate[] => {
    if (state === 'lost') return [];
    const data =
      typeof state === 'string'
        ? { damaged: DAMAGED, unreadable: UNREADABLE }[state]
        : dataAt(state[0], state[1] ? { corrupt: [state[1], i + 1] } : {});
    return [
      i < ofMembers.length
        ? { source: `${i}`, member: `cp${i}`, instance: OWN, data }
        : { source: `${i}`, time: '', instance: OWN, data },
    ];
  });
  const choice = chooseData(withHashes(isReversed ? candidates.toReversed() : candidates), OWN);
  const read = (some: readonly State[]) => some.filter((state) => typeof state !== 'string');
  const right = read(states).flatMap(([revision, wrongFrom]) => (wrongFrom ? [] : revision));
  if (states.includes('unreadable')) return choice.kind === 'unreadable' ? undefined : 'it ignores unreadable data';
  if (choice.kind === 'chosen') {
    const [revision = 0, wrongFrom] = read([states[Number(choice.best.source)] ?? 'lost'])[0] ?? [];
    if (right.some((each) => each > revision)) return 'it chooses older data';
    return wrongFrom && right.some((each) => each >= wrongFrom)
      ? 'it chooses data that another copy contradicts'
      : undefined;
  }
  if (!read(states).length) return choice.kind === 'nothing' ? undefined : 'it finds data';
  const current = read(ofMembers).filter(([revision, wrongFrom]) => revision === 30 && !wrongFrom).length;
  const wrong = read(ofMembers).filter(([, wrongFrom]) => wrongFrom).length;
  const isClear = right.length === read(states).length || current > Math.max(1, wrong);
  return isClear ? 'it stops although the right data is known' : undefined;
}

test.each([1, 2, 3, 4, 5])(
  'with %i members in each state and any snapshots, the choice is never older than intact data, and never the minority',
  (size) => {
    const faults = clustersOf(size).flatMap((cluster) =>
      SNAPSHOT_SETS.flatMap((snapshots) =>
        [false, true].flatMap((isReversed) => {
          const fault = faultOf(cluster, snapshots, isReversed);
          return fault ? `${JSON.stringify([cluster, snapshots])}: ${fault}` : [];
        }),
      ),
    );
    expect(faults.slice(0, 5)).toEqual([]);
  },
);
