import { expect, test } from 'vitest';
import { groupEntry } from '../../../src/output/user-data/worker-group.ts';
import { clusterOf, specOf } from '../../support/render-fixtures.ts';

const NODE = { name: 'cp1', addresses: ['10.0.0.11', 'fd00::11'] };
const DUAL_STACK = { plugin: 'flannel', serviceSubnet: '10.96.0.0/16,fd00:96::/112' };

function listWorkers(networkPolicy: boolean, more = {}): readonly string[] {
  const spec = specOf(1, { nodes: [NODE], networking: { ...DUAL_STACK, networkPolicy }, ...more });
  const added = JSON.parse(groupEntry(clusterOf(spec), 'pool').replace('spec.nodes.append=', ''));
  return clusterOf({ ...spec, nodes: [NODE, ...added] }).workers.map(({ name }) => name);
}

test('with dual stack and NetworkPolicies, a worker group needs a cloud provider or nodeSubnet to report both addresses', () => {
  expect(listWorkers(false)).toEqual(['pool']);
  expect(listWorkers(true, { cloudProvider: 'external' })).toEqual(['pool']);
  expect(() => listWorkers(true)).toThrow('its Nodes would have only one address');
});

test('in an IPv6 cluster, the kubelets of a worker group choose an IPv6 address', () => {
  const nodes = [{ name: 'cp1', addresses: ['fd00::11'] }];
  const spec = specOf(1, { nodes, networking: { serviceSubnet: 'fd00:96::/112' } });
  const added = JSON.parse(groupEntry(clusterOf(spec), 'pool').replace('spec.nodes.append=', ''));

  expect(clusterOf({ ...spec, nodes: [...nodes, ...added] }).workers).toHaveLength(1);
  expect(added[0].kubelet.extraArgs['node-ip']).toBe('::');
});
