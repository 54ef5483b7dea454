/**
 * Opens a running cluster for a command. The functions differ in what they need (SSH, or only the API) and in whether they take the locks
 * for a change; see "Sessions" in docs/architecture.md.
 */

import type { ApiClient } from '../clients/api-client.ts';
import { retryFor } from '../clients/api-retry.ts';
import { ignoreProbeError } from '../clients/probe-error.ts';
import type { Cluster, ClusterNode } from '../config/cluster.ts';
import type {
  ClusterDirectory,
  RenderDirectoryOptions,
  RenderedCluster,
  RenderedDirectory,
} from '../directory/cluster-directory.ts';
import { renderClusterDirectory } from '../directory/cluster-directory.ts';
import { recordInstalled } from '../directory/records/copied.ts';
import { findApi, type SeenApi } from '../health/connect/find-api.ts';
import { factsRequest, type ManagedNode } from '../health/connect/managed-node.ts';
import {
  findOutdatedByApi,
  findOutdatedDirectory,
  type GenerationRecords,
  type OutdatedDirectory,
  readApiRecord,
  readCachedApiRecords,
  readGenerationRecords,
  rejectOutdatedDirectory,
} from '../health/state/generations.ts';
import { lockNodes } from '../machines/node-locks.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles } from '../node-files/node-files.ts';
import { keepOpen, openFilesIn, PRIVATE_MODE } from '../node-files/secret-files.ts';
import type { Pki } from '../pki/pki.ts';
import type { RenderContext } from '../render/context.ts';
import { renderCluster } from '../render/render.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../util/concurrency.ts';
import { BootstrapError, ignoreBootstrapError } from '../util/errors.ts';
import { withResources } from '../util/resources.ts';
import { fallBackToApi, tryDirectApi } from './api-fallback.ts';
import {
  apisOf,
  type Connections,
  type ConnectionsInput,
  openConnections,
  readyApi,
  refreshAll,
  withDesiredFiles,
} from './connections.ts';
import { type RecordOptions, recordInHistory } from './history.ts';
import { keepNewerCertificates } from './keep-newer.ts';
import { type InstalledCertificates, readInstalledCertificates } from './newer-certificates.ts';
import { type ObjectLock, openObjectLock } from './object-lock.ts';
import type { Run } from './run.ts';

/** Runs the part of a command that changes the cluster, and adds it to the history. */
export type RecordChange = <T>(
  work: () => Promise<T>,
  details?: Pick<RecordOptions, 'changes' | 'command' | 'lastEntry' | 'lacksQuorum'>,
) => Promise<T>;

/**
 * What the connected nodes have recorded about the generations of the cluster: its successive sets of CAs, keys and
 * control-plane nodes.
 */
export interface Generations {
  readonly records: GenerationRecords;
  /** Nodes that have become unreachable. */
  readonly unreachable: ReadonlyMap<string, BootstrapError>;
  /** Why the cluster directory must not change anything. */
  readonly outdated: OutdatedDirectory | undefined;
  /**
   * The certificates on the nodes. Renewing a certificate adds no generation, so only these show that a node has newer ones than
   * the directory. Undefined if they were not read.
   */
  readonly installed?: InstalledCertificates;
}

/** A cluster that this run may change. */
export interface OpenedChange {
  readonly record: RecordChange;
  readonly generations: Generations;
  readonly objectLock: ObjectLock;
}

export interface OpenRequest extends ClusterDirectory, Pick<ConnectionsInput, 'needed' | 'machines'> {
  /** Default: in memory only. To write the directory, the caller must hold its lock. */
  readonly rendering?: RenderDirectoryOptions;
  /** The result of `renderInMemory`, for commands that only read. It is used instead of rendering again. */
  readonly rendered?: RenderedDirectory;
  /**
   * Called before any machine is connected.
   * @throws to stop the command
   */
  readonly onRendered?: ((rendered: RenderedDirectory) => void) | undefined;
  /** Machines that are no longer in the cluster file. They are connected like workers without files. */
  readonly removed?: readonly ClusterNode[];
  /** The command needs only the API, so it connects directly if SSH reaches no control-plane node. */
  readonly fallsBackToApi?: boolean;
  /** The nodes that get files. Default: all. */
  readonly chosen?: ReadonlySet<string>;
  /** `--frozen`: the command takes newer leaf certificates from the nodes itself, and renews them in memory. */
  readonly frozen?: boolean | undefined;
  /** The plan is saved or was saved, so no certificate may be issued for it. */
  readonly hasSavedPlan?: boolean;
}

