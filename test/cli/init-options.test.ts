import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { newestVersion } from '../../src/kubernetes/versions/version.ts';
import { bootstrap, bootstrapWith, emptyDir, HA_OPTIONS, snapshot } from '../support/cli.ts';
import { onTerminal } from '../support/terminal.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 15 s

const specIn = (dir: string) => parse(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).spec;
const PACKAGES = { repository: 'https://pkgs.k8s.io/core:/stable:' };
const NO_NODE = 'For your applications, add workers';

/** Runs `init` twice: the second run must change nothing. */
function init(...args: readonly string[]) {
  const dir = emptyDir();
  const ran = bootstrap(dir, 'init', ...args);
  expect(ran.status, ran.stderr).toBe(0);
  const before = snapshot(dir);
  expect(bootstrap(dir, 'init', ...args)).toMatchObject({ status: 0, stderr: ran.stderr });
  expect(snapshot(dir)).toEqual(before);
  return { dir, spec: specIn(dir), stdout: ran.stdout };
}

describe('options of init', () => {
  test('describe new machines, so that the file needs no editing', () => {
    const { spec, stdout } = init(
      ...HA_OPTIONS.map((word) => word.replace('=', '=ubuntu@')),
      ...['--worker', 'w1=ubuntu@10.0.0.21', '--ssh-jump', 'ann@jump.example.com:2222', '--install-packages'],
    );
    expect(spec).toMatchObject({ packages: PACKAGES, ssh: { user: 'ubuntu', jumpHost: 'ann@jump.example.com:2222' } });
    expect(spec.nodes[3]).toEqual({ name: 'w1', role: 'worker', addresses: ['10.0.0.21'] });
    expect(stdout).not.toContain(NO_NODE);
  });

  test("a node's own user takes precedence", () => {
    const { spec } = init('--node', 'cp1=root@10.0.0.11', '--worker', 'w1=10.0.0.21', '--ssh-user', 'ann');
    expect([spec.ssh, ...spec.nodes.map(({ ssh }: { ssh?: object }) => ssh)]).toEqual([
      { user: 'ann' },
      { user: 'root' },
      undefined,
    ]);
  });

  test('report a cluster without a node for ordinary pods, which --schedulable fixes', () => {
    expect(init(...HA_OPTIONS).stdout).toContain(NO_NODE);
    const { spec, stdout } = init(...HA_OPTIONS, '--schedulable');
    expect(spec.nodes.map(({ taints }: { taints: object }) => taints)).toEqual([[], [], []]);
    expect(stdout).not.toContain(NO_NODE);
  });

  test("have kubeadm's names", () => {
    const { spec } = init(
      ...['--node', 'cp1=10.0.0.11', '--control-plane-endpoint', 'api.example.com:6443'],
      ...['--kubernetes-version', 'v1.34.3', '--pod-network-cidr', '10.200.0.0/16', '--service-cidr', '10.32.0.0/16'],
      ...['--service-dns-domain', 'k8s.local', '--image-repository', 'registry.example.com/k8s'],
      ...['--apiserver-cert-extra-sans', 'a.example.com,203.0.113.1', '--set', 'spec.thirdPartyImages=mirrored'],
    );
    expect(spec).toMatchObject({
      controlPlaneEndpoint: 'api.example.com:6443',
      kubernetesVersion: 'v1.34.3',
      networking: { podSubnet: '10.200.0.0/16', serviceSubnet: '10.32.0.0/16', dnsDomain: 'k8s.local' },
      imageRepository: 'registry.example.com/k8s',
      apiServer: { certSANs: ['a.example.com', '203.0.113.1'] },
    });
  });

  test('--config reads a kubeadm configuration, and other options add to it', () => {
    const file = join(emptyDir(), 'kubeadm.yaml');
    writeFileSync(file, 'apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nclusterName: old\n');
    const { dir, spec } = init('--config', file, '--node', 'cp1=ubuntu@10.0.0.11', '--install-packages');
    expect(spec).toMatchObject({ ssh: { user: 'ubuntu' }, packages: PACKAGES });
    expect(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).toContain('name: old');
  });

  test.each([
    ['home/.ssh/id', '~/.ssh/id'],
    ['prod/keys/id', 'keys/id'],
    ['id', 'DIR/id'],
  ])('--ssh-key %s still refers to the same file from the cluster directory', (given, written) => {
    const dir = emptyDir();
    const args = ['init', '--dir', 'prod', '--node', 'cp1=10.0.0.11', '--ssh-key', given];
    expect(bootstrapWith({ HOME: join(dir, 'home') }, dir, ...args).status).toBe(0);
    expect(specIn(join(dir, 'prod')).ssh).toEqual({ identityFile: written.replace('DIR', dir) });
  });

  test('--set accepts a value that ends with a colon', () => {
    const set = `spec.packages.repository=${PACKAGES.repository}`;
    expect(init('--node', 'cp1=10.0.0.11', '--set', set).spec.packages).toEqual(PACKAGES);
  });

  test.each([
    [['--pod-network-cidr', '10.200.0.0'], '--pod-network-cidr 10.200.0.0: spec.networking.podSubnet'],
    [['--kubernetes-version', 'stable'], '--kubernetes-version stable: spec.kubernetesVersion'],
    [['--ssh-jump', 'a;reboot'], '--ssh-jump a;reboot: spec.ssh.jumpHost: "a;reboot" is not a jump host'],
    [['--ssh-jump=-oProxyCommand=x'], 'is not a jump host'],
    [['--worker', 'w1=@10.0.0.21'], '--worker w1=@10.0.0.21: "" is not a user name'],
    [['--worker', 'w1=10.0.0.11'], '--worker w1=10.0.0.11: "10.0.0.11" is already the address of cp1'],
    [
      ['--kubernetes-version', '1.35.3-1.1'],
      'is the version of a package, not of Kubernetes and its images; write v1.35.3',
    ],
    [['--ssh-key', 'id.pub'], '--ssh-key id.pub: the file does not exist'],
    [['--dir', 'clusters/*'], 'takes one directory, not a pattern'],
    [['--accept-new-host-keys'], 'need --apply'],
    [['--apply', '--wait-for-ssh', 'long'], '--wait-for-ssh long: not a time'],
  ])('an error in %j names the option, and nothing is written', (args, message) => {
    const dir = emptyDir();
    const { status, stderr } = bootstrap(dir, 'init', '--node', 'cp1=10.0.0.11', ...args);
    expect([64, 65]).toContain(status);
    expect(stderr).toContain(message);
    expect(stderr).not.toContain('--set');
    expect(snapshot(dir)).toEqual({});
  });

  test.each([['--schedulable'], ['--install-packages'], ['--ssh-user', 'ann']])(
    '%s is rejected if an existing cluster file does not match it',
    (...args) => {
      const { dir } = init(...HA_OPTIONS);
      const { status, stderr } = bootstrap(dir, 'init', ...args);
      expect([status, stderr]).toEqual([64, expect.stringContaining(`${args.join(' ')} does not match its spec.`)]);
    },
  );
});

