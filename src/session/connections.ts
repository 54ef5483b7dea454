import { disposableRunDir } from '../util/run-program.ts';
/** Opens the connections of a command to the nodes, and finds an API server through them. `session.ts` builds on it. */

import type { ApiClient } from '../clients/api-client.ts';
import { allNodes, type Cluster, type ClusterNode, nodeNames } from '../config/cluster.ts';
import type { RenderedDirectory } from '../directory/cluster-directory.ts';
import type { Workspace } from '../directory/workspace.ts';
import { healthFailure, kubeletHealth } from '../health/components/component-health.ts';
import type { ManagedNode, WorkerNode } from '../health/connect/managed-node.ts';
import { type NodeClient, openNodeClient } from '../health/connect/node-client.ts';
import { apiAt, reachApi } from '../health/endpoints/reach.ts';
import { type ClusterState, createClusterState } from '../health/state/cluster-state.ts';
import type { HostPort } from '../kubernetes/values/addresses.ts';
import { openFirewallSources } from '../machines/firewall-sources.ts';
import { openFirewalld } from '../machines/firewalld.ts';
import { openAgent } from '../machines/open-agent.ts';
import { openTransport } from '../machines/open-transport.ts';
import { openPackages, openUpdates } from '../machines/packages.ts';
import { inspectMachine, type PreflightQuestions, recheckMachine } from '../machines/preflight.ts';
import { type ProbeTarget, probeFrom } from '../machines/probe.ts';
import type { Reach, Transport } from '../machines/transport.ts';
import { type NodeFiles, nodeFilesDigest } from '../node-files/node-files.ts';
import { proxyExport } from '../render/machine/containerd.ts';
import { apiPlace } from '../render/view/common.ts';
import { liveObserver } from '../rollout/control-plane/live-observer.ts';
import type { Observer } from '../rollout/control-plane/observer.ts';
import { firewallQuestions } from '../rollout/firewall-changes.ts';
import { suggest } from '../util/advice.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../util/concurrency.ts';
import { BootstrapError, isTimeout } from '../util/errors.ts';
import { toFact, valueIfKnown } from '../util/fact.ts';
import { anyTimedOut, errorCheck, type FailedCheck, pendingText, prefixed } from '../util/failed-check.ts';
import { mapInOrderOf } from '../util/order.ts';
import { withResources } from '../util/resources.ts';
import { secondsText } from '../util/text.ts';
import { scaled } from '../util/timeouts.ts';
import { checkResult, waitFor } from '../util/wait.ts';
import { type LastEntry, trackLastEntry } from './history.ts';
import type { Run } from './run.ts';

export interface Connections {
  /** All nodes in the order of the cluster file, also those that are not connected. */
  readonly names: readonly string[];
  /** In the order of the cluster file. */
  readonly controlPlane: readonly ManagedNode[];
  /** Worker nodes in the order of the cluster file. */
  readonly workers: readonly WorkerNode[];
  readonly nodeClients: ReadonlyMap<string, NodeClient>;
  readonly observer: Observer;
  /** Set by `fallBackToApi` if no control-plane node is connected. */
  readonly directApi?: ApiClient;
  /** The API at its endpoint, through a worker: for use without connected control-plane nodes. */
  readonly apiThroughWorker: () => Promise<ApiClient>;
  /**
   * Functions that connect to a port of any node, in order of preference: from that machine itself, if it is connected, then
   * from the first connected control-plane node.
   */
  readonly routesTo: (node: string, place: HostPort) => readonly (() => Promise<Reach>)[];
  /**
   * Connects from a node to an address.
   * @throws BootstrapError `unreachable` if the node is not connected
   */
  readonly forwardFrom: (node: string, place: HostPort) => Promise<Reach>;
  readonly unreachable: ReadonlyMap<string, BootstrapError>;
  /** Aborted if the user interrupts the run. */
  readonly signal: AbortSignal;
  /** The history entry of the last change over these connections. */
  readonly lastEntry: LastEntry;
}

