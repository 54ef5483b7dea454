import { execFileSync, spawn } from 'node:child_process';
import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, sshToRig } from '../support/cluster.ts';
import { addEmulatedCpuProfile } from '../support/emulated-cpu.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER, RIG, RIG_SCRIPTS, VERSION } from '../support/places.ts';
import { admin, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'virtual machine';
const ADDRESS = '10.99.0.50';
const VM = join(RIG_SCRIPTS, 'vm');

/** Runs a shell command as root in the virtual machine. */
const inVm = (command: string) =>
  admin(
    'ssh',
    '-F',
    join(CLUSTER, 'ssh_config'),
    '-i',
    join(RIG, 'id_ed25519'),
    '-oConnectTimeout=30',
    `root@${ADDRESS}`,
    command,
  );

const WEB = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: nginx, imagePullPolicy: IfNotPresent}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
`;

/** Requests the Service by its name, with the network and the DNS settings of the pod. */
async function awaitService(): Promise<void> {
  const ask = 'mount --bind /tmp/resolv.conf /etc/resolv.conf && curl -sf -m 20 http://web';
  const script = `pid=$(pgrep -xo nginx) && cp /proc/$pid/root/etc/resolv.conf /tmp && nsenter -t $pid -n unshare -m sh -c '${ask}'`;
  await until('the Service responds', async () => (await inVm(script)).includes('Welcome to nginx') || undefined, 1200);
}

describe('Debian 13 with its own kernel, and the profile hardened', { timeout: 60 * 60_000 }, () => {
  let machine: ReturnType<typeof spawn>;

  beforeAll(async () => {
    needNetworkImages(['flannel', 'flannel-cni-plugin']);
    const env = { ...process.env, RIG };
    if (!existsSync(join(RIG, 'vm/disk'))) execFileSync(VM, ['build'], { env, stdio: 'pipe' });
    await rig('down');
    await rig('up', '0');
    machine = spawn(VM, ['run'], { env, stdio: 'ignore' });
    rmSync(CLUSTER, { recursive: true, force: true });
    mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
    addEmulatedCpuProfile(CLUSTER);
    must(await bootstrap('init', '--profile', 'single,hardened,emulated-cpu', '--node', `vm=${ADDRESS}`));
    vi.stubEnv('BOOTSTRAP_TIMEOUT_FACTOR', '10');
    edit({
      'spec.ssh': sshToRig(),
      'spec.kubernetesVersion': VERSION,
      'spec.networking': { plugin: 'flannel', podSubnet: '10.245.0.0/16', serviceSubnet: '10.32.0.0/16' },
    });
    await until('the machine has booted', () => inVm('systemctl is-active firewalld containerd apparmor'), 600);
  });
  afterAll(() => {
    machine?.kill();
    vi.unstubAllEnvs();
  });

  test('has cgroup v2, AppArmor, firewalld, and modules that are not loaded yet', async () => {
    const facts = 'stat -fc %T /sys/fs/cgroup; cat /sys/module/apparmor/parameters/enabled; firewall-cmd --state';
    expect(await inVm(facts)).toBe('cgroup2fs\nY\nrunning\n');
    expect(await inVm('lsmod')).not.toContain('br_netfilter');
  });

  test('has no swap after `preflight --fix`', async () => {
    const create = 'fallocate -l 64M /swap && chmod 600 /swap && mkswap /swap';
    await inVm(`${create} && echo '/swap none swap sw 0 0' >>/etc/fstab && systemctl daemon-reload && swapon -a`);
    expect((await bootstrap('preflight')).stdout).toContain('swap is enabled');
    must(await bootstrap('preflight', '--fix', '--yes'));
    expect(await inVm('swapon --show')).toBe('');
  });

  test('becomes a cluster after the commands that `preflight` prints', async () => {
    const { stdout } = await bootstrap('preflight');
    const commands = [...stdout.replace(/\s+/g, ' ').matchAll(/`(firewall-cmd [^`]+)`/g)].map(([, command]) => command);
    expect(commands.join(), stdout).toContain('--add-source=10.245.0.0/16');
    // the only other client is the administrator
    await inVm(['firewall-cmd --permanent --add-port=6443/tcp', ...commands].join(' && '));
    figure(SCENARIO, 'first `apply`', must(await bootstrap('apply', '--yes')).seconds, 's');
  });

  test('runs a Deployment, confined by AppArmor, that responds at its Service name', async () => {
    writeFileSync(join(CLUSTER, 'web.yaml'), WEB);
    await kubectl('apply', '-f', join(CLUSTER, 'web.yaml'));
    await awaitService();
    expect(await inVm('cat /proc/$(pgrep -xo nginx)/attr/current')).toContain('(enforce)');
    expect(await inVm('ps -o user= -C etcd')).toBe('etcd\n');
  });

  test('serves the Deployment again after a reboot', async () => {
    const bootId = () => inVm('cat /proc/sys/kernel/random/boot_id');
    const before = await bootId();
    figure(SCENARIO, '`nodes reboot`', must(await bootstrap('nodes', 'reboot', 'vm', '--yes')).seconds, 's');
    expect(await bootId()).not.toBe(before);
    expect(await inVm('swapon --show')).toBe('');
    await awaitService();
    await until('`status` reports no problems', async () => (await bootstrap('status')).status === 0 || undefined, 600);
    expect((await bootstrap('plan')).stdout).toContain('nothing to do');
  });
});
