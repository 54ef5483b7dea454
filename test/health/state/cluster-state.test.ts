import { expect, test } from 'vitest';
import { type ApiClient, buildApi } from '../../../src/clients/api-client.ts';
import { retryFor, retryingApi } from '../../../src/clients/api-retry.ts';
import { ProbeError } from '../../../src/clients/probe-error.ts';
import { authorizerOf } from '../../../src/health/checks/work/rights.ts';
import type { ManagedNode } from '../../../src/health/connect/managed-node.ts';
import type { NodeClient } from '../../../src/health/connect/node-client.ts';
import { createClusterState, readLeaseHolderClock } from '../../../src/health/state/cluster-state.ts';
import { findNode, listNodes, readLease } from '../../../src/health/state/node-objects.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { requireFact } from '../../../src/util/fact.ts';

const NO_RESPONSE = 0;

/** A state of one node, whose API server responds with these status codes first. */
async function observe(...statuses: number[]) {
  const requests: string[] = [];
  const body = { items: [{ metadata: { name: 'cp1' } }] };
  const server = buildApi('the apiserver of cp1', async (method, path) => {
    requests.push(`${method} ${path}`);
    const status = statuses.shift() ?? 200;
    if (status === NO_RESPONSE) throw new ProbeError('the apiserver of cp1', 'timeout', 'no response');
    return { status, text: '', body } as never;
  }) as ApiClient;
  const client = { node: 'cp1', api: async () => server } as NodeClient;
  const sources = { nodeClients: new Map([['cp1', client]]), apiThroughWorker: client.api };
  const state = createClusterState(sources, ({ apiThroughWorker }) => apiThroughWorker());
  return { state, requests, api: requireFact(await state.readyApi()) };
}

test('all checks share one list of the Nodes', async () => {
  const { state, api, requests } = await observe();
  const [all, own] = await Promise.all([listNodes(api), findNode(api, 'CP1')]);
  expect(await listNodes(requireFact(await state.readyApi()))).toEqual([own]);
  expect(all).toHaveLength(1);
  expect(requests).toEqual(['GET /api/v1/nodes']);
});

test('a poll, and a task after its plan, read again', async () => {
  const { state, api, requests } = await observe();
  await readLease(api, 'cp1');
  await readLease(api, 'cp1', { readAgain: true });
  state.end();
  await readLease(api, 'cp1');
  await readLease(api, 'cp1');
  expect(requests).toHaveLength(4);
});

test('objects are read again after a change, but not after a dry run', async () => {
  const { api, requests } = await observe();
  for (const query of [{ dryRun: 'All' }, {}]) {
    await api.get('/api/v1/namespaces/a');
    await api.request('PATCH', '/api/v1/namespaces/a', { query });
  }
  await api.get('/api/v1/namespaces/a');
  expect(requests.map((each) => each.split(' ')[0])).toEqual(['GET', 'PATCH', 'PATCH', 'GET']);
});

test('a failed read is unknown until a retry has succeeded', async () => {
  const { state, api } = await observe(500, 503);
  await expect(listNodes(api)).rejects.toThrow('500');
  expect(state.listUnknown()).toEqual(['whatever depends on /api/v1/nodes: the apiserver of cp1 responds with 500']);
  expect(await listNodes(retryingApi(api, retryFor(5)))).toHaveLength(1);
  expect(state.listUnknown()).toEqual([]);
});

test('a poll that fails is unknown, although the first read has succeeded', async () => {
  const { state, api } = await observe(200, 500);
  await readLease(api, 'cp1');
  await expect(readLease(api, 'cp1', { readAgain: true })).rejects.toThrow('500');
  expect(state.listUnknown()).toEqual([expect.stringContaining('/leases/cp1')]);
});

test('a right is unknown if its review gets no response, but not if a policy denies the review', async () => {
  const { state, api } = await observe(403, NO_RESPONSE);
  const review = (verb: string) =>
    authorizerOf(api, new AbortController().signal)({ user: 'a', verb, resource: '/pods' });
  await review('get');
  expect(state.listUnknown()).toEqual([]);
  await review('list');
  await review('create');
  expect(state.listUnknown()).toEqual([expect.stringContaining('subjectaccessreviews')]);
});

test('without a ready API server, the checks that need one are unknown', async () => {
  const sources = { nodeClients: new Map([['cp1', {}]]) };
  const state = createClusterState(sources as never, () =>
    Promise.reject(new BootstrapError('unreachable', 'not ready')),
  );
  await state.readyApi(0);
  expect([state.listUnknown({ needsApi: true }), state.listUnknown()]).toEqual([['not ready'], []]);
});

test('a Lease is compared with the clock of the machine that has written it', async () => {
  const machine = (name: string, hostname: string, clock: number | undefined) => {
    const facts = async () => {
      if (clock === undefined) throw new BootstrapError('unreachable', 'no route');
      return { hostname, clock };
    };
    return {
      name,
      nodeName: name,
      agent: { facts },
      fileSet: { files: [] },
      node: { etcd: {} },
    } as unknown as ManagedNode;
  };
  const nodes = [machine('cp1', 'Rack-1', 1e9), machine('cp2', 'rack-2', 2e9), machine('cp3', 'rack-3', undefined)];
  const { state } = await observe();
  const clocks = ['cp2', 'Rack-1_5f0c', 'cp3', 'elsewhere_5f0c'].map(async (holderIdentity) => {
    const clock = await readLeaseHolderClock(state, nodes, { spec: { holderIdentity } });
    return clock && Math.round(clock / 1e9);
  });
  expect(await Promise.all(clocks)).toEqual([2, 1, undefined, undefined]);
  const released = { spec: { holderIdentity: '' } };
  expect(await readLeaseHolderClock(state, nodes.slice(0, 1), released)).toBeGreaterThanOrEqual(1e9);
  expect(await readLeaseHolderClock(state, nodes, released)).toBeUndefined();
});
