import { expect, test } from 'vitest';
import type { ApiClient } from '../../../src/clients/api-client.ts';
import type { Cluster } from '../../../src/config/cluster.ts';
import type { Connections } from '../../../src/session/connections.ts';
import type { Run } from '../../../src/session/run.ts';
import { createChangeProgress } from '../../../src/workflows/apply/change.ts';
import type { TaskContext } from '../../../src/workflows/apply/context.ts';
import type { TaskInput } from '../../../src/workflows/apply/input.ts';
import { downloadAndInstallPackages, upgradeInstalledPackages } from '../../../src/workflows/apply/prepare/packages.ts';
import { addClusterReaders } from '../../../src/workflows/apply/readers.ts';
import { bundleOf, fakeHost } from '../../support/worker-fixtures.ts';

test('a kubelet is upgraded to another minor version only after its node was drained, even if an earlier run was interrupted', async () => {
  const interrupted = new AbortController();
  const node = { metadata: { name: 'w1', annotations: {} as object }, spec: {}, status: {} };
  const pod = {
    metadata: {
      name: 'db-0',
      namespace: 'shop',
      uid: 'u',
      ownerReferences: [{ controller: true, kind: 'StatefulSet' }],
    },
  };
  const budget = { reason: 'DisruptionBudget', message: 'The disruption budget db needs 3 healthy pods' };
  const api = {
    list: async (path: string) => (path === '/api/v1/pods' ? [pod] : path === '/api/v1/nodes' ? [node] : []),
    get: async () => node,
    request: async (method: string, path: string, { body = {} }: { readonly body?: object } = {}) => {
      if (path.endsWith('/eviction')) {
        if ('unschedulable' in node.spec) interrupted.abort();
        return { status: 429, text: '', body: { details: { causes: [budget] } } };
      }
      if (method === 'PATCH')
        Object.assign(node, { ...body, metadata: { ...node.metadata, ...Object(body).metadata } });
      return { status: 200, text: '', body: node };
    },
  } as unknown as ApiClient;

  const fileSet = bundleOf('w1');
  const installed: string[] = [];
  const worker = {
    ...fakeHost('w1', fileSet, fileSet).node,
    node: { kubelet: { criSocket: '' } },
    packages: {
      installed: async () => ({ versions: { kubelet: '1.35.6', containerd: '' }, stale: new Set() }),
      install: async (program: string) => void installed.push(program),
    },
  } as unknown as Connections['workers'][number];
  const nodeClients = new Map([['cp1', { api: async () => api, health: async () => ({ ok: true }) }]]);
  const connections = {
    controlPlane: [],
    workers: [worker],
    nodeClients,
    unreachable: new Map(),
  } as unknown as Connections;
  const cluster = {
    controlPlaneNodes: [],
    version: { text: 'v1.36.6', minor: 36, patch: 6 },
    packages: {
      kubelet: { kind: 'repository', name: 'kubelet' },
      containerd: { kind: 'repository' },
      drain: true,
      containerdVersion: '',
    },
  } as unknown as Cluster;

  const upgrade = async (signal: AbortSignal) => {
    const found = { config: { cluster }, connections, machines: [worker], signal: new AbortController().signal };
    const input = addClusterReaders(found as unknown as TaskInput);
    const task = await downloadAndInstallPackages(input);
    const run = { signal, who: 'me', note: () => {}, warn: () => {}, waiting: () => {} } as unknown as Run;
    const context = { run, signal, change: createChangeProgress(), times: { readySeconds: 0.1 } } as TaskContext;
    return { task, message: await (await upgradeInstalledPackages(input))?.run?.(context).then(() => 'done', String) };
  };
  expect((await upgrade(interrupted.signal)).message).toContain('interrupted');
  expect(node.spec).toEqual({ unschedulable: true });
  const { task, message } = await upgrade(new AbortController().signal);
  expect(task?.warnings).toEqual([expect.stringContaining('just now pod shop/db-0 must not be evicted')]);
  expect(message).toContain('w1 is not drained');
  expect(installed).toEqual([]);
});
