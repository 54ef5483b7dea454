import { type JsonMap, listAt, textAt } from '../json.ts';
import type { EtcdClient } from './etcd-client.ts';
import { objectOf } from './objects.ts';
import type { ResourcePath } from './resource-path.ts';
import type { User } from './user.ts';

const NODES_OWN = ['pods', 'nodes', 'leases', 'certificatesigningrequests'];
const CONTROL_PLANE = ['system:kube-controller-manager', 'system:kube-scheduler'];
const RBAC = '/registry/rbac.authorization.k8s.io';
const VERBS: Readonly<Record<string, string>> = { POST: 'create', PATCH: 'patch', PUT: 'update', DELETE: 'delete' };

/**
 * The subset of RBAC that is needed here. Full access: system:masters, subjects bound to the ClusterRole cluster-admin and, for
 * simplicity, kube-controller-manager and kube-scheduler. Nodes can do what the fake kubelet does
 * (plugin/pkg/auth/authorizer/node, plugin/pkg/admission/noderestriction). Others have the rules of the roles that they are bound to.
 */
export async function mayUse(etcd: EtcdClient, user: User, method: string, path: ResourcePath): Promise<boolean> {
  const { resource, namespace } = path;
  if (user.groups.includes('system:masters') || CONTROL_PLANE.includes(user.name)) return true;
  if (user.groups.includes('system:nodes') && NODES_OWN.includes(resource)) return true;
  const objects = async (prefix: string) => (await etcd.list(`${RBAC}/${prefix}`)).map(objectOf);
  const bindings = [
    ...(await objects('clusterrolebindings/')),
    ...(namespace ? await objects(`rolebindings/${namespace}/`) : []),
  ].filter((binding) => listAt(binding, 'subjects').some((subject) => isMeant(subject as JsonMap, user)));
  if (bindings.some((binding) => textAt(binding, 'roleRef', 'name') === 'cluster-admin')) return true;
  const roles = [...(await objects('clusterroles/')), ...(namespace ? await objects(`roles/${namespace}/`) : [])];
  return bindings
    .flatMap(({ roleRef }) =>
      roles.filter((role) => role['kind'] === textAt(roleRef, 'kind') && nameIn(role) === textAt(roleRef, 'name')),
    )
    .flatMap((role) => listAt(role, 'rules'))
    .some((rule) => allows(rule as JsonMap, VERBS[method] ?? (path.name ? 'get' : 'list'), path));
}

const nameIn = (object: JsonMap) => textAt(object, 'metadata', 'name');

function isMeant(subject: JsonMap, { name, groups }: User): boolean {
  const own =
    textAt(subject, 'kind') === 'ServiceAccount'
      ? `system:serviceaccount:${textAt(subject, 'namespace')}:${textAt(subject, 'name')}`
      : textAt(subject, 'name');
  return [name, ...groups].includes(own);
}

function allows(rule: JsonMap, verb: string, { apiVersion, resource, subresource, name }: ResourcePath): boolean {
  const group = apiVersion.includes('/') ? apiVersion.split('/')[0] : '';
  const names = listAt(rule, 'resourceNames');
  return (
    listAt(rule, 'apiGroups').includes(group ?? '') &&
    listAt(rule, 'resources').includes(subresource ? `${resource}/${subresource}` : resource) &&
    listAt(rule, 'verbs').includes(verb) &&
    (!names.length || names.includes(name))
  );
}
