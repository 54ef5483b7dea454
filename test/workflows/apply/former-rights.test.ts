import { expect, test } from 'vitest';
import { retryFor } from '../../../src/clients/api-retry.ts';
import { deleteKubeVipRoleBinding, planRoleBindingDeletion } from '../../../src/workflows/apply/objects/kube-vip.ts';
import { objectsServer } from '../../support/objects-server.ts';

const PATH = '/apis/rbac.authorization.k8s.io/v1/namespaces/kube-system/rolebindings/kube-vip';
const bindingOf = (name: string) => ({ metadata: { name: 'kube-vip' }, subjects: [{ kind: 'User', name }] });

test('the permission of kube-vip is removed if another load balancer holds the address', async () => {
  const { api, stored, put } = await objectsServer();
  expect(await planRoleBindingDeletion(api)).toEqual([]);
  put(PATH, bindingOf('bootstrap:kube-vip:cp3'));
  const planned = await planRoleBindingDeletion(api);
  expect(planned).toEqual([
    {
      kind: 'delete',
      object: 'RoleBinding kube-system/kube-vip',
      ref: { kind: 'RoleBinding', namespace: 'kube-system', name: 'kube-vip' },
      fields: [],
    },
  ]);
  expect(await deleteKubeVipRoleBinding(api, [], retryFor(0))).toEqual([]);
  expect(stored.has(PATH)).toBe(true);
  expect(await deleteKubeVipRoleBinding(api, planned, retryFor(0))).toEqual(['RoleBinding kube-system/kube-vip']);
  expect(stored.has(PATH)).toBe(false);
});

test('the permission of a kube-vip from another installer is kept', async () => {
  const { api, put } = await objectsServer();
  put(PATH, bindingOf('system:serviceaccount:kube-system:kube-vip'));
  expect(await planRoleBindingDeletion(api)).toEqual([]);
});
