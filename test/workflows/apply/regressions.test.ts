import { describe, expect, test } from 'vitest';
import { diagnose } from '../../../src/health/causes/diagnose.ts';
import { type Finding, finding } from '../../../src/health/causes/table.ts';
import { lastingOnes, regressionsOf, THRESHOLDS } from '../../../src/workflows/apply/regressions.ts';

const crash = (node: string, component: string) =>
  finding('error', 'crashes', { detail: 'exit 1' }, { node, component });
const pressure = (node: string, resource: 'memory' | 'disk space' = 'memory') =>
  finding('warning', 'node-pressure', { resource }, { node });
const unreachable = (node: string) =>
  finding('error', 'unreachable', { why: 'no route', hint: undefined, timedOut: false }, { node });
const silent = (node: string, isRenewing = false) =>
  finding('error', 'node-silent', { error: '', isRenewing }, { node });
const noRights = (user: string) =>
  finding(
    'error',
    'rights-missing',
    { user, action: 'create pods', role: user },
    { component: 'kube-controller-manager' },
  );
const noLeader = (isExpiring = false) => {
  const lease = { namespace: 'kube-system', name: 'kube-scheduler', holder: 'cp1_a', heldForMs: undefined };
  return finding(
    'error',
    'leader-missing',
    { ...lease, isExpiring, standby: 'cp2', error: '' },
    { component: 'kube-scheduler' },
  );
};
const noDns = (node: string) =>
  finding(
    'error',
    'dns-fails',
    { address: '10.96.0.10', error: 'no response', isOnlyPods: false, podSubnets: [] },
    { node },
  );
const fullDisk = finding('error', 'disk-full', { path: '/', users: ['etcd'], freeBytes: 0 }, { node: 'cp1' });
const noBinding = finding('warning', 'binding-missing', { name: 'a', subject: '', exists: false });

describe('a change is blamed', () => {
  test.each<[string, Record<string, string[]>, Finding[], Finding[], string[]]>([
    ['for a crash of what it has restarted', { cp1: ['etcd'] }, [], [crash('cp1', 'etcd')], ['crashes']],
    ['for a crash of what needs that', { cp1: ['kube-apiserver'] }, [], [crash('cp1', 'kube-scheduler')], ['crashes']],
    ['not for a crash of another component', { cp1: ['kube-scheduler'] }, [], [crash('cp1', 'etcd')], []],
    ['not for a crash on another node', { cp1: ['etcd'] }, [], [crash('cp2', 'etcd')], []],
    ['not for a crash that was there before', { cp1: ['etcd'] }, [crash('cp1', 'etcd')], [crash('cp1', 'etcd')], []],
    ['not for a crash that follows from the machine', { cp1: ['etcd'] }, [], [crash('cp1', 'etcd'), fullDisk], []],
    ['not for a machine that has failed', { w1: ['kubelet'] }, [], [unreachable('w1'), silent('w1')], []],
    ['not for a Node whose kubelet renews its Lease', { W1: ['kubelet'] }, [], [silent('w1', true)], []],
    ['for a silent kubelet on a machine that runs', { W1: ['kubelet'] }, [], [silent('w1')], ['node-silent']],
    ['not for anything on a node that was down', { w1: ['kubelet'] }, [crash('w1', 'kubelet')], [noDns('w1')], []],
    ['for pressure after new thresholds', { w1: [THRESHOLDS] }, [], [pressure('w1')], ['node-pressure']],
    ['not for pressure after other settings', { cp1: ['kubelet'] }, [], [pressure('cp1')], []],
    ['not for pressure that was there before', { w1: [THRESHOLDS] }, [pressure('w1')], [pressure('w1')], []],
    ['for other pressure', { w1: [THRESHOLDS] }, [pressure('w1')], [pressure('w1', 'disk space')], ['node-pressure']],
    ['for a missing leader', { cp1: ['kube-scheduler'] }, [], [noLeader()], ['leader-missing']],
    ['not for a missing leader after a new kubelet', { w1: ['kubelet'] }, [], [noLeader()], []],
    [
      'for the rights of another user',
      { cp1: ['kube-apiserver'] },
      [noRights('a')],
      [noRights('b')],
      ['rights-missing'],
    ],
    ['not for a deleted binding', { cp1: ['kube-apiserver'] }, [], [noBinding, noRights('a')], []],
    ['for DNS after a new kubelet', { w1: ['kubelet'] }, [], [noDns('w1')], ['dns-fails']],
    [
      'for DNS, although a worker was down before',
      { w1: ['kubelet'] },
      [unreachable('w2')],
      [unreachable('w2'), noDns('w1')],
      ['dns-fails'],
    ],
    ['not for DNS if a worker has just failed', { w1: ['kubelet'] }, [], [unreachable('w2'), noDns('w1')], []],
    ['not for DNS after a new scheduler', { cp1: ['kube-scheduler'] }, [], [noDns('cp1')], []],
  ])('%s', (_, restarted, before, now, expected) => {
    const changed = { restarted: new Map(Object.entries(restarted)), hasWorkloads: false };
    expect(regressionsOf(diagnose(before), diagnose(now), changed).map(({ cause }) => cause)).toEqual(expected);
  });

  test('for the network on any node if it has changed CoreDNS, and for nothing else', () => {
    const now = diagnose([noDns('w1'), crash('cp1', 'etcd')]);
    const blamed = regressionsOf([], now, { restarted: new Map(), hasWorkloads: true });
    expect(blamed.map(({ cause }) => cause)).toEqual(['dns-fails']);
  });
});

test.each<[string, Finding, readonly (number | 'gone')[], boolean]>([
  ['a crash does not count after 29 s', crash('cp1', 'etcd'), [0, 29], false],
  ['a crash counts after 30 s', crash('cp1', 'etcd'), [0, 30], true],
  ['its time starts again if it was gone', crash('cp1', 'etcd'), [0, 'gone', 20, 40], false],
  ['missing rights count after 2 s', noRights('a'), [0, 2], true],
  ['they do not count at once', noRights('a'), [0], false],
  ['a Lease that is about to expire never counts', noLeader(true), [0, 100], false],
])('%s', (_, found, seconds, counts) => {
  let now = 0;
  const lasting = lastingOnes(() => now);
  const results = seconds.map((each) => {
    if (each !== 'gone') now = each * 1000;
    return lasting(each === 'gone' ? [] : diagnose([found])).length > 0;
  });
  expect(results.at(-1)).toBe(counts);
});
