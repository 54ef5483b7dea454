import { setTimeout as delay } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { type ApiClient, buildApi } from '../../../src/clients/api-client.ts';
import type { Cluster } from '../../../src/config/cluster.ts';
import { compareWithStored } from '../../../src/rules/new-machines.ts';
import { withNewConnections } from '../../../src/workflows/apply/control-plane/observe-replacement.ts';
import { withoutApiOf } from '../../../src/workflows/nodes/replacement/endpoint.ts';
import { rejectUnconfirmed } from '../../../src/workflows/nodes/replacement/plan.ts';

test.each([
  ['a load balancer', '10.0.0.10', 'cp2', true],
  ['another node', '10.0.0.13', 'cp2', true],
  ['the replaced node', '10.0.0.12', 'cp2', false],
  ['a name of the replaced node', 'localhost', 'cp1', false],
])('if the endpoint is %s (%s), the replacement of %s uses it: %s', async (_, host, node, isUsed) => {
  const controlPlaneNodes = [['127.0.0.1', '::1'], ['10.0.0.12'], ['10.0.0.13']].map((addresses, i) => ({
    name: `cp${i + 1}`,
    addresses,
  }));
  const cluster = { controlPlaneNodes, workers: [], endpoint: { host, port: 6443 } } as unknown as Cluster;
  const reachable = await withoutApiOf(cluster, node);
  expect(reachable.endpoint !== undefined).toBe(isUsed);
  expect(reachable.controlPlaneNodes).toEqual(controlPlaneNodes.filter(({ name }) => name !== node));
});

test.each([
  ['the same key', ['secretbox:a', 'identity'], ['identity', 'secretbox:a'], /^$/],
  ['a resource without objects', ['secretbox:a'], [], /^$/],
  ['a resource that is no longer encrypted', ['identity'], ['secretbox:a'], /could not read/],
  ['a resource that is encrypted now', ['secretbox:a', 'identity'], ['identity'], /stored no secrets with secretbox:a/],
  ['a new first key', ['aescbc:b', 'aescbc:a'], ['aescbc:a'], /stored no secrets with aescbc:b/],
])('the encryption of a new machine is compared with the stored objects: %s', (_, providers, stored, expected) => {
  expect(compareWithStored('secrets', providers, stored).join()).toMatch(expected);
});

test('a read that reaches the API server without etcd is repeated on a new connection', async () => {
  let connections = 0;
  const api = buildApi('the API', async (_method, _path, options) => {
    if (options?.fresh) connections++;
    return { status: connections < 2 ? 500 : 200, text: '', body: { kind: 'Node' } } as never;
  });
  const client = withNewConnections(api as ApiClient, new AbortController().signal);
  expect(await client.get('/api/v1/nodes/cp1')).toEqual({ kind: 'Node' });
});

test('a watch can be stopped, so that the command exits when it has finished', async () => {
  const api = buildApi('the API', (_method, _path, options) => delay(5000, {} as never, { signal: options?.signal }));
  const client = withNewConnections(api as ApiClient, new AbortController().signal);
  const stop = new AbortController();
  const watch = client.request('GET', '/api/v1/nodes', { query: { watch: true }, signal: stop.signal });
  stop.abort();
  await expect(watch).rejects.toThrow('aborted');
});

test('a dry run is not repeated for a webhook that is down, which would delay the promotion of the new member', async () => {
  let requests = 0;
  const body = { message: 'Internal error occurred: failed calling webhook "policy.example.com": connection refused' };
  const api = buildApi('the API', async () => ({ status: ++requests < 2 ? 500 : 200, text: '', body }));
  const client = withNewConnections(api as ApiClient, new AbortController().signal);
  await client.request('PATCH', '/api/v1/namespaces/shop', { query: { dryRun: 'All' } });
  expect(requests).toBe(1);
});

test('a member that has returned or changed while the prompt waited is not removed', () => {
  const removal = (id: string, healthy: boolean) => ({ kind: 'remove', member: { id, healthy } }) as never;
  const confirmed = { step: removal('a', false), observed: { own: { node: 'cp2' } } } as never;
  expect(() => rejectUnconfirmed(removal('a', false), confirmed)).not.toThrow();
  expect(() => rejectUnconfirmed(removal('a', true), confirmed)).toThrow('of cp2 is healthy again');
  expect(() => rejectUnconfirmed(removal('b', false), confirmed)).toThrow('of cp2 has changed');
});
