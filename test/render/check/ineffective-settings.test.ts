import { describe, expect, it } from 'vitest';
import { diagnosticsOf, specOf } from '../../support/render-fixtures.ts';

// @module-tag slow: 5 s

/** The problems of three control-plane nodes with these settings, without line and column. */
const problemsOf = async (more: object) =>
  (await diagnosticsOf(specOf(3, more))).map((text) => text.replace(/cluster\.yaml:\d+:\d+: /, ''));

const only = (pattern: string) => [expect.stringMatching(new RegExp(pattern))];
const args = (block: string, extraArgs: object) =>
  block === 'etcd' ? { etcd: { local: { extraArgs } } } : { [block]: { extraArgs } };
const kubelet = (config: object) => ({ kubelet: { config } });
const proxy = (config: object) => ({ proxy: { config } });
const CP1 = { name: 'cp1', addresses: ['10.0.0.11'] };
const WORKER = { name: 'w1', role: 'worker', addresses: ['10.0.0.21'] };

describe('the address of one node in a setting for all nodes', () => {
  it.each([
    ['etcd', 'listen-client-urls', 'https://127.0.0.1:2379,https://10.0.0.11:2379', 'error'],
    ['etcd', 'listen-peer-urls', 'https://10.0.0.11:2380', 'error'],
    ['etcd', 'listen-metrics-urls', 'http://10.0.0.11:2381', 'error'],
    ['etcd', 'initial-advertise-peer-urls', 'https://10.0.0.11:2380', 'error'],
    ['etcd', 'advertise-client-urls', 'https://cp1:2379', 'warning'],
    ['apiServer', 'bind-address', '10.0.0.11', 'error'],
    ['apiServer', 'advertise-address', '10.0.0.11', 'warning'],
    ['apiServer', 'etcd-servers', 'https://10.0.0.11:2379', 'warning'],
    ['controllerManager', 'bind-address', '10.0.0.11', 'error'],
    ['scheduler', 'bind-address', '10.0.0.11', 'error'],
    ['kubelet', 'node-ip', '10.0.0.11', 'warning'],
  ])('is reported once in %s --%s', async (block, flag, value, severity) => {
    const found = await problemsOf(args(block, { [flag]: value }));
    expect(found.filter((text) => text.includes(`extraArgs.${flag}: `))).toEqual(
      only(`^${severity} .* belongs to the node cp1, .*spec.nodes\\[\\].${block}`),
    );
  });

  it('is rejected in the configuration of the kubelet', async () => {
    expect(await problemsOf(kubelet({ address: '10.0.0.11' }))).toEqual(only('^error spec.kubelet.config.address: '));
  });

  it('is accepted for its own node, as are wildcards and lists of all members', async () => {
    const nodes = [11, 12, 13].map((host) => ({
      name: `cp${host}`,
      addresses: [`10.0.0.${host}`],
      ...args('etcd', { 'listen-metrics-urls': `http://10.0.0.${host}:2381` }),
    }));
    const servers = nodes.map(({ addresses }) => `https://${addresses}:2379`).join();
    const shared = args('apiServer', { 'etcd-servers': servers, 'bind-address': '0.0.0.0' });
    expect(await problemsOf({ nodes, ...shared })).toEqual([]);
  });
});

describe('a file that only a node of kubeadm reads', () => {
  const DROP_INS = '/etc/systemd/system/kubelet.service.d';

  it.each([
    ['/etc/default/kubelet', 'KUBELET_EXTRA_ARGS=--v=2', 'kubelet.extraArgs'],
    ['/etc/sysconfig/kubelet', 'KUBELET_EXTRA_ARGS="\\\n --v=2"', 'kubelet.extraArgs'],
    ['/var/lib/kubelet/kubeadm-flags.env', 'KUBELET_KUBEADM_ARGS="--v=2"', 'kubelet.extraArgs'],
    [`${DROP_INS}/30-a.conf`, '[Service]\nEnvironment="KUBELET_EXTRA_ARGS=--v=2"', 'kubelet.extraArgs'],
    [`${DROP_INS}/10-a.conf`, '[Service]\nExecStart=\nExecStart=/usr/bin/kubelet --v=2', 'kubelet.extraArgs'],
    ['/etc/kubernetes/kubelet.conf.d/a.conf', 'maxPods: 9', 'kubelet.config'],
    ['/etc/kubernetes/patches/etcd.yaml', 'spec: {}', 'patches'],
  ])('gets a warning with the field to use: %s', async (path, content, field) => {
    expect(await problemsOf({ files: [{ path, content }] })).toEqual(only(`^warning spec.files.0.: .* spec.${field}$`));
  });

  it('gets none if it has no flags, or a later drop-in uses them', async () => {
    const path = '/etc/default/kubelet';
    const empty = '# KUBELET_EXTRA_ARGS=--v=2\nKUBELET_EXTRA_ARGS=""\n';
    expect(await problemsOf({ files: [{ path, content: empty }] })).toEqual([]);
    const unit = `[Service]\nEnvironmentFile=${path}\nExecStart=\nExecStart=/usr/bin/kubelet $KUBELET_EXTRA_ARGS`;
    const files = [
      { path, content: 'KUBELET_EXTRA_ARGS=--v=2' },
      { path: `${DROP_INS}/30-a.conf`, content: unit },
    ];
    expect(await problemsOf({ files })).toEqual([]);
  });
});

