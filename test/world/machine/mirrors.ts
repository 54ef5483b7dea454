import type { ApiClient } from '../api-client.ts';
import { type Json, type JsonMap, listAt, mergePatch, textAt } from '../json.ts';
import type { StaticPod } from './manifests.ts';

const HASH = 'kubernetes.io/config.hash';
const RELIST_MS = 2000;

export interface Mirrored {
  readonly pod: StaticPod;
  readonly status: JsonMap;
}

/** Compared many times a second. The keys always have the same order, because the same code creates them. */
const textOf = ({ pod, status }: Mirrored): string => JSON.stringify([pod.uid, status]);

/**
 * Maintains the mirror pods of a node like the kubelet (pkg/kubelet/pod/mirror_client.go, status/status_manager.go): one for each running
 * pod, re-created if its hash has changed or if it was deleted, and deleted if the pod no longer exists. They do not change while no API
 * server is reachable.
 */
export function mirrorPods(api: ApiClient, node: string) {
  /** Name → the status last sent to the API. */
  const reported = new Map<string, string>();
  let listed = 0;

  const call = async (method: string, path: string, body?: Json): Promise<void> => {
    const type = method === 'PATCH' ? 'application/merge-patch+json' : 'application/json';
    const answer = await api.request(`${path}?fieldManager=kubelet`, {
      method,
      type,
      ...(body !== undefined && { body }),
    });
    if (answer.status >= 300 && answer.status !== 404) throw new Error(`${method} ${path}: ${answer.text}`);
  };
  const path = (namespace: string, name = '') => `/api/v1/namespaces/${namespace}/pods/${name}`.replace(/\/$/, '');

  /** Name → hash of the existing mirror pods. */
  async function list(version: '0' | ''): Promise<ReadonlyMap<string, { namespace: string; hash: string }>> {
    const answer = await api.request(`/api/v1/pods?resourceVersion=${version}&fieldSelector=spec.nodeName%3D${node}`);
    if (answer.status !== 200) throw new Error(`GET pods: ${answer.text}`);
    return new Map(
      listAt(answer.body, 'items')
        .filter((pod) => textAt(pod, 'metadata', 'annotations', 'kubernetes.io/config.mirror'))
        .map((pod) => [
          textAt(pod, 'metadata', 'name'),
          { namespace: textAt(pod, 'metadata', 'namespace'), hash: textAt(pod, 'metadata', 'annotations', HASH) },
        ]),
    );
  }

  /**
   * @returns whether a pod has changed
   * @throws Error if the API does not respond; the next call completes the missing changes
   */
  return async function sync(wanted: ReadonlyMap<string, Mirrored>): Promise<boolean> {
    const changed = [...wanted].filter(([name, { pod, status }]) => reported.get(name) !== textOf({ pod, status }));
    const gone = [...reported.keys()].some((name) => !wanted.has(name));
    const isCalm = !changed.length && !gone;
    if (isCalm && Date.now() - listed < RELIST_MS) return false;
    const there = await list(isCalm ? '0' : '');
    listed = Date.now();
    for (const [name, { namespace }] of there) {
      if (wanted.has(name)) continue;
      await call('DELETE', path(namespace, name));
      reported.delete(name);
    }
    for (const name of reported.keys()) if (!wanted.has(name)) reported.delete(name);
    for (const [name, { pod, status }] of wanted) {
      const hash = there.get(name)?.hash;
      if (hash === pod.uid && reported.get(name) === textOf({ pod, status })) continue;
      if (hash !== undefined && hash !== pod.uid) await call('DELETE', path(pod.namespace, name));
      if (hash !== pod.uid) await call('POST', path(pod.namespace), mirrorOf(pod, node));
      await call('PATCH', `${path(pod.namespace, name)}/status`, { status });
      reported.set(name, textOf({ pod, status }));
    }
    return !isCalm;
  };
}

/** Fields that the kubelet adds (pkg/kubelet/config/common.go: applyDefaults). */
function mirrorOf(pod: StaticPod, node: string): Json {
  return mergePatch(pod.manifest, {
    metadata: {
      name: pod.name,
      namespace: pod.namespace,
      annotations: {
        [HASH]: pod.uid,
        'kubernetes.io/config.mirror': pod.uid,
        'kubernetes.io/config.source': 'file',
        'kubernetes.io/config.seen': new Date().toISOString(),
      },
      ownerReferences: [{ apiVersion: 'v1', kind: 'Node', name: node, controller: true }],
    },
    spec: { nodeName: node, tolerations: [{ effect: 'NoExecute', operator: 'Exists' }] },
  });
}
