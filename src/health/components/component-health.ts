/** Queries the health endpoints of the API server, controller manager, scheduler and kubelet, and parses their responses. */

import type { ApiClient, ApiOptions, CallOptions } from '../../clients/api-client.ts';
import { openHttp } from '../../clients/https-client.ts';
import { failureIn, type ProbeErrorCode } from '../../clients/probe-error.ts';
import { PATHS } from '../../kubernetes/api/objects.ts';
import type { Reach, Transport } from '../../machines/transport.ts';
import { errorText, isTimeout } from '../../util/errors.ts';
import type { FailedCheck } from '../../util/failed-check.ts';
import type { ManagedNode } from '../connect/managed-node.ts';

export interface Health {
  readonly ok: boolean;
  /** Failing checks: `etcd`, `poststarthook/rbac/bootstrap-roles`. */
  readonly failing: readonly string[];
  /** One phrase: `ok`, `not ready: etcd`, or the reason why there was no response. */
  readonly seen: string;
  /** Why there was no response. `timeout` also if the connection to the node timed out. */
  readonly problem?: ProbeErrorCode;
}

/** An object that the API server must read from etcd, because the request has no resourceVersion. */
const OBJECT_IN_ETCD = PATHS.namespaces.named('kube-system');

/**
 * Whether the API server reports that it is ready and can read from etcd. Without etcd, it still reports ready for a while,
 * but all other requests hang (observed with 1.36.2). Only throws if interrupted.
 * @param isNewClient the client has no connection yet, so no separate, fresh connection is needed
 */
export async function readyz(
  api: Pick<ApiClient, 'request'>,
  options: CallOptions = {},
  isNewClient = false,
): Promise<Health> {
  try {
    // an existing connection may lead to a process that is terminating
    const request = { seconds: 5, ...options, query: { verbose: 'true' }, fresh: !isNewClient };
    const { status, text } = await api.request('GET', '/readyz', request);
    const health = healthOf(status, text, 'not ready');
    if (!health.ok) return health;

    // Any status below 500 counts as success, also 403 and 404: without etcd, the request would hang.
    const read = await api.request('GET', OBJECT_IN_ETCD, { seconds: 5, ...options }).catch(failureIn);
    if ('problem' in read) return notOk(`reports ready, but cannot read from etcd: ${read.seen}`, read.problem);
    return read.status < 500 ? health : notOk(`reports ready, but cannot read (status ${read.status})`);
  } catch (error) {
    const { seen, problem } = failureIn(error);
    return notOk(seen, problem);
  }
}

/** Maximum number of failing checks in a phrase: an API server that starts fails a dozen. */
const MAX_LISTED_CHECKS = 4;

/** Parses the response of a health endpoint: lines `[+]ping ok` and `[-]etcd failed: reason withheld`. */
export function healthOf(status: number, text: string, failureLabel = 'unhealthy'): Health {
  if (status === 200) return { ok: true, failing: [], seen: 'ok' };

  const failing = [...text.matchAll(/^\[-\](\S+)/gm)].map(([, name = '']) => name);
  // 401 and 403 come from a process that works but does not accept our credentials
  if (!failing.length) return { ok: false, failing, seen: `${failureLabel} (status ${status})` };

  const rest = failing.length > MAX_LISTED_CHECKS ? ` and ${failing.length - MAX_LISTED_CHECKS} more` : '';
  const named = failing.slice(0, MAX_LISTED_CHECKS).join(', ');
  return { ok: false, failing, seen: `${failureLabel}: ${named}${rest}` };
}

/**
 * The health of a controller-manager or scheduler, over HTTPS.
 *
 * The server's certificate is not verified, because by default the process generates a new one in memory at each start. No
 * client certificate is sent: the health endpoint is public (--authorization-always-allow-paths). So nothing secret is
 * sent, and another process on this port could only pretend that the component is healthy. Whether its pod is Ready and
 * has the new revision is also checked through the API.
 */
export function componentHealth(what: string, reach: Reach, options: CallOptions = {}): Promise<Health> {
  return healthz(what, reach, { server: undefined }, options);
}

/**
 * The matching lines of a controller-manager's metrics; empty if no process listens, and undefined if they cannot be read.
 * The server is not verified. Presenting the client certificate is still safe: the server cannot use it without the key.
 */