export interface ConnectionsInput {
  readonly workspace: Workspace;
  readonly cluster: Cluster;
  /** The desired files, and the certificates that bootstrap authenticates with. */
  readonly rendered: Pick<RenderedDirectory, 'fileSets' | 'identities'>;
  /** Nodes that must be reachable; default none. Others are skipped if they are not. */
  readonly needed?: ReadonlySet<string>;
  /** Machines to connect to; default: the control-plane nodes. */
  readonly machines?: ReadonlySet<string>;
}

/**
 * Connects to the control-plane nodes and other machines, until the result is disposed.
 * @throws BootstrapError `unreachable` with every needed node that is unreachable
 */
export async function openConnections(
  run: Pick<Run, 'signal' | 'step'>,
  input: ConnectionsInput,
): Promise<Connections & AsyncDisposable> {
  const { signal } = run;
  const { cluster, needed = new Set() } = input;
  const { fileSets, identities } = input.rendered;
  const controlPlaneNames = cluster.controlPlaneNodes.map(({ name }) => name);
  const { machines = new Set(controlPlaneNames) } = input;

  await using resources = new AsyncDisposableStack();
  const { transports, unreachable } = resources.use(await openTransports(run, { cluster, machines, needed }));
  const transportTo = (node: string) => (unreachable.has(node) ? undefined : transports.get(node));

  const nodeClients = new Map<string, NodeClient>();
  let workerApi: Promise<ApiClient> | undefined;
  resources.defer(async () => {
    await workerApi?.then((api) => api.close()).catch(() => undefined);
    for (const nodeClient of nodeClients.values()) nodeClient.close();
  });

  const openConnected = (nodes: readonly ClusterNode[]) =>
    nodes.flatMap((node) => {
      const transport = transportTo(node.name);
      const fileSet = fileSets.find((each) => each.node === node.name);
      if (!transport || !fileSet) return [];

      return [openNode(node, fileSet, transport, { ...input, signal })];
    });

  const controlPlane = openConnected(cluster.controlPlaneNodes).map(({ transport, ...node }): ManagedNode => {
    nodeClients.set(node.name, openNodeClient(transport, identities, signal));
    return node;
  });
  const workers = openConnected(cluster.workers).map(({ transport, ...node }): WorkerNode => {
    const forward = transport.forward.bind(transport);
    return { ...node, reachesApi: (place) => reachApi(place, forward, identities, signal) };
  });

  const connections: Connections = {
    names: nodeNames(cluster),
    controlPlane,
    workers,
    nodeClients,
    observer: liveObserver(nodeClients, controlPlaneNames, cluster.etcd.kind === 'local'),
    apiThroughWorker: async () => {
      if (!controlPlaneNames.length)
        throw new BootstrapError('unreachable', 'a cluster without control-plane nodes has no API');

      const [worker] = workers.flatMap(({ name }) => transports.get(name) ?? []);
      if (!worker) throw new BootstrapError('unreachable', 'no connected machine can forward requests to the API');

      workerApi ??= apiAt(apiPlace(cluster), (address, port) => worker.forward(address, port), identities);
      return workerApi;
    },
    routesTo: (node, { host, port }) => {
      const ownTransport = transportTo(node);
      const [controlPlaneClient] = nodeClients.values();
      return [
        ...(ownTransport ? [() => ownTransport.forward('127.0.0.1', port)] : []),
        ...(controlPlaneClient ? [() => controlPlaneClient.reach({ address: host, port })] : []),
      ];
    },
    forwardFrom: async (node, { host, port }) => {
      const transport = transportTo(node);
      if (!transport) throw new BootstrapError('unreachable', `${node} is unreachable`);
      return transport.forward(host, port);
    },
    unreachable,
    signal,
    lastEntry: trackLastEntry(),
  };
  return withResources(connections, resources);
}

