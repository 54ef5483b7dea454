import type { Cluster, ClusterNode, Taint } from '../../config/cluster.ts';
import { CONTROL_PLANE_TAINT } from '../../config/merge/defaults.ts';
import { locate } from '../../config/tree.ts';
import { apiKind } from '../../kubernetes/api/api-kinds.ts';
import type { JsonMap } from '../../util/json.ts';

/** The types of what `apply` sends to the API: objects, and "marks", the labels and taints of a Node. */

/** A resource of the API. */
export interface ApiResource {
  /** Plural name in URLs. */
  readonly plural: string;
  readonly namespaced: boolean;
}

/** An API object to apply. Its kind is in `API_KINDS`, unless it has a `resource`. */
export interface ClusterObject {
  readonly apiVersion: string;
  readonly kind: string;
  /** Undefined for cluster-scoped kinds. */
  readonly namespace: string | undefined;
  readonly name: string;
  readonly data: JsonMap;
  readonly resource?: ApiResource;
  /** A binding whose subjects are replaced even if another client has changed them: otherwise a removed name would keep its access. */
  readonly hasExactSubjects?: boolean;
}

/** All objects that a cluster needs in its API. */
export interface ClusterObjects {
  /** In the order in which they are applied. */
  readonly objects: readonly ClusterObject[];
  readonly nodes: readonly NodeMarks[];
  /** Objects of disabled features, which are deleted if they exist. */
  readonly unused?: readonly ClusterObject[];
}

/** Labels and taints of a node. A kubelet sets only some of them, and only when it registers. */
export interface NodeMarks {
  readonly node: string;
  /** Set once, when the node joins the cluster. */
  readonly once: Marks;
  /** From the cluster file: removed when the file no longer has them. A missing label is restored; a taint is set only once. */
  readonly always: Marks;
  /** Set by an earlier cluster file, in addition to those that are recorded on the Node. */
  readonly previous?: Marks;
  /** The taints that its kubelet has registered with. They count as set if the Node has no record. */
  readonly registered?: readonly Taint[] | 'unknown';
}

export interface Marks {
  readonly labels: Readonly<Record<string, string>>;
  readonly taints: readonly Taint[];
}

export const isBinding = ({ kind }: Pick<ClusterObject, 'kind'>): boolean =>
  kind === 'ClusterRoleBinding' || kind === 'RoleBinding';

/** Such as `ConfigMap kube-system/kubeadm-config`. */
export function objectName({ kind, namespace, name }: Omit<ClusterObject, 'data' | 'apiVersion'>): string {
  return namespace === undefined ? `${kind} ${name}` : `${kind} ${namespace}/${name}`;
}

/**
 * The label that `kubeadm init` sets on control-plane nodes (phases/markcontrolplane); kubelets must not set it.
 */
export const CONTROL_PLANE_LABEL = 'node-role.kubernetes.io/control-plane';
const LABELS = { [CONTROL_PLANE_LABEL]: '', 'node.kubernetes.io/exclude-from-external-load-balancers': '' } as const;

/**
 * Labels and taints of the control-plane nodes. Those in the cluster file are always restored; kubeadm's defaults are only set
 * once, so that users can remove them from a running cluster.
 */
export function nodeMarks(cluster: Cluster): readonly NodeMarks[] {
  return cluster.controlPlaneNodes.map(({ name, index, labels, taints }) => {
    const { kind } = locate(cluster.spec, ['nodes', index, 'taints']).origin;
    const isDefault = kind === 'default';
    return {
      node: name,
      once: { labels: LABELS, taints: isDefault ? taints : [] },
      always: { labels, taints: isDefault ? [] : taints },
      // if the user lists the taints, the default taint counts as set by an earlier cluster file. So it is removed from a
      // running node, unless the list has it too
      ...(!isDefault && kind !== 'profile' && { previous: { labels: {}, taints: CONTROL_PLANE_TAINT } }),
    };
  });
}

/** Labels and taints of a worker. */
export const workerMarks = ({ name, labels, taints }: ClusterNode): NodeMarks => ({
  // the kubelet registers with its name in lower case
  node: name.toLowerCase(),
  once: { labels: {}, taints: [] },
  always: { labels, taints },
});

/** The API path of an object: `/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy`. */
export function objectPath({ apiVersion, kind, namespace, name, resource }: Omit<ClusterObject, 'data'>): string {
  const known = resource ?? apiKind(apiVersion, kind);
  if (!known) throw new Error(`unchecked kind ${kind}`);
  const group = apiVersion.includes('/') ? `/apis/${apiVersion}` : `/api/${apiVersion}`;
  const inside = namespace === undefined ? '' : `/namespaces/${encodeURIComponent(namespace)}`;
  // colons are valid in paths, and common in the names of RBAC objects
  return `${group}${inside}/${known.plural}/${encodeURIComponent(name).replaceAll('%3A', ':')}`;
}

/** These objects are applied just before CoreDNS is tested, because running pods reload the Corefile without a rollout. */
export const isCoreDns = ({ kind, name }: Pick<ClusterObject, 'kind' | 'name'>): boolean =>
  (kind === 'Deployment' || kind === 'ConfigMap') && name === 'coredns';
