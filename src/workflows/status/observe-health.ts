import { join } from 'node:path';
import { dirname } from 'node:path/posix';
import type { ApiClient } from '../../clients/api-client.ts';
import { retryFor } from '../../clients/api-retry.ts';
import { ignoreProbeError, ProbeError } from '../../clients/probe-error.ts';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import type { Part } from '../../health/causes/cause.ts';
import type { Problem } from '../../health/causes/diagnose.ts';
import { type Finding, finding } from '../../health/causes/table.ts';
import { checkAggregatedApis, checkWrites } from '../../health/checks/api-checks.ts';
import { observePodNetwork, type PodNetwork } from '../../health/checks/network/findings.ts';
import { FLANNEL_PODS } from '../../health/checks/network/pods.ts';
import { holderOf, isEndpointDown } from '../../health/checks/status/endpoint.ts';
import {
  type ClusterObservation,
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
import { isReached, readNodeState, readNodeStates } from '../../health/state/node-state.ts';
import { conditionOf, isServing, nodeNameOf } from '../../kubernetes/api/objects.ts';
import type { RenderedDirectory } from '../../operation/cluster-directory.ts';
import { type Connections, newClusterState } from '../../operation/connections.ts';
import type { CheckedCluster, Workspace } from '../../operation/load-cluster.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { apiEndpoint } from '../../render/view/common.ts';
import { diffObject } from '../../rollout/objects/diff-objects.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { unlessRejected } from '../../util/errors.ts';
import { valueIfKnown } from '../../util/fact.ts';
import { listAt, textAt } from '../../util/json.ts';
import { groupByKey, listed, oneLine } from '../../util/text.ts';
import { objectsOf } from '../desired/objects.ts';

export interface HealthInput {
  readonly space: Workspace;
  readonly loaded: CheckedCluster;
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
 * Observes whether a cluster works, without changing it. `status` adds what will make it fail later.
 * @throws only if interrupted
 */
export async function observeHealth(input: HealthInput): Promise<ClusterObservation> {
  const { space, loaded, connections, chosen, state, api } = input;
  const { controlPlane, workers, unreachable, signal } = connections;
  const { nodeClients } = state;
  const isQuick = input.depth === 'quick';
  const { cluster } = loaded;
  const reached = [...controlPlane, ...workers];
  const wanted = allNodes(cluster).filter(({ name }) => chosen.has(name));
  const machines = new Set([...reached.map(({ name }) => name), ...unreachable.keys()]);
  const [first] = cluster.controlPlaneNodes;
  // a cluster of only workers has no API
  const objects = first ? objectsOf(loaded, input.rendered).objects : [];
  const [etcd, looks, podNetwork, flannel, writes, work = [], ofApi = [], seen] = await Promise.all([
    observeEtcd(cluster, machines, nodeClients),
    api && runEndpointProbes(input),
    api && observePodNetwork({ cluster, api, signal }, isQuick ? [] : reached).catch(handleNetworkProbeError),
    api && readFlannelReadyTimes(api, cluster, signal),
    api && first && checkWrites(api, first.name, signal),
    api && first && checkClusterWork({ cluster, api, objects, controlPlane, state, signal }),
    api && !isQuick
      ? Promise.all([checkAggregatedApis(api, signal), findMissingObjects(objects, api, signal)])
      : undefined,
    readNodeStates(
      wanted.map(({ name }) => name),
      { reached, unreachable, signal },
      (node) => {
        const questions = questionsFor(
          cluster,
          node.node,
          reached.map((each) => each.node),
        );
        const processes = { nodeClient: nodeClients.get(node.name), api, questions };
        return isQuick ? readNodeState(node, { state, processes }) : observeNode(node, cluster, { state, processes });
      },
    ),
  ]);
  const nodes = seen.map((state, i) => ({ ...state, isWorker: wanted[i]?.role === 'worker' }));
  const isEndpointFailing = isEndpointDown(looks);
  const hasSymptoms =
    isEndpointFailing || Boolean(podNetwork?.findings.length) || work.some(({ severity }) => severity === 'error');
  const members = cluster.controlPlaneNodes.map(({ name }) => name);
  const [data, changed = [], balancerError] = await Promise.all([
    isQuick ? undefined : observeDamage(connections, members, etcd, nodes),
    api && hasSymptoms && !isQuick ? findDriftedObjects(objects, api, signal) : undefined,
    isEndpointFailing && !isQuick ? readLoadBalancerError(cluster, connections) : undefined,
  ]);
  const quorumData = data && (await observeQuorumData(controlPlane, members, etcd, { nodes, data }));
  const { needsRecovery = false, moved = [] } = quorumData ?? {};
  const unread = nodes
    .filter((each) => isReached(each) && each.contact.facts.current !== undefined && !each.machine.size)
    .map(({ node }) => node);
  return {
    name: cluster.name,
    kubernetesVersion: cluster.version.text,
    endpoint: getConfiguredEndpoint(cluster),
    members,
    kubeconfig: space.show(join(space.dir, 'admin.conf')),
    ...{ cluster, nodes, etcd, ...(data && { data }), podNetwork, flannel, balancerError },
    ...(looks && { looks }),
    needsRecovery,
    findings: [...moved, ...(writes?.findings ?? []), ...work, ...ofApi.flat(), ...changed],
    notes: writes?.denials.map((text) => ({ topic: 'admission', text })) ?? [],
    unchecked: [
      ...(unread.length ? [`disks, ports and settings of ${listed(unread)}: the script has failed there`] : []),
      ...state.listUnknown(),
    ],
  };
}

/** The problems of the connected nodes with the files that they have now, whether these are the desired ones or not. */
export async function findClusterProblems(
  input: Pick<HealthInput, 'space' | 'loaded' | 'rendered' | 'connections'>,
  depth: HealthInput['depth'],
  state = newClusterState(input.connections),
): Promise<readonly Problem[]> {
  const { connections } = input;
  const readInstalled = async <Node extends ManagedNode>(node: Node): Promise<Node> => {
    const { fileSet } = (await connections.observer.asFound(node).catch(unlessRejected)) ?? node;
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
  cluster.controlPlaneNodes.length ? cluster.endpoint && apiEndpoint(cluster) : undefined;

export function handleNetworkProbeError(error: unknown): PodNetwork {
  if (!(error instanceof ProbeError)) throw error;
  return { nodes: [], findings: [], unchecked: [`${POD_NETWORK_CHECK_TEXT}: ${oneLine(error.message)}`] };
}

export const POD_NETWORK_CHECK_TEXT = 'whether pods can use cluster DNS, Services and the pod network';

async function runEndpointProbes({
  loaded,
  connections: { nodeClients, signal },
  rendered,
  depth,
}: HealthInput): Promise<readonly EndpointProbe[]> {
  const { endpoint, controlPlaneNodes: nodes } = loaded.cluster;
  if (!endpoint || !nodes.length) return [];

  const machines = [...nodeClients].map(([name, nodeClient]) => ({
    name,
    forward: (address: string, port: number) => nodeClient.reach({ address, port }),
  }));
  if (depth === 'quick') return probeEndpoint(endpoint, machines.slice(0, 1), 1, rendered.identities, signal);

  const here = { name: undefined, forward: async (host: string, port: number) => ({ host, port }) };
  // kube-vip gives all connections to the API server of one node
  const tries = holderOf(loaded.cluster) === 'kube-vip' ? 1 : nodes.length;
  return probeEndpoint(endpoint, [here, ...machines], tries, rendered.identities, signal);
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
  const holder = holderOf(cluster);
  return holder && node && lastMessage(await node.agent.logs(holder, 20, 'fatal').catch(() => ''));
}

/** What needs an object, by a part of its name or namespace. */
const DEPENDENTS_BY_OBJECT_NAME: readonly (readonly [RegExp, readonly Part[]])[] = [
  [/coredns|kube-dns/, ['dns']],
  [/kube-proxy|node-proxier/, ['services', 'dns', 'workloads']],
  [/flannel/, ['pod-network', 'services', 'dns', 'workloads']],
  [/kube-router/, ['policies']],
  [/kube-vip/, ['kube-vip', 'endpoint']],
  [/cluster-admins/, ['admins']],
];

const NO_DEPENDENTS: readonly Part[] = [];

const listObjectDependents = (object: ClusterObject): readonly Part[] =>
  DEPENDENTS_BY_OBJECT_NAME.find(([words]) => words.test(`${object.namespace}/${object.name}`))?.[1] ?? NO_DEPENDENTS;

const groupObjectsByDependents = (objects: readonly ClusterObject[]) =>
  [...groupByKey(objects.map((object) => [listObjectDependents(object), objectName(object)]))].map(
    ([users, names]) => ({
      users,
      objects: names,
    }),
  );

async function findMissingObjects(
  objects: readonly ClusterObject[],
  api: ApiClient,
  signal: AbortSignal,
): Promise<readonly Finding[]> {
  const collections = groupByKey(objects.map((object) => [dirname(objectPath(object)), object]));
  const missingIn = async ([path, all]: readonly [string, readonly ClusterObject[]]) => {
    // one page from the cache of the API server saves most requests; what it lacks is read again
    const request = { query: { resourceVersion: 0, limit: 200 }, metadataOnly: true, signal };
    const page = all.length > 2 ? listAt((await api.request('GET', path, request)).body, 'items') : [];
    const found = new Set(page.map((each) => textAt(each, 'metadata', 'name')));
    const missing = all.map(async (object) =>
      found.has(object.name) || (await api.get(objectPath(object), { signal })) ? [] : [object],
    );
    return (await Promise.all(missing)).flat();
  };

  const missing = (await mapConcurrent([...collections], missingIn).catch(ignoreProbeError)) ?? [];
  return groupObjectsByDependents(missing.flat()).map((evidence) =>
    finding(evidence.users.length ? 'error' : 'warning', 'objects-missing', evidence),
  );
}

/** Objects that differ from the cluster file. `apply` keeps the fields that another client has set. */
async function findDriftedObjects(
  objects: readonly ClusterObject[],
  api: ApiClient,
  signal: AbortSignal,
): Promise<readonly Finding[]> {
  const needed = objects.filter((object) => listObjectDependents(object).length);
  const diffs = await mapConcurrent(needed, async (object) => ({
    object,
    ...(await diffObject(api, object, retryFor(0, signal)).catch(unlessRejected)),
  }));

  const changed = diffs
    .filter(({ changes = [] }) => changes.some(({ kind }) => kind === 'change'))
    .map(({ object }) => object);
  // kubeadm's fields in an adopted cluster are not edits
  const edited = diffs
    .filter(({ kept = [] }) => kept.some(({ isProtected, manager }) => !isProtected && manager !== 'kubeadm'))
    .map(({ object }) => object);

  return [
    ...groupObjectsByDependents(changed).map((evidence) => finding('warning', 'objects-changed', evidence)),
    ...edited.map((object) => {
      const { kind, namespace, name } = object;
      return finding('warning', 'objects-edited', {
        kind,
        namespace,
        name,
        objects: [objectName(object)],
        users: listObjectDependents(object),
      });
    }),
  ];
}
