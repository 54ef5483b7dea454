import { execFileSync } from 'node:child_process';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { clusterObjects } from '../../../src/render/cluster/cluster-objects.ts';
import {
  clusterOf,
  contextFor,
  diagnosticsOf,
  fakePki,
  render,
  specOf,
  textOf,
} from '../../support/render-fixtures.ts';
import { clusterFaults } from '../../support/spec.ts';
import { withoutProtections } from '../../support/without-protections.ts';

const held = (more: object = {}) =>
  specOf(3, { controlPlaneEndpoint: '10.0.0.10', loadBalancer: { type: 'kube-vip', interface: 'eth1' }, ...more });

test('kube-vip connects to the API server of its own node, never to the virtual IP', async () => {
  const output = await render(held());
  for (const [i, address] of ['10.0.0.11', '10.0.0.12', '10.0.0.13'].entries()) {
    const [container] = parse(textOf(output, '/etc/kubernetes/manifests/kube-vip.yaml', i)).spec.containers;
    const env = new Map(container.env.map(({ name, value }: { name: string; value: string }) => [name, value]));
    expect(env.get('address')).toBe('10.0.0.10');
    expect(env.get('vip_interface')).toBe('eth1');
    expect(env.get('vip_nodename')).toBe(`cp${i + 1}`);
    const { clusters, users } = parse(textOf(output, String(env.get('k8s_config_file')), i));
    expect(clusters[0].cluster.server).toBe(`https://${address}:6443`);
    const mounted = container.volumeMounts.map(({ mountPath }: { mountPath: string }) => mountPath);
    const { user } = users[0];
    for (const path of [user['client-certificate'], user['client-key'], clusters[0].cluster['certificate-authority']])
      expect(mounted.some((mount: string) => path === mount || path.startsWith(`${mount}/`))).toBe(true);
  }
});

test('the kube-vip user includes the node address, so a removed machine loses access even if its name is reused', async () => {
  const cluster = clusterOf(held());
  const { objects } = clusterObjects(cluster, fakePki(cluster), await contextFor(cluster));
  const { data } = objects.find(({ kind, name }) => kind === 'RoleBinding' && name === 'kube-vip') ?? {};
  expect(data?.['subjects']).toEqual(
    ['cp1@10.0.0.11', 'cp2@10.0.0.12', 'cp3@10.0.0.13'].map((node) => ({
      apiGroup: 'rbac.authorization.k8s.io',
      kind: 'User',
      name: `bootstrap:kube-vip:${node}`,
    })),
  );
  const output = await render(held());
  expect(textOf(output, '/etc/kubernetes/kube-vip.conf', 1)).toContain('bootstrap:kube-vip:cp2@10.0.0.12');
});

test('kube-vip does not run with an external load balancer, or on workers', async () => {
  const output = await render(specOf(3));
  expect(output.fileSets.flatMap(({ files }) => files.filter(({ path }) => path.includes('kube-vip')))).toEqual([]);
  const workers = [{ name: 'w1', role: 'worker', addresses: ['10.0.0.21'] }];
  const { nodes } = specOf(3) as { nodes: readonly object[] };
  const mixed = await render(held({ nodes: [...nodes, ...workers] }));
  const on = mixed.fileSets.filter(({ files }) => files.some(({ path }) => path.endsWith('/kube-vip.yaml')));
  expect(on.map(({ node }) => node)).toEqual(['cp1', 'cp2', 'cp3']);
});

test('with BGP, every control-plane node has the virtual IP and announces it while its own API server is ready', async () => {
  const bgp = {
    as: 65000,
    peers: [
      { address: '10.0.0.1', as: 65001 },
      { address: 'fd00::1', as: 65001 },
    ],
  };
  const loadBalancer = { type: 'kube-vip', bgp };
  const [container] = parse(textOf(await render(held({ loadBalancer })), '/etc/kubernetes/manifests/kube-vip.yaml', 1))
    .spec.containers;
  const env = Object.fromEntries(
    container.env.map(({ name, value }: { name: string; value: string }) => [name, value]),
  );
  expect(env).toMatchObject({
    bgp_as: '65000',
    bgp_peers: '10.0.0.1:65001::false,[fd00::1]:65001::false',
    bgp_routerid: '10.0.0.12',
    control_plane_health_check_address: 'https://10.0.0.12:6443/readyz',
    vip_interface: 'lo',
  });
  expect(Object.keys(env).filter((name) => /arp|lease|election/i.test(name))).toEqual([]);
  const elsewhere = await diagnosticsOf(held({ loadBalancer: { type: 'external', bgp } })).catch(
    (error) => error.diagnostics,
  );
  expect(JSON.stringify(elsewhere)).toContain('only kube-vip supports BGP');
});

