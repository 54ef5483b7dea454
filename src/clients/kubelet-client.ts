/** Reads the metrics of a kubelet through the API server, which needs no SSH connection to its node. */

import { PATHS } from '../kubernetes/api/objects.ts';
import type { ApiClient, CallOptions } from './api-client.ts';
import { seenIn } from './probe-error.ts';

/** Information from the metrics of a kubelet, read through the API server. */
export interface KubeletObservation {
  readonly node: string;
  /** Why the metrics could not be read. */
  readonly problem: string | undefined;
  /** When the kubelet started, in milliseconds since 1970, by the clock of the node. */
  readonly startedAt: number | undefined;
  /** When its client certificate expires; undefined if unknown. */
  readonly certificateEnds: number | undefined;
  /** The API endpoints that it has used since it started: `api.example.com:6443`. */
  readonly servers: readonly string[];
}

/** A `problem`: the kubelet rejects the credentials of the API server (401). */
export const REFUSED = 'refused';

/** A `problem`: the kubelet cannot connect to the API, which it needs to authorize the request. */
export const CUT_OFF = 'it cannot connect to the API';

/**
 * Queries a node's kubelet through the API server. A failed request is returned as `problem`, not thrown.
 * @param now milliseconds since 1970
 */
export async function askKubelet(
  api: ApiClient,
  node: string,
  now: number,
  { signal, seconds = 5 }: CallOptions = {},
): Promise<KubeletObservation> {
  const withoutMetrics = (problem: string): KubeletObservation => ({ ...NO_METRICS, node, problem });
  try {
    const path = `${PATHS.nodes.named(node)}/proxy/metrics`;
    const { status, text } = await api.request('GET', path, { seconds, ...(signal && { signal }) });
    if (status === 200) return parseKubeletMetrics(node, text, now);

    // pkg/kubelet/server/server.go, InstallAuthFilter; measured with 1.36.2
    if (status === 500 && text.startsWith('Authorization error')) return withoutMetrics(CUT_OFF);
    return withoutMetrics(status === 401 ? REFUSED : `it responds with ${status}`);
  } catch (error) {
    return withoutMetrics(seenIn(error));
  }
}

const NO_METRICS = { problem: undefined, startedAt: undefined, certificateEnds: undefined, servers: [] } as const;

function parseKubeletMetrics(node: string, metrics: string, now: number): KubeletObservation {
  const value = (name: string): number | undefined => {
    const text = new RegExp(`^${name} (\\S+)$`, 'm').exec(metrics)?.[1];
    const number = Number(text);
    return text !== undefined && Number.isFinite(number) ? number : undefined;
  };

  const started = value('process_start_time_seconds');
  // the kubelet's certificate manager (pkg/kubelet/certificate): +Inf without a certificate
  const secondsLeft = value('kubelet_certificate_manager_client_ttl_seconds');
  // client-go's metrics (component-base/metrics/prometheus/restclient) of all requests, also failed ones
  const requests = metrics.matchAll(/^rest_client_requests_total\{[^}]*\bhost="([^"]+)"/gm);

  return {
    ...NO_METRICS,
    node,
    startedAt: started === undefined ? undefined : started * 1000,
    certificateEnds: secondsLeft === undefined ? undefined : now + secondsLeft * 1000,
    servers: [...new Set([...requests].map(([, host = '']) => host))],
  };
}
