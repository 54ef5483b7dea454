import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { release } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import { preflightFindings, upgradeProblems } from '../../src/health/preflight/checks.ts';
import { questionsFor } from '../../src/health/preflight/probes.ts';
import { runPreflight } from '../../src/health/preflight/run.ts';
import { inspectMachine, type MachineReport } from '../../src/machines/preflight.ts';
import { BootstrapError } from '../../src/util/errors.ts';
import { replay, SYSTEMCTL, showUnit } from '../recorded/recorded.ts';
import { fakeContainerd } from '../support/containerd.ts';
import { makeBox, PACKAGE } from '../support/node-box.ts';
import { temporaryDirectory } from '../support/pki-tools.ts';
import { clusterOf, specOf } from '../support/render-fixtures.ts';

// @module-tag slow: 10 s

type Spec = NonNullable<Parameters<typeof specOf>[1]>;

const SCRIPT = new URL('../../templates/node/preflight.sh', import.meta.url).pathname;
/** The newest minor version that the recorded containerd supports. */
const cluster = clusterOf(specOf(3, { kubernetesVersion: 'v1.35.6' }));

/** A machine that was not prepared. */
const ROUGH = {
  'proc/meminfo': 'MemTotal:        1024000 kB\nMemFree: 1 kB\n',
  'proc/swaps': 'Filename Type Size Used Priority\n/swapfile file 1 0 -2\n',
  'proc/sys/net/ipv4/ip_forward': '0\n',
  'proc/net/tcp': `  sl  local_address rem_address   st\n   0: 00000000:192B 00000000:0000 0A 00000000:00000000\n   1: 0100007F:094B 0100007F:1234 01 0\n`,
  'etc/machine-id': 'b08dfa6083e7567a1921a715000001fb\n',
  'sys/fs/cgroup/cgroup.controllers': 'cpu memory\n',
  'var/lib/etcd/member/wal': '',
};

/** A program with a fixed output. */
const says = (text: string, status = 0) => `#!/bin/sh\ncat <<'EOF'\n${text}\nEOF\nexit ${status}\n`;

const systemctl = (state: Parameters<typeof showUnit>[0]) => `#!/bin/sh\n${showUnit(state)}\n`;

const WITH_SYSTEMD = `version = 2
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
SystemdCgroup = true
`;

/** A machine that is ready for a control plane. */
const READY = {
  'proc/meminfo': 'MemTotal:        8024000 kB\n',
  'proc/swaps': 'Filename Type Size Used Priority\n',
  'proc/sys/net/ipv4/ip_forward': '1\n',
  'proc/sys/net/bridge/bridge-nf-call-iptables': '1\n',
  'proc/net/tcp': '  sl  local_address rem_address   st\n',
  'sys/fs/cgroup/cgroup.controllers': 'cpu memory\n',
  'usr/bin/containerd': fakeContainerd('2.1.9'),
  'etc/containerd/config.toml': WITH_SYSTEMD,
  'opt/cni/bin/bridge': '',
  'usr/bin/crictl': says('RuntimeName:  containerd'),
  'usr/bin/kubelet': says('Kubernetes v1.35.6'),
  'usr/bin/systemctl': systemctl('stopped'),
};

function lookAt(
  files: Readonly<Record<string, string>>,
  peers = '',
  ports = '6443 2379',
  { socket = '/run/containerd/containerd.sock', name = '' } = {},
): MachineReport['lines'] {
  const root = temporaryDirectory();
  for (const [path, content] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), content, { mode: /^(usr\/bin|first)\//.test(path) ? 0o755 : 0o644 });
  }
  const text = execFileSync('sh', [SCRIPT, 'look', socket, name, ports, peers, '/var/lib/etcd'], {
    // with the usual folders, the script finds the packages of the simulated machine, not those of this one
    env: { PATH: `${join(root, 'first')}:/usr/sbin:/usr/bin:/sbin:/bin`, BOOTSTRAP_NODE_ROOT: root },
    encoding: 'utf8',
  });
  const lines = new Map<string, (readonly string[])[]>();
  for (const line of text.trimEnd().split('\n')) {
    const [word = '', ...values] = line.split('\t');
    lines.set(word, [...(lines.get(word) ?? []), values]);
  }
  return lines;
}

