import { expect, test } from 'vitest';
import type { ApiClient } from '../../src/clients/api-client.ts';
import { clusterOf, specOf } from '../support/render-fixtures.ts';
import { networkRejections } from './change.ts';

const podSubnet = '10.244.0.0/16,2001:db8:42::/56';
const applied = {
  data: { ClusterConfiguration: JSON.stringify({ networking: { podSubnet, serviceSubnet: '10.96.0.0/16' } }) },
};
const api = {
  what: 'the apiserver',
  request: async (_: string, path: string) => {
    const body = path.endsWith('/kubeadm-config') ? applied : { spec: { clusterIP: '10.96.0.1' } };
    return { status: 200, body, text: '' };
  },
  list: async () => [{ metadata: { name: 'w1' }, spec: { podCIDRs: ['10.244.1.0/24', '2001:db8:42:1::/64'] } }],
} as unknown as ApiClient;

test.each([
  ['2001:db8:42:1::/112', [expect.stringContaining('w1 has the pod range 2001:db8:42:1::/64')]],
  ['2001:db8:42:2::/112', []],
])('the new service subnet %s must not overlap the pod range of a node', async (added, expected) => {
  const { networking } = clusterOf(specOf(1, { networking: { podSubnet, plugin: 'none' } }));
  const rejections = await networkRejections(api, { ...networking, serviceSubnets: ['10.96.0.0/16', added] });
  expect(rejections.map(({ message }) => message)).toEqual(expected);
});