export interface ConnectedCluster extends RenderedCluster {
  readonly cluster: Cluster;
  readonly connections: Connections;
  /** Renders again, with endpoints or certificates that were read from the nodes. */
  readonly renderWith: (known: RenderDirectoryOptions) => Promise<RenderedDirectory>;
}

/** The cluster of one command. Open it with `await using`, which disconnects and releases its locks. */
export interface Session extends ConnectedCluster, AsyncDisposable {}

/** A session that may change the cluster. */
export interface ChangeSession extends Session {
  readonly change: OpenedChange;
}

export interface StoredCertificates extends Pick<ConnectionsInput, 'workspace' | 'cluster'> {
  readonly context: RenderContext;
  /** May be incomplete. */
  readonly identities: Pki;
}

interface DirectApiRequest extends RenderedCluster {
  /** Seconds for an API server to become ready. Default: check only once. */
  readonly seconds?: number;
  /** @throws to stop waiting */
  readonly waitingForApi?: (seen: readonly SeenApi[], secondsLeft: number) => void;
}

interface Guards {
  /** The nodes to lock. Default: the connected control-plane nodes. */
  readonly locks?: (connections: Connections) => readonly ManagedNode[];
  /** Nodes whose records are not compared with the directory, because the command does that itself. */
  readonly ignored?: ReadonlySet<string>;
  /** Whether the command continues although the directory is outdated. Default: never. */
  readonly tolerates?: (outdated: OutdatedDirectory) => boolean;
}

/** For changes that take the locks later, or that change no node. */
export const NO_LOCKS = () => [];

/**
 * Opens a cluster to read it: renders the desired files, and connects to the nodes.
 * @throws BootstrapError with the errors of rendering; `unreachable` with every needed node that is unreachable
 */
export async function openSession(run: Pick<Run, 'signal' | 'step'>, request: OpenRequest): Promise<Session> {
  const { workspace, config, rendering = { dryRun: true }, removed = [] } = request;
  const { cluster } = config;
  const renderWith = (known: RenderDirectoryOptions) =>
    renderClusterDirectory(workspace, config, { ...rendering, ...known });
  const rendered = request.rendered ?? (await run.step('rendering the cluster directory', () => renderWith({})));
  request.onRendered?.(rendered);

  const fileSets = [...rendered.fileSets, ...removed.map(({ name }) => makeNodeFiles(name, [], []))];
  const workers = [...cluster.workers, ...removed];
  const input = { ...request, cluster: { ...cluster, workers }, rendered: { ...rendered, fileSets } };

  await using resources = new AsyncDisposableStack();
  const overSsh = resources.use(await openConnections(run, input));
  const connected = request.fallsBackToApi ? resources.use(await fallBackToApi(run, input, overSsh)) : overSsh;

  const open = await findOpenFiles(rendered, connected);
  const withModes = (each: RenderedDirectory) => ({
    ...each,
    fileSets: each.fileSets.map((set) => keepOpen(set, open)),
  });
  const kept = open ? withModes(rendered) : rendered;
  const connections = open ? withDesiredFiles(connected, kept.fileSets) : connected;
  const renderAgain = (known: RenderDirectoryOptions) => renderWith(known).then(withModes);
  return withResources({ workspace, config, cluster, rendered: kept, connections, renderWith: renderAgain }, resources);
}

/**
 * Finds the "open" files: those that contain secrets, but are already installed readable for all users. They keep that mode. A
 * fresh checkout, as in CI, has no `nodes/` that would show this, so the nodes are asked.
 * @returns undefined if no connected node has a file whose mode depends on this
 */
