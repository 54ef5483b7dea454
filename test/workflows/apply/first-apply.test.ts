import { expect, test } from 'vitest';
import { openCluster } from '../../../src/cli/workspace.ts';
import type { ApiClient } from '../../../src/clients/api-client.ts';
import { renderInMemory } from '../../../src/directory/cluster-directory.ts';
import type { NodeClient } from '../../../src/health/connect/node-client.ts';
import { CONFIG_MAP_PATH } from '../../../src/health/state/bootstrap-config-map.ts';
import { type Connections, readyApi } from '../../../src/session/connections.ts';
import { startRun } from '../../../src/session/run.ts';
import { type JsonMap, textAt } from '../../../src/util/json.ts';
import { createChangeProgress } from '../../../src/workflows/apply/change.ts';
import type { TaskContext } from '../../../src/workflows/apply/context.ts';
import type { TaskInput } from '../../../src/workflows/apply/input.ts';
import { publishTrustedCasAndKeys } from '../../../src/workflows/apply/objects/api-objects.ts';
import { addClusterReaders } from '../../../src/workflows/apply/readers.ts';
import { bootstrapHere, clusterDir } from '../../support/cli.ts';
import { THREE, unprotectedFile } from '../../support/spec.ts';

const { signal } = new AbortController();

/** @param results of the health checks of the only API server; the last one repeats */
function connectionsTo(api: object, results: boolean[], wasReady = true): Connections {
  const client: Partial<NodeClient> = {
    api: async () => api as ApiClient,
    wasApiReady: () => wasReady,
    health: async () => {
      const ok = (results.length > 1 ? results.shift() : results[0]) === true;
      return { ok, failing: [], seen: ok ? 'ok' : 'not ready: etcd' };
    },
  };
  const nodeClients = new Map([['cp1', client]]);
  return { names: ['cp1'], nodeClients, workers: [], unreachable: new Map(), signal } as unknown as Connections;
}

test('a run waits for an API server that was ready before', async () => {
  const api = {};
  expect(await readyApi(connectionsTo(api, [false, false, true]))).toBe(api);
  await expect(readyApi(connectionsTo(api, [false]), 0.1)).rejects.toMatchObject({ code: 'unreachable' });
});

test('a run does not wait for a cluster that has been down from the start', async () => {
  const failed = readyApi(connectionsTo({}, [false, true], false));
  await expect(failed).rejects.toThrow('no apiserver is ready (cp1: not ready: etcd)');
});

/** Runs the step "API objects" after the first `apply`, with the two objects that matter. @returns whether it requests the check of the pod network */
async function requestsCheck(existing: readonly string[]): Promise<boolean> {
  let mark = '';
  const request: ApiClient['request'] = async (method, path, { body } = {}) => {
    if (path === CONFIG_MAP_PATH) mark ||= textAt(body as JsonMap, 'metadata', 'annotations', 'bootstrap/pod-network');
    const isInstalled = method !== 'GET' || existing.includes(path);
    return {
      status: isInstalled ? 200 : 404,
      text: '',
      body: isInstalled ? {} : { kind: 'Status', reason: 'NotFound' },
    };
  };
  const dir = clusterDir(unprotectedFile(THREE));
  await bootstrapHere(dir, 'init');
  const input = {
    ...(await renderInMemory(await openCluster({ dir }, 'keep'))),
    connections: connectionsTo({ what: 'the apiserver', request, get: async () => undefined }, [true]),
    access: 'ssh',
    objectLock: { hold: async () => {} },
    workers: [],
    controlPlane: { plan: { mode: 'rolling' } },
  } as unknown as TaskInput;
  const run = startRun('bootstrap apply', { signal, onEvent: () => {} });
  await (await publishTrustedCasAndKeys(addClusterReaders(input)))?.run?.({
    run,
    signal,
    change: createChangeProgress(),
    results: { objects: [] },
  } as unknown as TaskContext);
  return mark !== '';
}

test('the pod network is checked if the first apply has ended before it created the API objects', async () => {
  expect(await requestsCheck([])).toBe(true);
  expect(await requestsCheck([CONFIG_MAP_PATH])).toBe(true);
  expect(await requestsCheck(['/api/v1/namespaces/kube-public/configmaps/cluster-info'])).toBe(false);
});
