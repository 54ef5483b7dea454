import { describe, expect, test } from 'vitest';
import type { EndpointStatus } from '../../../src/clients/etcd-client.ts';
import { type MemberReport, unreachableMember } from '../../../src/health/etcd/etcd-report.ts';
import { etcdView } from '../../../src/health/etcd/quorum.ts';
import { reports, type State } from '../../support/member-fixtures.ts';

const THREE = ['healthy', 'healthy', 'healthy'] as const;

type Change = Partial<Omit<MemberReport, 'status'>> & { readonly status?: Partial<EndpointStatus> };

/** The view of members in these states, with changes to the first reports. */
const viewOf = (states: readonly State[], ...changes: readonly Change[]) =>
  etcdView(
    reports(states).map((report, i) => ({
      ...report,
      ...changes[i],
      status: report.status && { ...report.status, ...changes[i]?.status },
    })),
  );

const listOf = (...states: readonly State[]) => reports(states)[0]?.members ?? [];

test.each<[State, boolean, boolean]>([
  ['healthy', true, false],
  ['learner', true, false],
  ['hidden', false, false],
  ['dead', false, true],
  ['apart', false, true],
  ['unstarted', false, true],
])('a member that is %s: healthy %s, certainly outside the quorum %s', (state, healthy, out) =>
  expect(viewOf([...THREE, state]).members[3]).toMatchObject({ healthy, out }),
);

test('a voter that has a leader, but serves no reads, is not healthy; a leader is only reported with a quorum', () => {
  const view = viewOf(THREE, {}, { serves: false }, { serves: false });
  expect(view).toMatchObject({ healthyVoters: 1, needed: 2, leader: undefined });
  expect(view.members.map(({ leader }) => leader)).toEqual([false, false, false]);
  expect(viewOf(['hidden', 'healthy', 'healthy']).leader).toBe('cp1');
  expect(viewOf(['dead', 'healthy', 'healthy']).leader).toBe('cp2');
});

test('a member is not taken for the one that responds on its node with another ID', () => {
  expect(viewOf(THREE, { status: { memberId: '99' } }).members.find(({ name }) => name === 'cp1')).toMatchObject({
    endpointNode: undefined,
    problem: 'it was not checked',
  });
  expect(viewOf(['healthy', 'dead', 'hidden']).members.map(({ endpointNode }) => endpointNode)).toEqual([
    'cp1',
    'cp2',
    'cp3',
  ]);
  expect(viewOf([...THREE, 'unstarted'], {}, {}, {}, { member: '' }).members[3]?.endpointNode).toBeUndefined();
});

describe('the list of members', () => {
  const FOUR = listOf(...THREE, 'learner');

  test.each<[string, Change, Change]>([
    ['has a quorum', { serves: false, status: { raftTerm: 9 } }, {}],
    ['has the highest term', { status: { raftIndex: 9000 } }, { status: { raftTerm: 4 } }],
    ['has the most entries', {}, { status: { raftIndex: 5001 } }],
    ['has returned one', { members: undefined, status: { raftTerm: 9 } }, {}],
  ])('is that of the member that %s', (_, other, best) => {
    const chosen = { ...best, members: FOUR };
    for (const changes of [
      [other, chosen],
      [chosen, other],
    ])
      expect(viewOf(['healthy', 'healthy', 'dead'], ...changes).members).toHaveLength(4);
  });

  test('is reported if it differs, but not if only its order does, or a member has returned none', () => {
    const unstarted = listOf(...THREE, 'unstarted', 'unstarted');
    const [one, reversed] = [{ members: unstarted }, { members: unstarted.toReversed() }];
    expect(viewOf(THREE, one, reversed, { members: undefined }).disagreements).toEqual([]);
    expect(viewOf(THREE, reversed, { members: FOUR }).disagreements).toEqual([
      'the etcd members disagree on the list of members: cp1 reports cp1 cp2 cp3 4 5, cp2 reports cp1 cp2 cp3 cp4 (learner), cp3 reports cp1 cp2 cp3',
    ]);
  });
});

test('a member without a leader is named in the disagreement', () =>
  expect(viewOf(['healthy', 'healthy', 'apart']).disagreements).toEqual([
    'the etcd members disagree on the leader: cp1 reports cp1, cp2 reports cp1, cp3 reports none',
  ]));

test('only the alarms of removed members are orphaned', () => {
  const alarms = ['0', '2', '9'].map((memberId) => ({ memberId, alarm: 'CORRUPT' }));
  expect(viewOf(THREE, { alarms }).orphanedAlarms).toEqual([{ memberId: '9', alarm: 'CORRUPT' }]);
  expect(etcdView([]).orphanedAlarms).toEqual([]);
});

test('timeouts and downgrades are reported by node', () => {
  const slow = unreachableMember('cp4', 'no answer', 'cp4', true);
  const view = etcdView([...reports(['healthy', 'healthy', 'dead'], { isDowngrading: true }), slow]);
  expect(view.slowNodes).toEqual(['cp4']);
  expect(view.members.map(({ isDowngrading }) => isDowngrading)).toEqual([true, false, false]);
});
