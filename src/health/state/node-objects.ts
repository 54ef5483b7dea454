/**
 * All code reads Nodes and Leases through these functions, except for locks and for code that changes these objects. With a client of
 * a `ClusterState`, each object is read once. Each function throws a ProbeError if its request fails.
 */

import type { ApiClient, CallOptions, ListOptions } from '../../clients/api-client.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { type Lease, type Node, PATHS } from '../../kubernetes/api/objects.ts';
import { UPKEEP_LABEL } from '../../render/layout.ts';

export const listNodes = (api: Pick<ApiClient, 'list'>, options: ListOptions = {}): Promise<readonly Node[]> =>
  api.list(PATHS.nodes.all, options);

/**
 * Looks the Node up in the list of all, for callers that need several.
 * @returns undefined if it has not registered
 */
export async function findNode(api: Pick<ApiClient, 'list'>, name: string): Promise<Node | undefined> {
  const nodeName = name.toLowerCase();
  return (await listNodes(api)).find((node) => nameOf(node) === nodeName);
}

/**
 * Reads only this Node, so that a wait for it takes no longer in a large cluster.
 * @returns undefined if it has not registered
 */
export const readNode = (api: Pick<ApiClient, 'get'>, name: string, options: CallOptions = {}) =>
  api.get(PATHS.nodes.named(name.toLowerCase()), options);

/**
 * The previous version of a Node. etcd keeps earlier versions for at least five minutes.
 * @returns undefined if it did not exist
 */
export async function readPreviousNode(api: Pick<ApiClient, 'list'>, node: Node): Promise<Node | undefined> {
  const version = node.metadata?.resourceVersion ?? '';
  if (!/^\d+$/.test(version)) return undefined;

  const exact = { resourceVersion: String(BigInt(version) - 1n), resourceVersionMatch: 'Exact' };
  const [previous] = await api.list(PATHS.nodes.all, {
    query: { ...exact, fieldSelector: `metadata.name=${nameOf(node)}` },
  });
  return previous;
}

/** The path of the Lease of a kubelet, or of a leader in this namespace. */
export const leasePath = (name: string, namespace = 'kube-node-lease') =>
  PATHS.leases.named(namespace, name.toLowerCase());

/** @param options.namespace by default, that of the kubelets */
export const readLease = (
  api: Pick<ApiClient, 'get'>,
  name: string,
  { namespace, ...options }: CallOptions & { readonly namespace?: string | undefined } = {},
): Promise<Lease | undefined> => api.get(leasePath(name, namespace), options);

/** The Leases of all kubelets. */
export const listKubeletLeases = (api: Pick<ApiClient, 'list'>): Promise<readonly Lease[]> =>
  api.list(PATHS.leases.in('kube-node-lease'));

/** Whether its user-data had no room for its timers, and it has not confirmed that it has them. */
export const lacksUpkeep = (node: Node): boolean => Object.hasOwn(node.metadata?.labels ?? {}, UPKEEP_LABEL);
