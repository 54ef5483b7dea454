import { readFileSync } from 'node:fs';
import { parse } from 'yaml';
import { type ApiClient, apiClient } from '../api-client.ts';
import { at, type Json, listAt, microTime, textAt } from '../json.ts';
import { type KubeletIdentity, kubeletIdentity } from './kubelet-identity.ts';
import { type MachineSettings, onNode } from './settings.ts';

/** Interval between renewals of the node's Lease (real: nodeLeaseDurationSeconds / 4 = 10 s). */
const LEASE_MS = 2000;

/** The API functions that the kubelet needs. */
export interface KubeletApi {
  readonly client: ApiClient;
  readonly identity: KubeletIdentity;
  /** The metric `rest_client_requests_total` (component-base/metrics/prometheus/restclient). */
  readonly requests: () => string;
}

/**
 * The API client for a kubeconfig of the node; the kubelet exits if its files are unreadable. Its CA is read only at startup
 * (test/world/README.md, "Certificates").
 */
export function apiOf(settings: MachineSettings, kubeconfig: string | undefined): KubeletApi | undefined {
  if (kubeconfig === undefined) return undefined;
  try {
    const config = parse(readFileSync(onNode(settings, kubeconfig), 'utf8')) as Json;
    const server = new URL(textAt(config, 'clusters', 0, 'cluster', 'server'));
    const caFile = textAt(config, 'clusters', 0, 'cluster', 'certificate-authority');
    const ca = caFile
      ? readFileSync(onNode(settings, caFile))
      : Buffer.from(textAt(config, 'clusters', 0, 'cluster', 'certificate-authority-data'), 'base64');
    const identity = kubeletIdentity(settings, {
      cert: textAt(config, 'users', 0, 'user', 'client-certificate'),
      key: textAt(config, 'users', 0, 'user', 'client-key'),
    });
    const nobody = { cert: '', key: '' };
    const api = apiClient(server.hostname, Number(server.port || 443), () => ({
      ca,
      ...(identity.current() ?? nobody),
    }));
    const counts = new Map<string, number>();
    const count = (code: string, method = 'GET') => {
      const labels = `{code="${code}",host="${server.host}",method="${method}"}`;
      counts.set(labels, (counts.get(labels) ?? 0) + 1);
    };
    const client: ApiClient = {
      ...api,
      request: async (path, options) => {
        try {
          const answer = await api.request(path, options);
          count(String(answer.status), options?.method);
          return answer;
        } catch (error) {
          count('<error>', options?.method);
          throw error;
        }
      },
    };
    const requests = () => [...counts].map(([labels, n]) => `rest_client_requests_total${labels} ${n}\n`).join('');
    return { client, identity, requests };
  } catch (error) {
    throw new Error(
      `command failed err="unable to load ${kubeconfig}: ${String(error).replaceAll(settings.root, '')}"`,
    );
  }
}

/** Creates or updates the Node object as soon as the API responds (pkg/kubelet/kubelet_node_status.go); later calls do nothing. */
export function registerNode(
  api: ApiClient,
  node: string,
  flags: ReadonlyMap<string, string>,
  config: Json,
  nodeInfo: { readonly kubeletVersion: string; readonly bootID: string },
): () => Promise<void> {
  let registered = false;
  return async () => {
    if (registered) return;
    const labels = (flags.get('node-labels') ?? '').split(',').filter(Boolean);
    const answer = await api.request('/api/v1/nodes?fieldManager=kubelet', {
      method: 'POST',
      body: {
        apiVersion: 'v1',
        kind: 'Node',
        metadata: {
          name: node,
          labels: {
            'kubernetes.io/hostname': node,
            'kubernetes.io/os': 'linux',
            ...Object.fromEntries(labels.map((label) => [label.split('=')[0], label.split('=')[1] ?? ''])),
          },
        },
        spec: at(config, 'registerWithTaints') ? { taints: listAt(config, 'registerWithTaints') } : {},
        status: {
          addresses: [
            { type: 'InternalIP', address: flags.get('node-ip') ?? '127.0.0.1' },
            { type: 'Hostname', address: node },
          ],
          conditions: [{ type: 'Ready', status: 'True', reason: 'KubeletReady' }],
          daemonEndpoints: { kubeletEndpoint: { Port: Number(at(config, 'port') ?? 10250) } },
          nodeInfo,
        },
      },
    });
    const { status, text } =
      answer.status === 409
        ? await api.request(`/api/v1/nodes/${node}/status`, {
            method: 'PATCH',
            type: 'application/merge-patch+json',
            body: { status: { nodeInfo } },
          })
        : answer;
    if (status >= 300) throw new Error(`Unable to register the node: ${text}`);
    registered = true;
  };
}

/** Renews the node's Lease if it is time, and immediately at startup (component-helpers/apimachinery/lease). */
export function heartbeat(api: ApiClient, node: string): (isDue?: boolean) => Promise<void> {
  const path = '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases';
  let last = 0;
  return async (isDue = Date.now() - last >= LEASE_MS) => {
    if (!isDue) return;
    const spec = { holderIdentity: node, leaseDurationSeconds: 40, renewTime: microTime() };
    const renewed = await api.request(`${path}/${node}`, {
      method: 'PATCH',
      type: 'application/merge-patch+json',
      body: { spec },
    });
    const metadata = { name: node, namespace: 'kube-node-lease' };
    const body = { apiVersion: 'coordination.k8s.io/v1', kind: 'Lease', metadata, spec };
    const { status, text } = renewed.status === 404 ? await api.request(path, { method: 'POST', body }) : renewed;
    if (status >= 300) throw new Error(`Failed to ensure lease exists: ${text}`);
    last = Date.now();
  };
}
