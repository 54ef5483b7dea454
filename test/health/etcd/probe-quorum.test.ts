import { describe, expect, test } from 'vitest';
import type { EndpointStatus } from '../../../src/clients/etcd-client.ts';
import { unreachableMember } from '../../../src/health/etcd/etcd-report.ts';
import {
  etcdView,
  reasonsNotToAdd,
  reasonsNotToRemove,
  reasonsNotToStop,
  withoutNoSpace,
} from '../../../src/health/etcd/quorum.ts';
import { reports, type State } from '../../support/member-fixtures.ts';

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

  test.each<[readonly State[], boolean]>([
    [['dead', 'healthy', 'hidden'], true],
    [['hidden', 'apart', 'dead'], true],
    [['hidden', 'apart', 'dead', 'learner'], true],
    [['hidden', 'healthy', 'hidden'], false],
    [['hidden', 'healthy', 'dead', 'learner'], false],
  ])('whether the unhealthy first one of %j may be stopped depends on the voters that may be up', (states, may) =>
    expect(reasons(states).length === 0).toBe(may),
  );

  test('a member may be stopped at the maximum lag, but not without a leader', () => {
    expect(reasons(['healthy', 'healthy', 'healthy'], { raftAppliedIndex: 4000 })).toEqual([]);
    expect(reasons(['healthy'], { leaderId: '9' })).toContain('etcd has no leader with a quorum');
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

  test('a larger quota is installed during the alarm NOSPACE, but not during CORRUPT', () => {
    const alarms = ['NOSPACE', 'CORRUPT'].map((alarm) => ({ memberId: '2', alarm }));
    const view = withoutNoSpace(
      etcdView(reports(['healthy', 'healthy', 'healthy']).map((report) => ({ ...report, alarms }))),
    );
    expect(reasonsNotToStop(view, 'cp1')).toEqual(['etcd member cp2 has raised the alarm CORRUPT']);
  });

  test('no member may be stopped while one is a learner or has never started', () => {
    expect(reasons(['healthy', 'healthy', 'healthy', 'learner'])).toEqual(['etcd member cp4 is still a learner']);
    expect(reasons(['healthy', 'healthy', 'healthy', 'unstarted'])).toEqual([
      'etcd member https://10.0.0.4:2380 is not healthy: it has never started',
      'without etcd member cp1 there are 2 healthy members, but 3 are needed',
    ]);
    expect(reasons(['healthy', 'healthy', 'learner'])).toContainEqual(expect.stringContaining('there are 1 healthy'));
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
    for (const name of ['node0', 'cp1']) expect(reasonsNotToStop(view, name)).toHaveLength(2);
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

  test('recognizes the new member by one of its addresses', () => {
    const view = etcdView(reports(['healthy', 'learner']));
    const members = view.members.map((each) => ({ ...each, peerUrls: [...each.peerUrls, 'https://[fd00::1]:2380'] }));
    expect(reasonsNotToAdd({ ...view, members }, ['https://10.0.0.2:2380'])).toEqual([]);
  });
});
