import { expect, test } from 'vitest';
import type { ApiClient } from '../../../../src/clients/api-client.ts';
import type { Cluster } from '../../../../src/config/cluster.ts';
import { startingNetworkPods } from '../../../../src/health/checks/network/pods.ts';
import type { JsonMap } from '../../../../src/util/json.ts';

const node = (name: string, status = 'True', message = '', taints: readonly JsonMap[] = []) => ({
  metadata: { name },
  spec: { taints },
  status: { conditions: [{ type: 'Ready', status, message }] },
});
const NO_NETWORK = 'container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady';

const pod = (nodeName: string, ready: boolean, container: JsonMap) => ({
  spec: { nodeName },
  status: {
    phase: 'Running',
    conditions: [{ type: 'Ready', status: ready ? 'True' : 'False' }],
    containerStatuses: [{ ready, ...container }],
  },
});
const runningFor = (seconds: number) => ({
  state: { running: { startedAt: new Date(Date.now() - seconds * 1000).toISOString() } },
});

function starting(plugin: string, lists: Record<string, readonly JsonMap[]>, disabled = false, status = {}) {
  const PATHS: Record<string, string> = {
    '/api/v1/nodes': 'nodes',
    '/api/v1/namespaces/kube-system/pods': 'proxies',
    '/api/v1/namespaces/kube-flannel/pods': 'flannel',
    '/api/v1/namespaces/default/events': 'events',
  };
  const list = async (path: string) => lists[PATHS[path] ?? ''] ?? [];
  const api = { list, get: async () => ({ status }) } as unknown as ApiClient;
  const cluster = { networking: { plugin }, proxy: { disabled }, dns: {} } as Cluster;
  return startingNetworkPods({ api, cluster, signal: new AbortController().signal });
}

test('kube-proxy is awaited until it reports its start, or has run for a while', async () => {
  const found = await starting('none', {
    nodes: ['no-pod', 'new', 'reported', 'old'].map((name) => node(name)),
    proxies: [pod('new', true, runningFor(1)), pod('reported', true, runningFor(1)), pod('old', true, runningFor(60))],
    events: [{ involvedObject: { kind: 'Node', name: 'reported' } }],
  });
  expect(found).toEqual(['kube-proxy on no-pod', 'kube-proxy on new']);
});

test('flannel is awaited until it is ready, also on nodes that have no network yet', async () => {
  const nodes = [node('cp1', 'False', NO_NETWORK), node('cp2'), node('cp3')];
  const flannel = [pod('cp2', false, runningFor(1)), pod('cp3', true, runningFor(1))];
  expect(await starting('flannel', { nodes, flannel }, true)).toEqual(['flannel on cp1', 'flannel on cp2']);
});

test('pods that have failed are not awaited', async () => {
  const proxies = [
    pod('cp1', false, { state: { waiting: { reason: 'ImagePullBackOff' } } }),
    pod('cp2', false, { restartCount: 1, state: { waiting: { reason: 'CrashLoopBackOff' } } }),
  ];
  expect(await starting('none', { nodes: [node('cp1'), node('cp2')], proxies })).toEqual([]);
});

test('nodes that could not run CoreDNS are not awaited', async () => {
  const taint = { key: 'node.cloudprovider.kubernetes.io/uninitialized', effect: 'NoSchedule' };
  const nodes = [node('cp1', 'False', NO_NETWORK), node('cp2', 'Unknown'), node('cp3', 'True', '', [taint])];
  expect(await starting('cilium', { nodes })).toEqual([]);
});

test('nodes on which the DaemonSet does not run are not awaited, once all its pods are scheduled', async () => {
  const status = { observedGeneration: 1, desiredNumberScheduled: 1 };
  const on = (scheduled: string) =>
    starting(
      'none',
      { nodes: [node('cp1'), node('win')], proxies: [pod(scheduled, true, runningFor(60))] },
      false,
      status,
    );
  expect(await on('')).toEqual(['kube-proxy on cp1', 'kube-proxy on win']);
  expect(await on('cp1')).toEqual([]);
});
