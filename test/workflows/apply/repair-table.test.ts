import { describe, expect, test } from 'vitest';
import { CAUSES, type Finding, finding } from '../../../src/health/causes/table.ts';
import { NO_CONTAINERS } from '../../../src/health/pods/containers.ts';
import type { NodePlan } from '../../../src/rollout/plan/types.ts';
import {
  chooseRepairs,
  getRepairId,
  getRepairStage,
  getRepairTarget,
  groupRepairsByNode,
  listStillSlowComponents,
  REPAIR_DEFINITIONS,
} from '../../../src/workflows/apply/repair/table.ts';
import { CHANGE, planNothing } from '../../support/control-plane-fixtures.ts';
import { BLOCKED, FREED, FROZEN, FULL, problemsOf } from '../../support/incident-fixtures.ts';
import { CONTROL_PLANE, FOUND, problemsIn, WORKERS } from '../../support/repair-fixtures.ts';
import { wellCluster } from '../../support/status-fixtures.ts';

const NODES = [...CONTROL_PLANE, ...WORKERS];
const repairsOf = (...findings: readonly Finding[]) => chooseRepairs(problemsIn(findings), NODES);

/** `etcd?etcd`: only if etcd is still down. */
const outline = (...findings: readonly Finding[]) =>
  groupRepairsByNode(repairsOf(...findings)).map(({ node, repairs, operations, pods, needsGates }) =>
    [
      `${node} ${repairs.map((each) => `${getRepairStage(each)}/${getRepairTarget(each)}`).join(' ')}:`,
      ...operations,
      ...pods.map(({ pod, ifDown }) => (ifDown ? `${pod}?${ifDown}` : pod)),
      ...(needsGates ? ['(gates)'] : []),
    ].join(' '),
  );

const drift = finding('warning', 'drift', { revision: 1, files: [], readers: ['etcd'] }, { node: 'cp1' });

const turnedOff = finding(
  'error',
  'kubelet-stopped',
  { detail: '', isDisabled: true },
  { node: 'cp1', component: 'kubelet' },
);
const unreachable = finding('error', 'unreachable', { why: '', hint: '', timedOut: false }, { node: 'w3' });

