import { describe, expect, test } from 'vitest';
import { diagnose } from '../../../src/health/causes/diagnose.ts';
import { type Finding, finding } from '../../../src/health/causes/table.ts';
import {
  type CheckFacts,
  convertProblemToCheck,
  findFailedPeers,
  findNewFailures,
  judgeCheck,
  listBaselineFailureKeys,
  markBlockedIfAllPeersFailed,
  type Verdict,
} from '../../../src/workflows/smoke-test/verdict.ts';

const BROKEN: CheckFacts = {
  state: 'failed',
  hasLasted: true,
  workedBefore: true,
  isOnChangedNode: true,
  isPostponed: false,
  mustPass: false,
};

test.each<[string, Partial<CheckFacts>, Verdict]>([
  ['passed before and keeps failing', {}, 'roll-back'],
  ['passes', { state: 'passed' }, 'continue'],
  ['has only just failed', { hasLasted: false }, 'wait'],
  ['failed before the change', { workedBefore: false, hasLasted: false }, 'not-tested'],
  ['fails on an unchanged node', { isOnChangedNode: false }, 'not-tested'],
  ['waits for an unchanged control plane', { isOnChangedNode: false, hasLasted: false }, 'wait'],
  ['is denied by a new quota', { state: 'blocked', hasLasted: false }, 'not-tested'],
  ['is denied by a policy that is still loading', { state: 'delayed', hasLasted: false }, 'wait'],
  ['is denied by a policy that never loads', { state: 'delayed' }, 'not-tested'],
  ['needs the rest of the change', { isPostponed: true }, 'continue'],
  ['is recorded, and gets time after a fix', { mustPass: true, workedBefore: false, hasLasted: false }, 'wait'],
  ['is recorded, and still fails after a fix', { mustPass: true, workedBefore: false }, 'fail'],
  ['is recorded, and cannot be tested', { mustPass: true, workedBefore: false, state: 'blocked' }, 'fail'],
  ['was broken by a change that is resumed', { mustPass: true }, 'roll-back'],
])('the verdict on a check that %s', (_, facts, verdict) => expect(judgeCheck({ ...BROKEN, ...facts })).toBe(verdict));

const crash = (node: string, component = 'etcd') =>
  finding('error', 'crashes', { detail: 'exit 1' }, { node, component });
const starting = (component: string) => finding('warning', 'starting', { detail: '' }, { node: 'cp1', component });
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
    { ...lease, isExpiring, standby: undefined, error: '' },
    { component: 'kube-scheduler' },
  );
};
const deniedLease = finding('error', 'cannot-lead', { why: 'denied' }, { node: 'cp1', component: 'kube-scheduler' });
const fullDisk = finding('error', 'disk-full', { path: '/', users: ['etcd'], freeBytes: 0 }, { node: 'cp1' });
const noBinding = finding('warning', 'binding-missing', { name: 'a', subject: '', exists: false });
const noSandbox = finding('error', 'no-sandbox', { why: 'too many requests', isStarting: false }, { node: 'w1' });
const waitingPod = finding('error', 'pods-unscheduled', { pods: ['default/a'] }, { component: 'kube-scheduler' });
const noController = finding(
  'error',
  'work-disabled',
  { what: '', setting: '' },
  { node: 'cp1', component: 'kube-controller-manager' },
);
const lostWorkers = finding('error', 'node-silent', { error: '' });

