import { describe, expect, test } from 'vitest';
import { type EtcdMemberView, etcdView } from '../../../src/health/etcd/quorum.ts';
import {
  nextPreparationStep,
  nextPromotionStep,
  type ReplacementFacts,
} from '../../../src/rollout/control-plane/replacement.ts';
import { reports, STATES, type State } from '../../support/member-fixtures.ts';

const desired = (n: number, host = n) => ({
  node: `cp${n}`,
  name: `cp${n}`,
  peerUrls: [`https://10.0.0.${host}:2380`],
  entries: [],
});
const record = (node: string, oldMemberId = '99') => ({ recorded: { node, oldMemberId, initialCluster: [] } });

type Changes = Partial<ReplacementFacts> & { readonly last?: Partial<EtcdMemberView> };

/** cp3 is replaced. Its member has the ID 3. @param changes `last` changes the last member */
function facts(text: string, { last, ...changes }: Changes = {}): ReplacementFacts {
  const states = text.split(' ') as State[];
  const view = etcdView(reports(states));
  return {
    own: desired(3),
    others: states.flatMap((_, i) => (i === 2 ? [] : desired(i + 1))),
    recorded: undefined,
    view: { ...view, members: view.members.map((each, i) => (i === states.length - 1 ? { ...each, ...last } : each)) },
    disconnected: [],
    readyApis: new Set(['cp1']),
    healthyNodes: new Set(['cp1', 'cp2']),
    hasOutdatedPods: false,
    ...changes,
  };
}

const UNSTARTED = { ...record('cp3'), last: { name: '', healthy: false } };
const MOVED = { own: desired(3, 33) };
const GONE = { disconnected: ['3'] };
const CP2_FAILS = { ...record('cp2'), healthyNodes: new Set(['cp1']) };
const OF_CP1 = { own: desired(1), others: [desired(2), desired(3)], readyApis: new Set(['cp2']) };

describe('the preparation of etcd for a new machine', () => {
  test.each<[string, string, Changes, string]>([
    ['a healthy member', 'healthy healthy healthy', {}, 'remove'],
    ['a lost member', 'healthy healthy lost', {}, 'remove'],
    ['a member that moves', 'healthy healthy healthy', MOVED, 'remove'],
    ['the old member after an interruption', 'healthy healthy healthy', record('cp3', '3'), 'remove'],
    ['the record of another node that has joined', 'healthy healthy healthy', record('cp2'), 'remove'],
    ['no member', 'healthy healthy', {}, 'add'],
    ['a learner that has not started', 'healthy healthy learner', { ...UNSTARTED, ...GONE }, 'prepared'],
    ['a running learner', 'healthy healthy learner', record('cp3'), 'prepared'],
    ['a learner whose machine is lost', 'healthy healthy learner', GONE, 'remove'],
    ['its learner at another address', 'healthy healthy learner', { ...UNSTARTED, ...MOVED }, 'remove'],
    [
      'an unknown learner',
      'healthy healthy learner',
      { ...UNSTARTED, ...MOVED, recorded: undefined },
      'members-differ',
    ],
    ['an unknown voter', 'healthy healthy unstarted', { ...record('cp3'), ...MOVED }, 'members-differ'],
    [
      'a learner of another name',
      'healthy healthy learner',
      { ...record('cp3'), ...MOVED, last: { name: 'cp9' } },
      'members-differ',
    ],
    ['the new member', 'healthy healthy healthy', { ...record('cp3'), ...GONE }, 'joined'],
    ['the new member before its kubelet reports', 'healthy healthy hidden', record('cp3'), 'joined'],
    ['the new member on a lost machine', 'healthy healthy lost', { ...record('cp3'), ...GONE }, 'remove'],
    ['the new member, and yet another address', 'healthy healthy healthy', { ...record('cp3'), ...MOVED }, 'remove'],
    [
      'the new member, and corrected settings',
      'healthy healthy healthy',
      { ...record('cp3'), hasOutdatedPods: true },
      'remove',
    ],
    ['a previous machine that fails', 'healthy healthy healthy', CP2_FAILS, 'other-replacement'],
    ['a previous machine that fails, and a lost member', 'healthy healthy lost', CP2_FAILS, 'remove'],
    ['no quorum', 'healthy lost lost', {}, 'no-quorum'],
    ['another lost member', 'healthy lost healthy', {}, 'unsafe'],
    ['another member that cannot be checked', 'healthy hidden healthy', {}, 'unsafe'],
    ['another lost member of five', 'healthy healthy lost healthy lost', {}, 'unsafe'],
    ['only one other member', 'healthy healthy', { ...OF_CP1, others: [desired(2)] }, 'unsafe'],
    ['an alarm', 'healthy healthy healthy', { last: { alarms: ['NOSPACE'] } }, 'unsafe'],
    ['the last ready API server', 'healthy healthy healthy', { readyApis: new Set(['cp3']) }, 'unsafe'],
    ['the learner of another replacement', 'healthy healthy learner', { ...OF_CP1, ...UNSTARTED }, 'other-replacement'],
    [
      'another replacement that was interrupted',
      'healthy healthy',
      { ...OF_CP1, ...record('cp3') },
      'other-replacement',
    ],
    ['another node without a member', 'healthy healthy', OF_CP1, 'members-differ'],
    [
      'another node with a new address',
      'healthy healthy healthy',
      { others: [desired(1), desired(2, 22)] },
      'members-differ',
    ],
  ])('with %s', (_, states, changes, expected) => {
    const step = nextPreparationStep(facts(states, changes));
    expect(step.kind === 'blocked' ? step.code : step.kind).toBe(expected);
    if (step.kind === 'remove') expect(step.member.id).toBe('3');
  });

  test('changes nothing unless both other members are known to be healthy voters', () => {
    const all = STATES.flatMap((a) => STATES.flatMap((b) => STATES.map((c) => `${a} ${b} ${c}`)));
    const allowed = all.filter((states) => nextPreparationStep(facts(states)).kind !== 'blocked');
    expect(allowed.filter((states) => !states.startsWith('healthy healthy '))).toEqual([]);
  });
});

describe('the promotion of the new member', () => {
  test.each<[string, string, Changes, object]>([
    ['a running learner', 'healthy healthy learner', {}, { kind: 'promote', member: { id: '3' } }],
    ['a learner that has not started', 'healthy healthy learner', UNSTARTED, { kind: 'wait' }],
    ['a learner whose machine is lost', 'healthy healthy learner', GONE, { kind: 'wait' }],
    ['a learner at another address', 'healthy healthy learner', MOVED, { kind: 'not-prepared', hasOldMember: false }],
    ['no member that responds', 'lost lost lost', {}, { kind: 'wait' }],
    ['a quorum that would depend on it', 'healthy healthy learner lost', {}, { kind: 'wait' }],
    ['a quorum without it', 'healthy healthy learner healthy lost', {}, { kind: 'promote' }],
    ['no member', 'healthy healthy', {}, { kind: 'not-prepared', hasOldMember: false }],
    ['the old member', 'healthy healthy healthy', record('cp3', '3'), { kind: 'not-prepared', hasOldMember: true }],
    ['a new voter', 'healthy healthy hidden', record('cp3'), { kind: 'joined' }],
  ])('with %s', (_, states, changes, expected) => {
    expect(nextPromotionStep(facts(states, changes))).toMatchObject(expected);
  });
});