describe('the repair', () => {
  test.each<[keyof typeof FOUND, string]>([
    ['frozen', 'processes/etcd: restart-kubelet kube-apiserver?etcd etcd?etcd'],
    ['hangs', 'processes/kube-apiserver: restart-kubelet kube-apiserver (gates)'],
    ['stale-mount', 'processes/etcd: restart-kubelet kube-vip kube-apiserver etcd (gates)'],
    ['back-off', 'processes/etcd: restart-kubelet kube-apiserver?etcd'],
    ['crashes', 'processes/kube-scheduler: restart-kubelet'],
    ['not-started', 'processes/kubelet: restart-kubelet (gates)'],
    ['kubelet-identity', 'processes/kubelet: renew-kubelet (gates)'],
    ['node-missing', 'processes/kubelet: restart-kubelet (gates)'],
    ['node-silent', 'processes/kubelet: restart-kubelet (gates)'],
    ['forwarding-off', 'processes/kubelet: restart-kubelet (gates)'],
    ['runtime-stopped', 'runtime/containerd: start-runtime'],
    ['runtime-hangs', 'runtime/containerd: restart-runtime (gates)'],
    ['pod-range-changed', 'network/flannel: reset-pod-network restart-flannel'],
    ['flannel-incomplete', 'network/flannel: restart-flannel'],
    ['routes-missing', 'network/flannel: restart-flannel'],
  ])('of %s is %s', (cause, expected) => expect(outline(FOUND[cause]('cp1'))).toEqual([`cp1 ${expected}`]));

  test('of each cause is in that list', () => {
    const repaired = Object.entries(CAUSES).filter(([, row]) => row.needs || row.hasExited === 'retried');
    expect(repaired.map(([name]) => name).sort()).toEqual(Object.keys(FOUND).sort());
  });

  test.each<[string, readonly Finding[], readonly string[]]>([
    [
      'leaves kube-vip alone if the member already fails',
      [FOUND['stale-mount']('cp1', 'etcd', 'error')],
      ['cp1 processes/etcd: restart-kubelet kube-apiserver etcd (gates)'],
    ],
    [
      'terminates only the pod with the stale mount',
      [FOUND['stale-mount']('cp1', 'kube-scheduler')],
      ['cp1 processes/kube-scheduler: restart-kubelet kube-scheduler (gates)'],
    ],
    [
      'needs the gates if one reason does',
      [FOUND.frozen('cp1'), FOUND['stale-mount']('cp1', 'kube-apiserver')],
      ['cp1 processes/etcd processes/kube-apiserver: restart-kubelet kube-apiserver etcd?etcd (gates)'],
    ],
    [
      'ends a back-off after the files are restored',
      [drift, FOUND.crashes('cp1', 'etcd')],
      ['cp1 processes/etcd: restart-kubelet kube-apiserver?etcd'],
    ],
    ['is not made for a consequence', [drift, FOUND.hangs('cp1', 'etcd')], []],
    ['is not made beside a kubelet that was turned off', [turnedOff, FOUND.frozen('cp1', 'kube-scheduler')], []],
    ['is not made if all workers that respond hang', [unreachable, ...['w1', 'w2'].map(FOUND['runtime-hangs'])], []],
    ['is not made for a kubelet that crashes', [FOUND.crashes('w1', 'kubelet')], []],
    ['is not made if all API servers hang', CONTROL_PLANE.map((node) => FOUND.hangs(node)), []],
    ['is not made if the runtimes of all workers hang', WORKERS.map(FOUND['runtime-hangs']), []],
  ])('%s', (_, findings, expected) => expect(outline(...findings)).toEqual(expected));

  test('begins with what is down, and ends with what works', () => {
    const findings = [
      FOUND['stale-mount']('cp1', 'kube-scheduler'),
      FOUND['stale-mount']('cp2', 'kube-scheduler'),
      FOUND.hangs('cp2', 'kube-controller-manager'),
      FOUND['back-off']('cp3'),
    ];
    const order = (repairs: ReturnType<typeof repairsOf>) => groupRepairsByNode(repairs).map(({ node }) => node);
    const byName = repairsOf(...findings).toSorted((a, b) => a.node.localeCompare(b.node));
    expect(order(byName)).toEqual(['cp3', 'cp2', 'cp1']);
    expect(order(byName.toReversed())).toEqual(['cp3', 'cp2', 'cp1']);
  });

  test('of a frozen process is not that of one that hangs', () => {
    const ids = [FOUND.frozen, FOUND.hangs, FOUND['back-off'], FOUND.crashes].flatMap((found) =>
      repairsOf(found('cp1', 'etcd')).map(getRepairId),
    );
    expect(ids.map((id) => ids.indexOf(id))).toEqual([0, 1, 2, 2]);
  });

  test.each<[Finding, Partial<typeof NO_CONTAINERS>, boolean]>([
    [FOUND.frozen('cp1'), { frozen: new Set(['etcd']) }, true],
    [FOUND['stale-mount']('cp1'), { staleMounts: new Map([['etcd', '/etc']]) }, true],
    [FOUND['stale-mount']('cp1'), {}, false],
    [FOUND['back-off']('cp1'), {}, true],
    [FOUND['back-off']('cp1'), { running: new Set(['etcd']) }, false],
    [FOUND['not-started']('cp1'), { running: new Set(['etcd']) }, true],
  ])('remains only while the processes of the node call for it (%#)', (found, containers, expected) => {
    const remains = repairsOf(found).map((each) =>
      REPAIR_DEFINITIONS[each.action].remains?.(each, { ...NO_CONTAINERS, ...containers }),
    );
    expect(remains).toEqual([expected]);
  });
});

