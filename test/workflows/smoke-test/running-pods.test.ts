import { expect, test } from 'vitest';
import type { ApiClient } from '../../../src/clients/api-client.ts';
import { findStoppedPods, readRunningPods } from '../../../src/workflows/smoke-test/running-pods.ts';

test.each([
  ['counts if the node had no pressure before', 'False', 1],
  ['does not count if the node was already under pressure', 'True', 0],
])('an eviction after new thresholds %s', async (_, pressure, failures) => {
  const { signal } = new AbortController();
  let status: object = { phase: 'Running', conditions: [{ type: 'Ready', status: 'True' }] };
  const api = {
    get: async () => ({ status: { conditions: [{ type: 'DiskPressure', status: pressure }] } }),
    list: async () => [{ metadata: { name: 'web', uid: '1' }, spec: { nodeName: 'w1' }, status }],
  } as unknown as ApiClient;
  const before = await readRunningPods(api, 'w1', ['evicted'], signal);
  status = { phase: 'Failed', reason: 'Evicted', message: 'The node was low on resource: ephemeral-storage' };
  expect(await findStoppedPods(api, 'w1', before, signal)).toHaveLength(failures);
});
