import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test, vi } from 'vitest';
import { newIdentity } from '../../src/pki/age/age.ts';
import { BOOTSTRAP, bootstrap, emptyDir } from '../support/cli.ts';
import { newFile } from '../support/spec.ts';

// @module-tag slow: 5 s

const NODES = `nodes:
- {name: cp1, addresses: [10.0.0.11]}
- {name: w1, role: worker, addresses: [10.0.0.21]}`;

const CONTAINERD = 'etc/containerd/bootstrap';
const DROP_IN = 'etc/systemd/system/containerd.service.d/zz-bootstrap.conf';

/** A rendered cluster directory. `ca.crt` is a certificate. */
function makeCluster() {
  const dir = emptyDir();
  const write = (name: string, text: string) => writeFileSync(join(dir, name), text);
  const setSpec = (spec: string, nodes = NODES) => write('cluster.yaml', newFile(`${nodes}\n${spec}`));
  setSpec('');
  expect(bootstrap(dir, 'init').status).toBe(0);
  write('ca.crt', readFileSync(join(dir, 'pki/ca.crt'), 'utf8'));
  return {
    ...{ dir, write, setSpec },
    render(spec: string, nodes = NODES) {
      setSpec(spec, nodes);
      return bootstrap(dir, 'render');
    },
    login: (input: string, ...args: readonly string[]) =>
      spawnSync(process.execPath, [BOOTSTRAP, 'images', 'login', ...args], { cwd: dir, input, encoding: 'utf8' }),
    has: (path: string) => existsSync(join(dir, path)),
    read: (path: string) => readFileSync(join(dir, path), 'utf8'),
  };
}

const HARBOR = 'registries: {docker.io: {mirrors: [harbor.example.com/hub], caFile: ca.crt, credentials: harbor}}';

describe('a login for a registry', () => {
  test('is stored only for its owner, goes only to the mirror, and appears in no output', () => {
    const { dir, render, login, read, setSpec } = makeCluster();
    expect(render(HARBOR)).toMatchObject({
      status: 65,
      stderr: expect.stringMatching(
        /cluster.yaml:7:\d+: .*pki\/registries\/harbor.login is missing.*images login harbor/,
      ),
    });
    const stored = login('s3cret\n', 'harbor', '--username', 'pull');
    expect(stored.stdout).toContain('wrote pki/registries/harbor.login');
    const outputs = [
      stored,
      bootstrap(dir, 'render', '--dry-run', '--verbose'),
      render(HARBOR),
      bootstrap(dir, 'config', 'show'),
    ];
    const logins = `nodes/w1/${CONTAINERD}/20-logins.toml`;
    expect(read(logins)).toMatch(/^\[.*configs."harbor.example.com".auth\]\nauth = "cHVsbDpzM2NyZXQ="\n$/);
    for (const path of [logins, 'pki/registries/harbor.login'])
      expect(statSync(join(dir, path)).mode & 0o777).toBe(0o600);
    const digest = createHash('sha256').update(read(logins)).digest('hex').slice(0, 8);
    expect(JSON.stringify(outputs.map(({ stdout, stderr }) => stdout + stderr))).not.toMatch(
      new RegExp(`s3cret|cHVsbDpz|${digest}`),
    );
    // certificates can always be renewed
    rmSync(join(dir, 'pki/registries'), { recursive: true });
    setSpec(HARBOR);
    expect(bootstrap(dir, 'certs', 'renew')).toMatchObject({ status: 0 });
    expect(read(logins)).toContain('cHVsbDpzM2NyZXQ=');
  });

  test('is encrypted like the keys, and then written nowhere in plain text', async () => {
    const { dir, render, login, has } = makeCluster();
    vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', (await newIdentity()).secret.reveal());
    try {
      login('s3cret', 'harbor', '--username', 'pull');
      render(HARBOR);
      expect(bootstrap(dir, 'pki', 'encrypt').status).toBe(0);
      expect(login('s3cret-2', 'harbor', '--username', 'pull').stdout).toContain('harbor.login.age');
      expect([render(HARBOR).status, has('pki/registries/harbor.login.age')]).toEqual([0, true]);
      expect(spawnSync('grep', ['-rlE', 's3cret|cHVsbDpz', dir], { encoding: 'utf8' }).stdout).toBe('');
    } finally {
      vi.unstubAllEnvs();
    }
  });

  test('is rejected without a password, or with a name that is a path', () => {
    const { login, has } = makeCluster();
    expect(login('\n', 'harbor', '--username', 'pull').status).toBe(64);
    expect(login('x', '../ca', '--username', 'pull').status).toBe(64);
    expect(has('pki/registries')).toBe(false);
  });
});

