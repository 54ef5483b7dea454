import { execFileSync } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { bootstrap, earlierRelease, startBootstrap } from '../support/bootstrap.ts';
import { addRigSettings, edit, must, NAMES, newHosts } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { filesOn, kubectl, kubeJson } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER, RIG } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';
import { ADDRESS } from '../support/virtual-ip.ts';
import { WEB } from '../support/web.ts';
import { newHost } from '../support/worker.ts';

const SCENARIO = 'new addresses';
const ALL = [...NAMES, 'w1'];
const written: string[] = [];

async function createCluster(): Promise<void> {
  written.length = 0;
  mkdirSync(join(CLUSTER, 'addons'));
  writeFileSync(join(CLUSTER, 'addons/web.yaml'), WEB);
  must(await bootstrap('apply', '--yes'));
}

/** After a last write, the machines lose power, and boot with addresses from this number on. */
async function moveMachines(hosts: readonly string[], first: number): Promise<void> {
  await kubectl('create', 'configmap', `before-${first}`);
  written.push(`configmap/before-${first}`);
  await rig('kill', ...hosts);
  for (const [i, host] of hosts.entries()) {
    await rig('move', host, `10.99.0.${first + i}`);
    edit({ [`spec.nodes.${ALL.indexOf(host)}.addresses`]: [`10.99.0.${first + i}`] });
  }
  await rig('start', ...hosts);
}

/** The command that `status` advises for its first problem, which must have this cause. */
async function adviceFor(cause: string): Promise<readonly string[]> {
  const [first] = JSON.parse((await bootstrap('status', '-o', 'json')).stdout).problems;
  expect(first).toMatchObject({ cause });
  return [...(/`bootstrap (.*?)`/.exec(first.hint)?.[1]?.split(' ') ?? []), '--yes'];
}

async function killRecoverAt(line: RegExp): Promise<void> {
  const running = startBootstrap('recover', '--yes', '--verbose');
  await running.line(line);
  running.kill();
  await running.ended;
}

/** `recover` must reject an edit before it changes any data. The edit is undone afterwards. */
async function expectRejected(field: string, wrong: unknown, right: unknown, reason: string): Promise<void> {
  edit({ [field]: wrong });
  expect(await bootstrap('recover', '--yes')).toMatchObject({ status: 76, stderr: expect.stringContaining(reason) });
  for (const node of NAMES) expect(await inHost(node, 'ls /var/lib/etcd')).not.toContain('member.');
  edit({ [field]: right });
}

async function expectWorking(hosts: readonly string[]): Promise<void> {
  expect((await kubectl('get', 'configmaps', '-o', 'name')).split('\n')).toEqual(expect.arrayContaining(written));
  const { clusterIP } = (await kubeJson('get', 'service', 'web')).spec;
  for (const host of hosts) {
    const address = (await rig('ip', host)).trim();
    expect((await kubeJson('get', 'node', host)).status.addresses).toContainEqual({ type: 'InternalIP', address });
    const requests = `for i in 1 2 3 4 5 6; do curl -sf -m2 http://${clusterIP}/health || exit 1; done`;
    expect(await until(`the Service responds on ${host}`, () => inHost(host, requests), 60)).toBe('OK'.repeat(6));
  }
  must(await bootstrap('status'));
  must(await bootstrap('plan'));
}

