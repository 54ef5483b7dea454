/** The cache through which health checks read a running cluster, so that several checks share one request. */

import { type ApiAnswer, type ApiClient, buildApi, isSuccess, reasonOf } from '../../clients/api-client.ts';
import { ProbeError } from '../../clients/probe-error.ts';
import type { Lease } from '../../kubernetes/api/objects.ts';
import type { NodeFacts } from '../../machines/node-facts.ts';
import { type Fact, toFact } from '../../util/fact.ts';
import { listed, oneLine } from '../../util/text.ts';
import { factsRequest, type ManagedNode } from '../connect/managed-node.ts';
import type { NodeClient } from '../connect/node-client.ts';

/**
 * A cache of what was read from a running cluster. All checks of one `status` run, plan or polling round share it. Each fact is read
 * when it is first needed. Failures are not cached, so that a retry reads again.
 *
 * Quorum checks, locks and the last check before a repair need current data, and never use the cache of a plan.
 */
export interface ClusterState {
  /** Their health checks, etcd reports and API reads are part of this state. */
  readonly nodeClients: ReadonlyMap<string, NodeClient>;
  /**
   * The first API server that is ready.
   * @param seconds how long to wait for one; see `readyApi`
   */
  readyApi(seconds?: number): Promise<Fact<ApiClient>>;
  readMachine(node: ManagedNode): Promise<Fact<MachineFacts>>;
  /**
   * What depends on API objects that could not be read, with the reason; empty if all reads have succeeded.
   * @param options.needsApi also lists that no API server was ready. `status` reports that as a problem instead
   */
  listUnknown(options?: { readonly needsApi: boolean }): readonly string[];
  /** Turns the cache off, so that a task that runs hours after its plan gets no stale data. */
  end(): void;
}

export interface MachineFacts {
  readonly facts: NodeFacts;
  /** Time of this machine before and after the node's clock was read; milliseconds since the epoch. */
  readonly clock: { readonly sent: number; readonly received: number };
}

/**
 * @param paths more files to check.
 * @throws BootstrapError if the node cannot be read
 */
export async function readMachineFacts(node: ManagedNode, paths: readonly string[] = []): Promise<MachineFacts> {
  const request = factsRequest(node);
  const sent = Date.now();
  const facts = await node.agent.facts({ ...request, paths: [...new Set([...request.paths, ...paths])] });
  return { facts, clock: { sent, received: Date.now() } };
}

/** The current time by the clock of that machine. */
const estimateMachineClock = ({ facts, clock }: MachineFacts): number => facts.clock + Date.now() - clock.received;

/**
 * The current time on the machine that has written this Lease. Its holder is the name of the node for a kubelet, and
 * `HOSTNAME_UUID` for a leader.
 * @returns undefined if that is none of these nodes, or it cannot be read
 */
export async function readLeaseHolderClock(
  state: Pick<ClusterState, 'readMachine'>,
  nodes: readonly ManagedNode[],
  lease: Lease | undefined,
): Promise<number | undefined> {
  const holder = lease?.spec?.holderIdentity?.replace(/_.*/, '').toLowerCase();
  // A leader that exits clears the holder. With a single node, the Lease must still be from that node.
  const named = !holder && nodes.length === 1 ? nodes : nodes.filter(({ nodeName }) => nodeName === holder);

  // If no node has the holder's name, the hostnames of all machines are compared.
  const candidates = named.length ? named : nodes;
  const machines = await Promise.all(candidates.map((node) => state.readMachine(node)));
  const known = machines.filter((each) => each.isKnown).map(({ value }) => value);
  const machine = named.length ? known[0] : known.find(({ facts }) => facts.hostname.toLowerCase() === holder);
  return machine && estimateMachineClock(machine);
}

export interface ClusterClients {
  readonly nodeClients: ReadonlyMap<string, NodeClient>;
  readonly apiThroughWorker: () => Promise<ApiClient>;
}

