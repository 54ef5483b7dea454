/** The part of the observation that `status` shares with commands that change the cluster. */

import { join } from 'node:path';
import type { ApiClient } from '../../clients/api-client.ts';
import { ignoreProbeError, ProbeError } from '../../clients/probe-error.ts';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import type { RenderedDirectory } from '../../directory/cluster-directory.ts';
import type { CheckedCluster } from '../../directory/load/load-cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { DiagnosedProblem } from '../../health/causes/diagnose.ts';
import type { Finding } from '../../health/causes/table.ts';
import { checkAggregatedApis, checkWrites } from '../../health/checks/api-checks.ts';
import { observePodNetwork, type PodNetwork } from '../../health/checks/network/findings.ts';
import { FLANNEL_PODS } from '../../health/checks/network/pods.ts';
import { untrustedFindings } from '../../health/checks/status/certificates.ts';
import { holderOf, isEndpointDown } from '../../health/checks/status/endpoint.ts';
import {
  type ClusterObservation,
  type EtcdObservation,
  observeDamage,
  observeEtcd,
  observeNode,
  observeQuorumData,
} from '../../health/checks/status/observe.ts';
import { statusOf } from '../../health/checks/status/status-of.ts';
import { checkClusterWork } from '../../health/checks/work/work.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { type EndpointProbe, probeEndpoint } from '../../health/endpoints/reach.ts';
import { manifestsOf } from '../../health/pods/desired.ts';
import { lastMessage } from '../../health/pods/problems.ts';
import { questionsFor } from '../../health/preflight/probes.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import { isReached, type NodeState, readNodeState, readNodeStates } from '../../health/state/node-state.ts';
import { conditionOf, isServing, nodeNameOf } from '../../kubernetes/api/objects.ts';
import { openPlainStore } from '../../pki/store.ts';
import { readClusterTrust } from '../../pki/trust/retired.ts';
import type { ClusterObject } from '../../render/cluster/object.ts';
import { apiEndpoint } from '../../render/view/common.ts';
import { type Connections, newClusterState } from '../../session/connections.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { valueIfKnown } from '../../util/fact.ts';
import { listed, oneLine } from '../../util/text.ts';
import { objectsOf } from '../desired/objects.ts';
import { findDriftedObjects, findMissingObjects } from './check-objects.ts';

export interface HealthInput {
  readonly workspace: Workspace;
  readonly config: CheckedCluster;
  readonly rendered: Pick<RenderedDirectory, 'identities' | 'trust'>;
  /** Their clients must know the manifests of the nodes. */
  readonly connections: Connections;
  /** The nodes to check. */
  readonly chosen: ReadonlySet<string>;
  readonly state: ClusterState;
  /** A client of the state; undefined if no API server is ready. */
  readonly api: ApiClient | undefined;
  /** `quick` only checks whether something fails, and leaves out the slow checks that find out why. */
  readonly depth: 'quick' | 'thorough';
}

/**
 * Observes whether a cluster works now, without changing it. `status` adds the checks for what will make it fail later.
 * @throws only if interrupted
 */
export async function observeHealth(input: HealthInput): Promise<ClusterObservation> {
  const { workspace, config, connections, state, api, depth } = input;
  const { cluster } = config;
  const members = cluster.controlPlaneNodes.map(({ name }) => name);
  const checkedNodes = new Set([
    ...reachedNodes(connections).map(({ name }) => name),
    ...connections.unreachable.keys(),
  ]);
  // a cluster of only workers has no API
  const objects = members.length ? objectsOf(config, input.rendered).objects : [];

  // what fails
  const [etcd, network, apiChecks, nodes] = await Promise.all([
    observeEtcd(cluster, checkedNodes, state.nodeClients),
    api && observeNetwork(input, api),
    api && checkApi(input, api, objects),
    observeNodes(input),
  ]);
  const { endpointProbes, podNetwork, flannel } = network ?? {};
  const { writes, work = [], missing = [] } = apiChecks ?? {};

  // why it fails
  const symptoms = { etcd, nodes, endpointProbes, podNetwork, work };
  const causes = depth === 'thorough' ? await findCauses(input, objects, symptoms) : undefined;
  const { data: etcdData, balancerError, needsRecovery = false, moved = [], drifted = [] } = causes ?? {};
  const untrusted = untrustedFindings({ nodes, etcd }, cluster, readClusterTrust(openPlainStore(workspace.dir)));

  return {
    name: cluster.name,
    kubernetesVersion: cluster.version.text,
    endpoint: getConfiguredEndpoint(cluster),
    members,
    kubeconfig: workspace.show(join(workspace.dir, 'admin.conf')),
    cluster,
    nodes,
    etcd,
    ...(etcdData && { data: etcdData }),
    podNetwork,
    flannel,
    balancerError,
    ...(endpointProbes && { endpointProbes }),
    needsRecovery,
    findings: [...moved, ...untrusted, ...(writes?.findings ?? []), ...work, ...missing, ...drifted],
    notes: writes?.denials.map((text) => ({ topic: 'admission', text })) ?? [],
    unchecked: [...describeUnreadMachines(nodes), ...state.listUnknown()],
  };
}