/** Everything that can be done on a connected node, whatever its role. */
function openNode(
  node: ClusterNode,
  fileSet: NodeFiles,
  transport: Transport,
  { workspace, cluster, signal }: ConnectionsInput & Pick<Run, 'signal'>,
) {
  const scriptOptions = { packageDir: workspace.packageDir, signal };
  const optionsWithProxy = { ...scriptOptions, preamble: proxyExport(cluster) };
  const questionsForFirewall = firewallQuestions(cluster, node);

  return {
    name: node.name,
    nodeName: node.name.toLowerCase(),
    node,
    fileSet,
    digest: nodeFilesDigest(fileSet),
    transport,
    agent: openAgent(transport, scriptOptions),
    packages: (cluster.packages ?? cluster.bundle) && openPackages(transport, optionsWithProxy),
    firewalld: cluster.packages?.openFirewalld ? openFirewalld(transport, scriptOptions) : undefined,
    firewallSources: questionsForFirewall && openFirewallSources(transport, scriptOptions, questionsForFirewall),
    updates: openUpdates(transport, optionsWithProxy),
    inspect: (questions: PreflightQuestions) => inspectMachine(transport, questions, scriptOptions),
    recheck: (verb: 'recheck' | 'diagnose', questions: PreflightQuestions) =>
      recheckMachine(transport, verb, questions, scriptOptions),
    kubeletHealth: (port: number) => kubeletHealth(transport, port, signal),
    monitor: transport.monitor.bind(transport),
    probe: (targets: readonly ProbeTarget[], pods: readonly string[]) =>
      probeFrom(transport, targets, scriptOptions, pods),
  };
}

interface Transports extends AsyncDisposable {
  readonly transports: ReadonlyMap<string, Transport>;
  readonly unreachable: ReadonlyMap<string, BootstrapError>;
}

/**
 * Like `openConnections`, but provides only the transports, by node name.
 * @throws BootstrapError `unreachable` with every needed node that is unreachable
 */
export async function openTransports(
  { signal, step }: Pick<Run, 'signal' | 'step'>,
  { cluster, machines, needed }: Required<Pick<ConnectionsInput, 'cluster' | 'needed' | 'machines'>>,
): Promise<Transports> {
  await using resources = new AsyncDisposableStack();
  const runDir = resources.use(disposableRunDir(process.env['XDG_RUNTIME_DIR'])).path;
  const transports = new Map(
    allNodes(cluster)
      .filter(({ name }) => machines.has(name))
      .map((node) => [node.name, openTransport(node, runDir)] as const),
  );
  resources.defer(async () => {
    await Promise.all([...transports.values()].map((transport) => transport.close()));
  });

  const unreachable = new Map<string, BootstrapError>();
  const connect = async (transport: Transport) => {
    try {
      await transport.connect(signal);
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      unreachable.set(transport.node, error);
    }
  };

  await step(`connecting to ${[...transports.keys()].join(', ')}`, () =>
    mapConcurrent([...transports.values()], connect, MACHINES_AT_ONCE),
  );

  const lacksWorker = cluster.workers.some(({ name }) => needed.has(name) && unreachable.has(name));
  const missing = [...needed].flatMap((node) => unreachable.get(node) ?? []);
  rejectUnreachable(missing, lacksWorker ? 'nodes' : 'control-plane nodes');

  return withResources({ transports, unreachable: mapInOrderOf(transports.keys(), unreachable) }, resources);
}

/** Replaces the desired file sets of the nodes, and keeps their connections. */
export function withDesiredFiles(connections: Connections, fileSets: readonly NodeFiles[]): Connections {
  const withFiles = <T extends ManagedNode>(node: T): T => {
    const fileSet = fileSets.find((each) => each.node === node.name) ?? node.fileSet;
    return { ...node, fileSet, digest: nodeFilesDigest(fileSet) };
  };
  return {
    ...connections,
    controlPlane: connections.controlPlane.map(withFiles),
    workers: connections.workers.map(withFiles),
  };
}

/** @throws BootstrapError `unreachable` with these errors, if there are any */
export function rejectUnreachable(errors: readonly BootstrapError[], what = 'nodes'): void {
  const error = unreachableError(errors, what);
  if (error) throw error;
}

/** Combines the errors of unreachable nodes; undefined if there are none. */
export function unreachableError(errors: readonly BootstrapError[], what: string): BootstrapError | undefined {
  const [first] = errors;
  if (!first || errors.length === 1) return first;

  // print a hint that applies to all nodes only once
  const hint = errors.every((error) => error.hint === first.hint) ? first.hint : undefined;
  const lines = errors.flatMap((error) => [
    `  ${error.message}`,
    ...(error.hint && !hint ? [`    ${error.hint}`] : []),
  ]);

  const message = [`${errors.length} ${what} cannot be reached`, ...lines].join('\n');
  return new BootstrapError('unreachable', message, {
    timedOut: errors.some(isTimeout),
    ...(hint !== undefined && { hint }),
  });
}

