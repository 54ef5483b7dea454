import { describe, expect, test } from 'vitest';
import { findApiClients } from '../../../src/health/endpoints/clients.ts';
import type { JsonMap } from '../../../src/util/json.ts';
import { listsServer, object } from '../../support/api-lists.ts';

const NOW = Date.parse('2026-12-15T08:00:00Z');
const PROXY = '/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy';

const node = (name: string, day: number, { ready = 'True', noted = '' } = {}): JsonMap => ({
  metadata: {
    name,
    creationTimestamp: `2026-11-0${day}T00:00:00Z`,
    ...(noted && { annotations: { 'bootstrap/endpoint': noted } }),
  },
  status: { conditions: [{ type: 'Ready', status: ready }] },
});

describe('the API endpoints that clients use', () => {
  test('are read from the metrics of kubelets, oldest nodes first', async () => {
    const server = await listsServer();
    const says = (name: string, text: string, status = 200) =>
      server.texts.set(`/api/v1/nodes/${name}/proxy/metrics`, { status, text });
    server.list({
      nodes: [
        node('cp1', 1),
        node('w3', 4),
        node('w1', 2),
        node('w2', 3),
        node('off', 5, { ready: 'Unknown' }),
        node('lost', 5, { ready: 'Unknown' }),
        node('mute', 6, { noted: 'new.example.com:6443' }),
      ],
    });
    says('w1', 'rest_client_requests_total{code="200",host="old.example.com:6443",method="GET"} 5\n');
    // a kubelet that is cut off counts its errors
    says('w2', 'rest_client_requests_total{code="<error>",host="api.example.com",method="GET"} 5\n');
    says('w3', 'process_start_time_seconds 1\n');
    // it is not ready because it is cut off, and cannot ask whether it may answer
    says('lost', 'Authorization error (user=kube-apiserver-kubelet-client, verb=get, resource=nodes)', 500);
    says('mute', '', 403);
    const seen = await findApiClients(server.api, { controlPlane: ['cp1'], hasProxy: true, now: NOW });
    expect(seen.workers).toEqual([
      { node: 'w1', servers: [{ host: 'old.example.com', port: 6443 }], problem: undefined },
      { node: 'w2', servers: [{ host: 'api.example.com', port: 443 }], problem: undefined },
      { node: 'w3', servers: [], problem: 'it does not report its API endpoint' },
      { node: 'off', servers: [], problem: 'it is not ready' },
      { node: 'lost', servers: [], problem: 'it cannot connect to the API' },
      { node: 'mute', servers: [{ host: 'new.example.com', port: 6443 }], problem: 'it responds with 403' },
    ]);
    const few = await findApiClients(server.api, { controlPlane: ['cp1'], hasProxy: true, now: NOW, most: 1 });
    expect([few.workers.map((each) => each.node), few.skippedWorkers]).toEqual([['w1'], 5]);
  });

  test('are read from the ConfigMaps for joining machines and for kube-proxy, whose pods read it at startup', async () => {
    const server = await listsServer();
    const findClients = () => findApiClients(server.api, { controlPlane: [], hasProxy: true, now: NOW });
    expect(await findClients()).toMatchObject({ objects: [], isProxyLagging: false });
    const config = (kubeconfig: JsonMap) => object('x', { data: kubeconfig });
    const text = 'clusters:\n- cluster:\n    server: "https://[fd00::1]:6443"\n';
    server.put('/api/v1/namespaces/kube-public/configmaps/cluster-info', config({ kubeconfig: text }));
    server.put('/api/v1/namespaces/kube-system/configmaps/kube-proxy', config({ 'kubeconfig.conf': text }));
    const template = { metadata: { annotations: { 'bootstrap/inputs-digest': 'x' } } };
    server.put(PROXY, object('kube-proxy', { spec: { template: {} } }));
    const place = { host: 'fd00::1', port: 6443 };
    expect(await findClients()).toMatchObject({
      objects: [
        { object: 'ConfigMap kube-public/cluster-info', server: place },
        { object: 'ConfigMap kube-system/kube-proxy', server: place },
      ],
      isProxyLagging: true,
    });
    const status = { desiredNumberScheduled: 2, updatedNumberScheduled: 1, numberAvailable: 2 };
    server.put(PROXY, object('kube-proxy', { spec: { template }, status }));
    expect((await findClients()).isProxyLagging).toBe(true);
    server.put(PROXY, object('kube-proxy', { spec: { template }, status: { ...status, updatedNumberScheduled: 2 } }));
    expect((await findClients()).isProxyLagging).toBe(false);
    const others = await findApiClients(server.api, { controlPlane: [], hasProxy: false, now: NOW });
    expect(others.objects.map((each) => each.object)).toEqual(['ConfigMap kube-public/cluster-info']);
  });
});
