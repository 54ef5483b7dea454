/**
 * `nodes list`: merges the nodes of the cluster file, the Node objects and the etcd members into one list, which shows
 * where they disagree.
 */

import { allNodes, type Cluster, type ClusterNode } from '../../config/cluster.ts';
import type { PoolStatus, UnlistedNode, UnlistedNodes } from '../../health/checks/status/pools.ts';
import type { EtcdView } from '../../health/etcd/quorum.ts';
import { listNodes as listNodeObjects } from '../../health/state/node-objects.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import type { Node } from '../../kubernetes/api/objects.ts';
import { isReady, nodeAddresses } from '../../kubernetes/api/objects.ts';
import { readyApi, refreshAll } from '../../session/connections.ts';
import { observePools, observePoolsAsReader } from '../../session/observe-pools.ts';
import { openReader, type ReaderInput } from '../../session/reader.ts';
import type { Run } from '../../session/run.ts';
import { type ConnectedCluster, type OpenRequest, openSession } from '../../session/session.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';

/** A node according to the cluster file, the API and etcd. */
export interface ListedNode {
  readonly name: string;
  /** Undefined if it is not in the cluster file. */
  readonly node: ClusterNode | undefined;
  /** Undefined if it has no Node object, or the API is unavailable. */
  readonly api: { readonly version: string; readonly state: string; readonly address: string } | undefined;
  readonly etcd: 'voter' | 'learner' | undefined;
  /** Set for a Node that is not in the cluster file. */
  readonly unlisted?: UnlistedNode | undefined;
}

interface NodeList {
  readonly nodes: readonly ListedNode[];
  readonly pools: readonly PoolStatus[];
  /** What could not be compared. */
  readonly unchecked?: readonly string[];
  /** Why the API is unavailable; undefined if it has responded. */
  readonly silent: string | undefined;
  /** Neither the API nor any control-plane node is reachable. */
  readonly isUnreachable: boolean;
}

/** All nodes, also those that are only in the API or in etcd. */
export async function listNodes(run: Run, request: OpenRequest): Promise<NodeList> {
  const { cluster } = request.config;
  const declared = allNodes(cluster).map((node) => ({ name: node.name, node, api: undefined, etcd: undefined }));
  if (!cluster.controlPlaneNodes.length)
    return { nodes: declared, pools: [], silent: 'the cluster has no control-plane nodes', isUnreachable: false };

  try {
    await using session = await openSession(run, request);
    return await readNodes(run, session);
  } catch (error) {
    if (!(error instanceof BootstrapError) || error.code !== 'unreachable') throw error;
    return { nodes: declared, pools: [], silent: error.message, isUnreachable: true };
  }
}

/** Like `listNodes`, with only the API and the public parts of the cluster directory. */
export async function listNodesThroughApi(run: Run, input: ReaderInput): Promise<NodeList> {
  const { cluster } = input.config;
  await using context = await openReader(run, input);
  const observed = await observePoolsAsReader(input, context);
  const etcd = cluster.etcd.kind === 'local' ? await context.queryEtcd() : undefined;
  // a string is the reason why etcd could not be queried
  const members = typeof etcd === 'object' ? etcd.members : [];

  return {
    nodes: combine(cluster, [...context.view.nodes.values()], members, observed),
    pools: observed.pools,
    unchecked: typeof etcd === 'string' ? [...observed.unchecked, `the etcd members: ${etcd}`] : observed.unchecked,
    silent: undefined,
    isUnreachable: false,
  };
}

async function readNodes(run: Run, opened: ConnectedCluster): Promise<NodeList> {
  const { cluster, connections, rendered } = opened;
  await refreshAll(connections);
  const [{ etcd }, objectsOrError] = await Promise.all([
    connections.observer.cluster(),
    readyApi(connections)
      .then((api) => listNodeObjects(api, { signal: run.signal }))
      .catch(errorText),
  ]);

  // a string is the error of an unavailable API
  const isApiDown = typeof objectsOrError === 'string';
  const objects = isApiDown ? [] : objectsOrError;
  const api = isApiDown ? undefined : await readyApi(connections);
  const observed = await observePools(opened, rendered.identities, objects, api);
  return {
    nodes: combine(cluster, objects, etcd.members, observed),
    pools: observed.pools,
    silent: isApiDown ? objectsOrError : undefined,
    isUnreachable: isApiDown && !connections.controlPlane.length,
  };
}

function combine(
  cluster: Cluster,
  nodeObjects: readonly Node[],
  etcdMembers: EtcdView['members'],
  observed: UnlistedNodes,
): readonly ListedNode[] {
  const objects = new Map(nodeObjects.map((object) => [nameOf(object), object]));
  const members = new Map(etcdMembers.map((member) => [member.endpointNode ?? member.name, member]));
  const unlisted = new Map(observed.nodes.map((each) => [each.name, each]));
  const declared = allNodes(cluster);
  // the names of Node objects are in lower case
  const declaredNames = new Set(declared.map(({ name }) => name.toLowerCase()));
  const undeclared = [...objects.keys(), ...members.keys()].filter(
    (name) => name && !declaredNames.has(name.toLowerCase()),
  );

  return [...declared.map(({ name }) => name), ...new Set(undeclared)].map((name) => {
    const object = objects.get(name.toLowerCase());
    const member = members.get(name);
    return {
      name,
      node: declared.find((node) => node.name === name),
      api: object && stateOf(object),
      etcd: member && (member.learner ? 'learner' : 'voter'),
      unlisted: unlisted.get(name),
    };
  });
}

function stateOf(object: Node): ListedNode['api'] {
  return {
    version: object.status?.nodeInfo?.kubeletVersion ?? '',
    state: `${isReady(object) ? 'Ready' : 'NotReady'}${object.spec?.unschedulable ? ', cordoned' : ''}`,
    address: nodeAddresses(object, 'InternalIP')[0] ?? '',
  };
}