describe('`apply`', () => {
  const actions = (repairs: ReturnType<typeof repairsOf>) => repairs.map(({ node, action }) => `${node} ${action}`);

  test.each([
    ['restarts a frozen process', FROZEN, ['cp3 restart-process']],
    ['ends the back-off after the cause is gone', FREED, ['cp3 restart-kubelet']],
    ['restarts nothing while the disk is full', FULL, []],
    ['restarts nothing behind a firewall', BLOCKED, []],
    ['restarts nothing in a healthy cluster', wellCluster(), []],
  ])('%s', (_, observed, expected) => expect(actions(chooseRepairs(problemsOf(observed), NODES))).toEqual(expected));

  test('repairs only the selected nodes', () => expect(chooseRepairs(problemsOf(FROZEN), ['cp1', 'cp2'])).toEqual([]));

  const POD = { pod: 'etcd', kind: 'restart', why: [] } as const;
  test.each<[string, Finding, Partial<NodePlan>, number]>([
    ['a new manifest', FOUND['back-off']('cp1'), { changes: [{ ...CHANGE, rewritten: false }, CHANGE] }, 0],
    ['a new mode of its manifest', FOUND['back-off']('cp1'), { changes: [{ ...CHANGE, rewritten: false }] }, 1],
    ['the manifest of another pod', FOUND.crashes('cp1'), { changes: [CHANGE] }, 1],
    [
      'a file that is not a manifest',
      FOUND['node-missing']('cp1'),
      { changes: [{ ...CHANGE, effect: { kind: 'none' } }] },
      1,
    ],
    ['a restart of the kubelet', FOUND.crashes('cp1'), { kubelet: 'restart' }, 0],
    ['a restart of the kubelet after that of a pod', FOUND.crashes('cp1'), { kubelet: 'restart', pods: [POD] }, 1],
    ['a restart of the kubelet, for etcd', FOUND['back-off']('cp1'), { kubelet: 'restart' }, 1],
    ['a restart of the kubelet, for a frozen pod', FOUND.frozen('cp1', 'haproxy'), { kubelet: 'restart' }, 1],
  ])('leaves a repair to a change that makes it: %s', (_, found, plan, left) =>
    expect(chooseRepairs(problemsIn([found]), NODES, (node) => ({ ...planNothing(node), ...plan }))).toHaveLength(left),
  );

  const slow = (component: string) => finding('error', 'slow', { detail: 'timeout' }, { node: 'cp3', component });
  test.each<[string, readonly Finding[], readonly string[]]>([
    ['an API server is slow', [slow('kube-apiserver')], ['cp2', 'w2']],
    ['an etcd member is slow', [slow('etcd')], ['cp2', 'w2']],
    ['only a scheduler is slow', [slow('kube-scheduler')], ['cp1', 'cp2', 'w1', 'w2']],
    [
      'an API server is slow for a known reason',
      [FOUND.frozen('cp3'), slow('kube-apiserver')],
      ['cp1', 'cp2', 'cp3', 'w1', 'w2'],
    ],
  ])('leaves alone what overload can cause, or not, if %s', (_, findings, expected) => {
    const others = [
      FOUND.crashes('cp1'),
      FOUND['back-off']('cp2'),
      FOUND['node-silent']('w1'),
      FOUND['forwarding-off']('w2'),
    ];
    expect(
      repairsOf(...findings, ...others)
        .map(({ node }) => node)
        .sort(),
    ).toEqual(expected);
  });

  test.each([
    ['only a worker has changed', 'w1', 'haproxy', false, 1],
    ['a different API server was restarted', 'cp1', 'kube-apiserver', false, 1],
    ['only the scheduler of its node was restarted', 'cp3', 'kube-scheduler', false, 1],
    ['it was restarted', 'cp3', 'kube-apiserver', false, 0],
    ['it was repaired', 'w1', 'haproxy', true, 0],
  ])('counts an API server that was slow in the plan, or not, if %s', (_, node, pod, isRepaired, left) => {
    const planned = problemsIn([slow('kube-apiserver')]);
    const repaired = isRepaired ? planned.map(({ key }) => key) : [];
    const changed = [
      { node: 'cp2', pods: [POD] },
      { node, pods: [POD, { ...POD, pod }] },
    ];
    expect(listStillSlowComponents(planned, repaired, changed)).toHaveLength(left);
  });
});

describe('`status`', () => {
  test('reports the same symptom on all control-plane nodes as one cause, and advises no restart', () => {
    const slow = finding('error', 'slow', { detail: 'timeout' }, { node: 'cp3', component: 'kube-apiserver' });
    const [first, ...others] = problemsIn([
      FOUND.hangs('cp1'),
      FOUND.hangs('cp2'),
      slow,
      FOUND['back-off']('cp1', 'kube-scheduler'),
    ]);
    expect([first?.cause, first?.code, first?.component]).toEqual(['common-cause', 'component', 'kube-apiserver']);
    expect(others.map(({ causedBy }) => causedBy)).toEqual([first, first, first, first]);
    expect(first?.hint).not.toContain('bootstrap apply');
  });

  test('reports two of three nodes separately', () =>
    expect(problemsIn([FOUND.hangs('cp1'), FOUND.hangs('cp2')]).map(({ cause }) => cause)).toEqual(['hangs', 'hangs']));

  test.each(Object.entries(FOUND))(
    'does not advise `apply` again if it has not repaired %s, nor does `apply` repeat that',
    (_, found) => {
      const failedRepairs = repairsOf(found('cp1')).map(({ action, problem }) => ({
        action,
        problem: problem.key,
        at: 'noon',
      }));
      const problems = problemsIn([found('cp1')], { failedRepairs });
      expect(problems.map(({ hint }) => hint.includes('bootstrap apply'))).toEqual([false]);
      expect(chooseRepairs(problems, NODES)).toEqual([]);
    },
  );

  test('does not try on the next node what has not helped on one, unless it only starts something', () => {
    const left = (found: (node: string) => Finding) => {
      const failedRepairs = repairsOf(found('w1')).map(({ action, problem }) => ({
        action,
        problem: problem.key,
        at: '',
      }));
      return chooseRepairs(problemsIn([found('w1'), found('w2')], { failedRepairs }), NODES).map(({ node }) => node);
    };
    expect([left(FOUND['forwarding-off']), left(FOUND['runtime-stopped'])]).toEqual([[], ['w2']]);
  });
});