async function findOpenFiles(
  { fileSets }: RenderedDirectory,
  { controlPlane, workers }: Connections,
): Promise<ReadonlySet<string> | undefined> {
  const isUndecided = ({ hasAutomaticMode, mode }: NodeFile) => hasAutomaticMode && mode === PRIVATE_MODE;
  const names = new Set(fileSets.filter(({ files }) => files.some(isUndecided)).map(({ node }) => node));
  const nodes = [...controlPlane, ...workers].filter(({ name }) => names.has(name));
  if (!nodes.length) return undefined;

  // errors are ignored here, because the command itself reports a node that fails
  const indexOf = (node: ManagedNode) =>
    node.agent.facts(factsRequest(node)).then(({ index }) => index, ignoreBootstrapError);
  const indexes = await mapConcurrent(nodes, indexOf, MACHINES_AT_ONCE);
  return openFilesIn(indexes.flatMap((index) => index ?? []));
}

/** Like `openSession`, but with the certificates as they are stored: none is issued, even if it is missing or has expired. */
export async function connectWithStoredCertificates(
  run: Run,
  { context, identities, ...input }: StoredCertificates & Pick<ConnectionsInput, 'machines'>,
): Promise<AsyncDisposable & { readonly connections: Connections; readonly fileSets: readonly NodeFiles[] }> {
  const { fileSets } = renderCluster(input.cluster, identities, context);
  await using resources = new AsyncDisposableStack();
  const connections = resources.use(await openConnections(run, { ...input, rendered: { fileSets, identities } }));
  return withResources({ connections, fileSets }, resources);
}

/**
 * Opens a cluster to change it: also locks the nodes, rejects an outdated cluster directory, and keeps newer certificates of the nodes.
 * @throws BootstrapError like `openSession`; `locked`; `refused` if a connected node or the API has newer records than the directory
 */
export async function openChange(run: Run, request: OpenRequest & Guards): Promise<ChangeSession> {
  await using resources = new AsyncDisposableStack();
  const session = resources.use(await openSession(run, request));
  const change = resources.use(await beginChange(run, session, request));
  const current = await withInstalledCertificates(run, session, change.generations, request);
  return withResources({ ...current, change }, resources);
}

/** The cluster with the certificates that are newer on its nodes. All desired files that are installed or compared must come from here. */
export async function withInstalledCertificates(
  run: Pick<Run, 'warn'>,
  opened: ConnectedCluster,
  { outdated, installed }: Generations,
  request: OpenRequest,
): Promise<ConnectedCluster> {
  if (outdated || !installed?.size) return opened;
  return keepNewerCertificates(run, opened, installed, request);
}

/** Opens a cluster to use only its API: through SSH, or otherwise directly. */
export async function openApiSession(run: Run, request: OpenRequest): Promise<Session & { readonly api: ApiClient }> {
  await using resources = new AsyncDisposableStack();
  const session = resources.use(await openSession(run, { ...request, fallsBackToApi: true }));
  await refreshAll(session.connections);
  return withResources({ ...session, api: await readyApi(session.connections) }, resources);
}

/** A session that may change the cluster, but has only its API. */
interface ApiChangeSession extends Pick<OpenedChange, 'record' | 'objectLock'>, AsyncDisposable {
  readonly api: ApiClient;
}

/** Like `openChange`, without SSH: connects to the API at its endpoint, or at a control-plane node. */
export async function openApiChange(run: Run, request: DirectApiRequest): Promise<ApiChangeSession> {
  const { config, rendered, seconds = 0, waitingForApi = () => {} } = request;
  await using resources = new AsyncDisposableStack();
  const api = await run.step('looking for an API', () =>
    findApi(config.cluster, rendered.identities, retryFor(seconds, run.signal), waitingForApi),
  );
  resources.defer(() => api.close());

  const record = await beginApiChange(api, request);
  const objectLock = resources.use(openObjectLock(run, []));
  return withResources({ api, record, objectLock }, resources);
}

/**
 * Like `openApiChange`, for a command that changes the cluster directory, also if no API server is ready.
 * @returns as `api`: the client, or the reason why there is none
 */
export async function openOptionalApi(
  run: Run,
  request: RenderedCluster,
): Promise<AsyncDisposable & { readonly api: ApiClient | string }> {
  const { config, rendered } = request;
  await using resources = new AsyncDisposableStack();
  const api = await tryDirectApi(config.cluster, rendered.identities, run.signal);
  if (api instanceof BootstrapError) return withResources({ api: api.message }, resources);
  resources.defer(() => api.close());

  await beginApiChange(api, request);
  return withResources({ api }, resources);
}

