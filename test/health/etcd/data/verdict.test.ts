import { describe, expect, test } from 'vitest';
import { type ReadData, withHashes } from '../../../../src/health/etcd/data/compare.ts';
import type { Report } from '../../../../src/health/etcd/data/damage.ts';
import {
  canRebuild,
  haveQuorumWithout,
  judgeMembers,
  NO_DAMAGE,
  needsComparison,
} from '../../../../src/health/etcd/data/verdict.ts';
import { DAMAGED, dataAt, membersWith, UNREADABLE } from '../../../support/data-fixtures.ts';
import { member } from '../../../support/member-fixtures.ts';

const [RIGHT, WRONG, OTHER] = [dataAt(20), dataAt(20, { corrupt: [5, 1] }), dataAt(20, { corrupt: [5, 2] })];
const COMPACTED = dataAt(40, { oldestRevision: 30 });
type Kinds = Readonly<Record<string, Report['kind']>>;
const reportsOf = (kinds: Kinds) =>
  new Map(Object.entries(kinds).map(([name, kind]) => [name, { kind, evidence: 'etcd' }]));
const judged = (kinds: Kinds, ...data: readonly ReadData[]) =>
  judgeMembers(reportsOf(kinds), withHashes(membersWith(...data)), false);

const [EXITS, ALARM] = ['disagreement', 'different'] as const;

describe('which members are damaged', () => {
  test.each<[string, Kinds, readonly ReadData[], object]>([
    ['the one whose log is', { cp2: 'log' }, [], { damaged: ['cp2 log'] }],
    [
      'the minority, not those that exit',
      { cp1: EXITS, cp2: EXITS },
      [RIGHT, RIGHT, WRONG],
      { damaged: ['cp3 different'], confirmed: ['cp1', 'cp2'], blocked: ['cp1', 'cp2'] },
    ],
    [
      'the one that exits, if it is the minority',
      { cp3: EXITS },
      [RIGHT, RIGHT, WRONG],
      { damaged: ['cp3 different'], confirmed: ['cp1', 'cp2'] },
    ],
    [
      'the minority, not the one with the alarm',
      { cp1: ALARM },
      [RIGHT, RIGHT, WRONG],
      { damaged: ['cp3 different'], confirmed: ['cp1', 'cp2'], blocked: ['cp1'] },
    ],
    [
      'the one with the alarm, if all agree by now',
      { cp1: ALARM },
      [RIGHT, RIGHT, RIGHT],
      { damaged: ['cp1 different'], confirmed: ['cp2', 'cp3'] },
    ],
    [
      'the one with the alarm, if only it cannot be read',
      { cp1: ALARM },
      [UNREADABLE, RIGHT, RIGHT],
      { damaged: ['cp1 different'], confirmed: ['cp2', 'cp3'] },
    ],
    [
      'none, if another one than that cannot be read',
      { cp1: ALARM },
      [RIGHT, RIGHT, UNREADABLE],
      { disputed: ['cp1'], confirmed: ['cp2'] },
    ],
    ['none, if all differ', { cp1: ALARM, cp2: EXITS }, [RIGHT, WRONG, OTHER], { disputed: ['cp1', 'cp2', 'cp3'] }],
    [
      'none, if two differ and the third cannot be read',
      { cp1: EXITS },
      [RIGHT, WRONG, UNREADABLE],
      { disputed: ['cp1', 'cp2'] },
    ],
    [
      'none, if those that cannot be read could change the majority',
      { cp1: EXITS },
      [RIGHT, RIGHT, WRONG, UNREADABLE],
      { disputed: ['cp1', 'cp2', 'cp3'] },
    ],
    ['none, if the wrong one is gone', { cp1: EXITS }, [RIGHT, RIGHT], { confirmed: ['cp1', 'cp2'], blocked: ['cp1'] }],
    [
      'one that has exited, and cannot be compared since the majority has compacted its revision',
      { cp3: EXITS },
      [COMPACTED, COMPACTED, RIGHT],
      { damaged: ['cp3 different'], confirmed: ['cp1', 'cp2'] },
    ],
    [
      'not one that cannot be compared, but has not exited, or is the newest',
      { cp1: EXITS },
      [COMPACTED, RIGHT, RIGHT, RIGHT, dataAt(50, { oldestRevision: 50 })],
      { confirmed: ['cp2', 'cp3', 'cp4'], blocked: ['cp1'] },
    ],
    [
      'not one that is only outdated',
      { cp1: EXITS },
      [COMPACTED, COMPACTED, RIGHT],
      { confirmed: ['cp1', 'cp2'], blocked: ['cp1'] },
    ],
    [
      'none, if two have only one of their revisions in common',
      { cp1: EXITS },
      [dataAt(25), dataAt(40, { oldestRevision: 22 }), dataAt(21)],
      { confirmed: ['cp1', 'cp2', 'cp3'], blocked: ['cp1'] },
    ],
    [
      'not one that has exited and agrees with newer ones',
      { cp3: EXITS },
      [dataAt(30), dataAt(40), RIGHT],
      { confirmed: ['cp1', 'cp2', 'cp3'], blocked: ['cp3'] },
    ],
    [
      'not one that cannot be compared, if the others are no majority',
      { cp3: EXITS },
      [COMPACTED, dataAt(40, { oldestRevision: 30, corrupt: [5, 1] }), RIGHT],
      { disputed: ['cp1', 'cp2'], blocked: ['cp3'] },
    ],
    [
      'one whose pages are invalid, although it runs',
      { cp1: EXITS },
      [RIGHT, RIGHT, DAMAGED],
      { damaged: ['cp3 database'], confirmed: ['cp1', 'cp2'], blocked: ['cp1'] },
    ],
    [
      'one with a damaged log, whose database still votes',
      { cp1: EXITS, cp2: 'log' },
      [RIGHT, RIGHT, WRONG, UNREADABLE, RIGHT],
      { damaged: ['cp3 different', 'cp2 log'], confirmed: ['cp1', 'cp5'], blocked: ['cp1'] },
    ],
  ])('%s', (_, kinds, data, expected) => {
    const verdict = judged(kinds, ...data);
    const damaged = [...verdict.damaged].map(([name, { kind }]) => `${name} ${kind}`);
    expect({ ...verdict, damaged }).toEqual({ ...NO_DAMAGE, damaged: [], ...expected });
    expect(needsComparison(reportsOf(kinds))).toBe(data.length > 0);
  });
});