test('init takes the newest known patch of a minor version', () => {
  expect(init(...HA_OPTIONS, '--kubernetes-version', '1.34').spec.kubernetesVersion).toBe(newestVersion(34));
});

describe.runIf(needTool('script'))('the prompts of init', () => {
  test('reject an answer at once if it does not fit the earlier ones, and keep those', async () => {
    const dir = emptyDir();
    const erased = (answer: string) => `${'\x7f'.repeat(20)}${answer}\r`;
    const known = '--name lab --profile ha --load-balancer kube-vip --schedulable --install-packages --ssh-user ubuntu';
    const machines = '--node cp1=10.0.0.11 --node cp2=10.0.0.12 --worker w1=10.0.0.21';
    const ran = await onTerminal(
      dir,
      ['init', ...`${known} ${machines}`.split(' ')],
      [
        ['Settings', 'j\r'],
        ['Name of control-plane node 3', '\r'],
        ['IP address of cp3', 'fd00::13\r'],
        ['is IPv6', erased('10.0.0.13')],
        ['Virtual IP address', '10.0.0.11\r'],
        ['needs an unused one', erased('api.example.com')],
        ['needs an IP address, not a name', erased('10.0.0.10')],
        ['Private SSH key', '\r'],
        ['SSH jump host', '\r'],
        ['Kubernetes version', 'v1.20.1\r'],
        ['is not supported', erased('1.34')],
      ],
    );
    expect(ran, ran.printed).toMatchObject({ status: 0, unasked: [] });
    expect(specIn(dir)).toMatchObject({ controlPlaneEndpoint: '10.0.0.10', kubernetesVersion: newestVersion(34) });
  });

  test('ask only for what has no default', async () => {
    const dir = emptyDir();
    const addresses = [1, 2, 3].map((i) => [`IP address of cp${i}`, `10.0.0.1${i}\r`] as const);
    const ran = await onTerminal(
      dir,
      ['init', '--profile', 'ha'],
      [['Settings', '\r'], ...addresses, ['Address of the load balancer', '10.0.0.10\r']],
    );
    expect(ran, ran.printed).toMatchObject({ status: 0, unasked: [] });
    expect(ran.printed).toContain('You must provide a load balancer at 10.0.0.10:6443');
    expect(ran.printed.trimEnd().split('\n').at(-1)).toContain('ordinary pods can run on the control-plane nodes');
    expect(specIn(dir)).toMatchObject({
      controlPlaneEndpoint: '10.0.0.10',
      packages: PACKAGES,
      nodes: [1, 2, 3].map((i) => ({ name: `cp${i}`, addresses: [`10.0.0.1${i}`], taints: [] })),
    });
  });

  test('ask for everything that new machines need', async () => {
    const dir = emptyDir();
    const nodes = [1, 2, 3].flatMap((i) => [
      [`Name of control-plane node ${i}`, '\r'] as const,
      [`IP address of cp${i}`, `10.0.0.1${i}\r`] as const,
    ]);
    const ran = await onTerminal(
      dir,
      ['init'],
      [
        ['Type of control plane', '\r'],
        ['Settings', 'j\r'],
        ['Name of the cluster', 'prod\r'],
        ['Number of control-plane nodes', '\r'],
        ...nodes,
        ['Number of workers', '1\r'],
        ['Name of worker 1', '\r'],
        ['IP address of w1', '10.0.0.21\r'],
        ['Run ordinary pods', 'y'],
        ['Load balancer', 'j\r'],
        ['Virtual IP address', '10.0.0.10\r'],
        ['SSH user', 'ubuntu\r'],
        ['Private SSH key', '~/.ssh/prod\r'],
        ['SSH jump host', '\r'],
        ['Install containerd', '\r'],
        ['Kubernetes version', 'v1.34.3\r'],
      ],
    );
    expect(ran).toMatchObject({ status: 0, unasked: [] });
    const { nodes: written, ...spec } = specIn(dir);
    expect(spec).toEqual({
      profiles: ['ha'],
      kubernetesVersion: 'v1.34.3',
      controlPlaneEndpoint: '10.0.0.10',
      loadBalancer: { type: 'kube-vip' },
      networking: { plugin: 'flannel' },
      packages: {
        ...PACKAGES,
        containerd: {
          aptRepository: 'https://download.docker.com/linux',
          dnfRepository: expect.stringContaining('docker-ce.repo'),
        },
        openFirewalld: true,
        permissiveSelinux: true,
      },
      ssh: { user: 'ubuntu', identityFile: '~/.ssh/prod' },
    });
    expect(written.slice(2)).toEqual([
      { name: 'cp3', addresses: ['10.0.0.13'], taints: [] },
      { name: 'w1', role: 'worker', addresses: ['10.0.0.21'] },
    ]);
  });

  test('write nothing after Ctrl-C', async () => {
    const dir = emptyDir();
    const { printed } = await onTerminal(dir, ['init', '--profile', 'ha'], [['Settings', '\x03']]);
    expect(printed).toContain('Nothing was written.');
    expect(snapshot(dir)).toEqual({});
  });
});
