// @module-tag slow: 60 s
import { describe, expect, test } from 'vitest';
import { realApi } from '../support/real-api.ts';
import { needTool } from '../support/tools.ts';

const WORKLOADS = {
  coreDns: '/apis/apps/v1/namespaces/kube-system/deployments/coredns',
  proxy: '/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy',
  flannel: '/apis/apps/v1/namespaces/kube-flannel/daemonsets/kube-flannel-ds',
};
const PROXY_CONFIG = '/api/v1/namespaces/kube-system/configmaps/kube-proxy';
const FLANNEL_CONFIG = '/api/v1/namespaces/kube-flannel/configmaps/kube-flannel-cfg';
const KUBE_ROUTER = '/apis/apps/v1/namespaces/kube-system/daemonsets/kube-router-firewall';
const SERVICE_CIDRS = '/apis/networking.k8s.io/v1/servicecidrs';

/** Each change stays in effect for the next ones. `restarts`: the workloads that get new pods; the object at `path` then contains `text`. */
const EFFECTS: readonly (readonly [field: string, value: unknown, restarts: string, path: string, text: string])[] = [
  ['spec.networking.plugin', 'flannel', 'flannel', FLANNEL_CONFIG, '10.244.0.0/16'],
  ['spec.networking.podSubnet', '10.244.0.0/15', 'proxy flannel', PROXY_CONFIG, '10.244.0.0/15'],
  ['spec.networking.vxlanPort', 8473, 'flannel', FLANNEL_CONFIG, '8473'],
  ['spec.networking.networkPolicy', true, '', KUBE_ROUTER, '--run-firewall=true'],
  ['spec.dns', { imageTag: 'v1.14.3' }, 'coreDns', WORKLOADS.coreDns, 'coredns:v1.14.3'],
  ['spec.proxy.config', { conntrack: { min: 4711 } }, 'proxy', PROXY_CONFIG, 'min: 4711'],
  ['spec.dns.disabled', true, '', WORKLOADS.coreDns, 'coredns:v1.14.3'],
  ['spec.proxy.disabled', true, '', WORKLOADS.proxy, 'kube-proxy:'],
];

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('in a real API', { timeout: 180_000 }, () => {
  const api = realApi();
  let settings: readonly string[] = ['--set', 'spec.networking.podSubnet=10.244.0.0/16'];
  const set = (field: string, value: unknown) => [...settings, '--set', `${field}=${JSON.stringify(value)}`];
  const generations = () =>
    Promise.all(Object.values(WORKLOADS).map(async (path) => (await api.get(path))?.metadata.generation));

  test('the objects of a cluster cause no warning about its ranges', async () => {
    expect(await api.apply(0, ...settings)).not.toContain('spec.networking.');
  });

  test.each(EFFECTS)('a change of %s has its documented effect', async (field, value, restarts, path, text) => {
    const before = await generations();
    settings = set(field, value);
    await api.apply(0, ...settings);
    const after = await generations();
    expect(
      Object.keys(WORKLOADS)
        .filter((_, i) => after[i] !== before[i])
        .join(' '),
    ).toBe(restarts);
    expect(JSON.stringify(await api.get(path))).toContain(text);
  });

  test('the plan names the policies that cease or begin to apply, and a node that is down delays the removal', async () => {
    const deny = { metadata: { name: 'deny' }, spec: { podSelector: {} } };
    await api.send('POST', '/apis/networking.k8s.io/v1/namespaces/default/networkpolicies', deny);
    const pods = '/api/v1/namespaces/kube-system/pods';
    const { metadata, spec } = (await api.get(KUBE_ROUTER)).spec.template;
    await api.send('POST', pods, { metadata: { ...metadata, name: 'old' }, spec: { ...spec, nodeName: 'cp1' } });
    // a field of another manager must not keep the container
    const containers = [{ ...spec.containers[0], image: 'edited' }];
    await api.send('PATCH', KUBE_ROUTER, { spec: { template: { spec: { containers } } } });
    const on = settings;
    settings = set('spec.networking.networkPolicy', false);

    const said = await api.apply(0, ...settings);
    expect(said).toContain('NetworkPolicies cease to apply: default/deny');
    expect(said).toContain('may still have the rules of NetworkPolicies: cp1');
    expect((await api.get(KUBE_ROUTER)).spec.template.spec.containers).toMatchObject([{ name: 'done' }]);
    expect(await api.plan(2, ...on)).toContain('NetworkPolicies begin to apply: default/deny');

    await api.send('DELETE', `${pods}/old?gracePeriodSeconds=0`);
    await api.apply(0, ...settings);
    expect(await api.get(KUBE_ROUTER)).toBeUndefined();
    expect(await api.get('/apis/rbac.authorization.k8s.io/v1/clusterroles/kube-router-firewall')).toBeUndefined();
  });

  test('`status --kubeconfig` notes the policies that flannel ignores', async () => {
    // no pod of the control plane exists
    const said = await api.run(2, 'status', '--kubeconfig', 'super-admin.conf', ...settings);
    expect(said).toMatch(/flannel does not enforce NetworkPolicies.*default\/deny/);
  });

  test('a repeated apply fails while a ready node does not enforce the policies', async () => {
    const setStatus = (status: object) => api.send('PATCH', '/api/v1/nodes/cp1/status', { status });
    const on = set('spec.networking.networkPolicy', true);
    const failure = 'does not enforce NetworkPolicies on these nodes: cp1';

    await setStatus({ conditions: [{ type: 'Ready', status: 'True' }] });
    expect(await api.apply(1, ...on, '--timeout', '5s')).toContain(failure);
    expect(await api.apply(1, ...on, '--timeout', '5s')).toContain(failure);

    await setStatus({ conditions: [] });
    await api.apply(0, ...settings);
  });

  test("flannel's port can only be removed after it was set to the default", async () => {
    const without = settings.map((each) =>
      each.replace(/^spec.networking.vxlanPort=.*/, 'spec.networking.plugin=flannel'),
    );
    expect(await api.apply(76, ...without)).toContain('would keep the port 8473 until they reboot');
    await api.apply(0, ...set('spec.networking.vxlanPort', 8472));
    await api.apply(0, ...without);
  });

  test('a resized Service range causes a warning until a ServiceCIDR provides it', async () => {
    const apply = (range: string) => api.apply(0, ...set('spec.networking.serviceSubnet', range));
    expect(await apply('10.96.0.0/16')).toContain('still get addresses in 10.96.0.0/12. Restore that range');
    expect(await apply('10.96.0.0/11')).toContain('To use all of 10.96.0.0/11, add a ServiceCIDR');
    await api.send('POST', SERVICE_CIDRS, { metadata: { name: 'more' }, spec: { cidrs: ['10.96.0.0/11'] } });
    expect(await apply('10.96.0.0/11')).not.toContain('ServiceCIDR');
  });

  test('a second family of pod addresses causes a warning for nodes that cannot get it', async () => {
    const ranges = (...podCIDRs: readonly string[]) => api.send('PATCH', '/api/v1/nodes/cp1', { spec: { podCIDRs } });
    expect((await ranges('10.244.0.0/24')).status).toBe(200);
    expect((await ranges('10.244.0.0/24', 'fd00:244::/64')).status).toBe(422);
    settings = set('spec.networking.serviceSubnet', '10.96.0.0/12,fd00:96::/112');
    settings = set('spec.nodes[0].addresses', ['192.0.2.11', '2001:db8::11']);
    const said = await api.apply(0, ...set('spec.networking.podSubnet', '10.244.0.0/15,fd00:244::/56'));
    expect(said).toContain('existing nodes get no pod range in fd00:244::/56 (cp1)');
    expect(said).not.toContain('ServiceCIDR');
  });
});
