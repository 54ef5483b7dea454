import { existsSync, rmSync } from 'node:fs';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { openPackages } from '../../src/machines/packages.ts';
import { replay } from '../recorded/recorded.ts';
import { fakeContainerd } from '../support/containerd.ts';
import { FIREWALL_CMD } from '../support/firewalld.ts';
import { makeBox, PACKAGE } from '../support/node-box.ts';

let box: ReturnType<typeof makeBox>;
beforeEach(() => {
  box = makeBox();
});
afterEach(() => box.remove());

const CONFIG = '/etc/containerd/config.toml';
const prepare = (...args: readonly string[]) =>
  openPackages(box.transport(), { packageDir: PACKAGE, signal: new AbortController().signal }).prepareMachine(args);

test('containerd from apt on Debian finds CNI plugins, keeps its other settings, and restarts once', async () => {
  box.write('/usr/bin/containerd', fakeContainerd('1.7.24'), 0o755);
  box.write('/usr/lib/cni/bridge', 'plugin');
  const debian = `version = 2

[plugins]
  [plugins."io.containerd.grpc.v1.cri"]
    sandbox_image = "mirror.example.com/pause:3.10" # ours
    [plugins."io.containerd.grpc.v1.cri".cni]
      bin_dir = "/usr/lib/cni"
      conf_dir = "/etc/cni/net.d"
  [plugins."io.containerd.internal.v1.opt"]
    path = "/var/lib/containerd/opt"
`;
  box.write(CONFIG, debian);
  await prepare();
  const runc = `
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"

[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
SystemdCgroup = true

[plugins."io.containerd.grpc.v1.cri".registry]
config_path = "/etc/containerd/certs.d"
`;
  expect(box.read(CONFIG).replace(/^ *bin_dir/m, '      bin_dir')).toBe(
    debian.replace('"/usr/lib/cni"', '"/opt/cni/bin"') + runc,
  );
  expect(box.read(`${CONFIG}.before-kubernetes`)).toBe(debian);
  expect(box.read('/opt/cni/bin/bridge')).toBe('plugin');
  const configured = box.read(CONFIG);
  await prepare();
  expect(box.read(CONFIG)).toBe(configured);
  expect(box.systemctl().filter((call) => call.startsWith('restart'))).toEqual(['restart containerd.service']);
});

test('containerd from Docker enables its CRI plugin, and a missing configuration is created', async () => {
  box.write('/usr/bin/containerd', fakeContainerd('1.7.24'), 0o755);
  box.write(CONFIG, '# Docker Inc.\ndisabled_plugins = ["cri"]\n');
  await prepare();
  expect(box.read(CONFIG)).toMatch(
    /^version = 2\n# Docker Inc.\ndisabled_plugins = \[\]\n[\s\S]*SystemdCgroup = true\n/,
  );
  for (const version of ['1.6.20', '1.7.24', '2.1.9'] as const) {
    box.write('/usr/bin/containerd', fakeContainerd(version), 0o755);
    rmSync(box.at(CONFIG));
    await prepare();
    expect(box.read(CONFIG)).toContain('SystemdCgroup = true\n');
    expect(box.read(CONFIG)).toMatch(/bin_dirs? = .*\/opt\/cni\/bin/);
  }
});

test.each([
  ['2.1.9', '', 2],
  ['2.3.0', '#[grpc]\n#  address = "/run/a.sock"\n', 4],
  ['2.3.4', 'root = "/data.1"\n', 4],
  ['2.3.4', '[grpc]\ngid = 5\n', 2],
  ['2.3.4', 'grpc.gid = 5\n', 2],
  ['2.3.5', '', 2],
  ['2.3.10', '', 2],
])("for containerd %s, Docker's file with %j gets version %i, and restarts once", async (release, more, version) => {
  box.write('/usr/bin/containerd', fakeContainerd('2.1.9').replaceAll('2.1.9', release), 0o755);
  box.write(CONFIG, `disabled_plugins = ["cri"]\n${more}`);
  await prepare();
  await prepare();
  expect(box.read(CONFIG)).toContain(`version = ${version}\ndisabled_plugins = []\n${more}`);
  expect(box.read(CONFIG)).toContain(version === 2 ? 'grpc.v1.cri".containerd' : 'cri.v1.runtime".containerd');
  expect(box.systemctl().filter((call) => call.startsWith('restart'))).toHaveLength(1);
});

