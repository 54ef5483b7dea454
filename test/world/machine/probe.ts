import { get as getPlain, Agent as PlainAgent } from 'node:http';
import { Agent, get } from 'node:https';
import { at, listAt, mapAt, textAt } from '../json.ts';
import { clientContext } from '../secure-context.ts';
import type { StaticPod } from './manifests.ts';

/** Connections are reused, because a new TLS connection costs as much as twenty requests. A terminating program closes them. */
const agents = {
  HTTP: new PlainAgent({ keepAlive: true }),
  HTTPS: new Agent({ keepAlive: true, secureContext: clientContext() }),
} as const;

export const hasReadinessProbe = (pod: StaticPod): boolean =>
  Boolean(at(pod.manifest, 'spec', 'containers', 0, 'readinessProbe'));

/**
 * Runs the readiness probe of a pod once; without one, its startup probe, because a pod is not ready before that succeeds
 * (pkg/kubelet/prober). A pod without probes is ready while it runs.
 */
export function probe(pod: StaticPod): Promise<boolean> {
  const [container] = listAt(pod.manifest, 'spec', 'containers');
  const wanted = mapAt(container, hasReadinessProbe(pod) ? 'readinessProbe' : 'startupProbe');
  const http = mapAt(wanted, 'httpGet');
  const port = portOf(container, http['port']);
  if (!port) return Promise.resolve(true);
  // etcd has /livez and /readyz since 3.4.29 and 3.5.11; Debian 12 has an older version with /health only
  const path = textAt(container, 'name') === 'etcd' ? '/health' : textAt(http, 'path');
  const timeout = Number(wanted['timeoutSeconds'] ?? 1) * 1000;
  // the addresses of the nodes do not exist: all nodes use loopback
  const where = { host: '127.0.0.1', port, path, timeout } as const;
  return new Promise((resolve) => {
    const answered = (answer: { statusCode?: number | undefined; resume(): unknown }) => {
      answer.resume();
      resolve((answer.statusCode ?? 500) < 400);
    };
    const request =
      http['scheme'] === 'HTTPS'
        ? get({ ...where, agent: agents.HTTPS, rejectUnauthorized: false }, answered)
        : getPlain({ ...where, agent: agents.HTTP }, answered);
    request.on('timeout', () => request.destroy());
    request.on('error', () => resolve(false));
  });
}

function portOf(container: Parameters<typeof listAt>[0], port: unknown): number {
  if (typeof port === 'number') return port;
  const named = listAt(container, 'ports').find((each) => textAt(each, 'name') === port);
  return Number(at(named, 'containerPort') ?? 0);
}
