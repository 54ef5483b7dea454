import { once } from 'node:events';
import { get } from 'node:https';
import { setTimeout as delay } from 'node:timers/promises';
import { linesOf } from '../../src/clients/https-client.ts';
import { apiClient, type Identity } from '../world/api-client.ts';
import { at, type Json, listAt, textAt } from '../world/json.ts';

/** Workloads with this text in an image never become ready, and such Jobs fail. */
export const BROKEN = 'broken';
/** Jobs with this text in an image never end. */
export const ENDLESS = 'endless';

const RESOURCES = [
  ['apps/v1', 'deployments'],
  ['apps/v1', 'daemonsets'],
  ['apps/v1', 'statefulsets'],
  ['batch/v1', 'jobs'],
] as const;
const RETRY_MS = 300;
/** Lets `bootstrap` see objects that their controller has not processed yet. */
const REACTION_MS = 150;

/**
 * A stand-in for the controllers and the kubelet of a real API server: it watches workloads and Jobs, and writes their status.
 * @returns the function that stops it
 */
export function startStatusWriter(port: number, identity: Identity): () => void {
  const api = apiClient('localhost', port, identity);
  const stopped = new AbortController();

  /** Each watch begins with all existing objects, so a new one repeats the writes that have failed. */
  async function watch(group: string, resource: string): Promise<void> {
    const where = { host: '127.0.0.1', servername: 'localhost', port, path: `/apis/${group}/${resource}?watch=true` };
    const request = get({ ...where, ...identity, agent: false, signal: stopped.signal }).on('error', () => undefined);
    const [response] = await once(request, 'response');

    for await (const line of linesOf(response)) {
      const { type, object } = JSON.parse(line);
      const status = (type === 'ADDED' || type === 'MODIFIED') && nextStatus(object);
      if (!status) continue;

      await delay(REACTION_MS);
      const { namespace, name, resourceVersion } = object.metadata;
      const written = await api.request(`/apis/${group}/namespaces/${namespace}/${resource}/${name}/status`, {
        method: 'PATCH',
        type: 'application/merge-patch+json',
        body: { metadata: { resourceVersion }, status },
        timeoutMs: 30_000,
      });
      if (written.status === 429 || written.status >= 500) return;
    }
  }

  async function keepWatching(group: string, resource: string): Promise<void> {
    for (; !stopped.signal.aborted; await delay(RETRY_MS)) await watch(group, resource).catch(() => undefined);
  }

  for (const [group, resource] of RESOURCES) void keepWatching(group, resource);
  return () => stopped.abort();
}

/** Undefined if the object keeps its status. */
function nextStatus(object: Json) {
  const containers = listAt(object, 'spec', 'template', 'spec', 'containers');
  const images = containers.map((container) => textAt(container, 'image')).join();
  if (at(object, 'kind') === 'Job')
    return at(object, 'status', 'startTime') || images.includes(ENDLESS) ? undefined : jobStatus(images);

  const generation = Number(at(object, 'metadata', 'generation'));
  if (at(object, 'status', 'observedGeneration') === generation) return undefined;
  return workloadStatus(images, Number(at(object, 'spec', 'replicas') ?? 1), generation);
}

export function workloadStatus(image: string, all: number, observedGeneration: number) {
  const ready = image.includes(BROKEN) ? 0 : all;
  return {
    ...{ observedGeneration, replicas: all, updatedReplicas: all, readyReplicas: ready, availableReplicas: ready },
    ...{ desiredNumberScheduled: all, updatedNumberScheduled: all, numberAvailable: ready },
  };
}

function jobStatus(image: string) {
  const now = new Date().toISOString();
  const types = image.includes(BROKEN) ? ['FailureTarget', 'Failed'] : ['SuccessCriteriaMet', 'Complete'];
  const conditions = types.map((type) => ({ type, status: 'True', reason: 'StandIn' }));
  return { startTime: now, conditions, ...(!image.includes(BROKEN) && { completionTime: now, succeeded: 1 }) };
}
