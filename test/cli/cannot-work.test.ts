import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { bootstrapHere } from '../support/cli.ts';
import { editedCluster, offline } from '../support/edited-cluster.ts';
import { exceptionsIn } from '../support/exceptions.ts';
import { needTool } from '../support/tools.ts';

const dropIn = (name: string, content: string) => ({
  kubelet: { extraArgs: { 'config-dir': '/etc/kubernetes/kubelet.d' } },
  files: [{ path: `/etc/kubernetes/kubelet.d/${name}`, content }],
});
const HEAD = 'apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n';
const pinned = (version: string) => {
  const patch = [
    { op: 'replace', path: '/spec/containers/0/image', value: `registry.k8s.io/kube-apiserver:${version}` },
  ];
  return { patches: [{ target: 'kube-apiserver', type: 'json', patch }] };
};
const agent = { hostNetwork: true, hostUsers: false, containers: [{ name: 'a', image: 'registry.example.com/a:1' }] };
const AGENT = {
  staticPods: [{ manifest: { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'agent' }, spec: agent } }],
};
const allowedNames = (names: string) => ({ etcd: { local: { extraArgs: { 'peer-cert-allowed-cn': names } } } });
const POLICIES = {
  kubernetesVersion: 'v1.37.4',
  files: [
    {
      path: '/etc/kubernetes/pki/admission.yaml',
      content: JSON.stringify({
        apiVersion: 'apiserver.config.k8s.io/v1',
        kind: 'AdmissionConfiguration',
        plugins: [
          {
            name: 'ValidatingAdmissionPolicy',
            configuration: {
              apiVersion: 'apiserver.config.k8s.io/v1',
              kind: 'ValidatingAdmissionPolicyConfiguration',
              staticManifestsDir: '/etc/policies',
            },
          },
        ],
      }),
    },
  ],
  apiServer: { extraArgs: { 'admission-control-config-file': '/etc/kubernetes/pki/admission.yaml' } },
};
const SKIPPED = dropIn('10.yaml', HEAD);