describe('a single node', { timeout: 20 * 60_000 }, () => {
  beforeAll(async () => {
    await rig('down');
    await rig('up', '1');
    rmSync(CLUSTER, { recursive: true, force: true });
    mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
    must(await bootstrap('init', '--profile', 'single', '--node', 'cp1=10.99.0.11'));
    addRigSettings();
    edit({ 'spec.networking.serviceSubnet': '10.32.0.0/16' });
    await createCluster();
  });

  test('works at a new address after the advice of `status`', async () => {
    await moveMachines(['cp1'], 31);
    figure(SCENARIO, 'one node', must(await bootstrap(...(await adviceFor('cluster-moved')))).seconds, 's');
    await expectWorking(['cp1']);
  });

  test('is not moved to an address that it lacks, and moves although `recover` is killed', async () => {
    await moveMachines(['cp1'], 41);
    edit({ 'spec.nodes.0.addresses': ['10.99.0.14'], 'spec.nodes.0.ssh': { host: '10.99.0.41' } });
    expect((await bootstrap('recover', '--yes')).stderr).toContain('it does not have the address 10.99.0.14');
    edit({ 'spec.nodes.0.addresses': ['10.99.0.41'], 'spec.nodes.0.ssh': undefined });
    await killRecoverAt(/node\.sh place-restored/);
    must(await bootstrap('recover', '--yes'));
    await expectWorking(['cp1']);
  });

  test('is not moved to a clone while the original runs', async () => {
    const data = await inHost('cp1', 'ls /var/lib/etcd');
    await rig('kill', 'cp1');
    execFileSync('cp', ['-a', join(RIG, 'hosts/cp1'), join(RIG, 'hosts/cp4')]);
    await rig('move', 'cp4', '10.99.0.14');
    await rig('start', 'cp1', 'cp4');
    await until('the original works', () => kubectl('get', '--raw', '/readyz'));
    edit({ 'spec.nodes.0.addresses': ['10.99.0.14'] });
    const refusal = { status: 76, stderr: expect.stringContaining('still has a quorum at its old addresses') };
    expect(await bootstrap('recover', '--yes')).toMatchObject(refusal);
    // only the administrator's machine can connect, and only to the API
    await inHost(
      'cp1',
      'iptables -I INPUT -s 10.99.0.14 -j DROP; iptables -I INPUT -i eth0 -p tcp --dport 2379 -j DROP',
    );
    expect(await bootstrap('recover', '--yes')).toMatchObject(refusal);
    await rig('kill', 'cp1');
    expect(await bootstrap('recover'), 'without a confirmation').toMatchObject({ status: 64 });
    expect(await inHost('cp4', 'ls /var/lib/etcd')).toBe(data);
  });
});

describe('three control-plane nodes and a worker', { timeout: 20 * 60_000 }, () => {
  beforeAll(async () => {
    vi.stubEnv('RIG_NO_CNI', '1');
    needNetworkImages();
    await newHosts('--endpoint', ADDRESS, '--load-balancer', 'kube-vip');
    await newHost('w1');
    edit({
      'spec.nodes.3': { name: 'w1', role: 'worker', addresses: ['10.99.0.101'] },
      'spec.networking': {
        plugin: 'flannel',
        podSubnet: '10.245.0.0/16',
        serviceSubnet: '10.32.0.0/16',
        vxlanPort: 8475,
      },
    });
    await createCluster();
  });
  afterAll(() => void vi.unstubAllEnvs());

  test('work at new addresses and a new virtual IP after the advice of `status`, but not with harmful edits', async () => {
    await moveMachines(ALL, 31);
    edit({ 'spec.controlPlaneEndpoint': '10.99.0.30:6443' });
    const [advice, files] = [await adviceFor('cluster-moved'), await filesOn('cp1')];
    expect(await bootstrap('apply', '--yes')).toMatchObject({
      status: 76,
      stderr: expect.stringContaining('`bootstrap recover`'),
    });
    await expectRejected('spec.networking.vxlanPort', undefined, 8475, 'would keep the port 8475');
    await expectRejected('spec.networking.podSubnet', '10.246.0.0/16', '10.245.0.0/16', 'outside of 10.246.0.0/16');
    await expectRejected('spec.etcd', { local: { imageRepository: '127.0.0.1:1' } }, undefined, 'cannot be pulled');
    expect(await filesOn('cp1')).toEqual(files);
    figure(SCENARIO, 'four nodes', must(await bootstrap(...advice)).seconds, 's');
    await expectWorking(ALL);
    expect(await kubectl('config', 'view')).toContain('10.99.0.30');
    for (const node of NAMES) expect(await inHost(node, 'ls /var/lib/etcd')).toContain('member.before-');
  });

  test('move after the failed `apply` of an earlier release, although `recover` is killed twice', async () => {
    await moveMachines(ALL, 41);
    const { stderr } = await earlierRelease('9c30d526')('apply', '--yes', '--timeout', '30s');
    expect(stderr).toContain('the control plane did not start');
    expect(await adviceFor('cluster-moved')).toContain('recover');
    edit({ 'spec.controlPlaneEndpoint': '10.99.0.40:6443' });
    await killRecoverAt(/node\.sh manifests.* hide/);
    await killRecoverAt(/node\.sh activate/);
    must(await bootstrap('recover', '--yes'));
    await expectWorking(ALL);
  });

  test.each([
    ['one control-plane node', ['cp2'], 61, 'node-moved'],
    ['a majority', ['cp1', 'cp3'], 71, 'cluster-moved'],
  ])('work after %s has moved', async (what, hosts, first, cause) => {
    await moveMachines(hosts, first);
    figure(SCENARIO, what, must(await bootstrap(...(await adviceFor(cause)))).seconds, 's');
    await expectWorking(ALL);
  });
});