test('NO_PROXY has the nodes, the endpoint, the subnets and the domain; nodes in a listed subnet are left out', () => {
  const { render, read } = makeCluster();
  const spec = (more: string) =>
    `controlPlaneEndpoint: api.example.com\nnetworking: {plugin: flannel}\nhttpProxy: {url: "http://proxy:3128", noProxy: [${more}]}`;
  const common = 'localhost,127.0.0.1,::1,.svc,.cluster.local,10.96.0.0/12,10.244.0.0/16,api.example.com';
  render(spec('.corp'));
  expect(read(`nodes/w1/${DROP_IN}`)).toBe(`[Service]
Environment=HTTP_PROXY=http://proxy:3128 HTTPS_PROXY=http://proxy:3128 NO_PROXY=${common},cp1,10.0.0.11,w1,10.0.0.21,.corp
`);
  expect(read('nodes/cp1/etc/kubernetes/manifests/kube-apiserver.yaml')).not.toContain('proxy:3128');
  render(spec('10.0.0.0/24'));
  expect(read(`nodes/w1/${DROP_IN}`)).toContain(`NO_PROXY=${common},10.0.0.0/24\n`);
});

const GROUPS = `nodeGroups:
  gpu:
    labels: {accelerator: a100, zone: a}
    taints: [{key: gpu, effect: NoSchedule}]
    kubelet: {config: {maxPods: 30}}
    sysctls: {vm.max_map_count: 262144, net.ipv4.ip_local_port_range: 1024 65000}
    kernelModules: [nvme_tcp]
    files: [{path: /etc/gpu.conf, content: gpu}]
    containerd: {config: gpu.toml}`;

describe('a node group', () => {
  test('gives its settings to the nodes that name it, which can override them', () => {
    const { render, read, has, write } = makeCluster();
    write(
      'gpu.toml',
      '\ufeffversion = 2\r\n[plugins."io.containerd.grpc.v1.cri".containerd]\r\n  default_runtime_name = "nvidia"\r\n',
    );
    const nodes = `${NODES}\n- {name: w2, role: worker, group: gpu, labels: {zone: b}, addresses: [10.0.0.22]}`;
    expect(render(GROUPS, nodes)).toMatchObject({ status: 0 });
    expect(read('nodes/w2/etc/systemd/system/kubelet.service.d/20-bootstrap.conf')).toContain(
      'accelerator=a100,zone=b',
    );
    expect(read('nodes/w2/var/lib/kubelet/config.yaml')).toMatch(/maxPods: 30.*key: gpu/s);
    const files = {
      'etc/sysctl.d/99-zz-bootstrap.conf': 'vm.max_map_count = 262144\nnet.ipv4.ip_local_port_range = 1024 65000\n',
      'etc/modules-load.d/bootstrap.conf': 'nvme_tcp\n',
      'etc/gpu.conf': 'gpu',
      [`${CONTAINERD}/30-user.toml`]:
        '[plugins."io.containerd.grpc.v1.cri".containerd]\ndefault_runtime_name = "nvidia"\n',
    };
    for (const [path, text] of Object.entries(files))
      expect([read(`nodes/w2/${path}`), has(`nodes/w1/${path}`), has(`nodes/cp1/${path}`)]).toEqual([
        text,
        false,
        false,
      ]);
  });

  test('is required by `user-data --workers` if groups exist, and its machines need their own names and addresses', () => {
    const { dir, setSpec } = makeCluster();
    setSpec('nodeGroups: {gpu: {kubelet: {extraArgs: {node-ip: 10.0.0.9}}}}');
    expect(bootstrap(dir, 'user-data', '--workers', 'gpus').stderr).toMatch(/is not in spec.nodeGroups\n.*"gpu"/);
    expect(bootstrap(dir, 'user-data', '--workers', 'gpu').stderr).toContain('would have the node-ip 10.0.0.9');
  });
});