describe('a change is blamed', () => {
  /** Only `w2` gets new eviction thresholds. */
  test.each<[string, string, Finding[], Finding[], string[]]>([
    ['for a crash on its node', 'cp1', [], [crash('cp1')], ['crashes']],
    ['only for the first of two crashes', 'cp1', [], [crash('cp1'), crash('cp1', 'kube-apiserver')], ['crashes']],
    ['not for a crash on another node', 'cp1', [], [crash('cp2')], []],
    ['not for an old crash', 'cp1', [crash('cp1')], [crash('cp1')], []],
    [
      'for a crash next to an old one',
      'cp1',
      [crash('cp1')],
      [crash('cp1'), crash('cp1', 'kube-scheduler')],
      ['crashes'],
    ],
    [
      'for the crash of a pod that was starting',
      'cp1',
      [starting('etcd'), starting('kubelet')],
      [crash('cp1')],
      ['crashes'],
    ],
    ['not for a warning', 'cp1', [], [starting('etcd')], []],
    ['not for a crash that follows from the machine', 'cp1', [], [crash('cp1'), fullDisk], []],
    ['not for a machine that has failed', 'w1', [], [unreachable('w1'), silent('w1')], []],
    ['not for a Node whose kubelet renews its Lease', 'w1', [], [silent('w1', true)], []],
    ['for a silent kubelet on a machine that runs', 'w1', [], [silent('W1')], ['node-silent']],
    ['not on a node whose kubelet was down', 'w1', [crash('W1', 'kubelet')], [silent('w1')], []],
    ['not on a node that was unreachable', 'w1', [unreachable('w1')], [silent('w1')], []],
    ['not on a node that was silent', 'cp1', [silent('cp1')], [crash('cp1')], []],
    [
      'for a disabled controller, although its node was silent',
      'cp1',
      [silent('cp1')],
      [noController],
      ['work-disabled'],
    ],
    ['for a denied Lease, although its node was silent', 'cp1', [silent('cp1')], [deniedLease], ['cannot-lead']],
    ['although another node was down', 'w1', [unreachable('w2')], [unreachable('w2'), silent('w1')], ['node-silent']],
    ['for pressure after new thresholds', 'w2', [], [pressure('w2')], ['node-pressure']],
    ['not for pressure after other settings', 'w1', [], [pressure('w1')], []],
    ['not for pressure on a node that was silent', 'w2', [silent('w2')], [pressure('w2')], []],
    ['not for old pressure', 'w2', [pressure('w2')], [pressure('w2')], []],
    ['for other pressure', 'w2', [pressure('w2')], [pressure('w2', 'disk space')], ['node-pressure']],
    ['for a missing leader', 'cp1', [lostWorkers], [noLeader()], ['leader-missing']],
    [
      'for a missing leader, although an unchanged node has failed',
      'cp1',
      [],
      [unreachable('cp2'), noLeader()],
      ['leader-missing'],
    ],
    ['not for a missing leader after a change of a worker', 'w1', [], [noLeader()], []],
    ['for the rights of another user', 'cp1', [noRights('a')], [noRights('b')], ['rights-missing']],
    ['not for a deleted binding', 'cp1', [], [noBinding, noRights('a')], []],
    ["not for the sandbox of a user's pod", 'w1', [], [noSandbox], []],
    ["not for a user's pod that waits", 'cp1', [], [waitingPod], []],
  ])('%s', (_, node, before, now, expected) => {
    const changed = { nodes: new Set([node]), hasControlPlane: node === 'cp1', thresholds: new Set(['w2']) };
    const found = findNewFailures(diagnose(now), new Set(listBaselineFailureKeys(diagnose(before))), changed);
    expect(found.map(({ cause }) => cause)).toEqual(expected);
  });
});

test.each([
  ['a crash gets the usual time', crash('cp1'), { state: 'failed', seconds: undefined, text: 'cp1 etcd: exit 1' }],
  ['missing rights count after 2 s', noRights('a'), { state: 'failed', seconds: 2 }],
  ['a Lease that is about to expire only delays', noLeader(true), { state: 'delayed' }],
])('%s', (_, found, expected) => expect(diagnose([found]).map(convertProblemToCheck)).toMatchObject([expected]));

describe('a failed connection from the changed node cp1', () => {
  const noRoutes = (node: string) =>
    finding('error', 'routes-missing', { device: 'flannel.1', state: 'missing', ranges: [] }, { node });
  const lost = (...pairs: [string, string][]) =>
    finding('error', 'packets-lost', {
      losses: pairs.map(([from, to]) => ({ from, to: [to], error: 'no response' })),
      ...{ isBetweenNodes: true, isOnlyPods: false, vxlanPort: 8472, podSubnets: [] },
    });
  const noForwarding = finding(
    'error',
    'forwarding-off',
    { setting: 'ip_forward', isSetByKubelet: true },
    { node: 'w1' },
  );
  const changed = { nodes: new Set(['cp1']), hasControlPlane: true, thresholds: new Set<string>() };

  test.each<[string, string[] | undefined, Finding[], string]>([
    ['is not tested if its only peer has lost its routes', ['w1'], [noRoutes('W1')], 'blocked'],
    ['is not tested if its only peer is down', ['w1'], [unreachable('w1')], 'blocked'],
    ['is not tested if a setting of the peer explains it', ['w1'], [noForwarding, lost(['cp1', 'w1'])], 'blocked'],
    ['is not tested if unchanged nodes cannot connect there either', ['w1'], [lost(['w2', 'w1'])], 'blocked'],
    ['counts if only the changed node loses packets', ['w1'], [lost(['cp1', 'w1'], ['w1', 'cp1'])], 'failed'],
    ['counts if another peer works', ['w1', 'w2'], [noRoutes('w1')], 'failed'],
    ['counts if the peer has an unrelated problem', ['w1'], [crash('w1')], 'failed'],
    ['counts if its own pod network has failed', ['cp1'], [noRoutes('cp1')], 'failed'],
    ['counts if it needs no peer', undefined, [noRoutes('w1')], 'failed'],
  ])('%s', (_, peers, found, state) => {
    const check = { key: 'cp1 dns', node: 'cp1', state: 'failed', text: 'no', ...(peers && { peers }) } as const;
    const judged = markBlockedIfAllPeersFailed(check, findFailedPeers(diagnose(found), changed));
    const text = state === 'failed' ? 'no' : 'the pod network has failed on w1, which has not changed';
    expect(judged).toMatchObject({ key: 'cp1 dns', state, text });
  });
});
