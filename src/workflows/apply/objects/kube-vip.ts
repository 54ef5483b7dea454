import { deleteObject, type ObjectApi, type RetryOptions, readObject, retryFor } from '../../../clients/api-retry.ts';
import { hasKubeVip } from '../../../config/cluster.ts';
import { PATHS } from '../../../kubernetes/api/objects.ts';
import { KUBE_VIP_USERS } from '../../../pki/inventory.ts';
import { objectName } from '../../../render/cluster/object.ts';
import { kubeVipRights } from '../../../render/load-balancer/kube-vip.ts';
import { deletionOf } from '../../../rollout/objects/diff-objects.ts';
import type { ObjectChange } from '../../../rollout/plan/types.ts';
import { scaled } from '../../../util/timeouts.ts';
import type { ApiTaskContext } from '../context.ts';
import { defineApiTask, type Task } from '../task.ts';
import { openApiWithObjectLock, planApplyingObjects } from './api-objects.ts';

/**
 * The tasks that grant and revoke the permissions of kube-vip, the static pod that holds the API's virtual IP address.
 */

/** kube-vip needs these objects before it can take the address of the API. */
export const applyKubeVipObjects = defineApiTask((input) => {
  if (!hasKubeVip(input.config.cluster)) return undefined;
  const desired = input.read.desiredObjects();
  if (!desired) return undefined;

  return { step: 'API objects for kube-vip', ...planApplyingObjects(input, kubeVipRights(desired.objects)) };
});

/**
 * Grants kube-vip its access to Services before the nodes are updated. Each kube-vip starts to handle Services as soon as it has
 * this access. If that breaks it, it then breaks on the first updated node, which can be rolled back. With a later grant, it
 * would break on all nodes at once.
 */
export const grantKubeVipServiceAccess: Task = (input) => {
  if (!input.api || !input.config.cluster.loadBalancer.services) return undefined;
  const desired = input.read.desiredObjects();
  if (!desired) return undefined;

  const objects = desired.objects.filter(({ kind, name }) => name.includes('kube-vip') && kind !== 'RoleBinding');
  return planApplyingObjects(input, objects);
};

/** Removes the permissions of kube-vip when the cluster no longer uses it. */
export const removeKubeVipObjects = defineApiTask(async (input) => {
  const { api, chosen } = input;
  const { cluster } = input.config;
  if (!api || hasKubeVip(cluster)) return undefined;
  // nodes that are not updated may still need them
  if (!cluster.controlPlaneNodes.every(({ name }) => chosen.has(name))) return undefined;

  const objects = await planRoleBindingDeletion(api);
  if (!objects.length) return undefined;

  const run = async ({ results, signal }: ApiTaskContext) => {
    const retry = retryFor(scaled(60), signal);
    const lockedApi = await openApiWithObjectLock(input);
    const deleted = await deleteKubeVipRoleBinding(lockedApi, objects, retry);
    results.objects.push(...deleted);
  };
  return { objects, run };
});

const ROLE_BINDING_REF = { kind: 'RoleBinding', namespace: 'kube-system', name: 'kube-vip' };

const ROLE_BINDING_PATH = PATHS.roleBindings.named(ROLE_BINDING_REF.namespace, ROLE_BINDING_REF.name);

const ROLE_BINDING_NAME = objectName(ROLE_BINDING_REF);

/**
 * If kube-vip no longer holds the virtual IP address, its permission must be removed. Otherwise a machine that was offline would
 * start its old kube-vip and take over the address.
 */
export async function planRoleBindingDeletion(api: ObjectApi): Promise<readonly ObjectChange[]> {
  const binding = await readObject(api, ROLE_BINDING_PATH, ROLE_BINDING_NAME, retryFor(10));
  // other installers create their own kube-vip objects
  const isOurs = binding?.subjects?.some(({ name }) => name?.startsWith(KUBE_VIP_USERS));
  return isOurs ? [deletionOf(ROLE_BINDING_REF)] : [];
}

/**
 * Deletes the RoleBinding if the plan says so.
 * @returns what was deleted
 */
export async function deleteKubeVipRoleBinding(
  api: ObjectApi,
  planned: readonly ObjectChange[],
  retry: RetryOptions,
): Promise<readonly string[]> {
  if (!planned.some(({ kind, object }) => kind === 'delete' && object === ROLE_BINDING_NAME)) return [];
  await deleteObject(api, ROLE_BINDING_PATH, ROLE_BINDING_NAME, retry);
  return [ROLE_BINDING_NAME];
}