/** Like `openChange`, for a cluster that is already connected. Disposing the result releases the locks. */
export async function beginChange(
  run: Run,
  { workspace, rendered, connections }: Pick<ConnectedCluster, 'workspace' | 'rendered' | 'connections'>,
  { locks = ({ controlPlane }) => controlPlane, ignored, tolerates }: Guards,
): Promise<OpenedChange & AsyncDisposable> {
  await using resources = new AsyncDisposableStack();
  resources.use(await lockNodes(locks(connections), run.who));

  const generations = await compareWithRecords(connections, rendered, ignored);
  const { outdated } = generations;
  if (outdated && !tolerates?.(outdated)) rejectOutdatedDirectory(outdated);
  // without SSH, the API has the only record, so it must be read
  if (connections.directApi) await beginApiChange(connections.directApi, { workspace, rendered });

  const apis = apisOf(connections);
  const record: RecordChange = async (change, details) => {
    rendered.markApplied?.();
    if (rendered.markApplied) await recordInstalled(workspace);
    return recordInHistory({ workspace, apis, ...details }, change);
  };
  const objectLock = resources.use(openObjectLock(run, apis));
  return withResources({ generations, record, objectLock }, resources);
}

/** Compares the cluster directory with all records that can be reached: those on the nodes, and the one in the API. */
export async function compareWithRecords(
  connections: Connections,
  rendered: Pick<RenderedDirectory, 'trust' | 'identities'>,
  ignored: ReadonlySet<string> = new Set(),
): Promise<Generations> {
  const controlPlane = connections.controlPlane.filter(({ name }) => !ignored.has(name));
  const workers = connections.workers.filter(({ name }) => !ignored.has(name));
  const nodeClients = new Map([...connections.nodeClients].filter(([name]) => !ignored.has(name)));
  const compared = { ...connections, controlPlane, workers, nodeClients };

  // in parallel, so that both share the same request to each machine
  const [ofNodes, installed] = await Promise.all([
    compareWithNodeRecords([...controlPlane, ...workers], rendered),
    readInstalledCertificates([...controlPlane, ...workers], rendered.identities),
    refreshAll(compared),
  ]);
  if (ofNodes.outdated) return ofNodes;

  const ofApi = await readCachedApiRecords(apisOf(compared));
  return { ...ofNodes, installed, outdated: findOutdatedByApi(rendered.trust, ofApi, ofNodes.records.values()) };
}

/**
 * Compares the directory with the API again, during a change.
 * @param outcome for the message, if the run has changed something
 * @throws BootstrapError `refused` if the API responds, and has newer records
 */
export async function rejectIfApiIsNewer(
  api: Pick<ApiClient, 'get'>,
  change: { readonly rendered: Pick<RenderedDirectory, 'trust'>; readonly generations?: Generations },
  outcome?: string,
): Promise<void> {
  const record = await readApiRecord(api).catch(ignoreProbeError);
  if (!record) return;

  const ofNodes = change.generations?.records.values() ?? [];
  rejectOutdatedDirectory(findOutdatedByApi(change.rendered.trust, [record], ofNodes), outcome);
}

/** Compares the cluster directory with the records on these nodes. */
export async function compareWithNodeRecords(
  nodes: readonly Pick<ManagedNode, 'agent'>[],
  { trust }: Pick<RenderedDirectory, 'trust'>,
): Promise<Generations> {
  const { records, unreachable } = await readGenerationRecords(nodes);
  return { records, unreachable, outdated: findOutdatedDirectory(trust, [...records.values()]) };
}

/**
 * Like `openChange`, for a change that needs only the API.
 * @throws BootstrapError `refused` if the API has newer records than the directory
 */
export async function beginApiChange(
  api: ApiClient,
  { workspace, rendered }: Pick<RenderedCluster, 'workspace' | 'rendered'>,
): Promise<RecordChange> {
  rejectOutdatedDirectory(findOutdatedDirectory(rendered.trust, [await readApiRecord(api)]));
  return (change, details) => recordInHistory({ workspace, apis: [{ api: async () => api }], ...details }, change);
}