const reachedNodes = ({ controlPlane, workers }: Connections): readonly ManagedNode[] => [...controlPlane, ...workers];

/** The API endpoint and the pod network. */
async function observeNetwork(input: HealthInput, api: ApiClient) {
  const { cluster } = input.config;
  const { signal } = input.connections;
  const probingNodes = input.depth === 'quick' ? [] : reachedNodes(input.connections);

  const [endpointProbes, podNetwork, flannel] = await Promise.all([
    runEndpointProbes(input),
    observePodNetwork({ cluster, api, signal, testsThroughApi: input.depth === 'thorough' }, probingNodes).catch(
      handleNetworkProbeError,
    ),
    readFlannelReadyTimes(api, cluster, signal),
  ]);
  return { endpointProbes, podNetwork, flannel };
}

/** Whether the API accepts writes, the components do their work, and any aggregated APIs or desired objects are missing. */
async function checkApi(
  { config, connections, state, depth }: HealthInput,
  api: ApiClient,
  objects: readonly ClusterObject[],
) {
  const { cluster } = config;
  const { controlPlane, signal } = connections;
  const [firstNode] = cluster.controlPlaneNodes;

  const [writes, work, missing] = await Promise.all([
    firstNode && checkWrites(api, firstNode.name, signal),
    firstNode && checkClusterWork({ cluster, api, objects, controlPlane, state, signal }),
    depth === 'quick' ? [] : Promise.all([checkAggregatedApis(api, signal), findMissingObjects(objects, api, signal)]),
  ]);
  return { writes, work, missing: missing.flat() };
}

async function observeNodes({
  config,
  connections,
  chosen,
  state,
  api,
  depth,
}: HealthInput): Promise<readonly NodeState[]> {
  const { cluster } = config;
  const { unreachable, signal } = connections;
  const reached = reachedNodes(connections);
  const peers = reached.map(({ node }) => node);

  const read = (node: ManagedNode) => {
    const questions = questionsFor(cluster, node.node, peers);
    const parts = { state, processes: { nodeClient: state.nodeClients.get(node.name), api, questions } };
    return depth === 'quick' ? readNodeState(node, parts) : observeNode(node, cluster, parts);
  };

  const wanted = allNodes(cluster).filter(({ name }) => chosen.has(name));
  const names = wanted.map(({ name }) => name);
  const seen = await readNodeStates(names, { reached, unreachable, signal }, read);
  return seen.map((node, i) => ({ ...node, isWorker: wanted[i]?.role === 'worker' }));
}

interface Symptoms {
  readonly etcd: EtcdObservation;
  readonly nodes: readonly NodeState[];
  readonly endpointProbes: readonly EndpointProbe[] | undefined;
  readonly podNetwork: PodNetwork | undefined;
  readonly work: readonly Finding[];
}

/** The slow checks: the etcd data, changed API objects, and the log of the load balancer. */
async function findCauses(
  { config, connections, api }: HealthInput,
  objects: readonly ClusterObject[],
  { etcd, nodes, endpointProbes, podNetwork, work }: Symptoms,
) {
  const { cluster } = config;
  const members = cluster.controlPlaneNodes.map(({ name }) => name);
  const isEndpointFailing = isEndpointDown(endpointProbes);
  const hasSymptoms =
    isEndpointFailing || Boolean(podNetwork?.findings.length) || work.some(({ severity }) => severity === 'error');

  const [etcdData, drifted, balancerError] = await Promise.all([
    observeDamage(connections, members, etcd, nodes),
    api && hasSymptoms ? findDriftedObjects(objects, api, connections.signal) : [],
    isEndpointFailing ? readLoadBalancerError(cluster, connections) : undefined,
  ]);
  const quorumData = await observeQuorumData(connections.controlPlane, members, etcd, { nodes, data: etcdData });
  return { data: etcdData, drifted, balancerError, ...quorumData };
}