export async function componentMetrics(
  what: string,
  reach: Reach,
  { cert: certificate, key }: Pick<ApiOptions, 'cert' | 'key'>,
  lines: RegExp,
  signal: AbortSignal,
): Promise<readonly string[] | undefined> {
  const http = openHttp({ what, reach, tls: { server: undefined, client: { certificate, key } } });
  try {
    const { status, text } = await http.request({ method: 'GET', path: '/metrics', milliseconds: 5000, signal });
    return status === 200 ? text.split('\n').filter((line) => lines.test(line)) : undefined;
  } catch (error) {
    return ['refused', 'hung-up'].includes(failureIn(error).problem) ? [] : undefined;
  } finally {
    http.close();
  }
}

/** The health of a kubelet, over plain HTTP on a loopback port of its node (healthzBindAddress, healthzPort). Never throws. */
export async function kubeletHealth(
  transport: Pick<Transport, 'node' | 'forward'>,
  port: number,
  signal: AbortSignal,
): Promise<Health> {
  try {
    const reach = await transport.forward('127.0.0.1', port);
    return await healthz(`the kubelet of ${transport.node}`, reach, undefined, { signal });
  } catch (error) {
    return uncheckedHealth(error);
  }
}

/**
 * The problem of a node's kubelet; undefined if it is healthy. With an invalid configuration, its service is active for a
 * moment after each start, so its health endpoint is checked first, and systemd only if that fails.
 * @param port loopback port of the health endpoint; undefined if it is disabled
 */
export async function kubeletProblem(
  { agent, kubeletHealth }: ManagedNode,
  port: number | undefined,
): Promise<FailedCheck | undefined> {
  const health = port === undefined ? undefined : await kubeletHealth(port);
  if (health?.ok) return undefined;

  const active = await agent.kubelet();
  if (active !== 'active') return { code: 'unhealthy', message: `its service is ${active}` };
  return health && healthFailure(health);
}

async function healthz(
  what: string,
  reach: Reach,
  tls: { readonly server: undefined } | undefined,
  { seconds = 5, signal }: CallOptions,
): Promise<Health> {
  const http = openHttp({ what, reach, tls });
  try {
    const milliseconds = seconds * 1000;
    const { status, text } = await http.request({ method: 'GET', path: '/healthz', milliseconds, fresh: true, signal });
    return healthOf(status, text);
  } catch (error) {
    const { seen, problem } = failureIn(error);
    return notOk(seen, problem);
  } finally {
    http.close();
  }
}

export function notOk(seen: string, problem?: ProbeErrorCode): Health {
  return { ok: false, failing: [], seen, ...(problem && { problem }) };
}

/** Undefined if the process is healthy. */
export const healthFailure = ({ ok, seen, problem }: Health): FailedCheck | undefined =>
  ok ? undefined : { code: 'unhealthy', message: seen, timedOut: problem === 'timeout' };

/** The health of a process that could not be queried because of this error. */
export const uncheckedHealth = (error: unknown): Health =>
  notOk(errorText(error), isTimeout(error) ? 'timeout' : undefined);

/**
 * Whether a process on the node listens on a TCP port, at any address, according to the kernel; undefined if that cannot be
 * read. Forwarding a port does not show this: sshd closes the connection both if no process listens and if it may not forward.
 * @throws BootstrapError `unreachable`
 */
export async function listens(transport: Transport, port: number, signal?: AbortSignal): Promise<boolean | undefined> {
  // without IPv6, `cat` fails for the missing file, but still prints the other one
  const argv = ['cat', '/proc/net/tcp', '/proc/net/tcp6'];
  const { status, stdout } = await transport.run(argv, { seconds: 10, ...(signal && { signal }) });
  // after a timeout or a signal, the port may be in the part of the table that is missing
  if (status > 1) return undefined;
  return listensIn(stdout.toString('latin1'), port);
}

/** TCP_LISTEN (include/net/tcp_states.h). */
const LISTEN = '0A';

/** Parses /proc/net/tcp: `sl local_address rem_address st …`, addresses as `0100007F:094B`. */
export function listensIn(table: string, port: number): boolean | undefined {
  if (!/^\s*sl\s+local_address/m.test(table)) return undefined;
  const hex = port.toString(16).toUpperCase().padStart(4, '0');
  return new RegExp(`^\\s*\\d+: [0-9A-F]+:${hex} [0-9A-F]+:[0-9A-F]+ ${LISTEN} `, 'm').test(table);
}