/** Reads the manifests of all control-plane nodes again; errors of single nodes are ignored. */
export async function refreshAll({ controlPlane, observer }: Connections): Promise<void> {
  await Promise.all(controlPlane.map((node) => observer.refresh(node).catch(() => undefined)));
}

/** Seconds to wait for an API server to become ready again. */
const API_SECONDS = 60;

/**
 * The API, through the first ready kube-apiserver.
 * @param seconds how long to wait for one. The default is `API_SECONDS` if one was ready earlier in this run, because the failure is
 * then probably temporary, and otherwise 0.
 * @throws BootstrapError `unreachable` if there is none; `failed` if interrupted
 */
export async function readyApi(connections: Connections, seconds?: number): Promise<ApiClient> {
  const { nodeClients, workers, directApi, apiThroughWorker, signal } = connections;
  if (directApi) return directApi;
  if (!nodeClients.size && workers.length) return apiThroughWorker();

  const firstSearch = await firstReady(connections);
  if (firstSearch.ready) return firstSearch.ready.api();

  const wasReady = [...nodeClients.values()].some((client) => client.wasApiReady());
  const timeout = seconds ?? (wasReady ? scaled(API_SECONDS) : 0);
  let latestSearch = firstSearch;
  const searchAgain = async () => {
    latestSearch = await firstReady(connections);
    return checkResult(latestSearch.problems);
  };
  if (timeout) await waitFor(searchAgain, { seconds: timeout, signal });

  const { ready, problems } = latestSearch;
  if (ready) return ready.api();

  const waited = timeout ? ` within ${secondsText(timeout)}` : '';
  throw new BootstrapError('unreachable', `no apiserver is ready${waited} (${problems.map(pendingText).join('; ')})`, {
    timedOut: anyTimedOut(problems),
    hint: `${suggest('bootstrap status')} shows more`,
  });
}

/** A `ClusterState` that has not read or cached anything yet. */
export const newClusterState = (connections: Connections): ClusterState =>
  createClusterState(connections, (clients, seconds) => readyApi({ ...connections, ...clients }, seconds));

interface ApiSearch {
  readonly ready?: NodeClient;
  /** Empty if one is ready. */
  readonly problems: readonly FailedCheck[];
}

async function firstReady({ nodeClients, unreachable, names }: Connections): Promise<ApiSearch> {
  const failures = new Map([...unreachable].map(([node, error]) => [node, errorCheck(node, error)]));
  for (const [node, nodeClient] of nodeClients) {
    const failure = healthFailure(await nodeClient.health('kube-apiserver'));
    if (!failure) return { ready: nodeClient, problems: [] };
    failures.set(node, failure);
  }

  return { problems: [...mapInOrderOf(names, failures)].map(([node, failure]) => prefixed(node, failure)) };
}

/** The API servers of all connected control-plane nodes; without these, the direct connection, or the endpoint through a worker. */
export function apisOf({
  nodeClients,
  workers,
  directApi,
  apiThroughWorker,
}: Connections): readonly Pick<NodeClient, 'api'>[] {
  if (directApi) return [{ api: async () => directApi }];
  if (!nodeClients.size && workers.length) return [{ api: apiThroughWorker }];
  return [...nodeClients.values()];
}

/**
 * The client of a control-plane node.
 * @throws BootstrapError `unreachable`
 */
export function clientOf({ nodeClients }: Pick<Connections, 'nodeClients'>, node: string): NodeClient {
  const client = nodeClients.get(node);
  if (client) return client;
  throw new BootstrapError('unreachable', `${node} is unreachable`);
}

/** Like `readyApi`, but without waiting: undefined if no kube-apiserver is ready. */
export async function anyApi(connections: Connections, state?: ClusterState): Promise<ApiClient | undefined> {
  await refreshAll(connections);
  const api = state ? state.readyApi(0) : toFact(readyApi(connections, 0));
  return valueIfKnown(await api);
}
