import { expect, test, vi } from 'vitest';
import { disruptNode } from '../../src/rollout/disrupt-node.ts';
import { fakeCluster } from '../support/control-plane-fixtures.ts';

test('a control-plane node is not restarted if another member has failed during its drain', async () => {
  const { context, fleet, instead, view } = fakeCluster(['cp1', 'cp2', 'cp3']);
  const degraded = { ...view, etcd: { ...view.etcd, mayNotLose: () => ['cp3 is down'] } };
  const drain = async () => void instead.set('all cluster', async () => degraded);
  const controlPlane = { ...fleet, context: { ...context, gateSeconds: 0 }, stopsEtcd: true };
  const begin = vi.fn();
  await expect(disruptNode(context, { node: 'cp1', controlPlane, drain, begin })).rejects.toMatchObject({
    message: expect.stringContaining('cp3 is down'),
    hint: expect.stringContaining('`bootstrap nodes uncordon cp1`'),
  });
  expect(begin).not.toHaveBeenCalled();
});