test('a member with the alarm is not blamed if it agrees with the others, and the data of one node is gone', () =>
  expect(judgeMembers(reportsOf({ cp1: ALARM }), withHashes(membersWith(RIGHT, RIGHT)), true)).toEqual({
    ...NO_DAMAGE,
    confirmed: ['cp1', 'cp2'],
    blocked: ['cp1'],
  }));

const on = (name: string, healthy = true, voter = true) => member(name, { endpointNode: name, healthy, voter });

test('a quorum needs more than half of the voters, and learners do not count', () => {
  const four = ['cp1', 'cp2', 'cp3', 'cp4'].map((name) => on(name));
  expect(haveQuorumWithout(new Set(['cp1']), four)).toBe(true);
  expect(haveQuorumWithout(new Set(['cp1', 'cp2']), four)).toBe(false);
  expect(haveQuorumWithout(new Set(['cp1']), [on('cp1'), on('cp2'), on('cp3', false), on('cp4', true, false)])).toBe(
    false,
  );
  expect(haveQuorumWithout(new Set(['cp1']), [on('cp1'), on('cp2'), on('cp3'), on('cp4', false, false)])).toBe(true);
  expect(haveQuorumWithout(new Set(), [])).toBe(false);
});

test('the minority can be rebuilt without a quorum only if enough members are known to be right', () => {
  const down = ['cp1', 'cp2', 'cp3'].map((name) => on(name, false));
  const compared = judged({ cp1: EXITS }, RIGHT, RIGHT, WRONG);
  expect([canRebuild(compared, down, 3), canRebuild(compared, [], 3), canRebuild(compared, [], 5)]).toEqual([
    true,
    true,
    false,
  ]);
  expect(canRebuild(judged({ cp3: 'log' }), down, 3)).toBe(false);
  expect(canRebuild(judged({ cp3: 'log' }), [on('cp1'), on('cp2'), on('cp3', false)], 3)).toBe(true);
  expect(canRebuild(judged({ cp1: EXITS }, RIGHT, WRONG, OTHER), [on('cp1'), on('cp2'), on('cp3')], 3)).toBe(false);
});
