import fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import type { EndpointStatus, EtcdMember } from '../../src/clients/etcd-client.ts';
import { type MemberReport, unreachableMember } from '../../src/health/etcd-report.ts';
import { etcdView, reasonsNotToAdd, reasonsNotToRemove, reasonsNotToStop } from '../../src/health/quorum.ts';

/** What a member really is, and how it looks from here. */
const STATES = ['healthy', 'dead', 'apart', 'hidden', 'lost', 'learner', 'unstarted'] as const;
type State = (typeof STATES)[number];
// apart: alive without a leader. hidden: a healthy voter that does not answer us. lost: dead, and we cannot tell.

const nameOf = (i: number) => `cp${i + 1}`;

/** The reports that members in these states give. */
function reports(states: readonly State[], change: Partial<EndpointStatus> = {}): readonly MemberReport[] {
  const voters = states.filter((state) => state !== 'learner').length;
  const working = states.filter((state) => state === 'healthy' || state === 'hidden').length;
  const hasQuorum = working >= Math.floor(voters / 2) + 1;
  const leader = hasQuorum ? states.findIndex((state) => state === 'healthy' || state === 'hidden') : -1;
  const members: readonly EtcdMember[] = states.map((state, i) => ({
    id: `${i + 1}`,
    name: state === 'unstarted' ? '' : nameOf(i),
    peerUrls: [`https://10.0.0.${i + 1}:2380`],
    clientUrls: [],
    isLearner: state === 'learner',
  }));
  return states.map((state, i): MemberReport => {
    const silent = unreachableMember(nameOf(i), 'no answer within 5 s');
    if (state === 'unstarted' || state === 'dead') return { ...silent, isDead: true, problem: 'connection refused' };
    if (state === 'hidden' || state === 'lost') return silent;
    const follows = state !== 'apart' && hasQuorum;
    return {
      ...silent,
      status: {
        clusterId: '7',
        memberId: `${i + 1}`,
        leaderId: follows ? `${leader + 1}` : '0',
        isLearner: state === 'learner',
        raftIndex: 5000,
        raftAppliedIndex: 5000,
        raftTerm: 3,
        revision: 4000,
        dbSize: 1,
        dbSizeInUse: 1,
        dbSizeQuota: undefined,
        version: '3.6.8',
        storageVersion: '3.6.0',
        isDowngrading: false,
        errors: [],
        ...(i === 0 ? change : {}),
      },
      members,
      serves: follows && state === 'healthy',
      problem: follows ? undefined : 'it has no leader',
    };
  });
}

/** Every way that 1 to 7 members can be, up to their order: the first is the one that is to be taken down. */
function* allStates(): Generator<readonly State[]> {
  const more = function* (count: number, from: number): Generator<readonly State[]> {
    if (!count) yield [];
    else
      for (let i = from; i < STATES.length; i++) {
        for (const rest of more(count - 1, i)) yield [STATES[i] ?? 'dead', ...rest];
      }
  };
  for (let members = 1; members <= 7; members++) {
    for (const first of STATES) for (const others of more(members - 1, 0)) yield [first, ...others];
  }
}

const truth = (states: readonly State[]) => ({
  working: states.filter((state) => state === 'healthy' || state === 'hidden').length,
  needed: Math.floor(states.filter((state) => state !== 'learner').length / 2) + 1,
});

