import { describe, expect, test } from 'vitest';
import { type DiagnosedProblem, diagnose } from '../../../src/health/causes/diagnose.ts';
import { CAUSES, finding } from '../../../src/health/causes/table.ts';
import { outdatedRange } from '../../../src/health/checks/status/flannel.ts';
import type { ClusterObservation } from '../../../src/health/checks/status/observe.ts';
import type { NodeState } from '../../../src/health/state/node-state.ts';
import { BLOCKED, disk, etcdExits, FREED, FROZEN, FULL, MIB, problemsOf } from '../../support/incident-fixtures.ts';
import { read } from '../../support/manual.ts';
import { printed } from '../../support/printed.ts';
import { facts, NOW, nodeOf, reached, wellCluster, withMember, withNode } from '../../support/status-fixtures.ts';

/** Consequences start with a dash. */
const outline = (problems: readonly DiagnosedProblem[]) =>
  problems.map(({ causedBy, cause, node, component }) =>
    [causedBy && '-', cause, node, component].filter(Boolean).join(' '),
  );

const withUfw = (node: NodeState): NodeState => ({
  ...node,
  machine: new Map([...node.machine, ['firewall', [['ufw']]]]),
});

const crictlFails = (problem: string) =>
  withNode('cp2', {
    machine: new Map([['runtime-unit', [['containerd', 'loaded', 'active']]]]),
    runtime: { source: 'none', pods: [], problem },
  });

test.each([
  [['10.244.1.1/24'], '10.244.1.1'],
  [['192.168.9.1/24', '10.244.4.1/24'], undefined],
])('cni0 with the addresses %j has an outdated one: %s', (addresses, outdated) => {
  const machine = new Map([['address', addresses.map((address) => ['cni0', address])]]);
  expect(outdatedRange(machine, { spec: { podCIDRs: ['10.244.4.0/24'] } })?.address).toBe(outdated);
});

