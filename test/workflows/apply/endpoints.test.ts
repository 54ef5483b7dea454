import { expect, test } from 'vitest';
import { CLUSTER_INFO } from '../../../src/health/endpoints/clients.ts';
import type { ApiTaskInput } from '../../../src/workflows/apply/input.ts';
import { checkNewEndpointWithoutSsh } from '../../../src/workflows/apply/objects/endpoints.ts';
import { clusterOf, specOf } from '../../support/render-fixtures.ts';

test.each([
  ['waits for a new address', '192.0.2.9', 'connecting to the new endpoint'],
  ['does not wait if only the CA changes', '192.0.2.10', undefined],
])('a change of cluster-info without SSH %s', async (_, published, step) => {
  const kubeconfig = `clusters:\n- name: ""\n  cluster:\n    server: https://${published}:6443\n`;
  const input = {
    access: 'api',
    config: { cluster: { ...clusterOf(specOf(1)), endpoint: { host: '192.0.2.10', port: 6443 } } },
    api: { get: async () => ({ data: { kubeconfig } }) },
    read: {
      objectDiff: async () => ({ changes: [{ kind: 'change', object: CLUSTER_INFO, fields: ['data.kubeconfig'] }] }),
    },
  };
  expect((await checkNewEndpointWithoutSsh(input as unknown as ApiTaskInput))?.step).toBe(step);
});