const findings = (linesByNode: Readonly<Record<string, MachineReport['lines']>>, of = cluster) =>
  preflightFindings(
    of,
    Object.entries(linesByNode).map(([node, lines]) => ({ node, lines, skew: 0, uncertainty: 0 })),
  ).map(({ node, severity, message }) => `${severity} ${node}: ${message}`);

test('preflight reports everything that would prevent a cluster from starting', () => {
  const found = findings({ cp1: lookAt(ROUGH) });
  expect(found).toEqual(
    expect.arrayContaining([
      'error cp1: no container runtime listens at unix:///var/run/containerd/containerd.sock',
      'error cp1: swap is enabled, so the kubelet does not start',
      'warning cp1: IP forwarding is disabled, but most pod networks need it',
      'error cp1: port 6443 is already in use',
      'warning cp1: /var/lib/etcd already contains data, which etcd will use',
      'warning cp1: it has less than 1700 MB of memory',
    ]),
  );
  expect(found.join()).not.toContain('cgroup');
});

test('preflight reports nothing for a ready machine, except the disk speed of the test machine', () => {
  const found = findings({ cp1: lookAt(READY) });
  expect(found.filter((each) => !/for a write that etcd|MiB are free|one processor/.test(each))).toEqual([]);
});

test('preflight detects a containerd with unsuitable settings from any source, with the file to change', () => {
  const flannel = clusterOf(specOf(3, { networking: { plugin: 'flannel' } }));
  const { 'etc/containerd/config.toml': _, ...unconfigured } = READY;
  const found = (more: Readonly<Record<string, string>>) =>
    preflightFindings(flannel, [
      { node: 'cp1', lines: lookAt({ ...unconfigured, ...more }), skew: 0, uncertainty: 0 },
    ]).map(({ severity, message, hint, fix }) => `${severity} ${message}: ${hint} ${fix}`);
  const file = '/etc/containerd/config.toml';
  // Ubuntu
  expect(found({ 'usr/bin/containerd': fakeContainerd('1.7.24') })).toContainEqual(
    expect.stringMatching(
      /^error .*different cgroup drivers.*`containerd config default >.*SystemdCgroup = true.* settings$/,
    ),
  );
  // Debian
  expect(found({ 'usr/bin/containerd': fakeContainerd('1.7.24'), [file.slice(1)]: WITH_SYSTEMD })).toContainEqual(
    expect.stringMatching(/^error containerd does not look for CNI plugins in \/opt\/cni\/bin.* settings$/),
  );
  // Docker
  const docker = found({
    'usr/bin/containerd': fakeContainerd('1.7.24'),
    [file.slice(1)]: 'disabled_plugins = ["cri"]\n',
  });
  expect(docker).toContainEqual(expect.stringMatching(/^error the CRI plugin of containerd is disabled.* settings$/));
  expect(docker.join()).not.toContain('cgroup');
  // Flatcar
  const unit = replay(SYSTEMCTL, 'show containerd with its configuration file in a variable');
  const flatcar = { 'usr/bin/systemctl': `#!/bin/sh\n${unit}\n`, 'usr/share/containerd/config.toml': WITH_SYSTEMD };
  expect(found(flatcar).join()).not.toContain('config.toml');
});

test('preflight reads the cgroup driver of the runtime that pods use, also if the configuration leaves it out', () => {
  const found = (situation: string) =>
    findings({ cp1: lookAt({ ...READY, 'usr/bin/containerd': fakeContainerd('1.7.24', situation) }) }).join('\n');
  expect(found('options of runc without SystemdCgroup')).toContain('different cgroup drivers');
  expect(found('crun as the default runtime')).not.toContain('cgroup');
  expect(found('configuration of containerd 2')).toMatch(
    /cannot start with .*config\.toml: .*unsupported config version/,
  );
});

test.each([
  ['etc/systemd/system/kubelet.service.d/20-bootstrap.conf', '    --root-dir=/data \\\n    --v=2\n'],
  ['etc/default/kubelet', 'KUBELET_EXTRA_ARGS="--root-dir /data"\n# --root-dir=/old\n'],
])('the disk and the pods of the kubelet are found in the root directory from %s', (path, text) => {
  const files = { ...READY, 'usr/bin/containerd': fakeContainerd('2.1.9'), [path]: text };
  const found = (more = {}) => findings({ cp1: lookAt({ ...files, ...more }) }).join();
  expect(found({ 'etc/containerd/config.toml': 'version = 3\n' })).toContain('manages cgroups');
  expect(found({ 'etc/containerd/config.toml': 'version = 3\n', 'data/pods/1/x': '' })).not.toContain(
    'manages cgroups',
  );
  const root = temporaryDirectory();
  for (const dir of ['data', dirname(path)]) mkdirSync(join(root, dir), { recursive: true });
  writeFileSync(join(root, path), text);
  const env = { PATH: '/usr/bin:/bin', BOOTSTRAP_NODE_ROOT: root };
  expect(String(execFileSync('sh', [SCRIPT, 'recheck', '/none', '', '', '', ''], { env }))).toContain(
    'kubelet-dir\t/data\n',
  );
});

test('preflight warns about a containerd that the Kubernetes version does not support, or that spec.packages would install', () => {
  const debian = { cp1: lookAt({ ...READY, 'usr/bin/containerd': fakeContainerd('1.6.20') }) };
  const withVersion = (version: string) => clusterOf(specOf(3, { packages: { containerd: { version } } }));
  expect(findings(debian)).toContain('warning cp1: containerd 1.6.20~ds1 is not supported with Kubernetes 1.35');
  expect(findings(debian, withVersion('2.2')).join()).not.toContain('not supported');
  expect(findings(debian, withVersion('2.1')).join()).toContain('containerd 2.1 is not supported');
});

test('preflight warns if containerd ignores the mirrors, or takes the pause image from the internet', () => {
  const settings = {
    imageRepository: 'harbor.example.com/k8s',
    registryMirrors: { 'quay.io': 'harbor.example.com/quay' },
  };
  const found = findings({ cp1: lookAt(READY) }, clusterOf(specOf(3, settings))).join('\n');
  expect(found).toContain('containerd does not read /etc/containerd/certs.d');
  expect(found).toContain('containerd pulls registry.k8s.io/pause:3.10, not from spec.imageRepository');
  expect(findings({ cp1: lookAt(READY) }).join()).not.toMatch(/certs\.d|pause/);
});

test('preflight asks the container runtime whether it is ready', () => {
  const withOther = (more: Readonly<Record<string, string>>, of = cluster) =>
    findings({ cp1: lookAt({ ...READY, ...more }) }, of).join('\n');
  const older = { 'usr/bin/containerd': fakeContainerd('1.7.24'), 'etc/containerd/config.toml': 'version = 2\n' };
  expect(withOther(older)).toContain('different cgroup drivers');
  const cgroupfs = clusterOf(specOf(3, { kubelet: { config: { cgroupDriver: 'cgroupfs' } } }));
  expect(withOther(older, cgroupfs)).not.toContain('cgroup');
  expect(withOther({ 'usr/bin/crictl': says('connection refused', 1) })).toContain(
    'error cp1: no container runtime responds',
  );
  expect(withOther({ 'usr/bin/kubelet': says('Kubernetes v1.28.1') })).toContain(
    'error cp1: its kubelet 1.28.1 is too old for Kubernetes v1.',
  );
  const { 'usr/bin/kubelet': _, ...rest } = READY;
  const none = { ...rest, 'usr/bin/systemctl': systemctl('missing') };
  expect(findings({ cp1: lookAt(none) })).toContain('error cp1: kubelet not found');
});

test('preflight ignores containerd if a different runtime is used', () => {
  const socket = '/run/cri-dockerd.sock';
  const docker = {
    ...READY,
    'usr/bin/containerd': fakeContainerd('1.7.24'),
    'etc/containerd/config.toml': 'disabled_plugins = ["cri"]\n',
  };
  const other = clusterOf(specOf(3, { kubelet: { criSocket: `unix://${socket}` } }));
  expect(findings({ cp1: lookAt(docker, '', '', { socket }) }, other).join('\n')).not.toContain('error');
});

test('preflight accepts a host name that differs from the node name, because clouds choose it', () => {
  const cloud = { ...READY, 'proc/sys/kernel/hostname': 'ip-10-0-0-11\n' };
  expect(findings({ cp1: lookAt(cloud) }, clusterOf(specOf(1)))).not.toContain('host name');
});

test('preflight does not suggest deleting existing etcd data', () => {
  const [found] = preflightFindings(cluster, [
    { node: 'cp1', lines: new Map([['etcd-data', [[]]]]), skew: 0, uncertainty: 0 },
  ]);
  expect(found?.hint).toMatch(/^keep it .*this cluster; .*a different one/);
  expect(found?.hint).not.toMatch(/delete|rm /);
});

test('preflight accepts missing programs if spec.packages installs them, but not a runtime that does not respond', () => {
  const brought = clusterOf(specOf(3, { packages: {} }));
  const { 'usr/bin/kubelet': _, 'usr/bin/containerd': __, 'usr/bin/crictl': ___, ...bare } = READY;
  const none = {
    ...bare,
    'usr/bin/systemctl': systemctl('missing'),
    'proc/sys/net/ipv4/ip_forward': '0\n',
  };
  expect(findings({ cp1: lookAt(none) }, brought).join('\n')).not.toMatch(/error|forwarded/);
  const stopped = { ...READY, 'usr/bin/crictl': says('connection refused', 1) };
  expect(findings({ cp1: lookAt(stopped) }, brought)).toContainEqual(
    expect.stringContaining('error cp1: no container runtime responds'),
  );
});

test('preflight accepts that a standalone kubelet uses the kubelet port', () => {
  const tcp = '   0: 00000000:280A 00000000:0000 0A 00000000:00000000\n';
  const at = (state: 'stopped' | 'running') =>
    lookAt({ ...READY, 'proc/net/tcp': tcp, 'usr/bin/systemctl': systemctl(state) }, '', '10250');
  expect(findings({ cp1: at('stopped') })).toContain('error cp1: port 10250 is already in use');
  expect(findings({ cp1: at('running') }).join('\n')).not.toContain('10250');
});

test('preflight reports an old pod network, SELinux and firewalls', () => {
  const flannel = clusterOf(specOf(3, { networking: { plugin: 'flannel' } }));
  const lines = lookAt({
    ...READY,
    'etc/cni/net.d/05-cilium.conflist': '{}',
    'etc/cni/net.d/87-podman-bridge.conflist': '{}',
    'sys/class/net/cni0/address': '',
    'sys/fs/selinux/enforce': '1',
    'etc/ufw/ufw.conf': 'ENABLED=yes\n',
  });
  const found = findings({ cp1: lines }, flannel).join('\n');
  expect(found).toContain('pods would get the network of /etc/cni/net.d/05-cilium.conflist');
  expect(found).toContain('a bridge cni0 of an earlier pod network');
  expect(found).toContain('ufw is active');
  expect(found).toContain('SELinux is enforcing');
  expect(findings({ cp1: lines }).join('\n')).not.toMatch(/cilium|cni0/);
});

test('a machine reports what the upgrade notes depend on', () => {
  const reports = (files: Readonly<Record<string, string>>) =>
    ['selinux-enabled', 'last-subordinate-id'].filter((keyword) => lookAt({ ...READY, ...files }).has(keyword));
  expect(reports({ 'etc/subuid': 'ann:65536:4294901760\nkubelet:65536:4294836224\nkubelet:x:1\n' })).toEqual([]);
  expect(reports({ 'sys/fs/selinux/enforce': '0', 'etc/subuid': 'kubelet:65536:4294901760' })).toEqual([
    'selinux-enabled',
    'last-subordinate-id',
  ]);
});

const firewallHints = (files: Readonly<Record<string, string>>) => {
  const withPods = clusterOf(specOf(3, { networking: { podSubnet: '10.32.0.0/16' } }));
  const lines = lookAt({ ...READY, ...files });
  return preflightFindings(withPods, [{ node: 'cp1', lines, skew: 0, uncertainty: 0 }])
    .filter(({ message }) => /^(firewalld|ufw)/.test(message))
    .map(({ hint }) => hint);
};

test('preflight advises trusting the pods in firewalld until they are trusted', () => {
  const active = { 'usr/bin/systemctl': systemctl('running') };
  expect(firewallHints({ ...active, 'usr/bin/firewall-cmd': says('10.32.0.0/24') })).toEqual([
    expect.stringContaining(
      'firewall-cmd --permanent --zone=trusted --add-source=10.32.0.0/16 && firewall-cmd --reload',
    ),
  ]);
  expect(firewallHints({ ...active, 'usr/bin/firewall-cmd': says('192.0.2.0/24 10.32.0.0/16') })).toEqual([
    expect.stringContaining('it trusts the pods'),
  ]);
});

test('preflight announces what spec.packages changes on a Red Hat machine, and accepts the ports that it will open', () => {
  const redHat = (peer: string) =>
    new Map([
      ['selinux', [[]]],
      ['firewall', [['firewalld', '']]],
      ['silent', [[peer, '2380']]],
    ]);
  const [first = '', second = '', third = ''] = cluster.controlPlaneNodes.map(({ addresses }) => addresses[0]);
  const linesByNode = { cp1: redHat(second), cp2: redHat(third), cp3: new Map([['silent', [[first, '2380']]]]) };
  const withPackages = (packages: Spec) =>
    findings(linesByNode, clusterOf(specOf(3, { networking: { plugin: 'flannel' }, packages })));
  const found = withPackages({ openFirewalld: true, permissiveSelinux: true });
  expect(found).toContain('warning cp1: SELinux will be switched to permissive mode permanently');
  expect(found).toContain(
    'warning cp1: firewalld will trust the pods, and open 6443/tcp, 2379/tcp, 2380/tcp, 10250/tcp and 8472/udp',
  );
  // firewalld is not what blocks cp3
  expect(found.filter((each) => each.includes('cannot connect'))).toEqual([expect.stringContaining(third)]);
  expect(withPackages({}).filter((each) => each.includes('cannot connect'))).toHaveLength(3);
  expect(withPackages({}).join()).not.toContain('will ');
});

test('preflight asks for the networks of a new cluster only if firewalld runs, and prints the rules for ufw', () => {
  const found = (firewall: string | undefined, firewallSources: unknown) => {
    const spec = specOf(3, { networking: { plugin: 'flannel', firewallSources }, packages: { openFirewalld: true } });
    const lines = new Map(firewall ? [['firewall', [[firewall, '']]]] : []);
    const problems = preflightFindings(clusterOf(spec), [{ node: 'cp1', lines, skew: 0, uncertainty: 0 }]);
    return problems.filter(({ message }) => /^(firewalld|ufw)/.test(message));
  };
  expect(found(undefined, 'interface')).toEqual([]);
  expect(found('firewalld', 'interface')[0]).toMatchObject({
    severity: 'error',
    hint: expect.stringContaining('[10.0.0.0/24]'),
  });
  expect(found('firewalld', ['10.0.0.0/24'])).toMatchObject([
    {
      severity: 'warning',
      message: expect.stringMatching(/6443\/tcp to all sources, and .*8472\/udp to 10\.0\.0\.0\/24$/),
    },
  ]);
  expect(found('ufw', ['10.0.0.0/24'])[0]?.hint).toContain('ufw allow from 10.0.0.0/24 to 10.0.0.11 port 8472');
});

test('preflight rejects a read-only /usr while kube-controller-manager needs a directory there', () => {
  const errors = (spec: Spec) =>
    findings({ cp1: new Map([...lookAt(READY), ['read-only-usr', [[]]]]) }, clusterOf(specOf(3, spec))).filter((each) =>
      each.includes('/usr'),
    );
  const older = { kubernetesVersion: 'v1.35.6' };
  expect(errors(older)).toEqual([expect.stringContaining('error cp1: /usr is read-only')]);
  expect(errors({ ...older, controllerManager: { extraArgs: { 'flex-volume-plugin-dir': '/var/lib/flex' } } })).toEqual(
    [],
  );
  expect(errors({ kubernetesVersion: 'v1.36.6' })).toEqual([]);
});

test.each([
  ['yes', true],
  ['no', false],
])('a running node reports ufw with ENABLED=%s: %s', (enabled, isReported) => {
  const root = temporaryDirectory();
  for (const dir of ['etc/ufw', 'usr/bin']) mkdirSync(join(root, dir), { recursive: true });
  writeFileSync(join(root, 'etc/ufw/ufw.conf'), `ENABLED=${enabled}\n`);
  writeFileSync(join(root, 'usr/bin/ufw'), '#!/bin/sh\necho Status: active\n', { mode: 0o755 });
  const env = { PATH: '/usr/bin:/bin', BOOTSTRAP_NODE_ROOT: root };
  const report = String(execFileSync('sh', [SCRIPT, 'recheck', '/none', '', '', '', ''], { env }));
  expect(report.includes('firewall\tufw\n')).toBe(isReported);
});

test('preflight advises `ufw disable`, and accepts a ufw that was turned off in other ways', () => {
  const enabled = { 'etc/ufw/ufw.conf': 'ENABLED=yes\n' };
  expect(firewallHints({ ...enabled, 'usr/bin/ufw': says('Status: active') })).toEqual([
    expect.stringMatching(/^run `ufw disable`; or .*ufw route allow from 10\.32\.0\.0\/16/),
  ]);
  const disabled = `#!/bin/sh\n[ "$1" = show ] || exit 1\n${showUnit('stopped')}\n`;
  expect(firewallHints({ ...enabled, 'usr/bin/ufw': says('Status: inactive'), 'usr/bin/systemctl': disabled })).toEqual(
    [],
  );
  // the package was removed
  expect(firewallHints({ ...enabled, 'usr/bin/systemctl': systemctl('masked') })).toEqual([]);
});

test('preflight reports nothing that the cluster file fixes or allows', () => {
  const lenient = clusterOf(
    specOf(3, { networking: { plugin: 'flannel' }, kubelet: { config: { failSwapOn: false, failCgroupV1: false } } }),
  );
  const { 'sys/fs/cgroup/cgroup.controllers': _, ...old } = ROUGH;
  const found = findings({ cp1: lookAt(old) }, lenient).join('\n');
  expect(found).not.toMatch(/swap|forwarded|cgroup/);
  expect(findings({ cp1: lookAt(old) }).join('\n')).toContain('it uses cgroup v1');
  const byFlag = (value: string) =>
    findings({ cp1: lookAt(ROUGH) }, clusterOf(specOf(3, { kubelet: { extraArgs: { 'fail-swap-on': value } } })));
  expect(byFlag('false').join('\n')).not.toContain('swap');
  expect(byFlag('true').join('\n')).toContain('swap is enabled');
});

test('preflight does not wait long for a name server that does not respond', () => {
  const timeout = `#!/bin/sh\n[ "$1" -le 10 ] && [ "$2" = getent ] && exit 124\n`;
  const files = { ...READY, 'first/timeout': timeout, 'first/getent': '#!/bin/sh\n' };
  expect(lookAt(files, '', '', { name: 'lb.example.com' }).get('unknown-name')).toEqual([['lb.example.com']]);
});

test('preflight fails for a machine that cannot be inspected, and still reports the others', async () => {
  const machines = cluster.controlPlaneNodes.map((node) => ({
    node,
    inspect: async (): Promise<MachineReport> => {
      if (node.name === 'cp2')
        throw new BootstrapError('unreachable', 'nothing was heard for 60 s and more', { node: 'cp2' });
      return { node: node.name, lines: new Map([['swap', [[]]]]), skew: 0, uncertainty: 0 };
    },
  }));
  const found = await runPreflight(cluster, machines, new AbortController().signal);
  expect(
    found.filter(({ severity }) => severity === 'error').map(({ node, message }) => `${node}: ${message}`),
  ).toEqual([
    'cp2: it cannot be checked: nothing was heard for 60 s and more',
    'cp1: swap is enabled, so the kubelet does not start',
    'cp3: swap is enabled, so the kubelet does not start',
  ]);
  await expect(runPreflight(cluster, machines, AbortSignal.abort())).rejects.toThrow('nothing was heard');
});

test('preflight ignores ports and data of an existing node', () => {
  const found = findings({ cp1: lookAt({ ...ROUGH, 'etc/kubernetes/manifests/etcd.yaml': '' }) }).join('\n');
  expect(found).not.toMatch(/already in use|contains data/);
});

test('an upgrade finds what the new version does not work with, unless the cluster file takes care of it', () => {
  const { 'sys/fs/cgroup/cgroup.controllers': _, ...cgroupV1 } = READY;
  const lines = lookAt({ ...cgroupV1, 'usr/bin/kubelet': says('Kubernetes v1.32.0') });
  const problems = (spec: Spec) => {
    const next = clusterOf(specOf(3, { kubernetesVersion: 'v1.36.2', ...spec }));
    const found = upgradeProblems(next, [{ node: 'cp1', lines, skew: 0, uncertainty: 0 }]);
    return [found.failing, found.unsupported].map((list) => list.map(({ message }) => message));
  };
  expect(problems({})).toEqual([
    [expect.stringContaining('cgroup v1'), expect.stringContaining('its kubelet 1.32.0 is too old')],
    [expect.stringMatching(/^containerd 2.1.9.* is not supported with Kubernetes 1.36/)],
  ]);
  const replaced = { kubelet: { config: { failCgroupV1: false } }, packages: { containerd: { version: '2.3' } } };
  expect(problems(replaced)).toEqual([[], []]);
});

test.each([
  [true, 1, true],
  [true, 0, false],
  [false, 1, false],
])('networkPolicy %s and modprobe with status %i: a missing ip_set is reported: %s', (networkPolicy, status, fails) => {
  const machine = lookAt({ ...READY, 'usr/bin/modprobe': says('', status) });
  const found = findings({ cp1: machine }, clusterOf(specOf(3, { networking: { plugin: 'flannel', networkPolicy } })));
  expect(found.some((each) => /^error .*no module ip_set/.test(each))).toBe(fails);
});

test('preflight detects a kernel that cannot run pods', () => {
  const { 'proc/sys/net/bridge/bridge-nf-call-iptables': _, ...kernel } = READY;
  const lacksModule = { ...kernel, 'usr/bin/modprobe': says('', 1), 'usr/bin/dnf': says('') };
  const [found] = preflightFindings(cluster, [{ node: 'cp1', lines: lookAt(lacksModule), skew: 0, uncertainty: 0 }]);
  expect(found).toMatchObject({ severity: 'error', message: expect.stringContaining('br_netfilter'), fix: 'settings' });
  expect(found?.hint).toContain(`dnf install kernel-modules-extra-${release()}`);
  expect(findings({ cp1: lookAt({ ...kernel, 'usr/bin/modprobe': says('') }) }).join('\n')).not.toContain('error');
  const { 'usr/bin/kubelet': __, ...bare } = lacksModule;
  expect(findings({ cp1: lookAt(bare) }, clusterOf(specOf(3, { packages: {} })))).toContainEqual(
    expect.stringMatching(/^warning .*kernel-modules-extra-.* will be installed/),
  );
  const hardened = { ...kernel, 'usr/bin/modprobe': says('insmod /lib/modules/bridge.ko\ninstall /bin/false') };
  expect(findings({ cp1: lookAt(hardened) })).toContainEqual(
    expect.stringMatching(/^error .*not allow .*br_netfilter/),
  );
  const raspberry = { ...READY, 'sys/fs/cgroup/cgroup.controllers': 'cpuset cpu io pids\n' };
  expect(findings({ cp1: lookAt(raspberry) })).toContainEqual(expect.stringContaining('error cp1: its memory cgroup'));
});

test('preflight detects name servers that pods cannot use, unless the machine has others for them', () => {
  const stub = { ...READY, 'etc/resolv.conf': 'nameserver 127.0.0.53\noptions edns0\n' };
  expect(findings({ cp1: lookAt(stub) })).toContainEqual(expect.stringContaining('name servers have loopback'));
  for (const file of ['run/systemd/resolve/resolv.conf', 'run/NetworkManager/no-stub-resolv.conf'])
    expect(findings({ cp1: lookAt({ ...stub, [file]: 'nameserver 10.0.0.1\n' }) }).join()).not.toContain(
      'name servers',
    );
  const other = { ...READY, 'etc/resolv.conf': 'nameserver 127.0.0.1\nnameserver 10.0.0.1\n' };
  expect(findings({ cp1: lookAt(other) }).join()).not.toContain('name servers');
});

test('preflight rejects an incomplete report', async () => {
  const box = makeBox();
  const transport = {
    ...box.transport(),
    run: () => Promise.resolve({ status: 0, stdout: Buffer.from('clock\t1797944165\t1\n'), stderr: '' }),
  };
  box.remove();
  const questions = { criSocket: '', name: undefined, ports: [], peers: [], etcdDataDir: undefined };
  const options = { packageDir: PACKAGE, signal: new AbortController().signal };
  await expect(inspectMachine(transport, questions, options)).rejects.toThrow(
    'output of preflight.sh look is incomplete',
  );
});

test('preflight reads the clock of a machine with Rust coreutils correctly', async () => {
  const box = makeBox();
  try {
    // coreutils 0.8 prints 3 ms as 3000000, without leading zeros
    const date = 'case $1 in "+%s %N") echo "1797944165 3000000" ;; *) echo 17979441653000000 ;; esac';
    writeFileSync(join(box.dir, 'bin/date'), `#!/bin/sh\n${date}\n`, { mode: 0o755 });
    const questions = { criSocket: '', name: undefined, ports: [], peers: [], etcdDataDir: undefined };
    const options = { packageDir: PACKAGE, signal: new AbortController().signal };
    const { skew } = await inspectMachine(box.transport(), questions, options);
    expect(Math.abs(Date.now() + skew - 1_797_944_165_003)).toBeLessThan(60_000);
  } finally {
    box.remove();
  }
});

test('preflight detects cloned machines by their common IDs', () => {
  const found = findings({
    cp1: lookAt(ROUGH),
    cp2: lookAt(ROUGH),
    cp3: lookAt({ ...ROUGH, 'etc/machine-id': 'a1\n' }),
  });
  expect(found).toContain('warning cp2: it has the same machine id as cp1, b08dfa6083e7567a1921a715000001fb');
  expect(found.join('\n')).not.toMatch(/cp3.* the same/);
});

// there is no route to a broadcast address, and no packet is sent
test('preflight treats a peer with a closed port as reachable, but not one that packets do not reach', async () => {
  const server = createServer().listen(0, '127.0.0.1');
  await new Promise((resolve) => server.on('listening', resolve));
  const { port } = server.address() as { port: number };
  const lines = lookAt(ROUGH, `127.0.0.1@${port} 127.0.0.1@1 255.255.255.255@2380`);
  server.close();
  expect(lines.get('silent')).toEqual([['255.255.255.255', '2380']]);
});

test('preflight connects each machine to the peers that it will need', () => {
  const [cp1] = cluster.controlPlaneNodes;
  if (!cp1) throw new Error('there are three');
  const { ports, peers, name } = questionsFor(cluster, cp1);
  expect(ports).toEqual([10250, 6443, 10257, 10259, 2379, 2380]);
  expect(peers.map(({ host, port }) => `${host}:${port}`)).toEqual(
    ['10.0.0.12', '10.0.0.13'].flatMap((host) => [6443, 2379, 2380, 10250].map((port) => `${host}:${port}`)),
  );
  expect(name).toBe('lb.example.com');
  const local = clusterOf(specOf(3, { loadBalancer: { type: 'local' } }));
  // only users connect there
  expect(local.controlPlaneNodes.map((node) => questionsFor(local, node).name)).toEqual([
    undefined,
    undefined,
    undefined,
  ]);
});

test.each([
  [['HTTPS_PROXY=http://ann:secret@proxy'], ['']],
  [['https_proxy=http://proxy', 'NO_PROXY=a, b', 'no_proxy=c'], ['a, b']],
  [['HTTPS_PROXY=', 'HTTP_PROXY=http://proxy'], undefined],
])('of a kubelet with %j, only the exceptions from the proxy are reported', (variables, expected) => {
  const root = temporaryDirectory();
  for (const dir of ['proc/1', 'proc/77', 'usr/bin']) mkdirSync(join(root, dir), { recursive: true });
  writeFileSync(join(root, 'proc/77/environ'), `${variables.join('\0')}\0`);
  writeFileSync(join(root, 'usr/bin/systemctl'), says('MainPID=77'), { mode: 0o755 });

  const env = { PATH: '/usr/bin:/bin', BOOTSTRAP_NODE_ROOT: root };
  const report = String(execFileSync('sh', [SCRIPT, 'recheck', '/none', '', '', '', ''], { env }));

  expect(/^kubelet-http-proxy\t(.*)$/m.exec(report)?.slice(1)).toEqual(expected);
  expect(report).not.toContain('secret');
});

test.each([
  ['is advertised', '00450003', '1', '10.96.0.0/12,fd00:96::/112', true],
  ['is accepted despite forwarding', '00450003', '2', '10.96.0.0/12,fd00:96::/112', false],
  ['is static', '00000003', '1', '10.96.0.0/12,fd00:96::/112', false],
  ['is not used by the cluster', '00450003', '1', '10.96.0.0/12', false],
])(
  'preflight knows whether forwarding removes an IPv6 default route that %s',
  (_, flags, acceptRa, serviceSubnet, isLost) => {
    const anywhere = `${'0'.repeat(32)} 00`;
    const lines = lookAt({
      ...READY,
      'proc/net/ipv6_route': `${anywhere} ${anywhere} fe80${'0'.repeat(27)}1 00000400 00000001 00000000 ${flags}   eth0.7\n`,
      'proc/sys/net/ipv6/conf/eth0.7/accept_ra': `${acceptRa}\n`,
    });
    const found = preflightFindings(clusterOf(specOf(3, { networking: { serviceSubnet } })), [
      { node: 'cp1', lines, skew: 0, uncertainty: 0 },
    ]);
    expect(found.some(({ hint }) => hint?.includes('net.ipv6.conf.eth0/7.accept_ra=2'))).toBe(isLost);
  },
);
