// @module-tag slow: 25 s
import { describe, expect, test } from 'vitest';
import { bootstrap } from '../support/cli.ts';
import { realApi } from '../support/real-api.ts';
import { needTool } from '../support/tools.ts';
import { eventually } from '../world/world.ts';

const BINDINGS = '/apis/rbac.authorization.k8s.io/v1/clusterrolebindings';

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('edited bindings', { timeout: 180_000 }, () => {
  const api = realApi();
  const setAdmins = (...users: readonly string[]) => api.setSpec({ access: { admins: { users } } });
  const user = (name: string) => ({ apiGroup: 'rbac.authorization.k8s.io', kind: 'User', name });
  const edit = async (binding: string, ...more: readonly string[]) => {
    const { subjects } = await api.get(`${BINDINGS}/${binding}`);
    await api.send('PATCH', `${BINDINGS}/${binding}?fieldManager=kubectl-edit`, {
      subjects: [...subjects, ...more.map(user)],
    });
  };
  /** Waits until the API server allows or forbids a user to list the nodes. */
  const expectAccess = (name: string, isAllowed: boolean, groups: readonly string[] = []) =>
    eventually(`${name} is ${isAllowed ? 'allowed' : 'forbidden'}`, async () => {
      const spec = { user: name, groups, resourceAttributes: { verb: 'list', resource: 'nodes' } };
      const { body } = await api.send('POST', '/apis/authorization.k8s.io/v1/subjectaccessreviews', { spec });
      return (body as { status: { allowed: boolean } }).status.allowed === isAllowed;
    });

  test('a removed admin loses access although the binding was edited, and all plans show the names', async () => {
    setAdmins('ann', 'bob');
    expect(await api.plan(2)).toContain('+ ClusterRoleBinding bootstrap:admins + User ann + User bob');
    await api.apply();
    await edit('bootstrap:admins', 'eve');
    await expectAccess('eve', true);

    setAdmins('ann', 'carol');
    const { stdout } = bootstrap(api.dir, 'apply', '--objects', '--dry-run', '-o', 'json');
    expect(JSON.parse(stdout).objects).toContainEqual(
      expect.objectContaining({ added: ['User carol'], removed: ['User bob', 'User eve'] }),
    );
    const names = '- User bob - User eve + User carol';
    expect(await api.run(2, 'plan', '--kubeconfig', 'admin.conf')).toContain(names);
    expect(await api.apply()).toContain(names);
    await expectAccess('carol', true);
    await expectAccess('bob', false);
    await expectAccess('eve', false);
    await api.plan(0);
  });

  test('the plan lists the last admins when their binding is deleted', async () => {
    setAdmins();
    expect(await api.apply()).toContain('- ClusterRoleBinding bootstrap:admins - User ann - User carol');
    await expectAccess('ann', false);
  });

  test('a user who was added to the readers is removed, but one in a binding of kubeadm is kept', async () => {
    await edit('bootstrap:readers', 'eve');
    await edit('kubeadm:cluster-admins', 'dan');
    await expectAccess('eve', true);
    expect(await api.apply()).toContain('bootstrap:readers: subjects - User eve');
    await expectAccess('eve', false);
    await expectAccess('dan', true);
  });

  test('readers lose access when their template is empty', async () => {
    await expectAccess('rob', true, ['bootstrap:readers']);
    api.write('templates/cluster/readers.yaml.hbs', '# no readers\n');
    await api.apply();
    await expectAccess('rob', false, ['bootstrap:readers']);
  });

  test('every plan warns if the subjects of an addon are kept', async () => {
    const roleRef = { apiGroup: 'rbac.authorization.k8s.io', kind: 'ClusterRole', name: 'view' };
    const binding = { apiVersion: 'rbac.authorization.k8s.io/v1', kind: 'ClusterRoleBinding', roleRef };
    api.write('addons/team.json', JSON.stringify({ ...binding, metadata: { name: 'team' }, subjects: [user('ann')] }));
    await api.apply();
    await edit('team', 'eve');
    expect(await api.plan(0)).toContain('ClusterRoleBinding team: "kubectl-edit" has changed its subjects');
  });
});
