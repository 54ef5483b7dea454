import { randomBytes } from 'node:crypto';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bareHost } from '../support/bare-hosts.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { ENDPOINT, edit, must, NAMES, NO_SHUTDOWN_DELAY, NODE_ADDRESSES, newHosts } from '../support/cluster.ts';
import { OUT } from '../support/first-boot.ts';
import { ETCDCTL, kubectl } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { EVERYTHING, fromHost, fromPod, openPorts, outsider, reached } from '../support/outsider.ts';
import { CLUSTER, HOME } from '../support/places.ts';
import { probeCluster } from '../support/probe.ts';
import { admin, inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const FIELD = 'spec.networking.firewallSources';
const NETWORKING = { plugin: 'flannel', podSubnet: '10.245.0.0/16', serviceSubnet: '10.32.0.0/16' };
/** They contain the control-plane nodes and the workers, but not the administrator's machine. */
const NETWORKS = ['10.99.0.8/29', '10.99.0.96/28'];
const NEIGHBOUR = outsider('10.99.0.1');
const MERGED = join(HOME, 'firewall.yaml');
const LONG = { timeout: 20 * 60_000 };

const clusterFile = () => readFileSync(join(CLUSTER, 'cluster.yaml'), 'utf8');
const onCp1 = (sender: typeof NEIGHBOUR) => reached(sender, 'cp1', NODE_ADDRESSES.cp1);
const voters = async () => (await inHost('cp1', `${ETCDCTL} member list`)).match(/ started, .* false$/gm)?.length;
const isReady = (name: string) =>
  until(`${name} is Ready`, () => kubectl('wait', `node/${name}`, '--for=condition=Ready'), 300);

/** The error of a command that must fail, in one line. */
async function rejected(...args: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await bootstrap(...args);
  expect([65, 76], stdout + stderr).toContain(status);
  return (stdout + stderr).replaceAll(/\s+/g, ' ');
}

/** Pods on all nodes connect to each other, and like metrics-server to their own kubelet and to another one. */
async function expectWorkingPods(workers: readonly string[]): Promise<void> {
  const toKubelets = async () => {
    for (const address of [NODE_ADDRESSES.cp1, NODE_ADDRESSES.cp2])
      expect(await openPorts(fromPod('cp1', 'httpd -f'), address, [10250])).toEqual([10250]);
  };
  expect(await probeCluster(toKubelets, [...NAMES, ...workers])).toBe('');
}

/** What the installation of a machine has printed. */
const bootLog = (name: string) =>
  inHost(name, 'cloud-init status --wait >/dev/null; grep ^bootstrap: /var/log/cloud-init-output.log');

beforeAll(() => {
  needNetworkImages(['flannel', 'flannel-cni-plugin']);
  process.env['RIG_NO_CNI'] = '1';
});
afterAll(async () => {
  delete process.env['RIG_NO_CNI'];
  delete process.env['RIG_IPV6'];
  await rig('down');
  rmSync(CLUSTER, { recursive: true, force: true });
});

describe('a new cluster whose merged cloud-config enables ufw', LONG, () => {
  const userData = (...args: readonly string[]) => ['user-data', '--merge', MERGED, '--out', OUT, ...args];

  async function boot(name: string, file = name, address?: string): Promise<void> {
    await rig('fresh', name);
    if (address) await rig('move', name, address);
    await rig('guise', name, 'ufw');
    await rig('seed', name, join(OUT, `${file}.mime`));
    await rig('start', name);
  }

  test('needs its networks, and then admits no other host to etcd, the kubelet and VXLAN', async () => {
    await newHosts();
    writeFileSync(MERGED, '#cloud-config\nruncmd:\n  - ufw allow 22/tcp\n  - ufw --force enable\n');
    edit({ ...NO_SHUTDOWN_DELAY, 'spec.networking': { ...NETWORKING, firewallSources: 'interface' } });
    expect(await rejected(...userData())).toContain(`set ${FIELD} to the networks`);

    edit({ [FIELD]: NETWORKS });
    must(await bootstrap(...userData()));
    for (const name of NAMES) await boot(name);
    must(await bootstrap('apply', '--objects', '--yes', '--timeout', '10m'));
    await expectWorkingPods([]);

    expect(await onCp1(NEIGHBOUR)).toEqual([6443]);
    expect(await onCp1(fromHost('cp2'))).toEqual(EVERYTHING);
    expect((await bootstrap('plan')).stdout).not.toContain('firewall');
  });

  test('lets a later worker and a pool join, but no machine of the pool outside its networks', async () => {
    must(await bootstrap('nodes', 'add', 'w1=10.99.0.101', '--role', 'worker', '--no-apply'));
    must(await bootstrap(...userData('--node', 'w1')));
    must(await bootstrap(...userData('--workers', 'pool1')));
    await boot('w1');
    await boot('w2', 'pool1');
    await boot('w3', 'pool1', '10.99.0.200');
    for (const name of ['w1', 'w2']) await isReady(name);

    await expectWorkingPods(['w1', 'w2']);
    expect(await reached(NEIGHBOUR, 'w2', '10.99.0.102')).toEqual([]);
    expect(await bootLog('w3')).toContain('firewalls would block this machine');
    expect(await kubectl('get', 'nodes', '-o', 'name')).not.toContain('w3');
    await rig('kill', 'w3');
  });

  test('rejects addresses that the running firewalls block, before it removes an etcd member', async () => {
    const move = ['nodes', 'replace', 'cp3', '--user-data', '--address', '10.99.0.33', '--yes'];
    expect(await rejected(...move)).toContain('does not contain 10.99.0.33 (cp3)');

    edit({ [FIELD]: [...NETWORKS, '10.99.0.32/28'] });
    const before = clusterFile();
    expect(await rejected(...move)).toMatch(/firewall of cp1, cp2.* would block cp3 at 10\.99\.0\.33/);
    expect(await rejected(...userData('--workers', 'pool1'))).toContain('would block the pool pool1');
    expect([clusterFile(), await voters()]).toEqual([before, 3]);

    must(await bootstrap('nodes', 'add', 'w4=10.99.0.34', '--role', 'worker', '--no-apply'));
    expect(await rejected(...userData('--node', 'w4'))).toContain('would block w4 at 10.99.0.34');
    writeFileSync(join(CLUSTER, 'cluster.yaml'), before);
  });

  test('gets other networks from `apply`, unless they lack a running worker', async () => {
    edit({ [FIELD]: [...NETWORKS, '10.99.0.1'] });
    must(await bootstrap('apply', '--yes'));
    expect(await onCp1(NEIGHBOUR)).toEqual(EVERYTHING);

    edit({ [FIELD]: ['10.99.0.8/29', '10.99.0.101'] });
    expect(await rejected('apply', '--yes')).toContain('does not contain w2 (10.99.0.102)');

    edit({ [FIELD]: NETWORKS });
    must(await bootstrap('apply', '--yes'));
    expect(await onCp1(NEIGHBOUR)).toEqual([6443]);
    expect((await bootstrap('plan')).stdout).not.toContain('firewall');
  });
});

describe('a dual-stack cluster with firewalld, over SSH', LONG, () => {
  const OVER_IPV6 = [outsider('fd99::1'), 'fd99::11', [6443, 10250]] as const;

  async function start(name: string): Promise<void> {
    await rig('fresh', name);
    await rig('guise', name, 'firewalld');
    await rig('start', name);
    await until('firewalld runs', () => inHost(name, 'firewall-cmd --state'));
    await inHost(name, 'sysctl -qw net.ipv4.ip_forward=1');
  }

  test('is open to all sources if its file lacks the field, as in earlier releases', async () => {
    process.env['RIG_IPV6'] = 'dual';
    await newHosts();
    for (const name of NAMES) await start(name);
    const nodes = NAMES.map((name, i) => ({ name, addresses: [NODE_ADDRESSES[name], `fd99::1${i + 1}`] }));
    edit({
      ...NO_SHUTDOWN_DELAY,
      'spec.networking': NETWORKING,
      'spec.nodes': nodes,
      'spec.packages.openFirewalld': true,
    });
    must(await bootstrap('apply', '--yes'));

    expect(await onCp1(NEIGHBOUR)).toEqual(EVERYTHING);
    expect(await openPorts(...OVER_IPV6)).toEqual([6443, 10250]);
  });

  test('admits only its networks once the field is set, also after a reload', async () => {
    edit({ [FIELD]: [...NETWORKS, 'fd99::10/124', 'fd99::100/120'] });
    must(await bootstrap('apply', '--yes'));
    must(await bootstrap('plan'));
    expect(await onCp1(NEIGHBOUR)).toEqual([6443]);

    await inHost('cp1', 'firewall-cmd --reload');
    expect(await onCp1(NEIGHBOUR)).toEqual([6443]);
    expect(await openPorts(...OVER_IPV6)).toEqual([6443]);
    expect(await openPorts(fromHost('cp2'), 'fd99::11', [10250])).toEqual([10250]);
  });

  test('lets a later worker join, and rejects one outside its networks', async () => {
    const before = clusterFile();
    const add = (node: string) => ['nodes', 'add', node, '--role', 'worker', '--yes'];
    expect(await rejected(...add('w1=10.99.0.200'))).toContain('does not contain 10.99.0.200 (w1)');
    expect(clusterFile()).toBe(before);

    await start('w1');
    must(await bootstrap(...add('w1=10.99.0.101,fd99::101')));
    await expectWorkingPods(['w1']);
    expect(await reached(NEIGHBOUR, 'w1', '10.99.0.101')).toEqual([]);
  });

  test('is open again without the field', async () => {
    edit({ [FIELD]: undefined });
    must(await bootstrap('apply', '--yes'));
    must(await bootstrap('plan'));
    expect(await onCp1(NEIGHBOUR)).toEqual(EVERYTHING);
  });
});

describe('the cluster of `init --install-packages` from user-data, on an image with firewalld', LONG, () => {
  /** The administrator's machine is also the router to a second subnet. */
  const ROUTER = '10.98.0.1';
  const ROUTE = join(HOME, 'route.yaml');

  async function boot(name: string, file: string, address?: string): Promise<void> {
    await bareHost(name);
    if (address) await rig('move', name, address);
    await rig('guise', name, 'firewalld');
    await rig('seed', name, join(OUT, file));
    await rig('start', name);
  }

  /** Like the README's cluster as a replacement, it fits only with the shortest form of the scripts. */
  async function generateAtLimitOfAws(): Promise<void> {
    for (let bytes = 0; ; bytes += 100) {
      edit({ 'spec.files': [{ path: '/etc/filler', content: randomBytes(bytes).toString('base64') }] });
      must(await bootstrap('user-data', '--provider', 'aws', '--packed', '--out', OUT));
      const text = String(gunzipSync(readFileSync(join(OUT, 'cp1.yaml.gz'))));
      if (!text.includes('{root%/}')) return;
    }
  }

  const poolUserData = async () =>
    must(await bootstrap('user-data', '--workers', 'pool1', '--merge', ROUTE, '--out', OUT));

  test('asks for nothing, and admits only the network of each interface', async () => {
    delete process.env['RIG_IPV6'];
    await newHosts('--endpoint', ENDPOINT, '--install-packages');
    edit({ ...NO_SHUTDOWN_DELAY, 'spec.networking': { ...NETWORKING, firewallSources: 'interface' } });
    await admin('sh', '-c', `ip addr add ${ROUTER}/24 dev br0 && sysctl -qw net.ipv4.ip_forward=1`);

    await generateAtLimitOfAws();
    for (const name of NAMES) await boot(name, `${name}.yaml.gz`);
    must(await bootstrap('apply', '--objects', '--yes', '--timeout', '10m'));
    await expectWorkingPods([]);

    expect(await onCp1(outsider(ROUTER))).toEqual([6443]);
    expect(await onCp1(NEIGHBOUR)).toEqual(EVERYTHING);
    expect((await bootstrap('plan')).stdout).not.toContain('firewall');
  });

  test('lets a pool join in that network, and rejects machines in another one', async () => {
    writeFileSync(ROUTE, `#cloud-config\nbootcmd:\n  - ip route add default via ${ROUTER} || true\n`);
    await poolUserData();
    await boot('w1', 'pool1.mime');
    await boot('w2', 'pool1.mime', '10.98.0.102');
    await isReady('w1');

    await expectWorkingPods(['w1']);
    expect(await reached(outsider(ROUTER), 'w1', '10.99.0.101')).toEqual([]);
    expect(await bootLog('w2')).toContain('the firewall of 10.99.0.11 blocks this machine');
    const move = ['nodes', 'replace', 'cp3', '--user-data', '--address', '10.98.0.13', '--yes'];
    expect(await rejected(...move)).toMatch(/would block cp3 at 10\.98\.0\.13; cp1 admits only 10\.99\.0\.0\/24/);
    expect(await voters()).toBe(3);
  });

  test('has workers in both subnets after the advice', async () => {
    edit({ [FIELD]: ['10.99.0.0/24', '10.98.0.96/28'] });
    must(await bootstrap('apply', '--yes'));
    expect((await poolUserData()).stderr).toMatch(/firewall of w1 would block/);

    await rig('kill', 'w1');
    await kubectl('delete', 'node', 'w1');
    await boot('w1', 'pool1.mime');
    await boot('w2', 'pool1.mime', '10.98.0.102');
    for (const name of ['w1', 'w2']) await isReady(name);

    await expectWorkingPods(['w1', 'w2']);
    expect(await onCp1(outsider(ROUTER))).toEqual([6443]);
  });
});

describe('a cluster with firewalld whose machines boot in another network', LONG, () => {
  const awaitFirewalld = (name: string) => until('firewalld runs', () => inHost(name, 'firewall-cmd --state'));

  test('is recovered, although the firewalls have admitted only the old network', async () => {
    await newHosts();
    for (const name of NAMES) {
      await rig('fresh', name);
      await rig('guise', name, 'firewalld');
      await rig('start', name);
      await awaitFirewalld(name);
    }
    const networking = { ...NETWORKING, firewallSources: ['10.99.0.8/29'] };
    edit({ ...NO_SHUTDOWN_DELAY, 'spec.networking': networking, 'spec.packages.openFirewalld': true });
    must(await bootstrap('apply', '--yes'));
    await kubectl('create', 'configmap', 'before-the-move');

    await rig('kill', ...NAMES);
    for (const [i, name] of NAMES.entries()) {
      await rig('move', name, `10.99.0.${33 + i}`);
      edit({ [`spec.nodes.${i}.addresses`]: [`10.99.0.${33 + i}`] });
    }
    await rig('start', ...NAMES);
    await rig('lb', ...NAMES);
    for (const name of NAMES) await awaitFirewalld(name);
    edit({ [FIELD]: ['10.99.0.32/28'] });
    must(await bootstrap('recover', '--yes'));

    await kubectl('get', 'configmap', 'before-the-move');
    expect(await reached(NEIGHBOUR, 'cp1', '10.99.0.33')).toEqual([6443]);
    must(await bootstrap('plan'));
  });
});
