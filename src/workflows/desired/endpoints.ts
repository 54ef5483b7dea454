import { isDeepStrictEqual } from 'node:util';
import type { ApiClient } from '../../clients/api-client.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import type { Cluster } from '../../config/cluster.ts';
import type { RenderedDirectory } from '../../directory/cluster-directory.ts';
import { findApiClients, type ObservedClients } from '../../health/endpoints/clients.ts';
import {
  dropEndpoint,
  type EndpointReport,
  type EndpointsSeen,
  endpointReport,
  endpointsFound,
  endpointsRecorded,
} from '../../health/endpoints/report.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import type { HostPort } from '../../kubernetes/values/addresses.ts';
import type { Endpoints } from '../../pki/records/endpoints.ts';
import { openPkiStore } from '../../pki/store.ts';
import { serverIn } from '../../render/credentials/kubeconfig.ts';
import { ADMIN_KUBECONFIG } from '../../render/node-files.ts';
import { apiPlace } from '../../render/view/common.ts';
import { runningOn } from '../../rollout/evidence/cluster-change.ts';
import { isFor, type Reachable } from '../../rules/reachable.ts';
import { runningWith } from '../../rules/running.ts';
import { type Connections, newClusterState, withDesiredFiles } from '../../session/connections.ts';
import { newerCertificates } from '../../session/read-managed-nodes.ts';
import type { Run } from '../../session/run.ts';
import type { ConnectedCluster } from '../../session/session.ts';
import { BootstrapError } from '../../util/errors.ts';
import { valueIfKnown } from '../../util/fact.ts';
import type { MissingServingCertificates } from './kubelet-certificates.ts';

/**
 * Completes the rendered files with what only the running cluster knows, before a plan is made. Above all, clients may
 * still use a previous API endpoint, whose name must then stay in the certificates of the API servers.
 */

interface ResolveEndpointsInput extends ConnectedCluster {
  readonly chosen: ReadonlySet<string>;
  /** The previous endpoint to remove, as `host` or `host:port`. */
  readonly drop?: string | undefined;
  /** To share the reads with a plan. */
  readonly state?: ClusterState;
}

/** The rendered files, completed with what only the nodes know. */
export interface DesiredState {
  readonly rendered: RenderedDirectory;
  readonly connections: Connections;
  /** Undefined if no control-plane node is updated, or none has ever run. */
  readonly endpoints: EndpointReport | undefined;
  /** Set if API servers must not verify kubelet certificates yet. `later` is the desired state for when no node is `uncertified`. */
  readonly unverified?: { readonly uncertified: MissingServingCertificates; readonly later: DesiredState };
}

/** Maximum number of workers to check if no endpoint is removed: the oldest ones, which are most likely to use previous endpoints. */
const MAX_WORKERS_TO_CHECK = 50;

/** For `--frozen`: takes certificates from the nodes if they are newer than those in the cluster directory. */
export async function withNewerCertificates(opened: ConnectedCluster): Promise<ConnectedCluster> {
  const { workspace, cluster, connections } = opened;
  const nodes = [...connections.controlPlane, ...connections.workers];
  const certificates = await newerCertificates(cluster, nodes, openPkiStore(workspace.dir));
  if (!certificates.length) return opened;

  const renderWith: ConnectedCluster['renderWith'] = (known) => opened.renderWith({ certificates, ...known });
  const rendered = await renderWith({});
  return { ...opened, rendered, connections: withDesiredFiles(connections, rendered.fileSets), renderWith };
}

/**
 * Finds out which endpoints clients use before anything is planned: no name is removed from the certificates while a client needs
 * it, even if this copy of the cluster directory does not list it.
 * @throws BootstrapError `refused` if a client would lose access
 */
export function resolveEndpoints({ signal, step }: Run, input: ResolveEndpointsInput): Promise<DesiredState> {
  const { state = newClusterState(input.connections) } = input;
  return step('finding the clients of the API', () => renderForClients(input, state, signal));
}

