import { expect, test } from 'vitest';
import type { RestoreFacts } from '../../../src/machines/node-facts.ts';
import {
  decideRebuild,
  decideRecovery,
  decideResume,
  isInPlace,
  type Lost,
  membersToReplace,
  type Sufficient,
} from '../../../src/workflows/recovery/decide.ts';

const damaged = new Map([['cp2', { kind: 'outdated', evidence: 'it is damaged' } as const]]);
const SOUND: Sufficient = { kind: 'none', damaged: new Map(), canRebuild: true };
const ALL_LOST: Lost = { kind: 'all', damaged: new Map() };
const NO_QUORUM: Lost = { kind: 'quorum', damaged, holders: ['cp1'], disputed: [], lost: ['cp3'], elsewhere: [] };

/** A restore of the snapshot `a` that has reached these states on cp1 and cp2. */
function unfinished(cp1: RestoreFacts['state'], cp2: RestoreFacts['state']) {
  const record = (state: RestoreFacts['state']) => ({ state, sha256: 'a', time: '' });
  return {
    kind: 'unfinished',
    begun: new Map([
      ['cp1', record(cp1)],
      ['cp2', record(cp2)],
    ]),
    restore: record(cp1),
    holders: ['cp2', 'cp3'],
    isResumable: true,
    isPlaced: cp1 === 'placed' && cp2 === 'placed',
    damaged: new Map(),
  } satisfies Lost;
}

const PLACED = unfinished('placed', 'placed');
const HALF_PLACED = unfinished('placed', 'stopped');

test.each<[string, Partial<Parameters<typeof decideRecovery>[0]>, Partial<ReturnType<typeof decideRecovery>>]>([
  ['a healthy cluster only gets `apply`', {}, {}],
  ['a healthy single node only gets `apply`', { members: 1, nodes: 1 }, {}],
  ['a snapshot does not replace sound data', { from: 'new.db' }, { rejectedSnapshot: 'new.db' }],
  ['the same command resumes after its restore', { from: 'restored.db' }, { isResumed: true, hasBegun: true }],
  ['a snapshot is restored again if its data is lost', { state: ALL_LOST, from: 'restored.db' }, { hasBegun: true }],
  ['a snapshot replaces lost data', { state: ALL_LOST, from: 'new.db' }, { hasBegun: true }],
  ['a damaged member is recovered', { state: { ...SOUND, damaged } }, { hasBegun: true }],
  ['one member on three nodes is an interrupted recovery', { members: 1 }, { hasBegun: true }],
])('%s', (_, facts, expected) => {
  const wasRestored = (snapshot: string) => snapshot.startsWith('restored');
  const decision = decideRecovery({ state: SOUND, from: undefined, wasRestored, members: 3, nodes: 3, ...facts });
  expect(decision).toEqual({ isResumed: false, hasBegun: false, ...expected });
});

test.each<[string, Partial<Sufficient>, string]>([
  ['a quorum', {}, 'discardsDamaged'],
  ['stopped members', { canRebuild: false }, ''],
  ['a quorum and a damaged member', { damaged }, 'replacesData discardsDamaged'],
  [
    'stopped members and a damaged one',
    { damaged, canRebuild: false },
    'replacesData startsMembersFirst discardsDamaged',
  ],
])('the steps for %s', (_, state, expected) => {
  const steps = Object.entries(decideRebuild({ ...SOUND, ...state })).filter(([, isTaken]) => isTaken);
  expect(steps.map(([name]) => name).join(' ')).toBe(expected);
});

const CONTINUES = { nodes: new Set(['cp1', 'cp2']), isAnew: false, discardsDamaged: false };
const STARTS_OVER = { nodes: new Set(['cp1', 'cp2', 'cp3']), isAnew: true, discardsDamaged: false };

test.each<[string, Lost, { sha256?: string; isMove?: boolean }, ReturnType<typeof decideResume>]>([
  ['is not resumed if none has begun', NO_QUORUM, {}, undefined],
  ['is not resumed if only its empty cluster exists', unfinished('awaited', 'awaited'), {}, undefined],
  ['continues if a node has its data', HALF_PLACED, {}, CONTINUES],
  ['starts over if no node has its data', unfinished('stopped', 'stopped'), {}, STARTS_OVER],
  ['starts over if it cannot be resumed', { ...HALF_PLACED, isResumable: false }, {}, STARTS_OVER],
  [
    'starts over with a different snapshot, also on damaged members',
    { ...PLACED, damaged },
    { sha256: 'b' },
    STARTS_OVER,
  ],
  ['starts over in a move if a node lacks its data', HALF_PLACED, { isMove: true }, STARTS_OVER],
  ['continues in a move if all nodes have its data', PLACED, { isMove: true }, CONTINUES],
  [
    'continues without a damaged member',
    { ...PLACED, damaged },
    {},
    { nodes: new Set(['cp1']), isAnew: false, discardsDamaged: true },
  ],
])('a restore %s', (_, state, chosen, expected) => {
  expect(decideResume(state, { sha256: 'a', isMove: false, ...chosen })).toEqual(expected);
});

test('a snapshot is only in place if it has replaced the data of all nodes', () => {
  expect(isInPlace(PLACED, 'a')).toBe(true);
  expect(isInPlace(PLACED, 'b')).toBe(false);
  expect(isInPlace(HALF_PLACED, 'a')).toBe(false);
  expect(isInPlace(NO_QUORUM, 'a')).toBe(false);
});

test('a new restore replaces outdated and damaged members, but not the empty cluster that awaits it', () => {
  const reasons = (state: Lost) => [...membersToReplace(state)].map(([name, { evidence }]) => `${name}: ${evidence}`);
  expect(reasons(NO_QUORUM)).toEqual(['cp1: there is a newer snapshot', 'cp2: it is damaged']);
  expect(reasons({ kind: 'all', damaged })).toEqual(['cp2: it is damaged']);
  expect(reasons({ ...unfinished('awaited', 'awaited'), damaged })).toEqual([]);
});