test('a configuration with unknown syntax is left unchanged, and instructions are shown', async () => {
  box.write('/usr/bin/containerd', fakeContainerd('1.7.24'), 0o755);
  const old = 'disabled_plugins = ["cri"]\n[plugins.linux]\nshim_debug = true\n';
  box.write(CONFIG, old);
  await expect(prepare()).rejects.toThrow(/config\.toml could not be adapted: .*SystemdCgroup = true/);
  expect(box.read(CONFIG)).toBe(old);
});

test('swap stays off after a reboot, also where Raspberry Pi OS creates it at each boot', async () => {
  box.write('/etc/fstab', 'UUID=1 / ext4 defaults 0 1\n/swapfile none swap sw 0 0');
  box.write('/etc/modules-load.d/kubernetes.conf', 'ip_vs');
  await prepare('swap');
  await prepare('swap');
  expect(box.systemctl()).toContain('-q disable --now dphys-swapfile.service');
  expect(box.read('/etc/fstab')).toBe('UUID=1 / ext4 defaults 0 1\n# /swapfile none swap sw 0 0');
  expect(box.read('/etc/fstab.before-kubernetes')).not.toContain('#');
  expect(box.read('/etc/modules-load.d/kubernetes.conf')).toBe('ip_vs\noverlay\nbr_netfilter\nnf_conntrack\n');
  expect(box.read('/etc/sysctl.d/99-kubernetes.conf')).toBe('net.ipv4.ip_forward = 1\n');
});

test('SELinux becomes permissive only on request, also for the next boot, and a disabled one stays disabled', async () => {
  box.write('/sys/fs/selinux/enforce', '1');
  box.write('/etc/selinux/config', '# SELINUX=enforcing\nSELINUX=enforcing\nSELINUXTYPE=targeted\n');
  await prepare();
  expect(box.read('/sys/fs/selinux/enforce')).toBe('1');
  await prepare('permissive');
  expect(box.read('/sys/fs/selinux/enforce')).toBe('0\n');
  expect(box.read('/etc/selinux/config')).toBe('# SELINUX=enforcing\nSELINUX=permissive\nSELINUXTYPE=targeted\n');
  box.write('/etc/selinux/config', 'SELINUX=disabled\n');
  await prepare('permissive');
  expect(box.read('/etc/selinux/config')).toBe('SELINUX=disabled\n');
});

describe('a kernel without br_netfilter', () => {
  /** modprobe finds the module once dnf has installed it. */
  function redHat(dnf: string): void {
    box.write(
      '/usr/bin/modprobe',
      `#!/bin/sh\n[ -e ${box.at('/module')} ] || { echo not found >&2; exit 1; }\n`,
      0o755,
    );
    box.write('/usr/bin/dnf', `#!/bin/sh\n${dnf}\n`, 0o755);
  }
  const UNKNOWN = replay('dnf-4.23.0', 'unknown package');

  test('gets the module from dnf', async () => {
    redHat(`echo "$*" >${box.at('/module')}`);
    await prepare();
    expect(box.read('/module')).toContain('install kernel-modules-extra-');
  });

  test("is an error with dnf's reason and a remedy, each time", async () => {
    redHat(UNKNOWN);
    const error = /br_netfilter cannot be loaded: .*Unable to find a match.*"dnf upgrade" and reboot/s;
    await expect(prepare()).rejects.toThrow(error);
    await expect(prepare()).rejects.toThrow(error);
  });

  test("is an error with modprobe's reason if the package does not help", async () => {
    redHat(':');
    await expect(prepare()).rejects.toThrow('br_netfilter cannot be loaded: not found');
  });

  test('is accepted if the pod network may work without it', async () => {
    redHat(UNKNOWN);
    await prepare('no-bridge');
  });
});

