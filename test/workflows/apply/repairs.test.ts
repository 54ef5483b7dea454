import { describe, expect, test } from 'vitest';
import { diagnose } from '../../../src/health/causes/diagnose.ts';
import { finding } from '../../../src/health/causes/table.ts';
import type { ManagedNode } from '../../../src/health/managed-node.ts';
import type { ClusterObservation } from '../../../src/health/status/observe.ts';
import { repairsFor, restartAll, restartsOf } from '../../../src/workflows/apply/repairs.ts';
import type { TaskContext, TaskInput } from '../../../src/workflows/apply/task.ts';
import { CHANGE, fakeCluster, planNothing } from '../../support/control-plane-fixtures.ts';
import { BLOCKED, FREED, FROZEN, FULL, problemsOf } from '../../support/incident-fixtures.ts';
import { NAMES, wellCluster } from '../../support/status-fixtures.ts';

describe('`apply`', () => {
  const machines = NAMES.map((name) => ({ name }) as ManagedNode);
  const repairs = (observed: ClusterObservation, chosen = machines, planOf?: Parameters<typeof repairsFor>[2]) =>
    repairsFor(problemsOf(observed), chosen, planOf).map(({ node, action }) => `${node.name} ${action}`);

  test.each<[string, ClusterObservation, readonly string[]]>([
    ['restarts a frozen process', FROZEN, ['cp3 restart-process']],
    ['ends the back-off after the cause is gone', FREED, ['cp3 restart-kubelet']],
    ['restarts nothing while the disk is full', FULL, []],
    ['restarts nothing behind a firewall', BLOCKED, []],
    ['restarts nothing in a healthy cluster', wellCluster(), []],
  ])('%s', (_, observed, expected) => expect(repairs(observed)).toEqual(expected));

  test('repairs only the selected nodes', () => expect(repairs(FROZEN, machines.slice(0, 2))).toEqual([]));

  test('does not restart a pod whose manifest it replaces', () =>
    expect(repairs(FREED, machines, (node) => ({ ...planNothing(node), changes: [CHANGE] }))).toEqual([]));
});

test('etcd members that work are restarted one at a time, each only if the quorum allows it', async () => {
  const { controlPlane, context, instead, view, calls } = fakeCluster();
  const stale = { path: '/etc/kubernetes/pki/etcd', areFilesMissing: false };
  const problems = diagnose(NAMES.map((node) => finding('warning', 'stale-mount', stale, { node, component: 'etcd' })));
  const client = { etcd: async () => ({ serves: true }), health: async () => ({ ok: true, failing: [] }) };
  const input = {
    controlPlane: { plan: { mode: 'rolling' }, survey: { stuck: new Set() } },
    connections: { controlPlane, nodeClients: new Map(NAMES.map((name) => [name, client])) },
    loaded: { cluster: { controlPlaneNodes: controlPlane } },
  } as unknown as TaskInput;
  const running = { ...context, gateSeconds: 0, run: context, times: context } as unknown as TaskContext;
  const degraded = { ...view, etcd: { ...view.etcd, mayNotLose: () => ['etcd member cp1 is behind'] } };
  instead.set('cp1 restart', async () => void instead.set('all cluster', async () => degraded));
  await expect(restartAll(input, running, restartsOf(repairsFor(problems, controlPlane)))).rejects.toThrow(
    'cp1 is behind',
  );
  expect(calls.filter((call) => call.includes(' restart '))).toEqual(['cp1 restart kube-vip kube-apiserver etcd']);
});
