import { allNodes, type ClusterNode } from '../../config/cluster.ts';
import { listNodes as listNodeObjects } from '../../health/state/node-objects.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import type { Node } from '../../kubernetes/api/objects.ts';
import { isReady, nodeAddresses } from '../../kubernetes/api/objects.ts';
import { readyApi, refreshAll } from '../../operation/connections.ts';
import { type ConnectedCluster, type OpenRequest, withCluster } from '../../operation/open-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';

/** A node according to the cluster file, the API and etcd. */
export interface ListedNode {
  readonly name: string;
  /** Undefined if it is not in the cluster file. */
  readonly node: ClusterNode | undefined;
  /** Undefined if it has no Node object, or the API is unavailable. */
  readonly api: { readonly version: string; readonly state: string; readonly address: string } | undefined;
  readonly etcd: 'voter' | 'learner' | undefined;
}

interface NodeList {
  readonly nodes: readonly ListedNode[];
  /** Why the API is unavailable. */
  readonly silent: string | undefined;
  /** No control-plane node is reachable either. */
  readonly isUnreachable: boolean;
}

/** All nodes, also those that are only in the API or in etcd. */
export async function listNodes(run: Run, request: OpenRequest): Promise<NodeList> {
  const { cluster } = request.loaded;
  const declared = allNodes(cluster).map((node) => ({ name: node.name, node, api: undefined, etcd: undefined }));
  if (!cluster.controlPlaneNodes.length)
    return { nodes: declared, silent: 'the cluster has no control-plane nodes', isUnreachable: false };

  try {
    return await withCluster(run, request, (opened) => readNodes(run, opened));
  } catch (error) {
    if (!(error instanceof BootstrapError) || error.code !== 'unreachable') throw error;
    return { nodes: declared, silent: error.message, isUnreachable: true };
  }
}

async function readNodes(run: Run, { cluster, connections }: ConnectedCluster): Promise<NodeList> {
  await refreshAll(connections);
  const [{ etcd }, objectsOrError] = await Promise.all([
    connections.observer.cluster(),
    readyApi(connections)
      .then((api) => listNodeObjects(api, { signal: run.signal }))
      .catch(errorText),
  ]);

  // a string is the error of an unavailable API
  const isApiDown = typeof objectsOrError === 'string';
  const objects = new Map(isApiDown ? [] : objectsOrError.map((object) => [nameOf(object), object]));
  const members = new Map(etcd.members.map((member) => [member.endpointNode ?? member.name, member]));
  const declared = allNodes(cluster);
  // the names of Node objects are in lower case
  const declaredNames = new Set(declared.map(({ name }) => name.toLowerCase()));
  const undeclared = [...objects.keys(), ...members.keys()].filter(
    (name) => name && !declaredNames.has(name.toLowerCase()),
  );
  const names = [...declared.map(({ name }) => name), ...new Set(undeclared)];

  return {
    nodes: names.map((name) => {
      const object = objects.get(name.toLowerCase());
      const member = members.get(name);
      return {
        name,
        node: declared.find((node) => node.name === name),
        api: object && stateOf(object),
        etcd: member && (member.learner ? 'learner' : 'voter'),
      };
    }),
    silent: isApiDown ? objectsOrError : undefined,
    isUnreachable: isApiDown && !connections.controlPlane.length,
  };
}

function stateOf(object: Node): ListedNode['api'] {
  return {
    version: object.status?.nodeInfo?.kubeletVersion ?? '',
    state: `${isReady(object) ? 'Ready' : 'NotReady'}${object.spec?.unschedulable ? ', cordoned' : ''}`,
    address: nodeAddresses(object, 'InternalIP')[0] ?? '',
  };
}