describe('a setting that cannot work', () => {
  test.each([
    ['turns off', { controllerManager: { extraArgs: { controllers: '-ttl' } } }],
    ['range for only 2 nodes', { networking: { plugin: 'flannel', podSubnet: '10.244.0.0/23' } }],
    ['is in the service subnet', { networking: { serviceSubnet: '192.0.2.0/24' } }],
    ['the kubelet does not start with', dropIn('10.conf', 'maxPods: 200\n')],
    ['the kubelet skips', SKIPPED],
    ['10.conf: maxPods', dropIn('10.conf', `${HEAD}maxPods: many\n`)],
    ['10.conf: staticPodPath: must stay', dropIn('10.conf', `${HEAD}staticPodPath: /etc/kubelet.d\n`)],
    ['10.conf: imageGCLowThresholdPercent', dropIn('10.conf', `${HEAD}imageGCLowThresholdPercent: 95\n`)],
    ['no snapshot is taken', { etcd: { backup: { schedule: 'Fri..Mon 03:00' } } }],
    ['hostUsers: false together with hostNetwork', AGENT],
    ['etcd gets no quorum', allowedNames('etcd-peer')],
    ['keeps kube-apiserver on', pinned('v1.36.5')],
  ])('is rejected in a new cluster, and as an edit: %s', async (message, spec) => {
    const { run, edit } = editedCluster(spec);
    expect(await run(65, 'init')).toContain(message);
    edit({});
    await run(0, 'init');
    edit(spec);
    expect(await run(65, 'render')).toContain(message);
    // it does not block a renewal, and the renewal does not accept it
    await run(0, 'certs renew');
    expect(await run(65, 'user-data')).toContain(message);
  });

  test("is not a value that a later file in the kubelet's directory corrects", async () => {
    const wrong = dropIn('10.conf', `${HEAD}imageGCLowThresholdPercent: 90\n`);
    const { files } = dropIn('20.conf', `${HEAD}imageGCHighThresholdPercent: 95\n`);
    expect(await editedCluster({ ...wrong, files: [...files, ...wrong.files] }).run(0, 'init')).not.toContain('.conf:');
  });

  test('includes a flag of workers whose file only the control-plane nodes get', async () => {
    const nodes = [
      { name: 'cp1', addresses: ['192.0.2.11'] },
      { name: 'w1', role: 'worker', addresses: ['192.0.2.21'] },
    ];
    const spec = { ...dropIn('10.conf', HEAD), nodes };
    const { run, edit } = editedCluster(spec);
    expect(await run(65, 'init')).toContain('workers do not get this file');

    edit({ ...spec, files: spec.files.map((file) => ({ ...file, nodes: ['cp1', 'w1'] })) });
    await run(0, 'init');
  });

  test('includes a directory of admission policies that is not mounted', async () => {
    expect(await editedCluster(POLICIES).run(65, 'init')).toContain('/etc/policies');
  });

  test('includes text of a manifest that the kubelet would ignore', async () => {
    const { run, write } = editedCluster({ staticPods: [{ source: 'pod.yaml' }] });
    const pod = { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'a' }, spec: { containers: agent.containers } };
    write('pod.yaml', `${JSON.stringify(pod)}\n  volumes: []\n`);
    expect(await run(65, 'init')).toContain('the rest of this document is ignored');
  });

  test('is rejected in the template of a file', async () => {
    const { dir, run, edit, write } = editedCluster();
    await run(0, 'init');
    mkdirSync(join(dir, 'templates'));
    write('templates/a.hbs', '{{#if values.anonymous}}\nallow\n{{/if}}\n');
    edit({ values: { anonymous: 'no' }, files: [{ path: '/etc/a', source: 'a.hbs' }] });
    expect(await run(65, 'render')).toContain('counts as true');
  });

  test.each([
    dropIn('10.conf', `${HEAD}maxPods: 200\n`),
    dropIn('README', 'for drop-ins'),
    { ...AGENT, kubelet: { config: { featureGates: { UserNamespacesHostNetworkSupport: true } } } },
    allowedNames('cp1,cp2,cp3'),
    pinned('v1.36.7'),
  ])('is not confused with %j', async (spec) => {
    expect(await editedCluster(spec).run(0, 'init')).not.toContain('error');
  });

  test('is rejected until the cluster file accepts it, which accepts no other setting', async () => {
    const { run, edit } = editedCluster();
    await run(0, 'init');
    edit(SKIPPED);
    const exceptions = exceptionsIn(await run(65, 'render'));
    expect(await run(0, 'certs renew')).toContain('the kubelet skips');

    edit({ ...SKIPPED, exceptions });
    for (const command of ['render', 'render', 'certs renew', 'user-data'])
      expect(await run(0, command)).not.toContain('the kubelet skips');
    edit({ ...SKIPPED, ...pinned('v1.36.5'), exceptions });
    expect(await run(65, 'render')).toContain('keeps kube-apiserver on');
  });

  test('with an exception does not prevent a replacement at another address, or a newer pinned image', async () => {
    const worker = (address: string) => ({
      nodes: [1, 2, 3]
        .map((i) => ({ name: `cp${i}`, addresses: [`192.0.2.1${i}`] }))
        .concat({ name: 'w1', role: 'worker', addresses: [address] } as never),
    });
    const spec = { ...worker('10.100.0.21'), ...pinned('v1.36.4') };
    const { run, edit } = editedCluster(spec);
    const exceptions = exceptionsIn(await run(65, 'init'));
    edit({ ...spec, exceptions });
    await run(0, 'init');

    edit({ ...worker('10.100.0.22'), ...pinned('v1.36.5'), exceptions });
    await run(0, 'user-data --node w1');
  });

  test.each([
    ['kube-scheduler', 'registry.k8s.io/scheduler-plugins/kube-scheduler:v0.34.7'],
    ['kube-controller-manager', 'registry.example.com/controllers:v1.4.0'],
  ])('is not an image of %s from a project with its own versions', async (target, value) => {
    const patch = [{ op: 'replace', path: '/spec/containers/0/image', value }];
    const { run } = editedCluster({ patches: [{ target, type: 'json', patch }] });
    expect(await run(0, 'init')).not.toMatch(/older release|cluster's version/);
  });

  test('of a pool prevents its user-data until the cluster file accepts it', async () => {
    const spec = { ...offline(), nodeGroups: { pool: SKIPPED } };
    const { dir, run, edit } = editedCluster(spec);
    await run(0, 'init');
    const command = 'user-data --workers pool --dry-run';
    const rejection = await run(65, command);
    expect(rejection).toContain('the kubelet skips');

    edit({ ...spec, exceptions: exceptionsIn(rejection) });
    const { stderr } = await bootstrapHere(dir, ...command.split(' '));
    expect(stderr).not.toMatch(/has 1 error|the kubelet skips/);
  });

  test('is also rejected in a checkout without nodes/, where it does not block a renewal', async () => {
    const { dir, run, edit } = editedCluster();
    await run(0, 'init');
    rmSync(join(dir, 'nodes'), { recursive: true });
    edit(SKIPPED);
    expect(await run(65, 'render')).toContain('the kubelet skips');
    expect(await run(0, 'certs renew')).toContain('the kubelet skips');
  });
});

