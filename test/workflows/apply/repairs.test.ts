import { describe, expect, test } from 'vitest';
import type { ManagedNode } from '../../../src/health/managed-node.ts';
import type { ClusterObservation } from '../../../src/health/status/observe.ts';
import { repairsFor } from '../../../src/workflows/apply/repairs.ts';
import { CHANGE, planNothing } from '../../support/control-plane-fixtures.ts';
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