test('without `interface`, kube-vip sets the address on the network interface that is connected to its network', async () => {
  const output = await render(held({ loadBalancer: { type: 'kube-vip' } }));
  const { containers, volumes } = parse(textOf(output, '/etc/kubernetes/manifests/kube-vip.yaml')).spec;
  expect(containers[0].args).toContain('--config-file=/run/kube-vip.yaml');
  expect(volumes).toContainEqual({ name: 'config', hostPath: { path: '/run/kube-vip.yaml', type: 'FileOrCreate' } });

  const dropIn = textOf(output, '/etc/systemd/system/kubelet.service.d/20-bootstrap.conf').replaceAll('\\\n', '');
  const [, script = '', ...args] =
    /^ExecStartPre=-\/bin\/sh -c "(.*kube-vip\.yaml)"\s+(\S+)\s+(\S+)/m.exec(dropIn) ?? [];
  expect(args).toEqual(['-4', '10.0.0.10']);
  // Vagrant: the default route leads through a card that has the same address on every machine
  const routes = 'default via 10.0.2.2 dev eth0\n10.0.0.0/24 dev eth1 proto kernel scope link src 10.0.0.11';
  const found = (list: string) =>
    execFileSync(
      'sh',
      ['-c', `ip() { echo '${list}'; }\n${script.replaceAll('$$', '$').replace(/>\S+$/, '')}`, ...args],
      {
        encoding: 'utf8',
      },
    );
  expect(found(routes)).toBe('interface: eth1\n');
  expect(found('default via 10.0.2.2 dev eth0')).toBe('interface:\n');
});

test('kube-vip has a memory limit, and checks its API server every 5 seconds', async () => {
  const bgp = { as: 65000, peers: [{ address: '10.0.0.1', as: 65001 }] };
  const output = await render(held({ loadBalancer: { type: 'kube-vip', bgp } }));
  const [{ env, resources }] = parse(textOf(output, '/etc/kubernetes/manifests/kube-vip.yaml')).spec.containers;
  expect(env).toContainEqual({ name: 'control_plane_health_check_period_seconds', value: '5' });
  expect(resources.limits).toEqual({ memory: '256Mi' });
});

test('a BGP peer of the wrong address family is an error, or a warning if another peer gets the route', () => {
  const diagnostics = (...routers: readonly string[]) => {
    const bgp = { as: 65000, peers: routers.map((address) => ({ address, as: 65001 })) };
    const spec = held({ loadBalancer: { type: 'kube-vip', bgp } });
    const text = JSON.stringify(withoutProtections(spec));
    return clusterFaults(text).map(({ severity, at }) => `${severity} ${at?.path}`);
  };
  expect(diagnostics('10.0.0.1')).toEqual([]);
  expect(diagnostics('fd00::1')).toEqual(['error spec.loadBalancer.bgp.peers[0].address']);
  // the other router gets it
  expect(diagnostics('10.0.0.1', 'fd00::1')).toEqual(['warning spec.loadBalancer.bgp.peers[1].address']);
});

test('an endpoint that kube-vip cannot serve is rejected', async () => {
  const why = (endpoint: string) => {
    try {
      clusterOf(held({ controlPlaneEndpoint: endpoint }));
      return '';
    } catch (error) {
      return String(
        (error as { diagnostics?: readonly { message: string }[] }).diagnostics?.map(({ message }) => message),
      );
    }
  };
  expect(why('api.example.com')).toContain('kube-vip needs an IP address, not a name');
  expect(why('10.0.0.12')).toContain('kube-vip needs an unused one');
  expect(why('10.0.0.10:8443')).toContain('port 8443 must be that of the API servers (6443)');
  expect(await diagnosticsOf(held())).toEqual([]);
});