async function renderForClients(
  { cluster, connections, rendered, renderWith, chosen, drop }: ResolveEndpointsInput,
  state: ClusterState,
  signal: AbortSignal,
): Promise<DesiredState> {
  const unchanged = { rendered, connections, endpoints: undefined };
  if (!connections.controlPlane.length) {
    if (drop === undefined) return unchanged;
    const message = '--drop-endpoint changes the certificates of control-plane nodes, but none is selected';
    throw new BootstrapError('usage', message);
  }

  // in parallel, so that both share the same request to each node
  const [controlPlane] = await Promise.all([
    reachableAt(connections),
    ...connections.controlPlane.map((node) => connections.observer.refresh(node)),
  ]);
  // `names` are those in the node's kube-apiserver certificate; a new machine has none
  const hasRun = [...controlPlane.values()].some(({ names }) => names.length);
  if (!hasRun && drop === undefined) return unchanged;

  const inDirectory = endpointsInDirectory(rendered, cluster);
  rejectPartialChange(controlPlane, chosen, inDirectory.current);

  // the clients
  const api = valueIfKnown(await state.readyApi());
  const maxWorkers = drop === undefined ? MAX_WORKERS_TO_CHECK : undefined;
  const clients = api && (await clientsOf(cluster, rendered, api, maxWorkers, signal));
  const seen = { controlPlane, clients };

  // the endpoints that they need
  const now = new Date();
  // if the clients are unknown, they are presumed to use the endpoints that the control-plane nodes are configured with
  const presumed = clients ? [] : await configuredEndpoints(connections);
  const found = endpointsFound(inDirectory, seen, desiredCertificateNames(connections), now, presumed);
  const needed = drop === undefined ? found : dropEndpoint(found, endpointReport(found, seen), drop, now);

  // the files for these endpoints
  const finalRendered = isDeepStrictEqual(needed, inDirectory) ? rendered : await renderWith({ endpoints: needed });
  const isCurrentServed = [...controlPlane.values()].some(({ names }) => isFor(names, inDirectory.current.host));
  if (isCurrentServed) finalRendered.markApplied?.();

  const updatedConnections = withDesiredFiles(connections, finalRendered.fileSets);
  const endpoints = endpointReport(needed, seen, desiredCertificateNames(updatedConnections));
  return { rendered: finalRendered, connections: updatedConnections, endpoints };
}

/** The endpoints in `admin.conf` of the control-plane nodes. While no API server responds, they are the only sign of what workers use. */
async function configuredEndpoints({ controlPlane }: Connections): Promise<readonly HostPort[]> {
  const read = await Promise.all(controlPlane.map(({ agent }) => agent.read([ADMIN_KUBECONFIG])));
  return read.flatMap((files) => serverIn(String(files.get(ADMIN_KUBECONFIG) ?? '')) ?? []);
}

const desiredCertificateNames = ({ controlPlane }: Connections): ReadonlyMap<string, readonly string[]> =>
  new Map(controlPlane.map(({ name, fileSet }) => [name, runningWith(fileSet).reachable.names]));

/** The clients of the API; undefined if the API does not show them. Callers that need them report the reason. */
async function clientsOf(
  { controlPlaneNodes: nodes, proxy }: Cluster,
  { former }: RenderedDirectory,
  api: ApiClient,
  maxWorkers: number | undefined,
  signal: AbortSignal,
): Promise<ObservedClients | undefined> {
  // the search skips the nodes in this list, so it includes removed nodes, which no longer connect to the API
  const controlPlane = [...nodes.map(({ name }) => name), ...former];
  const options = { controlPlane, hasProxy: !proxy.disabled, most: maxWorkers, now: Date.now(), signal };
  return findApiClients(api, options).catch(ignoreProbeError);
}

/**
 * The addresses at which clients connect to each control-plane node's kube-apiserver.
 * @throws BootstrapError if a node is unreadable
 */
export async function reachableAt({ controlPlane }: Connections): Promise<EndpointsSeen['controlPlane']> {
  const found = controlPlane.map(async ({ name, node, agent }) => {
    const { reachable } = await runningOn(agent);
    return [name, { ...reachable, hosts: [name, ...node.addresses] }] as const;
  });
  return new Map(await Promise.all(found));
}

const endpointsInDirectory = ({ identities }: RenderedDirectory, cluster: Cluster): Endpoints =>
  identities.endpoints ?? { current: apiPlace(cluster), former: [] };

/** Which endpoints clients use now; undefined if the API does not show it. */
export async function endpointsOf(
  { cluster, rendered, signal }: Pick<ResolveEndpointsInput, 'cluster' | 'rendered'> & Pick<Run, 'signal'>,
  controlPlane: EndpointsSeen['controlPlane'],
  api: ApiClient,
): Promise<EndpointReport | undefined> {
  const clients = await clientsOf(cluster, rendered, api, MAX_WORKERS_TO_CHECK, signal);
  const recorded = endpointsRecorded(endpointsInDirectory(rendered, cluster), controlPlane, new Date());
  return clients && endpointReport(recorded, { controlPlane, clients });
}

/** Rejects a partial update: the load balancer of the new endpoint may forward clients to any control-plane node. */
function rejectPartialChange(
  controlPlane: ReadonlyMap<string, Reachable>,
  chosen: ReadonlySet<string>,
  { host }: HostPort,
) {
  const lackingName = [...controlPlane].filter(
    ([name, { names }]) => !chosen.has(name) && names.length && !isFor(names, host),
  );
  if (!lackingName.length) return;

  const who = lackingName.map(([name]) => name).join(', ');
  const message = `clients would connect to ${host}, but the certificate of ${who} is not valid for that name`;
  const hint = 'leave --node out: all control-plane nodes get a new certificate before clients are changed';
  throw new BootstrapError('refused', message, { hint });
}