describe('in all possible states of 1 to 7 members', () => {
  test('a permitted step never causes the loss of a quorum, even of one that is not visible from here', () => {
    let permitted = 0;
    const lost: (readonly State[])[] = [];
    for (const states of allStates()) {
      if (reasonsNotToStop(etcdView(reports(states)), 'cp1').length) continue;
      permitted++;
      const before = truth(states);
      const after = truth(states).working - Number(states[0] === 'healthy' || states[0] === 'hidden');
      if (before.working >= before.needed && after < before.needed) lost.push(states);
    }
    expect(lost).toEqual([]);
    expect(permitted).toBeGreaterThan(100);
  });

  test('only one healthy member is stopped at a time, and none during a membership change', () => {
    for (const states of allStates()) {
      const { working, needed } = truth(states);
      // without a quorum nobody is healthy
      if (states[0] !== 'healthy' || working < needed || reasonsNotToStop(etcdView(reports(states)), 'cp1').length)
        continue;
      expect(states.every((state) => state === 'healthy')).toBe(true);
      expect(states.length).toBeGreaterThan(2);
    }
  });

  test('a dead member, or one without a leader, may always be updated', () => {
    const refused: (readonly State[])[] = [];
    for (const states of allStates()) {
      // with no member that says who the members are nothing is permitted at all
      const isKnown = states.some((state) => state === 'healthy' || state === 'apart' || state === 'learner');
      if ((states[0] !== 'dead' && states[0] !== 'apart') || !isKnown) continue;
      if (reasonsNotToStop(etcdView(reports(states)), 'cp1').length) refused.push(states);
    }
    expect(refused).toEqual([]);
  });

  test('members are listed in the order of the cluster file, not in that of etcd or of the alphabet', () => {
    const { members, deadNodes } = etcdView(reports(['dead', 'healthy', 'healthy', 'healthy', 'dead']).toReversed());
    expect(members.map(({ name }) => name)).toEqual(['cp5', 'cp4', 'cp3', 'cp2', 'cp1']);
    expect(deadNodes).toEqual(['cp5', 'cp1']);
  });

  test('the existing members are counted, whatever the order of the responses', () => {
    fc.assert(
      fc.property(
        fc.array(fc.constantFrom(...STATES), { minLength: 1, maxLength: 7 }),
        fc.infiniteStream(fc.nat()),
        (states, order) => {
          const given = reports(states);
          const shuffled = given
            .map((report) => ({ report, key: order.next().value ?? 0 }))
            .sort((a, b) => a.key - b.key);
          const view = etcdView(shuffled.map(({ report }) => report));
          const { members, deadNodes, disagreements, ...counts } = etcdView(given);
          expect(view).toMatchObject(counts);
          expect(new Set(view.members)).toEqual(new Set(members));
          expect(new Set(view.deadNodes)).toEqual(new Set(deadNodes));
          expect(view.disagreements).toHaveLength(disagreements.length);
          if (!view.members.length) return;
          expect(view.needed).toBe(truth(states).needed);
          expect(view.members.length).toBe(states.length);
          const { working, needed } = truth(states);
          const seen = states.filter((state) => state === 'healthy').length;
          expect(view.healthyVoters).toBe(working >= needed ? seen : 0);
        },
      ),
    );
  });
});

describe('with three members', () => {
  const reasons = (states: readonly State[], change?: Partial<EndpointStatus>, name = 'cp1', options = {}) =>
    reasonsNotToStop(etcdView(reports(states, change)), name, options);

  test('any member may be stopped if all are healthy, and the leader is known', () => {
    const view = etcdView(reports(['healthy', 'healthy', 'healthy']));
    expect(view).toMatchObject({ needed: 2, healthyVoters: 3, leader: 'cp1', disagreements: [] });
    expect(view.members.map(({ name, leader, lag, endpointNode }) => ({ name, leader, lag, endpointNode }))).toEqual([
      { name: 'cp1', leader: true, lag: 0, endpointNode: 'cp1' },
      { name: 'cp2', leader: false, lag: 0, endpointNode: 'cp2' },
      { name: 'cp3', leader: false, lag: 0, endpointNode: 'cp3' },
    ]);
    for (const name of ['cp1', 'cp2', 'cp3']) expect(reasonsNotToStop(view, name)).toEqual([]);
  });

  test('only the dead member may be stopped if one is dead, and the reason is reported', () => {
    const states = ['healthy', 'healthy', 'dead'] as const;
    expect(reasons(states, {}, 'cp3')).toEqual([]);
    expect(reasons(states, {}, 'cp2')).toEqual([
      'etcd member cp3 is not healthy: connection refused',
      'without etcd member cp2 there are 1 healthy members, but 2 are needed',
    ]);
  });

  test('an unreachable member may not be stopped while another member is down, because the quorum may depend on it', () => {
    expect(reasons(['hidden', 'healthy', 'dead'])).toEqual([
      expect.stringMatching(
        /^etcd member cp1 is not healthy: no answer within 5 s; it may still be part of the quorum/,
      ),
    ]);
    expect(reasons(['hidden', 'healthy', 'healthy'])).toEqual([]);
  });

  test.each<[string, Partial<EndpointStatus>, RegExp]>([
    ['lag', { raftAppliedIndex: 3000 }, /^etcd member cp1 is 2000 entries behind \(maximum: 1000\)$/],
    ['terms', { raftTerm: 4 }, /disagree on the term: cp1 reports 4, cp2 reports 3, cp3 reports 3/],
    ['leaders', { leaderId: '3' }, /disagree on the leader: cp1 reports cp3, cp2 reports cp1/],
    ['clusters', { clusterId: '8' }, /disagree on the cluster ID/],
    ['strangers', { memberId: '99' }, /the etcd on cp1 is not a member of the cluster/],
  ])('a member may not be stopped if the etcd responses are inconsistent (%s)', (_, change, expected) => {
    const all = reasons(['healthy', 'healthy', 'healthy'], change, 'cp2');
    expect(all).toContainEqual(expect.stringMatching(expected));
  });

  test('a leader that reports no leader is unhealthy', () => {
    const view = etcdView(reports(['healthy', 'healthy', 'healthy'], { leaderId: '0' }));
    expect(view.members[0]).toMatchObject({ name: 'cp1', healthy: false, out: true });
    expect(view.disagreements).not.toEqual([]);
  });

  test('no member may be stopped during an alarm', () => {
    const given = reports(['healthy', 'healthy', 'healthy']).map((report) => ({
      ...report,
      alarms: [{ memberId: '2', alarm: 'NOSPACE' }],
    }));
    expect(reasonsNotToStop(etcdView(given), 'cp1')).toEqual(['etcd member cp2 has raised the alarm NOSPACE']);
  });

  test('no member may be stopped while one is a learner or has never started', () => {
    expect(reasons(['healthy', 'healthy', 'healthy', 'learner'])).toEqual(['etcd member cp4 is still a learner']);
    expect(reasons(['healthy', 'healthy', 'healthy', 'unstarted'])).toEqual([
      'etcd member https://10.0.0.4:2380 is not healthy: it has never started',
      'without etcd member cp1 there are 2 healthy members, but 3 are needed',
    ]);
    expect(reasons(['learner', 'healthy', 'healthy', 'healthy'])).toEqual(['etcd member cp1 is still a learner']);
  });

  test('a node without a member is only updated if no etcd listens there', () => {
    const view = etcdView([
      ...reports(['healthy', 'healthy', 'healthy']),
      { ...unreachableMember('cp8', 'x'), isDead: true },
      unreachableMember('cp9', 'y'),
    ]);
    expect(reasonsNotToStop(view, 'cp8')).toEqual([]);
    expect(reasonsNotToStop(view, 'cp9')).toEqual(['no etcd member is known to run on cp9']);
  });

  test('a member with a different name than its node is identified by its ID or its configured name', () => {
    const given = reports(['healthy', 'healthy', 'dead']).map((report, i) => ({ ...report, node: `node${i}` }));
    const view = etcdView(given);
    expect(view.members.map(({ endpointNode }) => endpointNode)).toEqual(['node0', 'node1', 'node2']);
    expect(reasonsNotToStop(view, 'node2')).toEqual([]);
  });

  test('no member may be stopped if the list of members is unknown', () => {
    expect(reasons(['dead', 'dead', 'dead'])).toEqual([expect.stringMatching(/the quorum is unknown/)]);
    expect(etcdView([])).toMatchObject({ members: [], needed: 0, leader: undefined });
  });
});

