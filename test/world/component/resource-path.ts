/** A parsed API path. */
export interface ResourcePath {
  readonly apiVersion: string;
  /** '' for a cluster-scoped resource. */
  readonly namespace: string;
  readonly resource: string;
  /** '' for the collection. */
  readonly name: string;
  readonly subresource: string;
}

/** undefined if the path is not an object or a collection (apiserver/pkg/endpoints/request/requestinfo.go). */
export function resourcePath(path: string): ResourcePath | undefined {
  const [, core, group, groupVersion, rest = ''] = /^\/(?:api\/(v1)|apis\/([^/]+)\/([^/]+))\/(.+)$/.exec(path) ?? [];
  const parts = rest.split('/').map(decodeURIComponent);
  if (!parts[0]) return undefined;
  const apiVersion = core ?? `${group}/${groupVersion}`;
  const namespaced = parts[0] === 'namespaces' && parts.length > 2 && !['status', 'finalize'].includes(parts[2] ?? '');
  const [resource = '', name = '', subresource = ''] = namespaced ? parts.slice(2) : parts;
  return { apiVersion, namespace: namespaced ? (parts[1] ?? '') : '', resource, name, subresource };
}

const groupOf = (apiVersion: string) => (apiVersion.includes('/') ? `${apiVersion.split('/')[0]}/` : '');

/** The prefix of the keys of a collection, for one or all namespaces. */
export const prefixOf = ({ apiVersion, resource, namespace }: ResourcePath): string =>
  `/registry/${groupOf(apiVersion)}${resource === 'nodes' ? 'minions' : resource}/${namespace ? `${namespace}/` : ''}`;

/** `/registry/pods/kube-system/etcd-cp1`; cluster-scoped objects have `-` as the namespace. */
export const keyOf = (path: ResourcePath, name: string): string =>
  `${prefixOf({ ...path, namespace: path.namespace || '-' })}${name}`;

/** `ClusterRoleBinding` → `clusterrolebindings`. */
export function pluralOf(kind: string): string {
  const lower = kind.toLowerCase();
  if (/(s|x|ch)$/.test(lower)) return lower === 'endpoints' ? lower : `${lower}es`;
  return /[^aeiou]y$/.test(lower) ? `${lower.slice(0, -1)}ies` : `${lower}s`;
}
