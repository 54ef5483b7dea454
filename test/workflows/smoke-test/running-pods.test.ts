import { expect, test } from 'vitest';
import { type ApiClient, buildApi } from '../../../src/clients/api-client.ts';
import { testEarlierNodes } from '../../../src/workflows/smoke-test/change-test.ts';
import { recordRunningPods } from '../../../src/workflows/smoke-test/component-checks.ts';
import { findStoppedPods, readRunningPods } from '../../../src/workflows/smoke-test/running-pods.ts';
import type { TestSession } from '../../../src/workflows/smoke-test/session.ts';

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

test('an eviction on a node that has just passed keeps the next node from being changed', async () => {
  let status: object = { phase: 'Running', conditions: [{ type: 'Ready', status: 'True' }] };
  const api = buildApi('the API', async () => {
    const body = { items: [{ metadata: { namespace: 'shop', name: 'web', uid: '1' }, status }] };
    return { status: 200, text: '', body } as never;
  });
  const session = {
    inputs: {
      run: { signal: new AbortController().signal },
      connections: {
        nodeClients: new Map(),
        controlPlane: [],
        workers: [{ name: 'w3', nodeName: 'w3' }],
        apiThroughWorker: async () => api,
      },
    },
    baseline: { record: { nodes: [], passed: [], broken: [], failures: [] } },
    progress: { changed: { nodes: new Set(['w2']) }, settling: new Map([['w2', Infinity]]), runningPods: new Map() },
  } as unknown as TestSession;
  await recordRunningPods(session, 'w2', ['evicted']);
  expect(await testEarlierNodes(session, 'w3')).toEqual([]);
  status = { phase: 'Failed', reason: 'Evicted', message: 'The node was low on resource: memory' };
  expect(await testEarlierNodes(session, 'w3')).toMatchObject([{ node: 'w2', verdict: 'roll-back' }]);
});
