import { expect, test } from 'vitest';
import { resetRestoredNetwork } from '../../../src/workflows/apply/finish/restored-network.ts';
import { awaitPolicyEnforcement } from '../../../src/workflows/apply/objects/network-policy/tasks.ts';
import { APPLY } from '../../../src/workflows/apply/phases.ts';
import { emptyClusterTasks } from '../../../src/workflows/recovery/empty-cluster.ts';
import { clusterOf, specOf } from '../../support/render-fixtures.ts';

const cluster = clusterOf(specOf(1, { networking: { plugin: 'flannel', networkPolicy: true } }));

test('a recovery does not wait for kube-router before it has restored the data', () => {
  const tasksOf = (phases: typeof APPLY) => phases(cluster).flatMap(({ tasks }) => tasks);

  expect(tasksOf(APPLY)).toContain(awaitPolicyEnforcement);
  expect(tasksOf(emptyClusterTasks(''))).not.toContain(awaitPolicyEnforcement);
});

test('the plan after a restore says that kube-router restarts', async () => {
  const chosen = new Set(cluster.controlPlaneNodes.map(({ name }) => name));
  const input = { config: { cluster }, chosen, read: { annotation: async () => 'pending' } };

  expect((await resetRestoredNetwork(input as never))?.part?.rows.join()).toContain('kube-router');
});