describe('user-data', () => {
  const MIRRORS = `write_files: [{path: /etc/containerd/config.toml, content: '[plugins."io.containerd.grpc.v1.cri".registry.mirrors."docker.io"]'}]`;
  const MANAGED = 'manage_etc_hosts: true\n';
  const HOSTS = `${MANAGED}runcmd: [echo 192.0.2.10 api.example.com >>/etc/hosts]`;
  const fileAt = (path: string) => ({ files: [{ path, content: 'a\n' }] });
  const REGISTRIES = { registries: { 'quay.io': { mirrors: ['https://cache.example.com'] } } };

  test.each([
    [
      'moves an address',
      { controlPlaneEndpoint: '192.0.2.10', loadBalancer: { type: 'kube-vip' } },
      '--provider gcp',
      '',
    ],
    ['if /usr is read-only', { kubernetesVersion: 'v1.35.9' }, '--format ignition', ''],
    ['rewrites /etc/hosts', {}, '', HOSTS],
    ['rewrites /etc/hosts', {}, '', `${MANAGED}runcmd: ["cat >>/etc/hosts <<EOF\\n192.0.2.10 api.example.com\\nEOF"]`],
    ['rewrites /etc/hosts', {}, '', `${MANAGED}runcmd: ['printf "192.0.2.10\\tapi.example.com\\n" >>/etc/hosts']`],
    ['rewrites /etc/hosts', fileAt('/etc/hosts'), '', MANAGED],
    ['the machine does not boot', fileAt('/usr/share/ca-certificates/a.crt'), '--format ignition', ''],
    ['the machine does not boot', fileAt('/lib/systemd/system/a.service'), '--format ignition', ''],
    ['the machine does not get the file', fileAt('/run/setup/a.env'), '--format ignition', ''],
    ['loads no CRI plugin', REGISTRIES, '', MIRRORS],
    ['firewalld would block', {}, '', 'packages: [firewalld]\nruncmd: [systemctl enable --now firewalld]'],
    ['lacks scripts_per_boot', {}, '', 'cloud_final_modules: [scripts_user]'],
  ])(
    'is rejected for a new and an existing cluster, until the cluster file accepts it: %s',
    async (message, spec, options, own) => {
      const { dir, run, edit, write } = editedCluster(spec);
      write('own.yaml', `#cloud-config\n${own}\n`);
      const command = `user-data --node cp1 ${options || `--merge ${join(dir, 'own.yaml')}`}`;
      await run(0, 'init');
      expect(await run(65, command)).toContain(message);
      expect(existsSync(join(dir, 'user-data'))).toBe(false);

      await run(0, 'user-data --node cp1');
      const rejection = await run(65, command);
      expect(rejection).toContain(message);

      edit({ ...spec, exceptions: exceptionsIn(rejection) });
      expect(await run(0, command)).not.toContain(message);
    },
  );

  test('is not rejected for commands that only read /etc/hosts', async () => {
    const { dir, run, write } = editedCluster();
    write('own.yaml', `#cloud-config\n${MANAGED}runcmd: [cat /etc/hosts, getent hosts api.example.com]\n`);
    await run(0, 'init');
    expect(await run(0, `user-data --node cp1 --merge ${join(dir, 'own.yaml')}`)).not.toContain('/etc/hosts');
  });

  test('can have a file below /run if a script installs it after the boot', async () => {
    const { run } = editedCluster(fileAt('/run/setup/a.env'));
    await run(0, 'init');
    await run(0, 'user-data --node cp1 --format ignition --secrets fetch --url https://files.example.com/');
  });

  test('is rejected for new etcd members, with advice that works if nothing has booted', async () => {
    const { dir, run, edit } = editedCluster({ nodes: [{ name: 'cp1', addresses: ['192.0.2.11'] }] });
    await run(0, 'init');
    await run(0, 'user-data');
    edit({});
    await run(76, 'user-data');
    const [, file = ''] =
      /does not exist yet.* delete \S*(nodes\/\S+)/.exec(await run(76, 'user-data --node cp2')) ?? [];
    rmSync(join(dir, file));
    await run(0, 'user-data');
  });
});

