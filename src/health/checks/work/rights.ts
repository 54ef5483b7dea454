/** Checks that RBAC grants the components and the admin the permissions that they need. */

import { type ApiClient, bodyOf, isSuccess } from '../../../clients/api-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { PATHS } from '../../../kubernetes/api/objects.ts';
import { CONTROLLERS } from '../../../kubernetes/rules/disabled-work.ts';
import { ADMIN } from '../../../pki/inventory.ts';
import { below, textAt } from '../../../util/json.ts';
import { oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { type Candidate, flagOf, isTrue, userOf } from './candidates.ts';

/** What a user must be allowed to do. */
export interface Right {
  readonly user: string;
  readonly groups?: readonly string[];
  readonly verb: string;
  /** `GROUP/RESOURCE[/SUBRESOURCE]`. The core group is empty: `/pods/binding`. */
  readonly resource: string;
  readonly namespace?: string;
  readonly name?: string;
}

/** Returns the authorizer's reason, which may be empty, if a right is denied; undefined if it is granted, or that is unknown. */
export type Authorizer = (right: Right) => Promise<string | undefined>;

/** Asks the API server once for each right, with a SubjectAccessReview, which is not stored. */
export function authorizerOf(api: Pick<ApiClient, 'request'>, signal: AbortSignal): Authorizer {
  const answers = new Map<string, Promise<string | undefined>>();
  const ask = async ({ user, groups = [], resource: path, ...attributes }: Right) => {
    const [group = '', resource = '', subresource = ''] = path.split('/');
    const resourceAttributes = { ...attributes, group, resource, ...(subresource && { subresource }) };
    const spec = { user, groups: [...groups, 'system:authenticated'], resourceAttributes };
    const body = { apiVersion: 'authorization.k8s.io/v1', kind: 'SubjectAccessReview', spec };

    const answer = await api
      .request('POST', '/apis/authorization.k8s.io/v1/subjectaccessreviews', { body, query: { dryRun: 'All' }, signal })
      .catch(ignoreProbeError);
    const status = answer && isSuccess(answer) ? below(bodyOf(answer), 'status') : undefined;
    return below(status, 'allowed') === false ? oneLine(textAt(status, 'reason')) : undefined;
  };
  return (right) => answers.getOrInsertComputed(JSON.stringify(right), () => ask(right));
}

/** `create pods/binding`, `update leases kube-system/other`. */
export const actionOf = ({ verb, resource, namespace, name }: Right): string =>
  `${verb} ${resource.replace(/^.*?\//, '')}${name ? ` ${namespace}/${name}` : ''}`;

const accountOf = (name: string) => ({
  user: `system:serviceaccount:kube-system:${name}`,
  groups: ['system:serviceaccounts', 'system:serviceaccounts:kube-system'],
});

type Needed = Right & { readonly role: string; readonly component?: string };

/** The rights that a process needs. One right for each role is enough: a role usually loses all of them together. */
function neededBy(candidate: Candidate): readonly Needed[] {
  const { component } = candidate;
  const user = userOf(candidate);
  if (user === undefined) return [];

  const base = { user, component, role: user, verb: 'create' };
  if (component === 'kube-scheduler') return [{ ...base, resource: '/pods/binding' }];

  // with this flag, each controller acts as its own ServiceAccount, for which the manager must create tokens
  const hasAccounts = isTrue(flagOf(candidate, 'use-service-account-credentials'));
  return [
    ...(hasAccounts ? [{ ...base, resource: '/serviceaccounts/token' }] : []),
    ...CONTROLLERS.map(({ account, creates }) => ({
      ...base,
      ...(hasAccounts && accountOf(account)),
      role: `system:controller:${account}`,
      resource: creates,
    })),
  ];
}

const KUBE_PROXY_RIGHT: Needed = {
  ...accountOf('kube-proxy'),
  role: 'system:node-proxier',
  verb: 'watch',
  resource: 'discovery.k8s.io/endpointslices',
};

/** Checks the rights of these processes, their controllers and kube-proxy. Returns one finding for each user that lacks a right. */
export async function checkRights(
  findDenial: Authorizer,
  { proxy }: Pick<Cluster, 'proxy'>,
  candidates: readonly Candidate[],
): Promise<readonly Finding[]> {
  const needed = [...candidates.flatMap(neededBy), ...(proxy.disabled ? [] : [KUBE_PROXY_RIGHT])];
  const denied = await Promise.all(
    needed.map(async ({ role, component, ...right }) => {
      if ((await findDenial(right)) === undefined) return [];
      const evidence = { user: right.user, action: actionOf(right), role };
      return [[right.user, finding('error', 'rights-missing', evidence, { component })] as const];
    }),
  );

  // Only the first denial of each user is reported. A Map keeps the last value of a key, so the list is reversed.
  const byUser = new Map(denied.flat().toReversed());
  return [...byUser.values()].toReversed();
}

/** Whether the user of `admin.conf` may do everything. */
export async function checkAdminRights(findDenial: Authorizer): Promise<readonly Finding[]> {
  const { commonName: user, organization = '' } = ADMIN.subject;
  const reason = await findDenial({ user, groups: [organization], verb: '*', resource: '*/*' });
  return reason === undefined ? [] : [finding('error', 'admin-denied', { reason })];
}

/** The kubectl option for the subject to which Kubernetes binds this default role; undefined for roles that are not checked. */
function defaultSubject(role: string): string | undefined {
  const [, controller] = /^system:controller:(.+)$/.exec(role) ?? [];
  if (controller) return `--serviceaccount=kube-system:${controller}`;
  if (role === 'system:volume-scheduler') return '--user=system:kube-scheduler';
  return role === 'system:kube-scheduler' || role === 'system:kube-controller-manager' ? `--user=${role}` : undefined;
}

/** Reports the default roles of the scheduler, the controller manager and its controllers that have no binding with a subject. */
export async function checkDefaultBindings(api: Pick<ApiClient, 'list'>, signal: AbortSignal) {
  // from the cache of the API server
  const options = { query: { resourceVersion: 0 }, metadataOnly: true, signal };
  const query = { ...options.query, labelSelector: 'kubernetes.io/bootstrapping=rbac-defaults' };
  const [roles, bindings] = await Promise.all([
    api.list(PATHS.clusterRoles.all, { ...options, query }),
    api.list(PATHS.clusterRoleBindings.all, { signal, query }),
  ]);

  const byName = new Map(bindings.map((binding) => [nameOf(binding), binding]));
  const unbound = roles.map(nameOf).filter((name) => defaultSubject(name) && !byName.get(name)?.subjects?.length);
  if (!unbound.length) return [];

  // a binding that was created manually has no label
  const all = await api.list(PATHS.clusterRoleBindings.all, { signal });
  return unbound
    .filter((name) => !all.some(({ roleRef, subjects }) => roleRef?.name === name && subjects?.length))
    .map((role) => {
      const name = oneLine(role, 253);
      const exists = all.some((binding) => nameOf(binding) === role);
      return finding('warning', 'binding-missing', { name, exists, subject: defaultSubject(name) ?? '' });
    });
}