describe('firewalld', () => {
  const ARGUMENTS = ['address=127.0.0.1', 'port=6443/tcp', 'protocol=vrrp', 'source=10.244.0.0/16'];
  /** Records the changes, and responds to other calls according to these lines of a shell `case`. */
  const firewalld = (cases: string) =>
    box.write(
      '/usr/bin/firewall-cmd',
      `#!/bin/sh\ncase "$*" in ${cases}\n*--add*) echo "$*" >>${box.at('/rules')} ;; esac\n`,
      0o755,
    );

  test("opens the ports in the zone of the node's address and trusts the pods, now and permanently", async () => {
    box.write('/usr/bin/firewall-cmd', FIREWALL_CMD, 0o755);
    await prepare(...ARGUMENTS);
    const rules = ['internal protocol=vrrp', 'trusted source=10.244.0.0/16', 'internal port=6443/tcp'];
    expect(box.read('/rules')).toBe(rules.map((rule) => `running ${rule}\npermanent ${rule}\n`).join(''));
  });

  test('is not changed if it is stopped', async () => {
    firewalld('*--state) exit 252 ;;');
    await prepare(...ARGUMENTS);
    expect(existsSync(box.at('/rules'))).toBe(false);
  });

  test('causes an error if the pod subnet is in a different zone', async () => {
    firewalld('*--add-source*) exit 18 ;;');
    await expect(prepare(...ARGUMENTS)).rejects.toThrow('firewalld cannot trust 10.244.0.0/16');
  });
});

test.each(['1.6.20', '1.7.24', '2.1.9'] as const)(
  'containerd %s reads the mirrors and takes the pause image from the registry of the cluster, even if its other settings were right',
  async (version) => {
    box.write('/usr/bin/containerd', fakeContainerd(version), 0o755);
    await prepare();
    box.write(CONFIG, box.read(CONFIG).replace(/ *config_path = "\/etc\/containerd\/certs.d"\n/, ''));
    await prepare();
    expect(box.read(CONFIG)).not.toContain('certs.d');
    await prepare('mirrors', 'pause=harbor.example.com/k8s/pause:3.10');
    expect(box.read(CONFIG)).toMatch(/registry\]\n *config_path = "\/etc\/containerd\/certs.d"\n/);
    expect(box.read(CONFIG).match(/sandbox(_image)? = .*/g)).toEqual([
      expect.stringContaining('"harbor.example.com/k8s/pause:3.10"'),
    ]);
    // a newer pause tag does not restart containerd
    const configured = box.read(CONFIG);
    await prepare('mirrors', 'pause=harbor.example.com/k8s/pause:3.11');
    expect(box.read(CONFIG)).toBe(configured);
  },
);

test.each([
  ['2.2', 4, 'set version = 3'],
  ['1.7.28', 4, 'rewrite it in version 2'],
  // these pass the check, and reach the package manager
  ['2.2', 2, 'neither apt nor dnf'],
  ['2.3.1', 4, 'neither apt nor dnf'],
  ['', 4, 'neither apt nor dnf'],
])('a move to containerd "%s" with a configuration of version %i ends with "%s"', async (release, version, error) => {
  box.write('/usr/bin/containerd', fakeContainerd('2.1.9').replaceAll('2.1.9', '2.3.4'), 0o755);
  box.write(CONFIG, `version = ${version}\n`);
  const packages = openPackages(box.transport(), { packageDir: PACKAGE, signal: new AbortController().signal });
  const origin = { kind: 'repository', name: 'containerd', url: '', key: '' } as const;
  await expect(packages.prepare('containerd', release, origin)).rejects.toThrow(error);
});

test('a move to containerd 2.2 is rejected while a drop-in has version 4', async () => {
  box.write('/usr/bin/containerd', fakeContainerd('2.1.9').replaceAll('2.1.9', '2.3.4'), 0o755);
  box.write(CONFIG, 'version = 3\n');
  box.write('/etc/containerd/conf.d/99-gpu.toml', 'version = 4\n');
  const packages = openPackages(box.transport(), { packageDir: PACKAGE, signal: new AbortController().signal });
  const origin = { kind: 'repository', name: 'containerd', url: '', key: '' } as const;
  await expect(packages.prepare('containerd', '2.2', origin)).rejects.toThrow('first in the imported files');
});