describe.skipIf(!needTool('openssl'))('a certificate of another CA', () => {
  const files = ['crt', 'key'].map((kind) => ({ path: `/etc/kubernetes/pki/own.${kind}`, source: `own.${kind}` }));
  const [certFile, keyFile] = files.map(({ path }) => path);

  function withServerCertificate(spec: object) {
    const cluster = editedCluster({ ...spec, files });
    const extensions = ['subjectAltName=DNS:api.example.com', 'extendedKeyUsage=serverAuth'];
    const request = 'req -x509 -newkey rsa:2048 -nodes -subj /CN=api -keyout own.key -out own.crt'.split(' ');
    const args = [...request, ...extensions.flatMap((each) => ['-addext', each])];
    execFileSync('openssl', args, { cwd: cluster.dir, stdio: 'ignore' });
    return cluster;
  }

  test('for the endpoint is rejected by user-data', async () => {
    const { run } = withServerCertificate({
      apiServer: { extraArgs: { 'tls-sni-cert-key': `${certFile},${keyFile}` } },
    });
    await run(0, 'init');
    expect(await run(65, 'user-data')).toContain('tls-sni-cert-key');
  });

  test('for an external etcd must allow clients', async () => {
    const external = { endpoints: ['https://192.0.2.21:2379'], caFile: certFile, certFile, keyFile };
    expect(await withServerCertificate({ etcd: { external } }).run(65, 'init')).toMatch(/client/);
  });
});

describe('a rotation of the service-account key', () => {
  const ROTATE = 'certs rotate-sa-key --next-phase --yes';

  test('begins only with a pause if an outside issuer publishes the keys', async () => {
    const { run } = editedCluster({
      apiServer: { extraArgs: { 'service-account-issuer': 'https://idp.example.com/prod' } },
    });
    await run(0, 'init');
    expect(await run(76, 'certs rotate-sa-key')).toMatch(/idp.example.com.*--pause-before sign/);
    await run(0, 'certs rotate-sa-key --pause-before sign');
  });

  test('is rejected with an external signer', async () => {
    const extraArgs = {
      'service-account-signing-endpoint': '/run/jwt/jwt.sock',
      'service-account-key-file': null,
      'service-account-signing-key-file': null,
    };
    const extraVolumes = [{ name: 'jwt', hostPath: '/run/jwt', mountPath: '/run/jwt', pathType: 'DirectoryOrCreate' }];
    const { run } = editedCluster({ apiServer: { extraArgs, extraVolumes } });
    await run(0, 'init');
    expect(await run(76, ROTATE)).toContain('the signer at /run/jwt/jwt.sock');
  });
});

test('a sysctl value with tabs, as `sysctl -a` prints it, is not rejected', async () => {
  const { dir, run, read } = editedCluster({
    nodeGroups: { tuned: { sysctls: { 'net.ipv4.tcp_rmem': '4096\t131072\t6291456' } } },
    nodes: [{ name: 'cp1', group: 'tuned', addresses: ['192.0.2.11'] }],
  });
  await run(0, 'init');
  const [file = ''] = readdirSync(join(dir, 'nodes/cp1/etc/sysctl.d'));
  expect(read(`nodes/cp1/etc/sysctl.d/${file}`)).toMatch(/tcp_rmem ?= ?4096\s131072\s6291456\n/);
});

test.each([{ dns: { replcas: 3 } }, { charts: [{ name: 'a', chart: 'oci://example.com/a', verison: '1.0.0' }] }])(
  'a typing error that no certificate depends on does not block a renewal: %j',
  async (spec) => {
    const { run, edit, read } = editedCluster();
    const path = 'nodes/cp1/etc/kubernetes/pki/apiserver.crt';
    await run(0, 'init');
    const before = read(path);

    edit(spec);
    await run(65, 'render');
    await run(0, 'certs renew all');
    expect(read(path)).not.toBe(before);
  },
);