/** Names the reachable nodes that have a revision, but whose report about the machine (`machine`) is empty. */
function describeUnreadMachines(nodes: readonly NodeState[]): readonly string[] {
  const unread = nodes
    .filter((each) => isReached(each) && each.contact.facts.current !== undefined && !each.machine.size)
    .map(({ node }) => node);
  return unread.length ? [`disks, ports and settings of ${listed(unread)}: the script has failed there`] : [];
}

/** The problems of the connected nodes with the files that they have now, whether these are the desired ones or not. */
export async function findClusterProblems(
  input: Pick<HealthInput, 'workspace' | 'config' | 'rendered' | 'connections'>,
  depth: HealthInput['depth'],
  state = newClusterState(input.connections),
): Promise<readonly DiagnosedProblem[]> {
  const { connections } = input;
  const readInstalled = async <Node extends ManagedNode>(node: Node): Promise<Node> => {
    const { fileSet } = (await connections.observer.asFound(node).catch(ignoreBootstrapError)) ?? node;
    connections.nodeClients.get(node.name)?.learn(manifestsOf(fileSet));
    return { ...node, fileSet };
  };
  const [controlPlane, workers] = await Promise.all([
    mapConcurrent(connections.controlPlane, readInstalled),
    mapConcurrent(connections.workers, readInstalled, MACHINES_AT_ONCE),
  ]);

  const observed = await observeHealth({
    ...input,
    connections: { ...connections, controlPlane, workers },
    chosen: new Set([...controlPlane, ...workers].map(({ name }) => name)),
    api: valueIfKnown(await state.readyApi(0)),
    state,
    depth,
  });
  return statusOf(observed, [], Date.now()).problems;
}

export const getConfiguredEndpoint = (cluster: Cluster): string | undefined =>
  cluster.controlPlaneNodes.length && cluster.endpoint ? apiEndpoint(cluster) : undefined;

export function handleNetworkProbeError(error: unknown): PodNetwork {
  if (!(error instanceof ProbeError)) throw error;
  return { nodes: [], findings: [], unchecked: [`${POD_NETWORK_CHECK_TEXT}: ${oneLine(error.message)}`] };
}

export const POD_NETWORK_CHECK_TEXT = 'whether pods can use cluster DNS, Services and the pod network';

async function runEndpointProbes({
  config,
  connections: { nodeClients, signal },
  rendered,
  depth,
}: HealthInput): Promise<readonly EndpointProbe[]> {
  const { endpoint, controlPlaneNodes: nodes } = config.cluster;
  if (!endpoint || !nodes.length) return [];

  const machines = [...nodeClients].map(([name, nodeClient]) => ({
    name,
    forward: (address: string, port: number) => nodeClient.reach({ address, port }),
  }));
  if (depth === 'quick') return probeEndpoint(endpoint, machines.slice(0, 1), 1, rendered.identities, signal);

  const thisMachine = { name: undefined, forward: async (host: string, port: number) => ({ host, port }) };
  // A load balancer may choose any API server, so there is one try for each. kube-vip sends all connections to the same one.
  const tries = holderOf(config.cluster) === 'kube-vip' ? 1 : nodes.length;
  return probeEndpoint(endpoint, [thisMachine, ...machines], tries, rendered.identities, signal);
}

async function readFlannelReadyTimes(
  api: ApiClient,
  { networking }: Cluster,
  signal: AbortSignal,
): Promise<ClusterObservation['flannel']> {
  if (networking.plugin !== 'flannel') return undefined;

  const query = { labelSelector: FLANNEL_PODS.labelSelector, limit: 100 };
  const pods = (await api.list(FLANNEL_PODS.path, { query, signal }).catch(ignoreProbeError)) ?? [];
  return new Map(
    pods
      .filter(isServing)
      .map((pod) => [nodeNameOf(pod), Date.parse(conditionOf(pod, 'Ready')?.lastTransitionTime ?? '')]),
  );
}

async function readLoadBalancerError(
  cluster: Cluster,
  { controlPlane: [node] }: Connections,
): Promise<string | undefined> {
  // the static pod that holds the virtual IP, such as kube-vip
  const holder = holderOf(cluster);
  if (!holder || !node) return undefined;
  return lastMessage(await node.agent.logs(holder, 20, 'fatal').catch(() => ''));
}