test('invalid settings are reported with their positions, and no password is printed', () => {
  const { dir, render, write } = makeCluster();
  mkdirSync(join(dir, 'own'));
  write('own/syntax.toml', 'password = "s3cret"\nroot = \n');
  write('own/old.toml', '[plugins.cri]\nsandbox_image = "x"\n');
  write('own/imports.toml', 'imports = ["/etc/other.toml"]\n');
  for (const [spec, message] of [
    ['registries: {"https://docker.io": {}}', /:7:16: .*is not a registry/],
    ['registries: {docker.io: {mirrors: ["https://a:s3cret@m.example.com"]}}', /:7:38: .*belongs in "credentials"/],
    ['registries: {docker.io: {caFile: cluster.yaml}}', /:7:36: .*contains no certificate/],
    ['registries: {docker.io: {caFile: pki/ca.key}}', /:7:36: .*own secrets/],
    ['registries: {docker.io: {caFile: missing.crt}}', /:7:36: .*missing.crt/],
    ['registries: {a.test: {caFile: ca.crt, plainHTTP: true}}', /:7:33: .*both with plain HTTP and with TLS/],
    [
      'registries: {a.test: {credentials: a}, b.test: {mirrors: [a.test/b], credentials: b}}',
      /:7:85: .*a.test already has/,
    ],
    ['httpProxy: {url: "http://a:s3cret@proxy:3128"}', /:7:20: .*with a login is not supported/],
    ['httpProxy: {url: "http://proxy", noProxy: ["a,b"]}', /:7:46: .*is not a host/],
    ['containerd: {config: own/syntax.toml}', /own\/syntax.toml:2:8: /],
    ['containerd: {config: own/old.toml}', /:7:24: .*plugins.cri is not the full name/],
    ['containerd: {config: own/imports.toml}', /:7:24: .*has imports/],
    ['containerd: {config: /etc/passwd}', /:7:24: .*outside of the cluster directory/],
    [
      '- {name: w2, role: worker, group: gpus, addresses: [10.0.0.22]}\nnodeGroups: {gpu: {}}',
      /:7:37: .*"gpus" does not exist.*"gpu"/,
    ],
    ['nodeGroups: {gpu: {sysctls: {"../../etc/x": 1}}}', /:7:32: .*is not a kernel parameter/],
    ['nodeGroups: {gpu: {sysctls: {vm.a: "1\\nvm.b = 2"}}}', /:7:38: .*is not one line/],
    ['nodeGroups: {gpu: {files: [{path: /a, content: a, nodes: [cp1]}]}}', /:7:60: .*all nodes of the group/],
  ] as const) {
    const { status, stderr } = render(spec);
    expect([status, stderr], spec).toEqual([65, expect.stringMatching(message)]);
    expect(stderr).not.toContain('s3cret');
  }
});

test('a proxy for the API server without NO_PROXY gets a warning', () => {
  const { stderr } = makeCluster().render('apiServer: {extraEnvs: [{name: HTTPS_PROXY, value: "http://proxy:3128"}]}');
  expect(stderr).toContain('without NO_PROXY');
});
