import { allNodes, type ClusterNode } from '../../config/cluster.ts';
import { listNodes as listNodeObjects } from '../../health/state/node-objects.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import type { Node } from '../../kubernetes/api/objects.ts';
import { isReady, nodeAddresses } from '../../kubernetes/api/objects.ts';
import type { ClusterDirectory } from '../../operation/cluster-directory.ts';
import { readyApi, refreshAll } from '../../operation/connections.ts';
import { withCluster } from '../../operation/open-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { errorText } from '../../util/errors.ts';

/** A node according to the cluster file, the API and etcd. */
export interface ListedNode {
  readonly name: string;
  /** Undefined if it is not in the cluster file. */
  readonly node: ClusterNode | undefined;
  /** Undefined if it has no Node object, or the API is unavailable. */
  readonly api: { readonly version: string; readonly state: string; readonly address: string } | undefined;
  readonly etcd: 'voter' | 'learner' | undefined;
}

/**
 * All nodes, also those that are only in the API or in etcd.
 * @returns also `silent`: why the API is unavailable; `isUnreachable`: no control-plane node is reachable either
 */
export function listNodes(
  run: Run,
  directory: ClusterDirectory,
): Promise<{
  readonly nodes: readonly ListedNode[];
  readonly silent: string | undefined;
  readonly isUnreachable: boolean;
}> {
  const { cluster } = directory.loaded;
  if (!cluster.controlPlaneNodes.length) {
    const nodes = cluster.workers.map((node) => ({ name: node.name, node, api: undefined, etcd: undefined }));
    return Promise.resolve({ nodes, silent: 'the cluster has no control-plane nodes', isUnreachable: false });
  }
  return withCluster(run, directory, async ({ connections }) => {
    await refreshAll(connections);
    const [{ etcd }, found] = await Promise.all([
      connections.observer.cluster(),
      readyApi(connections)
        .then((api) => listNodeObjects(api, { signal: run.signal }))
        .catch(errorText),
    ]);
    const objects = new Map(typeof found === 'string' ? [] : found.map((object) => [nameOf(object), object]));
    const members = new Map(etcd.members.map((member) => [member.endpointNode ?? member.name, member]));
    const own = allNodes(cluster);
    const known = new Set(own.map(({ name }) => name.toLowerCase()));
    const others = [...objects.keys(), ...members.keys()].filter((name) => name && !known.has(name.toLowerCase()));
    const names = [...own.map(({ name }) => name), ...new Set(others)];
    return {
      nodes: names.map((name) => {
        const object = objects.get(name.toLowerCase());
        const member = members.get(name);
        return {
          name,
          node: own.find((node) => node.name === name),
          api: object && stateOf(object),
          etcd: member && (member.learner ? 'learner' : 'voter'),
        };
      }),
      silent: typeof found === 'string' ? found : undefined,
      isUnreachable: typeof found === 'string' && !connections.controlPlane.length,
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
