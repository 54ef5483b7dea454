/** Tests whether an endpoint leads to an API server of this cluster, from this machine and from the nodes. */

import { type ApiClient, openApi } from '../../clients/api-client.ts';
import { ProbeError } from '../../clients/probe-error.ts';
import { formatHostPort, type HostPort } from '../../kubernetes/values/addresses.ts';
import type { Reach } from '../../machines/transport.ts';
import type { Pki } from '../../pki/pki.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { type Health, readyz, uncheckedHealth } from '../components/component-health.ts';
import { superAdmin } from '../connect/find-api.ts';
import type { NodeClient } from '../connect/node-client.ts';
import { CLUSTER_INFO, PROXY_CONFIG } from './clients.ts';
import type { EndpointReport } from './report.ts';

export type ApiIdentity = Pick<Pki, 'authorities' | 'superAdmin'>;

/** Opens a connection to an address from a certain machine. */
export type Forward = (address: string, port: number) => Promise<Reach>;

/**
 * Connects to the API like a client, and verifies that the server is an API server of this cluster.
 * @returns undefined if that works, otherwise the reason
 */
export async function reachApi(
  place: HostPort,
  forward: Forward,
  pki: ApiIdentity,
  signal: AbortSignal,
): Promise<string | undefined> {
  // any response is enough: being ready is checked elsewhere
  const respond = (api: ApiClient) => api.request('GET', '/readyz', { seconds: 10, signal }).then(() => undefined);
  const failure = await checkThroughEndpoint(place, forward, pki, signal, respond);
  return failure && withSlowHint(failure.problem === 'timeout', failure.seen);
}

/** A client of the API at an address, connected from that machine. The caller must close it. */
export async function apiAt({ host, port }: HostPort, forward: Forward, pki: ApiIdentity): Promise<ApiClient> {
  const adminCredentials = superAdmin(pki);
  if (!adminCredentials) throw new BootstrapError('failed', 'the PKI has no super-admin');
  return openApi({ reach: await forward(host, port), identity: host, ...adminCredentials });
}

async function checkThroughEndpoint(
  place: HostPort,
  forward: Forward,
  pki: ApiIdentity,
  signal: AbortSignal,
  check: (api: ApiClient) => Promise<ConnectionFailure | undefined>,
): Promise<ConnectionFailure | undefined> {
  try {
    const api = await apiAt(place, forward, pki);
    return await check(api).finally(() => api.close());
  } catch (error) {
    if (error instanceof ProbeError) return error;
    if (error instanceof BootstrapError && !signal.aborted) return uncheckedHealth(error);
    throw error;
  }
}

/** The results of several connections to the API endpoint from one machine. */
export interface EndpointProbe {
  /** A node; undefined for this machine. */
  readonly from: string | undefined;
  readonly tries: number;
  /** Each connection that did not reach a ready API server. */
  readonly failed: readonly ConnectionFailure[];
}

/** `problem` is undefined if a server responded, or if the machine itself is unreachable. */
interface ConnectionFailure extends Pick<Health, 'problem' | 'seen'> {
  /** An API server has responded, but it is not ready, or cannot read from etcd. */
  readonly hasResponded?: boolean;
}

/**
 * Why a connection does not lead to a ready API server; undefined if it does.
 * @param isNew the client has no connection yet
 */
export async function probeConnection(
  api: Pick<ApiClient, 'request'>,
  signal: AbortSignal,
  isNew = false,
): Promise<ConnectionFailure | undefined> {
  // `readyz` does not report whether the server has responded at all, so its requests are observed here.
  let hasResponded = false;
  const request: ApiClient['request'] = async (...args) => {
    const response = await api.request(...args);
    hasResponded = true;
    return response;
  };

  const health = await readyz({ request }, { seconds: 5, signal }, isNew);
  return health.ok ? undefined : { ...health, hasResponded };
}

/**
 * Connects to the endpoint from several machines, several times each, because a load balancer may choose a different API
 * server each time.
 * @param tries the number of API servers behind the endpoint
 * @throws only the signal's reason
 */
export function probeEndpoint(
  place: HostPort,
  machines: readonly { readonly name: string | undefined; readonly forward: Forward }[],
  tries: number,
  pki: ApiIdentity,
  signal: AbortSignal,
): Promise<readonly EndpointProbe[]> {
  const check = (api: ApiClient) => probeConnection(api, signal, true);
  return Promise.all(
    machines.map(async ({ name, forward }) => {
      const all = Array.from({ length: tries }, () => checkThroughEndpoint(place, forward, pki, signal, check));
      const failed = (await Promise.all(all)).filter((why) => why !== undefined);
      return { from: name, tries, failed };
    }),
  );
}

/** Seconds that a load balancer may need to detect API servers. */
const TIMEOUT_SECONDS = 10;

/**
 * Waits until one control-plane node can connect to the API at `place`. Returns the error of each node on a timeout, otherwise
 * [].
 */
export function endpointFailure(
  place: HostPort,
  nodeClients: ReadonlyMap<string, NodeClient>,
  pki: ApiIdentity,
  signal: AbortSignal,
  seconds = TIMEOUT_SECONDS,
): Promise<readonly string[]> {
  const check = async () => {
    const tries = [...nodeClients].map(async ([node, nodeClient]) => {
      const why = await reachApi(place, (address, port) => nodeClient.reach({ address, port }), pki, signal);
      return why === undefined ? undefined : `${node}: ${why}`;
    });
    const failures = (await Promise.all(tries)).filter((why) => why !== undefined);
    const hasOneConnected = failures.length < nodeClients.size;
    return checkResult(hasOneConnected ? [] : failures);
  };
  return waitFor(check, { seconds, pauseMs: 2000, signal });
}

/**
 * Must be called before clients are switched to a different endpoint: if it does not work, kube-proxy on every node and
 * joining machines would lose access.
 * @param nodeClients of control-plane nodes whose certificates are valid for it
 * @throws BootstrapError `refused` if none of them can connect
 */
export async function rejectUnreachableEndpoint(
  place: HostPort,
  nodeClients: ReadonlyMap<string, NodeClient>,
  pki: ApiIdentity,
  signal: AbortSignal,
  seconds?: number,
): Promise<void> {
  const pending = await endpointFailure(place, nodeClients, pki, signal, seconds);
  if (!pending.length) return;

  const what = `no control-plane node can connect to the API at ${formatHostPort(place)}, so clients are not switched to it:`;
  throw new BootstrapError('refused', [what, ...pending].join('\n  '), {
    hint: `their certificates are already valid for this endpoint. When it leads to the control-plane nodes, run ${suggest('bootstrap apply')} again; until then, clients keep the old endpoint`,
  });
}

/**
 * Whether joining machines or kube-proxy still use an old endpoint. For kube-proxy, that endpoint may be the load balancer on
 * its own machine.
 */
export function hasClientsToMove(report: EndpointReport | undefined): boolean {
  const objects = report?.former.flatMap((each) => each.objects) ?? [];
  return objects.includes(CLUSTER_INFO) || objects.includes(PROXY_CONFIG);
}
