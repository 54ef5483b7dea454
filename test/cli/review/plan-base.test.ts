import { cpSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { bootstrap, snapshot } from '../../support/cli.ts';
import { clusterText, profileText, repository, THREE_NODES } from '../../support/repository.ts';

/** The plan for an edit of the cluster file. */
function planEdit(before: object, after: object, ...args: readonly string[]) {
  const repo = repository({ 'cluster.yaml': clusterText(before) });
  repo.write({ 'cluster.yaml': clusterText(after) });
  const ran = repo.plan(...args);
  return { ...ran, text: ran.stdout.replace(/\s+/g, ' ') };
}

const flag = (v: number) => ({ scheduler: { extraArgs: { v } } });
const cilium = (MTU: number) => ({ networking: { plugin: 'cilium', cilium: { version: '1.20.0', values: { MTU } } } });
const WORKER = { name: 'w1', role: 'worker', addresses: ['10.0.0.21'] };

describe('the plan for one cluster', () => {
  test('shows one flag in a few lines, once for all nodes, and writes nothing', () => {
    const repo = repository({ 'cluster.yaml': clusterText(flag(2)) });
    expect(repo.plan()).toEqual({ status: 0, stdout: 'no changes since HEAD\n', stderr: '' });
    repo.write({ 'cluster.yaml': `# a comment\n${clusterText(flag(2))}` });
    expect(repo.plan().status).toBe(0);

    repo.write({ 'cluster.yaml': clusterText(flag(4)) });
    const before = snapshot(repo.root);
    const { status, stdout } = repo.plan();
    expect(status).toBe(2);
    expect(stdout).toMatch(
      /^cp1, cp2, cp3 {2}changes\n.*- {4}- --v=2\n +\+ {4}- --v=4\n.*kube-scheduler restarts: --v: 2 → 4/s,
    );
    expect(stdout).not.toContain('digest');
    expect(stdout.split('\n').length).toBeLessThan(20);
    expect(snapshot(repo.root)).toEqual(before);
  });

  test('has the keys of `plan` in JSON, and those of the comparison', () => {
    const { status, stdout } = planEdit(
      {},
      { apiServer: { certSANs: ['a.example.com'] } },
      '-o',
      'json',
      '--node',
      'cp2',
    );
    expect(status).toBe(2);
    expect(JSON.parse(stdout)).toMatchObject({
      state: 'changed',
      changes: true,
      base: { revision: 'HEAD', commit: expect.stringMatching(/^[0-9a-f]{40}$/) },
      nodes: [{ node: 'cp2', pods: [], kubelet: { action: 'none' } }],
      certificates: [{ node: 'cp2', path: 'pki/nodes/cp2/apiserver.crt', reasons: ['names +a.example.com'] }],
      objects: [{ kind: 'change', object: 'ConfigMap kube-system/kubeadm-config' }],
    });
  });

  test('shows new sources of the firewalls, although no file changes', () => {
    const { status, text } = planEdit({}, { networking: { firewallSources: ['10.0.0.0/16'] } });
    expect([status, text]).toEqual([2, expect.stringContaining('admit 10.0.0.0/16 instead of all sources')]);
  });

  test('counts --set as an edit', () => {
    const { status, stdout } = repository({ 'cluster.yaml': clusterText() }).plan(
      '--set',
      'spec.scheduler.extraArgs.v=4',
    );
    expect([status, stdout]).toEqual([2, expect.stringContaining('--v=4 is new')]);
  });

  const pod = (image: string) => ({
    serve: { endpoint: 'pods.example.com:8443' },
    staticPods: [
      {
        via: 'http',
        manifest: {
          apiVersion: 'v1',
          kind: 'Pod',
          metadata: { name: 'web' },
          spec: { containers: [{ name: 'a', image }] },
        },
      },
    ],
  });
  const chart = (version: string) => ({
    charts: [{ name: 'a', namespace: 'a', chart: 'oci://127.0.0.1:1/a', version }],
  });
  const cpuPolicy = { kubelet: { config: { cpuManagerPolicy: 'static', reservedSystemCPUs: '0' } } };
  const fiveNodes = [...THREE_NODES, ...[4, 5].map((i) => ({ name: `cp${i}`, addresses: [`10.0.0.1${i}`] }))];

  test.each<[string, object, object, RegExp]>([
    [
      'a new endpoint, next to the old one',
      {},
      { controlPlaneEndpoint: 'new.example.com' },
      /reissued apiserver of cp1, cp2, cp3: names \+new.example.com objects/,
    ],
    [
      'a removed sysctl',
      { kubelet: { config: { allowedUnsafeSysctls: ['net.*'] } } },
      {},
      /allowedUnsafeSysctls loses net/,
    ],
    ['new keys', {}, { pki: { algorithm: 'RSA-4096' } }, /key ECDSA-P256 → RSA-4096/],
    ['new members, which restart no other', {}, { nodes: fiveNodes }, /^cp4, cp5 first revision.*nothing stops/],
    [
      'a removed worker',
      { nodes: [...THREE_NODES, WORKER] },
      {},
      /^removes w1, .*its pods are evicted.*removes w1; drains w1/,
    ],
    [
      'a taint',
      { nodes: [...THREE_NODES, WORKER] },
      { nodes: [...THREE_NODES, { ...WORKER, taints: [{ key: 'a', effect: 'NoSchedule' }] }] },
      /Node w1: spec.taints \+ taint a:NoSchedule/,
    ],
    ['a drain', {}, cpuPolicy, /kubelet restarts: .* the node is drained.*pods are evicted/],
    ['a new admin', {}, { access: { admins: { users: ['ann'] } } }, /\+ User ann/],
    ['a pod by URL', pod('a:1'), pod('a:2'), /by URL cp1, cp2, cp3: default\/web is replaced/],
    ['a chart', chart('1.0.0'), chart('1.1.0'), /Helm release \S+: version 1.0.0 → 1.1.0(?!.*agents)/],
    ['a value of Cilium', cilium(1500), cilium(1400), /values.MTU.*whether Cilium's agents restart on all nodes/],
    [
      'objects that `apply` leaves in the cluster',
      {},
      { proxy: { disabled: true } },
      /^(?!.*to delete).*no longer manages .*DaemonSet kube-system\/kube-proxy.* but does not delete them/,
    ],
    [
      'objects that `apply` deletes',
      { access: { admins: { users: ['ann'] } }, networking: { plugin: 'flannel', networkPolicy: true } },
      { networking: { plugin: 'flannel' } },
      /^(?!.*no longer manages).*- ClusterRoleBinding bootstrap:admins.*- DaemonSet \S*kube-router/,
    ],
    [
      'a pool',
      { nodeGroups: { gpu: {} } },
      { nodeGroups: { gpu: { labels: { a: 'b' } } } },
      /pools gpu: .*outdated \(kubelet settings\)/,
    ],
    [
      'an upgrade, which can be undone',
      { kubernetesVersion: 'v1.35.0' },
      { kubernetesVersion: 'v1.36.0' },
      /--emulated-version=1.35.*a downgrade to v1.35.0 stays possible/,
    ],
  ])('shows %s', (_, before, after, expected) => {
    const { status, text, stderr } = planEdit(before, after);
    expect(text, stderr).toMatch(expected);
    expect(status).toBe(2);
  });

  test.each<[string, object, object]>([
    ['spec.networking.serviceSubnet', {}, { networking: { serviceSubnet: '10.200.0.0/16' } }],
    ['spec.networking.dnsDomain', {}, { networking: { dnsDomain: 'other.local' } }],
    ['spec.etcd.local.dataDir', {}, { etcd: { local: { dataDir: '/data/etcd' } } }],
    ['spec.kubernetesVersion', { kubernetesVersion: 'v1.34.0' }, { kubernetesVersion: 'v1.36.0' }],
    ['spec.encryption', { encryption: { provider: 'secretbox' } }, {}],
    ['spec.nodes[].name', {}, { nodes: [{ ...THREE_NODES[0], name: 'other' }, ...THREE_NODES.slice(1)] }],
  ])('rejects a change of %s like `apply`', (field, before, after) => {
    const { status, stderr } = planEdit(before, after);
    expect([status, stderr]).toEqual([76, expect.stringContaining(`  ${field}: `)]);
  });

  test('fails for errors in the working tree, but not for those in the revision', () => {
    const invalid = { schedulr: {} };
    expect(planEdit({}, invalid)).toMatchObject({ status: 65, stderr: expect.stringMatching(/^cluster.yaml:4:/) });

    const { status, text } = planEdit(invalid, {});
    expect([status, text]).toEqual([2, expect.stringMatching(/^base cluster.yaml:4:.*has errors in HEAD/)]);
    // the cluster may run with a flag that this version rejects
    expect(planEdit({ scheduler: { extraArgs: { nonsense: 1 } } }, {}).text).toContain('--nonsense=1 is removed');
  });

  test('names the objects and fields that change in addons/, and encrypted files', () => {
    const secret = (value: string) =>
      `{apiVersion: v1, kind: Secret, metadata: {name: a, namespace: b}, stringData: {x: ${value}}}`;
    const repo = repository({
      'cluster.yaml': clusterText(),
      'addons/a.yaml': secret('hunter1'),
      'addons/b.yaml.age': 'one',
      'addons/c.yaml': '{apiVersion: v1, kind: Namespace, metadata: {name: c}}',
    });
    repo.write({ 'addons/a.yaml': secret('hunter2'), 'addons/b.yaml.age': 'two' });
    rmSync(join(repo.root, 'addons/c.yaml'));

    const { stdout } = repo.plan('--verbose');
    expect(stdout).toMatch(/~ Secret b\/a: stringData.x\n.*- Namespace c\n.*~ addons\/b.yaml: content\n.*--prune/s);
    expect(stdout).not.toContain('hunter');
  });
});

test('hides a value that is named like a secret, wherever a template writes it', () => {
  const withLogin = (dbPassword: string) =>
    clusterText({ profiles: ['./acme.yaml'], values: { dbPassword, site: 'europe' } });
  const repo = repository({
    'acme.yaml': profileText({ files: [{ path: '/etc/dsn', source: 'files/dsn.hbs' }] }),
    'acme/templates/files/dsn.hbs': '{{text values.site}} {{text values.dbPassword}}\n',
    'acme/cluster.yaml.hbs':
      'spec:\n  apiServer:\n    extraArgs:\n      api-audiences: {{yaml "a:" values.dbPassword}}\n',
    'cluster.yaml': withLogin('hunter1'),
  });
  repo.write({ 'cluster.yaml': withLogin('x\\hunter1+') });

  const { stdout, stderr } = repo.plan('--verbose');
  expect(stdout, stderr).toMatch(/-europe \[secret]\n +\+europe \[another secret]\n.*restarts: --api-audiences/s);
  expect(stdout + repo.plan('-o', 'json').stdout).not.toContain('hunter');
});

describe('the plan for several clusters', () => {
  const motd = (source: string) => ({ files: [{ path: '/etc/motd', source }] });
  const company = () =>
    repository({
      'shared/acme.yaml': profileText(motd('files/motd.hbs'), ['./deep/logs.yaml']),
      'shared/acme/templates/files/motd.hbs': 'Hello {{word nodeName}}\n',
      'shared/deep/logs.yaml': profileText(flag(2)),
      'clusters/common/files/motd': 'one\n',
      'clusters/eu/cluster.yaml': clusterText({ profiles: ['../../shared/acme.yaml'] }),
      'clusters/us/cluster.yaml': clusterText({
        profiles: ['../../shared/acme.yaml'],
        controlPlaneEndpoint: 'us.example.com',
      }),
      'clusters/lab/cluster.yaml': clusterText({
        ...motd('../common/files/motd'),
        controlPlaneEndpoint: 'lab.example.com',
      }),
    });

  test('shows which clusters an edit of a shared file changes, and equal changes once', () => {
    const repo = company();
    repo.write({ 'shared/deep/logs.yaml': profileText(flag(4)) });
    const { status, stdout, stderr } = repo.plan('--dir', 'clusters/*');
    expect([status, stderr]).toEqual([2, '']);
    expect(stdout).toMatch(/^== clusters\/eu, clusters\/us\n/);
    expect(stdout.match(/--v=4/g)).toHaveLength(1);
    expect(stdout).toMatch(
      /^clusters\/eu +restarts kube-scheduler; changes on .*\nclusters\/lab +no changes since HEAD$/m,
    );

    repo.commit();
    repo.write({ 'shared/acme/templates/files/motd.hbs': 'Bye\n', 'clusters/common/files/motd': 'two\n' });
    expect(repo.plan('--dir', 'clusters/*').stdout).toMatch(/-Hello cp1\n +\+Bye.*== clusters\/lab\n.*-one\n +\+two/s);
  });

  test('renders the base with files that the working tree no longer has', () => {
    const repo = company();
    rmSync(join(repo.root, 'shared'), { recursive: true });
    rmSync(join(repo.root, 'clusters/common'), { recursive: true });
    repo.write({
      'clusters/eu/cluster.yaml': clusterText(),
      'clusters/lab/cluster.yaml': clusterText({ controlPlaneEndpoint: 'lab.example.com' }),
    });
    expect(repo.plan('--dir', 'clusters/eu').stdout).toMatch(/- \/etc\/motd.*--v=2 is removed/s);
    expect(bootstrap(join(repo.root, 'clusters/lab'), 'plan', '--base', 'main').stdout).toContain('- /etc/motd');
  });

  test('warns about clusters one level below the pattern, and its advice selects them', () => {
    const repo = repository({ 'clusters/eu/cluster.yaml': clusterText() });
    repo.write({ 'clusters/prod/asia/cluster.yaml': clusterText({ controlPlaneEndpoint: 'asia.example.com' }) });
    for (const ran of [
      repo.plan('--dir', 'clusters/*'),
      bootstrap(repo.root, 'config', 'validate', '--dir=clusters/*'),
    ])
      expect(ran.stderr).toMatch(/not select the clusters in clusters\/prod\/asia.*add --dir 'clusters\/\*\/\*'/s);
    expect(repo.plan('--dir', 'clusters/*', '--dir', 'clusters/*/*')).toMatchObject({ status: 2, stderr: '' });
  });

  test('has a line for new, deleted and invalid clusters', () => {
    const repo = company();
    repo.git('mv', 'clusters/lab', 'clusters/test');
    repo.write({ 'clusters/us/cluster.yaml': clusterText({ schedulr: {} }) });

    const { status, stdout, stderr } = repo.plan('--dir', 'clusters/*');
    expect([status, stderr]).toEqual([65, expect.stringMatching(/^clusters\/us\n {2}clusters\/us\/cluster.yaml:4:/)]);
    expect(stdout).toMatch(
      /eu +no changes.*\n.*lab +deleted since HEAD.*\n.*test +new since HEAD: 3 control-plane nodes; .*init`\n.*us +error: /,
    );
    expect(JSON.parse(repo.plan('--dir', 'clusters/*', '-o', 'json').stdout).clusters).toMatchObject([
      { dir: 'clusters/eu', exitStatus: 0, result: { state: 'unchanged', changes: false } },
      { dir: 'clusters/lab', exitStatus: 2, result: { state: 'deleted' } },
      { dir: 'clusters/test', exitStatus: 2, result: { state: 'new' } },
      { dir: 'clusters/us', exitStatus: 65, error: { code: 'cluster-file' } },
    ]);
    expect(repo.plan('--dir', 'clusters/lab').status).toBe(2);
    expect(repo.plan('--dir', 'clusters/none').status).toBe(64);
  });
});

test("renders the base with its profile's template of the cluster file, and with its schema", () => {
  const repo = repository({});
  cpSync(new URL('../../../docs/examples', import.meta.url), repo.root, { recursive: true });
  repo.commit();
  const edit = (path: string, from: RegExp, to: string) =>
    repo.write({ [path]: readFileSync(join(repo.root, path), 'utf8').replace(from, to) });

  edit('clusters/staging/cluster.yaml', /days: 7/, 'days: 8');
  const { stdout, stderr } = repo.plan('--dir', 'clusters/*');
  expect(stdout, stderr).toMatch(/kube-apiserver restarts: --audit-log-maxage: 7 → 8.*prod-eu +no changes/s);

  repo.commit();
  edit('shared/acme/cluster.yaml.hbs', /\.k8s\./, '.kube.');
  expect(repo.plan('--dir', 'clusters/*').stdout.match(/^reissued apiserver/gm)).toHaveLength(3);
});