describe('a pod that was written for kubeadm', () => {
  const SUPER_ADMIN = '/etc/kubernetes/super-admin.conf';
  const mounting = (paths: readonly string[], container: object = {}) => {
    const volumeMounts = paths.map((mountPath, i) => ({ name: `v${i}`, mountPath }));
    const spec = {
      hostNetwork: true,
      containers: [{ name: 'own', image: 'example.com/own:1', volumeMounts, ...container }],
      volumes: paths.map((path, i) => ({ name: `v${i}`, hostPath: { path } })),
    };
    const manifest = { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'own', namespace: 'kube-system' }, spec };
    return { staticPods: [{ manifest }] };
  };

  it.each([
    ['as a volume', mounting([SUPER_ADMIN])],
    ['in an argument', mounting(['/etc/kubernetes'], { args: [`--kubeconfig=${SUPER_ADMIN}`] })],
    [
      'as a subPath',
      mounting(['/etc/kubernetes'], { volumeMounts: [{ name: 'v0', mountPath: '/a', subPath: 'super-admin.conf' }] }),
    ],
    ['in extraVolumes', { scheduler: { extraVolumes: [{ name: 'a', hostPath: SUPER_ADMIN, mountPath: '/a' }] } }],
  ])('gets a warning for a missing file %s', async (_, spec) => {
    expect(await problemsOf(spec)).toEqual(only(`^warning .*does not install ${SUPER_ADMIN}`));
    expect(await problemsOf({ ...spec, files: [{ path: SUPER_ADMIN, content: 'a: b' }] })).toEqual([]);
  });

  it('gets a warning only on nodes that lack the file', async () => {
    const [entry] = mounting(['/etc/kubernetes/pki/etcd']).staticPods;
    const on = (name: string) => problemsOf({ nodes: [CP1, WORKER], staticPods: [{ ...entry, nodes: [name] }] });
    expect(await on('w1')).toEqual(only('on worker nodes'));
    expect(await on('cp1')).toEqual([]);
  });

  it('must mount the certificates that a kubeconfig refers to', async () => {
    const paths = ['/etc/kubernetes/scheduler.conf', '/etc/kubernetes/pki/scheduler'];
    expect(String(await problemsOf(mounting(paths.slice(0, 1))))).toContain(`also mount ${paths[1]} at`);
    expect(String(await problemsOf(mounting(paths)))).not.toContain('also mount');
  });
});

describe('settings of different components', () => {
  const grace = (period: string) => args('controllerManager', { 'node-monitor-grace-period': period });
  const flannel = (podSubnet = '10.244.0.0/16') => ({ networking: { plugin: 'flannel', podSubnet } });
  const kubeletCa = args('apiServer', { 'kubelet-certificate-authority': '/etc/kubernetes/pki/ca-bundle.crt' });
  const ports = (range: string) => args('apiServer', { 'service-node-port-range': range });
  const ownDns = kubelet({ clusterDNS: ['10.96.0.53'] });

  it.each<[string, object, object]>([
    ['node-monitor-grace-period', grace('5s'), grace('40s')],
    ['node-monitor-grace-period', grace('10s'), { ...grace('10s'), ...kubelet({ nodeLeaseDurationSeconds: 8 }) }],
    ['node-monitor-grace-period', grace('8s'), { ...grace('8s'), ...kubelet({ nodeStatusUpdateFrequency: '2s' }) }],
    [
      'nodeLeaseDurationSeconds',
      { nodes: [CP1, { ...WORKER, ...kubelet({ nodeLeaseDurationSeconds: 240 }) }] },
      kubelet({ nodeStatusUpdateFrequency: '2m' }),
    ],
    ['clusterDNS', ownDns, { ...ownDns, dns: { disabled: true } }],
    ['clusterDNS', kubelet({ clusterDNS: [] }), kubelet({ clusterDNS: ['169.254.20.10'] })],
    ['clusterDomain', kubelet({ clusterDomain: 'example.org' }), { networking: { dnsDomain: 'example.org' } }],
    ['nodePortAddresses', proxy({ nodePortAddresses: ['192.0.2.0/24'] }), proxy({ nodePortAddresses: ['primary'] })],
    ['nodePortAddresses', proxy({ nodePortAddresses: ['fd00::/64'] }), proxy({ nodePortAddresses: ['10.0.0.11/32'] })],
    ['clusterCIDR', proxy({ clusterCIDR: '10.245.0.0/16' }), proxy({ clusterCIDR: '10.244.0.0/15' })],
    ['metricsBindAddress', proxy({ metricsBindAddress: '10.0.0.11:10249' }), proxy({ metricsBindAddress: '0.0.0.0' })],
    ['hostnameOverride', proxy({ hostnameOverride: 'cp1' }), proxy({ hostnameOverride: '' })],
    ['proxy.config', { proxy: { disabled: true, config: { oomScoreAdj: 1 } } }, { proxy: { disabled: true } }],
    ['maxPods', { ...flannel(), ...kubelet({ maxPods: 300 }) }, kubelet({ maxPods: 300 })],
    ['podSubnet', flannel('10.244.0.0/23'), flannel('10.244.0.0/22')],
    [
      'allocate-node-cidrs',
      { ...flannel(), ...args('controllerManager', { 'allocate-node-cidrs': false }) },
      flannel(),
    ],
    ['kubelet-certificate-authority', kubeletCa, { ...kubeletCa, kubelet: { serverCertificates: true } }],
    ['service-node-port-range', ports('80-32767'), ports('10251-32767')],
  ])('get a warning at %s only if they contradict each other', async (field, wrong, right) => {
    expect(await problemsOf(wrong)).toEqual(only(`^warning \\S*${field}: `));
    expect(await problemsOf(right)).toEqual([]);
  });

  it('get one error for all OIDC flags that conflict with an authentication file', async () => {
    const flags = { 'oidc-issuer-url': 'https://a.example.com', 'oidc-client-id': 'a', 'oidc-groups-claim': 'groups' };
    const config = { 'authentication-config': '/etc/kubernetes/policy/authentication.yaml' };
    expect(await problemsOf(args('apiServer', { ...config, ...flags }))).toEqual(
      only('^error \\S*oidc-issuer-url: .*spec.access.oidc'),
    );
    expect(await problemsOf(args('apiServer', { ...flags, 'authentication-config': null }))).toEqual([]);
    expect(await problemsOf({ access: { oidc: [{ issuer: 'https://a.example.com', clientID: 'a' }] } })).toEqual([]);
  });
});

