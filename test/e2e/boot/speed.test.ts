import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import type { Outage } from '../programs/outage.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { ENDPOINT, edit, must, NAMES, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { busySeconds, figure, speedFigure } from '../support/figures.ts';
import { allReady } from '../support/first-boot.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { createWithKubeadm, newKubeadmHosts } from '../support/kubeadm.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { HOME } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { startProgram } from '../support/test-clients.ts';
import { until } from '../support/until.ts';

const OPTIONS = { timeout: 20 * 60_000, tags: ['speed'] };
/** The rig's hosts have routes to the default one. */
const FLANNEL_SUBNET = '10.245.0.0/16';
const FLANNEL = join(HOME, 'flannel.json');

const secondsSince = (began: number) => (Date.now() - began) / 1000;

/** Exits with 0 if cluster DNS resolves the Service `kubernetes`. */
const RESOLVE = `python3 -c 'import socket, sys
s = socket.socket(type=socket.SOCK_DGRAM); s.settimeout(1); s.connect(("10.32.0.10", 53))
s.send(b"id\\1\\0\\0\\1" + bytes(6) + b"\\nkubernetes\\7default\\3svc\\7cluster\\5local\\0\\0\\1\\0\\1")
sys.exit(not s.recv(512).endswith(socket.inet_aton("10.32.0.1")))'`;

const resolveOnAllNodes = () => Promise.all(NAMES.map((name) => inHost(name, RESOLVE)));
const untilDnsWorks = () => until('cluster DNS works on all nodes', resolveOnAllNodes, 300);

async function expectNoControlPlane(): Promise<void> {
  for (const name of NAMES)
    expect(await inHost(name, 'pgrep -l "^(etcd|kube-|coredns)"; ls /var/lib/etcd/member 2>/dev/null; :')).toBe('');
}

/** @returns the time at which it began, and how long it took */
async function firstApply(scenario: string) {
  const [began, before] = [Date.now(), busySeconds()];
  must(await bootstrap('apply', '--yes'));
  const seconds = secondsSince(began);
  figure(scenario, 'CPU time of the machine during `apply`, divided by its CPUs', busySeconds() - before, 's');
  await resolveOnAllNodes();
  // the signs of a CoreDNS that has started too early
  expect(await kubectl('logs', '-n', 'kube-system', '-l', 'k8s-app=kube-dns', '--tail=-1')).not.toMatch(
    /Failed to watch/,
  );
  expect(await kubectl('get', 'events', '-A', '--field-selector=reason=FailedCreatePodSandBox')).toBe('');
  return { began, seconds };
}

describe('with the pod network of the hosts, and the default shutdown delay', OPTIONS, () => {
  test('cluster DNS works when the first `apply` ends', async () => {
    await newHosts('--endpoint', ENDPOINT);
    const { began, seconds } = await firstApply('first boot');
    speedFigure('the first `apply`, until DNS works', seconds);
    speedFigure('a new cluster, until 12 of 12 pods are Ready', ((await allReady()) - began) / 1000);
  });

  test('`etcd restore` returns to the snapshot', async () => {
    const snapshot = join(HOME, 'speed.db');
    rmSync(snapshot, { force: true });
    must(await bootstrap('etcd', 'snapshot', '--out', snapshot));
    await kubectl('create', 'configmap', 'later');
    const client = await startProgram<Outage>('outage', `https://${ENDPOINT}/readyz`);
    try {
      const { seconds } = must(await bootstrap('etcd', 'restore', snapshot, '--yes'));
      figure('restore', '`etcd restore`', seconds, 's');
      speedFigure('`etcd restore`: the API is down', (await client.found()).api);
    } finally {
      client.stop();
    }
    await expect(kubectl('get', 'configmap', 'later')).rejects.toThrow(/not found/);
    await waitUntilHealthy();
  });

  test('`reset --all` removes the cluster', async () => {
    const before = busySeconds();
    speedFigure('`reset --all`', must(await bootstrap('reset', '--all', '--confirm', 'kubernetes')).seconds);
    figure('reset', 'CPU time of the machine, divided by its CPUs', busySeconds() - before, 's');
    await expectNoControlPlane();
  });

  test('kubeadm creates and removes a cluster on the same hosts', async () => {
    await newKubeadmHosts();
    const began = Date.now();
    await createWithKubeadm();
    await untilDnsWorks();
    speedFigure('kubeadm, until DNS works', secondsSince(began));
    speedFigure('`kubeadm init` and two `join`, until then', ((await allReady()) - began) / 1000);
    const resetBegan = Date.now();
    for (const name of NAMES.toReversed()) await inHost(name, 'kubeadm reset --force 2>&1');
    speedFigure('`kubeadm reset` on each node in turn', secondsSince(resetBegan));
    await expectNoControlPlane();
  });
});

describe('with flannel', OPTIONS, () => {
  beforeAll(() => {
    process.env['RIG_NO_CNI'] = '1';
    needNetworkImages(['flannel', 'flannel-cni-plugin']);
  });
  afterAll(() => {
    delete process.env['RIG_NO_CNI'];
  });

  test('cluster DNS works when the first `apply` ends', async () => {
    await newHosts('--endpoint', ENDPOINT);
    edit({ 'spec.networking.plugin': 'flannel', 'spec.networking.podSubnet': FLANNEL_SUBNET });
    speedFigure('the first `apply` with flannel, until DNS works', (await firstApply('flannel')).seconds);
    const names = 'ns/kube-flannel clusterrole/flannel clusterrolebinding/flannel sa/flannel cm/kube-flannel-cfg';
    const list = await kubeJson('get', '-n', 'kube-flannel', ...names.split(' '), 'ds/kube-flannel-ds');
    const stored = ['uid', 'resourceVersion', 'status'];
    writeFileSync(
      FLANNEL,
      JSON.stringify(list, (key, value) => (stored.includes(key) ? undefined : value)),
    );
  });

  test('after a power failure of all machines, each kubelet starts at the first attempt', async () => {
    await rig('kill', ...NAMES);
    const began = Date.now();
    await rig('start', ...NAMES);
    await until('the API is ready', () => kubectl('get', '--raw=/readyz', '--request-timeout=2s'), 300);
    figure('power failure', 'from power-on until the API is ready', secondsSince(began), 's');
    await untilDnsWorks();
    figure('power failure', 'from power-on until DNS works', secondsSince(began), 's');
    for (const name of NAMES) expect(await inHost(name, 'systemctl show -P NRestarts kubelet')).toBe('0\n');
  });

  test('kubeadm creates a cluster with the same flannel', async () => {
    await newKubeadmHosts();
    const began = Date.now();
    await createWithKubeadm(FLANNEL_SUBNET, () => kubectl('create', '-f', FLANNEL));
    await untilDnsWorks();
    speedFigure('kubeadm with flannel, until DNS works', secondsSince(began));
  });
});