/** @param findReadyApi chooses among the clients of the state. It throws a BootstrapError if none is ready */
export function createClusterState(
  sources: ClusterClients,
  findReadyApi: (sources: ClusterClients, seconds: number | undefined) => Promise<ApiClient>,
): ClusterState {
  const cache = createReadCache();
  const failures = new Map<string, string>();
  const shareApi = (api: ApiClient) => cacheApiReads(api, cache, failures);

  const shareClient = (client: NodeClient): NodeClient => ({
    ...client,
    api: async () => shareApi(await client.api()),
    health: (component, seconds) =>
      cache.read(
        [client.node, component],
        () => client.health(component, seconds),
        ({ ok }) => ok,
      ),
    etcd: (how) =>
      cache.read(
        [client.node, 'etcd', how],
        () => client.etcd(how),
        ({ serves }) => serves,
      ),
  });
  const shared: ClusterClients = {
    nodeClients: new Map([...sources.nodeClients].map(([name, client]) => [name, shareClient(client)])),
    apiThroughWorker: async () => shareApi(await sources.apiThroughWorker()),
  };

  let apiErrors: readonly string[] = [];
  return {
    nodeClients: shared.nodeClients,
    readyApi: async (seconds) => {
      const api = await toFact(findReadyApi(shared, seconds));
      // a cluster of only workers has no API
      apiErrors = api.isKnown || !sources.nodeClients.size ? [] : [oneLine(api.error.message)];
      return api;
    },
    readMachine: (node) => toFact(cache.read([node.name, factsRequest(node)], () => readMachineFacts(node))),
    listUnknown: (options) => [...(options?.needsApi ? apiErrors : []), ...describeFailedReads(failures)],
    end: cache.end,
  };
}

function describeFailedReads(failures: ReadonlyMap<string, string>): readonly string[] {
  const [first] = failures.values();
  if (first === undefined) return [];
  return [`whatever depends on ${listed([...failures.keys()].sort(), 3)}: ${oneLine(first)}`];
}

interface ReadCache {
  /** @param isCacheable false for a value that reports a failure */
  read<T>(key: readonly unknown[], read: () => Promise<T>, isCacheable?: (value: T) => boolean): Promise<T>;
  /** Drops the results whose key has this part. */
  forget(part: string): void;
  end(): void;
}

function createReadCache(): ReadCache {
  let results: Map<string, Promise<unknown>> | undefined = new Map();
  return {
    async read<T>(parts: readonly unknown[], read: () => Promise<T>, isCacheable = (_: T) => true) {
      const key = JSON.stringify(parts);
      const earlier = results?.get(key);
      if (earlier) return earlier as Promise<T>;

      const pending = read();
      results?.set(key, pending);
      const hasSucceeded = await pending.then(isCacheable, () => false);
      if (!hasSucceeded) results?.delete(key);
      return pending;
    },

    forget(part) {
      for (const key of results?.keys() ?? []) if (key.includes(JSON.stringify(part))) results?.delete(key);
    },

    end() {
      results = undefined;
    },
  };
}

/** The API server only forwards these requests to a kubelet, which has its own checks. */
const KUBELET_PROXY_PATTERN = /\/nodes\/[^/]+\/proxy\/|\/pods\/[^/]+\/log$/;

const isCacheableResponse = (answer: ApiAnswer): boolean => isSuccess(answer) || answer.status === 404;

/** @param failures gets the reason for each read that has no result */
function cacheApiReads(api: ApiClient, cache: ReadCache, failures: Map<string, string>): ApiClient {
  const readAndRecord: ApiClient['request'] = async (method, path, options) => {
    const { labelSelector, fieldSelector } = options?.query ?? {};
    const objects = [path, labelSelector, fieldSelector].filter(Boolean).join(' ');
    try {
      const answer = await api.request(method, path, options);
      if (isCacheableResponse(answer)) failures.delete(objects);
      else failures.set(objects, `${api.what} responds with ${reasonOf(answer)}`);
      return answer;
    } catch (error) {
      if (error instanceof ProbeError) failures.set(objects, error.message);
      throw error;
    }
  };

  // For access reviews, only a missing response is recorded as a failure. An error status comes from a user's webhook or policy,
  // which must not block a change.
  const reviewAccess: ApiClient['request'] = (method, path, options) =>
    api.request(method, path, options).catch((error: unknown) => {
      if (error instanceof ProbeError) failures.set(path, error.message);
      throw error;
    });

  const request: ApiClient['request'] = (method, path, options = {}) => {
    if (path.endsWith('/subjectaccessreviews')) return reviewAccess(method, path, options);

    const { query = {}, metadataOnly = false, lines, fresh, readAgain } = options;
    // Any write drops the cached reads. That includes taking the lock of the API objects, whose previous holder may have changed them.
    if (method !== 'GET' && !query['dryRun']) cache.forget(api.what);
    // Writes, filtered responses (`lines`) and requests on a new connection (`fresh`) bypass the cache.
    if (method !== 'GET' || lines || fresh) return api.request(method, path, options);

    // Only failed reads of API objects are recorded for `listUnknown`; health endpoints and requests to kubelets are not.
    const send = path.startsWith('/api') && !KUBELET_PROXY_PATTERN.test(path) ? readAndRecord : api.request;
    if (readAgain) return send(method, path, options);
    return cache.read([api.what, path, query, metadataOnly], () => send(method, path, options), isCacheableResponse);
  };
  return { ...api, ...buildApi(api.what, request) };
}