describe('with one or two members', () => {
  test.each([[['healthy']], [['healthy', 'healthy']]] as const)(
    'a member of %j may be stopped only if an outage is accepted',
    (states) => {
      const view = etcdView(reports(states));
      expect(reasonsNotToStop(view, 'cp1')).toEqual([expect.stringMatching(/^without etcd member cp1 there are/)]);
      expect(reasonsNotToStop(view, 'cp1', { acceptOutage: true })).toEqual([]);
    },
  );

  test('accepting an outage does not override the checks for dead or lagging members', () => {
    const accept = { acceptOutage: true };
    expect(reasonsNotToStop(etcdView(reports(['healthy', 'healthy', 'dead'])), 'cp1', accept)).toHaveLength(2);
    expect(reasonsNotToStop(etcdView(reports(['healthy'], { raftAppliedIndex: 1 })), 'cp1', accept)).toHaveLength(1);
  });
});

describe('a change of the members', () => {
  const NO_LEADER = 'etcd has no leader with a quorum';

  test.each<[readonly State[], readonly string[]]>([
    [['healthy', 'healthy', 'healthy'], []],
    [['dead', 'healthy', 'healthy'], []],
    [['healthy', 'healthy', 'dead'], ['only 1 of the 2 other members are healthy, but 2 are needed']],
    [['healthy', 'healthy', 'learner', 'dead'], ['only 1 of the 2 other members are healthy, but 2 are needed']],
    [['healthy', 'healthy', 'healthy', 'dead'], []],
    [
      ['dead', 'apart'],
      [NO_LEADER, 'only 0 of the 1 other members are healthy, but 1 are needed'],
    ],
  ])('removes the first of %j only if the others have a quorum without it', (states, reasons) =>
    expect(reasonsNotToRemove(etcdView(reports(states)), '1')).toEqual(reasons),
  );

  test.each<[readonly State[], readonly string[]]>([
    [['healthy', 'healthy'], []],
    [['healthy', 'healthy', 'learner'], []],
    [['healthy', 'healthy', 'unstarted'], []],
    [['healthy', 'learner'], ['etcd member cp2 is still a learner']],
    [['healthy', 'dead', 'healthy', 'healthy'], ['etcd member cp2 is not healthy: connection refused']],
    [
      ['healthy', 'unstarted', 'healthy', 'healthy'],
      ['etcd member https://10.0.0.2:2380 is not healthy: it has never started'],
    ],
    [['apart'], ['etcd member cp1 is not healthy: it has no leader', NO_LEADER]],
  ])('adds a third member to %j only if all others are healthy voters', (states, reasons) =>
    expect(reasonsNotToAdd(etcdView(reports(states)), ['https://10.0.0.3:2380'])).toEqual(reasons),
  );
});
