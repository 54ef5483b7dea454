import { type ApiClient, buildApi } from '../../src/clients/api-client.ts';
import type { JsonMap } from '../../src/util/json.ts';

export const ago = (seconds: number): string => new Date(Date.now() - seconds * 1000).toISOString();

export function node(name: string, state: 'ready' | 'down' | 'no-network' = 'ready') {
  const message = state === 'no-network' ? 'NetworkReady=false reason:NetworkPluginNotReady' : '';
  const conditions = [{ type: 'Ready', status: state === 'ready' ? 'True' : 'False', message }];
  return { metadata: { name }, status: { conditions } };
}

const CONTAINERS = {
  ready: { ready: true, state: { running: { startedAt: ago(3600) } } },
  starting: { started: false, state: { running: { startedAt: ago(90) } } },
  rebooted: {
    started: false,
    restartCount: 1,
    state: { running: { startedAt: ago(5) } },
    lastState: { terminated: { exitCode: 255, reason: 'Unknown' } },
  },
  crashing: {
    restartCount: 3,
    state: { waiting: { reason: 'CrashLoopBackOff' } },
    lastState: { terminated: { exitCode: 1, reason: 'Error' } },
  },
};

/** A pod of the DaemonSet `cilium` that was created an hour ago. */
export const agent = (nodeName: string, state: keyof typeof CONTAINERS, annotations = {}) => ({
  metadata: {
    name: `cilium-${nodeName}`,
    namespace: 'kube-system',
    creationTimestamp: ago(3600),
    annotations,
    ownerReferences: [{ controller: true, name: 'cilium' }],
  },
  spec: { nodeName },
  status: {
    phase: 'Running',
    conditions: [{ type: 'Ready', status: state === 'ready' ? 'True' : 'False', lastTransitionTime: ago(100) }],
    containerStatuses: [{ name: 'cilium-agent', ...CONTAINERS[state] }],
  },
});

export const configChanged = (manager: string, secondsAgo: number) => ({
  metadata: { managedFields: [{ manager, time: ago(secondsAgo), fieldsV1: { 'f:data': {} } }] },
});

/** @param responses by the last part of a path: an object, the items of a list, or a log */
export function apiWith(responses: Readonly<Record<string, JsonMap | readonly JsonMap[] | string>>) {
  const changes: string[] = [];
  const api = buildApi('the API', async (method, path) => {
    if (method !== 'GET') changes.push(`${method} ${path.split('/').at(-1)}`);
    const found = responses[path.split('/').at(-1) ?? ''] ?? [];
    if (typeof found === 'string') return { status: 200, text: found, body: undefined };
    return { status: 200, text: '', body: Array.isArray(found) ? { items: found } : found };
  });
  return Object.assign(api as ApiClient, { changes });
}
