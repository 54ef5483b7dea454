/** Connects to the API directly from this machine, without SSH. It tries the endpoint, and the addresses of the control-plane nodes. */

import { type ApiClient, type ApiOptions, openApi } from '../../clients/api-client.ts';
import type { RetryOptions } from '../../clients/api-retry.ts';
import { servedLeaf } from '../../clients/https-client.ts';
import type { Cluster } from '../../config/cluster.ts';
import { formatHostPort, type HostPort } from '../../kubernetes/values/addresses.ts';
import type { AuthorityName, KeyPair, Pki } from '../../pki/pki.ts';
import { advertiseAddress, apiPlace, bindAddress, securePort } from '../../render/view/common.ts';
import { isFor, namesOf } from '../../rules/reachable.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { secondsText } from '../../util/text.ts';
import { type Health, notOk, readyz } from '../components/component-health.ts';

/** An address at which an API server can be reached directly from this machine. */
interface ApiAddress extends HostPort {
  /** The name or address that its certificate must be valid for. */
  readonly identity: string;
  /** For messages: `api.example.com:6443`, `10.0.0.11:6443 (cp1)`. */
  readonly name: string;
}

/** An address without a ready API server. `seen` is the reason, as text. */
export interface SeenApi {
  readonly name: string;
  readonly seen: string;
  readonly timedOut?: boolean;
}

/** Timeout of a check in seconds. A healthy API server responds sooner; a packet filter may drop the connection silently. */
const CHECK_SECONDS = 5;

/** Milliseconds between two checks. */
const PAUSE_MS = 2000;

/**
 * All addresses of the API of a cluster, without duplicates: the control-plane endpoint, then the control-plane nodes, at
 * their advertise address, or at the address that their API server listens on.
 */
export function apiAddresses({ endpoint, controlPlaneNodes: nodes }: Cluster): readonly ApiAddress[] {
  const all: readonly ApiAddress[] = [
    ...(endpoint ? [{ ...endpoint, identity: endpoint.host, name: formatHostPort(endpoint) }] : []),
    ...nodes.map((node) => {
      const identity = advertiseAddress(node);
      const host = bindAddress(node.apiServer.extraArgs, null) ?? identity;
      const at = { host, port: securePort(node) };
      return { ...at, identity, name: `${formatHostPort(at)} (${node.name})` };
    }),
  ];

  const where = all.map(formatHostPort);
  return all.filter((each, i) => where.indexOf(formatHostPort(each)) === i);
}

/**
 * Connects to the API as super-admin, through the first address with a ready API server, and waits for one. The server must
 * have a certificate of the cluster CA for that address.
 * @param retry its seconds are the total timeout; 0 = check only once
 * @param onWaiting called with the results and the remaining seconds before each further check
 * @throws BootstrapError `unreachable` with the error of each address; `failed` if interrupted
 */
export async function findApi(
  cluster: Cluster,
  pki: Pki,
  retry: RetryOptions,
  onWaiting: (seen: readonly SeenApi[], secondsLeft: number) => void,
): Promise<ApiClient> {
  const adminCredentials = superAdmin(pki);
  if (!adminCredentials) throw new Error('the PKI has no super-admin');

  const clients = apiAddresses(cluster).map(({ host, port, identity, name }) => ({
    name,
    api: openApi({ reach: { host, port }, identity, ...adminCredentials, what: `the apiserver at ${name}` }),
  }));

  const { signal, now, pause } = retry;
  const done = new AbortController();
  const checkSignal = signal ? AbortSignal.any([signal, done.signal]) : done.signal;
  const end = now() + retry.seconds * 1000;
  // All clients are closed at the end, except the one that is returned.
  let found: ApiClient | undefined;
  try {
    for (;;) {
      const { ready, seen } = await firstReady(clients, checkSignal, signal);
      if (ready) {
        found = ready;
        return ready;
      }

      const left = end - now();
      if (left <= 0) throw noneReadyError(cluster, seen, retry.seconds);
      onWaiting(seen, Math.ceil(left / 1000));
      await pause(Math.min(PAUSE_MS, left), signal);
      if (signal?.aborted) throw new BootstrapError('failed', 'interrupted');
    }
  } finally {
    done.abort();
    for (const { api } of clients) if (api !== found) api.close();
  }
}

/**
 * Checks all addresses in parallel, and prefers them in their order: the endpoint does not depend on a single node.
 * @param checkSignal aborts the checks
 * @param interruption the user's signal
 */