describe('a setting that only health checks would notice', () => {
  const OWN = '/etc/kubernetes/own';
  const withFile = (block: string, flag: string, data: object, extraArgs = {}) => ({
    [block]: {
      extraArgs: { [flag]: `${OWN}/a.yaml`, ...extraArgs },
      extraVolumes: [{ name: 'own', hostPath: OWN, mountPath: OWN, readOnly: true }],
    },
    files: [{ path: `${OWN}/a.yaml`, content: JSON.stringify(data) }],
  });
  const SCHEDULER = {
    apiVersion: 'kubescheduler.config.k8s.io/v1',
    kind: 'KubeSchedulerConfiguration',
    clientConnection: { kubeconfig: '/etc/kubernetes/scheduler.conf' },
  };
  const scheduler = (more: object, flags = {}) => withFile('scheduler', 'config', { ...SCHEDULER, ...more }, flags);
  const issuer = (url: string) => args('apiServer', { 'oidc-issuer-url': url, 'oidc-client-id': 'a' });
  const UNFILLED = `https://sso.\${DOMAIN}`;
  const WEBHOOK = {
    clusters: [{ name: 'a', cluster: { server: UNFILLED } }],
    contexts: [{ name: 'a', context: { cluster: 'a' } }],
    'current-context': 'a',
  };
  const NO_ELECTION = { leaderElection: { leaderElect: false } };
  const MERGED = { mergeDefaultEvictionSettings: true };

  it.each([
    ['controllerManager.*leader election is off', args('controllerManager', { 'leader-elect': '0' })],
    ['scheduler.*leader election is off', scheduler(NO_ELECTION, { 'leader-elect': null })],
    ['no profile named default-scheduler', scheduler({ profiles: [{ schedulerName: 'a' }] })],
    ['turns off replicaset', args('controllerManager', { controllers: '*,-replicaset-controller' })],
    ['DOMAIN.*does not start', issuer(UNFILLED)],
    ['REALM", which nothing fills;', issuer('https://sso.example/$REALM')],
    ['is not a valid URL', issuer('https://sso.example/100%')],
    ['issuer.*DOMAIN', { access: { oidc: [{ issuer: UNFILLED, clientID: 'a' }] } }],
    ['server.*DOMAIN', withFile('apiServer', 'authentication-token-webhook-config-file', WEBHOOK)],
  ])('gets the warning "%s"', async (text, more) => {
    expect(await problemsOf(more)).toContainEqual(expect.stringMatching(`^warning .*${text}`));
  });

  it.each([
    ['the default thresholds are merged', kubelet({ evictionHard: { 'memory.available': '1Gi' }, ...MERGED })],
    ['a single node has no election', { nodes: [CP1], ...args('scheduler', { 'leader-elect': false }) }],
    ['the flag turns the election on', scheduler(NO_ELECTION)],
    ['the only profile has no name', scheduler({ profiles: [{}] })],
    ['a URL has a valid escape', issuer('https://sso.example:8443/a%20b')],
  ])('is accepted if %s', async (_, more) => expect(await problemsOf(more)).toEqual([]));
});