describe('`status`', () => {
  test.each<[string, ClusterObservation, readonly string[], RegExp]>([
    ['a full disk', FULL, ['disk-full cp3', '- back-off cp3 etcd', '- unhealthy cp3 kube-apiserver'], /^free space/],
    ['a disk that has space again', FREED, ['back-off cp3 etcd', '- unhealthy cp3 kube-apiserver'], /bootstrap apply/],
    [
      'few inodes',
      withNode('cp2', { machine: disk('/var/lib/etcd', 50_000, { inodes: 50_000 }) }),
      ['disk-low cp2'],
      /--inodes/,
    ],
    [
      'a disk near eviction',
      withNode('cp2', { machine: disk('/var/lib/kubelet', 14_000) }),
      ['disk-low cp2'],
      /^free space/,
    ],
    [
      'a disk near eviction with another root directory of the kubelet',
      withNode('cp2', { machine: new Map([...disk('/data', 14_000), ['kubelet-dir', [['/data']]]]) }),
      ['disk-low cp2'],
      /^free space/,
    ],
    [
      'a read-only disk',
      withNode('cp2', { machine: disk('/var/lib/etcd', 50_000, { writable: 'no' }) }),
      ['disk-read-only cp2'],
      /dmesg/,
    ],
    ['a blocked peer port', BLOCKED, ['port-blocked cp3', '- unhealthy cp3 etcd'], /^allow TCP port 2380/],
    [
      'ufw',
      { ...BLOCKED, nodes: BLOCKED.nodes.map(withUfw) },
      ['ufw-blocks', '- port-blocked cp3', '- unhealthy cp3 etcd'],
      /ufw allow to 10\.0\.0\.0\/24 port 2380 proto tcp && /,
    ],
    ['a frozen process', FROZEN, ['frozen cp3 etcd', '- unhealthy cp3 etcd'], /^`bootstrap apply/],
    ['a deleted Node', withNode('cp2', { object: 'missing' }), ['node-missing cp2'], /^`bootstrap apply/],
    [
      'a stopped runtime',
      withNode('cp2', { machine: new Map([['runtime-unit', [['containerd', 'loaded', 'inactive']]]]) }),
      ['runtime-stopped cp2'],
      /^`bootstrap apply/,
    ],
    [
      'a runtime that was disabled',
      withNode('cp2', { machine: new Map([['runtime-unit', [['containerd', 'loaded', 'inactive', 'disabled']]]]) }),
      ['runtime-fails cp2'],
      /^unless that is intended, run `systemctl enable --now containerd`/,
    ],
    ['a runtime that times out', crictlFails('context deadline exceeded'), ['runtime-hangs cp2'], /^`bootstrap apply/],
    ['another error of crictl', crictlFails('permission denied'), ['runtime-fails cp2'], /^`journalctl/],
    [
      'a port that is in use',
      etcdExits('listen tcp 10.0.0.13:2380: bind: address already in use', {
        machine: new Map([['listener', [['2380', 'nginx', '77']]]]),
      }),
      ['port-in-use cp3 etcd', '- unhealthy cp3 kube-apiserver'],
      /systemctl status 77.*Afterwards, `bootstrap apply`/,
    ],
    [
      'a database near its quota',
      wellCluster(withMember('cp1', { dbSize: 85 * MIB, dbSizeInUse: 10 * MIB, dbSizeQuota: 100 * MIB })),
      ['quota-near cp1 etcd'],
      /^`bootstrap etcd defrag`/,
    ],
  ])('names %s first, with its consequences and its repair', (_, observed, expected, repair) => {
    const problems = problemsOf(observed);
    expect(outline(problems)).toEqual(expected);
    expect(printed(problems[0]?.hint)).toMatch(repair);
  });

  test('does not report ufw while all connections work', () => {
    expect(problemsOf(wellCluster({ nodes: wellCluster().nodes.map(withUfw) }))).toEqual([]);
  });

  test('does not blame an unrelated problem on a different node', () => {
    const nodes = FULL.nodes.map((each) => (each.node === 'cp1' ? nodeOf('cp1', { object: 'missing' }) : each));
    expect(outline(problemsOf({ ...FULL, nodes }).filter(({ causedBy }) => !causedBy))).toEqual([
      'disk-full cp3',
      'node-missing cp1',
    ]);
  });

  test('quotes the fatal line of a crash, not the last one', () => {
    const log = 'panic: runtime error: invalid memory address\ngoroutine 1 [running]:\nmain.main()\n\t/src/main.go:31';
    const [first] = problemsOf(etcdExits('', { logs: new Map([['etcd', log]]) }));
    expect(first?.message).toMatch(/"panic: runtime error: invalid memory address"$/);
  });

  test('advises a rollback only after a recent change, and never `apply` for a crash', () => {
    const hintAfter = (minutes: number) => {
      const at = new Date(NOW - minutes * 60_000).toISOString();
      const contact = reached({ revisions: facts('cp3').revisions.map((each) => ({ ...each, at })) }, 'cp3');
      return problemsOf(etcdExits('bad flag', { contact }))[0]?.hint;
    };
    expect(printed(hintAfter(5))).toMatch(/^revision 4 was applied .* `bootstrap rollback --node cp3`/);
    expect(hintAfter(600)).not.toMatch(/revision|change|bootstrap/);
  });

  test('reports what healthy machines can have too only if it explains a problem', () => {
    const behindNat = finding('warning', 'address-missing', { address: '10.0.0.11', others: [] }, { node: 'cp1' });
    const crash = (node: string) => finding('error', 'crashes', { detail: 'exit 1' }, { node, component: 'etcd' });
    expect(outline(diagnose([crash('cp2'), behindNat]))).toEqual(['crashes cp2 etcd']);
    expect(outline(diagnose([crash('cp1'), behindNat]))).toEqual(['address-missing cp1', '- crashes cp1 etcd']);
  });
});

describe('the manual', () => {
  const rows = [
    ...read('docs/reference/troubleshooting.md').matchAll(/^\| (`[^|]*) \|([^|]*)\|[^|]*\|(.*)\|$/gm),
  ].flatMap(([, names = '', codes = '', step = '']) =>
    [...names.matchAll(/`([^`]+)`/g)].map(([, name = '']) => ({ name, codes, step })),
  );
  const steps = new Map(rows.map(({ name, step }) => [name, step]));

  test('lists exactly the causes that `status` can find', () =>
    expect([...steps.keys()].sort()).toEqual(Object.keys(CAUSES).sort()));

  test('advises `apply` for all causes that it repairs, and as the first step for no other', () => {
    const wrong = Object.entries(CAUSES).filter(([name, { action }]) =>
      action ? !/`bootstrap apply`/.test(steps.get(name) ?? '') : /^ Run `bootstrap apply`/.test(steps.get(name) ?? ''),
    );
    expect(wrong.map(([name]) => name)).toEqual([]);
  });

  test('has the code of each cause', () => {
    const wrong = Object.entries(CAUSES).filter(
      ([name, { code }]) =>
        !rows.find((row) => row.name === name)?.codes.includes(typeof code === 'string' ? `\`${code}\`` : 'varies'),
    );
    expect(wrong.map(([name]) => name)).toEqual([]);
  });
});