async function firstReady(
  clients: readonly { readonly name: string; readonly api: ApiClient }[],
  checkSignal: AbortSignal,
  interruption: AbortSignal | undefined,
) {
  const checks = clients.map(({ name, api }) => ({ name, api, health: checkReady(api, checkSignal) }));

  const seen: SeenApi[] = [];
  for (const { name, api, health } of checks) {
    const { ok, seen: what, problem } = await health;
    if (interruption?.aborted) throw new BootstrapError('failed', 'interrupted');
    if (ok) return { ready: api, seen };
    seen.push({ name, seen: what, timedOut: problem === 'timeout' });
  }
  return { ready: undefined, seen };
}

/**
 * The address of any API server of this cluster that responds, ready or not; undefined if none does. It is identified by the
 * cluster CA and the name `kubernetes`, because an older certificate may lack the current endpoint.
 */
export async function findRunningApi(cluster: Cluster, pki: Pki): Promise<string | undefined> {
  const adminCredentials = superAdmin(pki);
  if (!adminCredentials) return undefined;

  const checks = apiAddresses(cluster).map(async ({ host, port, name }) => {
    const api = openApi({
      reach: { host, port },
      identity: 'kubernetes',
      ...adminCredentials,
      what: `the apiserver at ${name}`,
    });
    await api.request('GET', '/livez', { seconds: CHECK_SECONDS }).finally(() => api.close());
    return name;
  });
  return Promise.any(checks).catch(() => undefined);
}

/**
 * Must be called before clients are switched to a different endpoint: it must lead to an API server, and the certificates
 * of all API servers must be valid for it.
 * @throws BootstrapError `refused` if no API server responds there, or with the API servers whose certificates lack it
 */
export async function rejectUnknownEndpoint(cluster: Cluster, signal: AbortSignal): Promise<void> {
  const { host, port } = apiPlace(cluster);
  const leafAt = (name: string, reach: HostPort) =>
    servedLeaf(name, { reach, seconds: CHECK_SECONDS, signal }).catch(() => undefined);
  if (!(await leafAt(host, { host, port }))) {
    const what = `no server responds at ${formatHostPort({ host, port })}, so clients are not switched to it`;
    throw new BootstrapError('refused', what, {
      hint: `if only the control-plane nodes can connect to it, run ${suggest('bootstrap apply')} without --objects, which checks it from there`,
    });
  }

  const checks = apiAddresses({ ...cluster, endpoint: undefined }).map(async ({ name, ...reach }) => {
    const leaf = await leafAt(name, reach);
    return leaf && !isFor(namesOf(leaf.sans), host) ? [name] : [];
  });
  const lacking = (await Promise.all(checks)).flat();
  if (!lacking.length) return;

  const what = `clients cannot be switched to ${host}: the certificate of ${lacking.join(', ')} is not valid for it`;
  throw new BootstrapError('refused', what, {
    hint: `run ${suggest('bootstrap apply')} without --objects first, to install new certificates`,
  });
}

/** Does not fail if aborted: then the result is no longer needed. */
async function checkReady(api: ApiClient, signal: AbortSignal): Promise<Health> {
  return readyz(api, { seconds: CHECK_SECONDS, signal }).catch((error: unknown) => {
    if (signal.aborted) return notOk('interrupted');
    throw error;
  });
}

function noneReadyError({ name }: Cluster, seen: readonly SeenApi[], seconds: number): BootstrapError {
  const lines = seen.map((each) => `  ${each.name}: ${each.seen}`);
  const waited = seconds > 0 ? ` within ${secondsText(seconds)}` : '';
  return new BootstrapError('unreachable', [`no apiserver of ${name} is ready${waited}`, ...lines].join('\n'), {
    timedOut: seen.some(({ timedOut }) => timedOut),
    hint: `this machine must be able to connect to one of these addresses: check DNS, load balancer and firewall. If a machine does not boot, see its console. ${suggest('bootstrap apply')} needs no such connection: it uses SSH`,
  });
}

type Credentials = Pick<ApiOptions, 'ca' | 'cert' | 'key'>;

/** Undefined if the cluster has no such CA or certificate, such as those of an external etcd. */
export function credentials(
  pki: Pick<Pki, 'authorities'>,
  authority: AuthorityName,
  pair: KeyPair | undefined,
): Credentials | undefined {
  const ca = pki.authorities.get(authority)?.bundle;
  return ca === undefined || !pair ? undefined : { ca, cert: pair.certificate, key: pair.key };
}

/** Credentials with all permissions on the API servers, even before RBAC objects exist (system:masters). */
export function superAdmin(pki: Pick<Pki, 'authorities' | 'superAdmin'>): Credentials | undefined {
  return credentials(pki, 'kubernetes', pki.superAdmin);
}
