import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { ENDPOINT, edit, must, NAMES, type NodeName, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { HOME } from '../support/places.ts';
import { admin, inHost, rig } from '../support/rig.ts';
import { expectNoClientErrors } from '../support/rotation.ts';
import { storedInEtcd } from '../support/stored.ts';
import { withTestClients } from '../support/test-clients.ts';
import { until } from '../support/until.ts';
import { joinWorker, newWorkerHost, removeWorker, WORKER, waitForWorker } from '../support/worker.ts';

const SCENARIO = 'hardened';
const SNAPSHOT = join(HOME, 'hardened.db');
const WORD = 'correct-horse-battery-staple';

/** Checks which user runs etcd and owns its data on each node. */
const expectEtcdUser = async (user: string) => {
  const look = 'ps -o user= -C etcd; stat -c %U:%G /var/lib/etcd /var/lib/etcd/member/snap/db';
  for (const node of NAMES) expect(await inHost(node, look), node).toBe(`${user}\n${user}:${user}\n${user}:${user}\n`);
};

describe('three control-plane nodes with the profile hardened', { timeout: 30 * 60_000 }, () => {
  beforeAll(async () => {
    await newHosts();
    edit({ 'spec.profiles': ['ha', 'hardened'], 'spec.encryption': { provider: 'secretbox' } });
  });

  const allPodsRun = async () => {
    await kubectl('wait', 'node', '--all', '--for=condition=Ready', '--timeout=180s');
    await kubectl(
      '-n',
      'kube-system',
      'wait',
      'pod',
      '-l',
      'tier=control-plane',
      '--for=condition=Ready',
      '--timeout=180s',
    );
  };

  test('start with all of its settings, and pass the benchmark', async () => {
    const ran = must(await bootstrap('apply', '--yes'));
    figure(SCENARIO, 'first boot', ran.seconds, 's');
    await allPodsRun();
    const audited = await bootstrap('audit', '--live');
    expect(audited.status, audited.stdout).toBe(0);
    await expectEtcdUser('etcd');
    expect((await bootstrap('plan')).stdout).toContain('nothing to do');
    expect((await bootstrap('status')).stdout).toContain('No problems found.');
  });

  test('encrypt Secrets in etcd, and reject anonymous requests except probes', async () => {
    await kubectl('create', 'secret', 'generic', 'e2e', `--from-literal=password=${WORD}`);
    expect(await storedInEtcd('/registry/secrets/default/e2e')).not.toContain(WORD);
    expect(await storedInEtcd('/registry/secrets/default/e2e')).toContain('k8s:enc:secretbox:v1:');
    const says = (path: string) => admin('curl', '-sk', '-o/dev/null', '-w%{http_code}', `https://${ENDPOINT}${path}`);
    expect([await says('/readyz'), await says('/version')]).toEqual(['200', '401']);
    for (const node of NAMES) {
      // the API server verifies the kubelet's serving certificate for this; the kubelet caches a rejected authorization for 30 s
      await until(`the API returns logs from ${node}`, () =>
        kubectl('-n', 'kube-system', 'logs', '--tail=1', `kube-scheduler-${node}`).catch(() => undefined),
      );
      const log = await inHost(node, 'cat /var/log/kubernetes/audit/*.log');
      expect(log).toContain('"kind":"Event"');
      expect(log).not.toContain(Buffer.from(WORD).toString('base64'));
    }
  });

  test('accept a worker of kubeadm, whose kubelet is verified after the next `apply`', async () => {
    await newWorkerHost();
    const joined = await joinWorker();
    expect(joined.status, joined.stderr).toBe(0);
    await waitForWorker();
    const ask = () => kubectl('get', '--raw', `/api/v1/nodes/${WORKER}/proxy/healthz`);
    await expect(ask()).rejects.toThrow(/x509|remote error/);
    expect(must(await bootstrap('apply', '--yes')).stderr).toContain('approved');
    await until(`the API servers trust the kubelet of ${WORKER}`, () => ask().catch(() => undefined));
    await removeWorker();
  });

  test('can be changed to the defaults and back without a failed write', async () => {
    for (const profiles of [['ha'], ['ha', 'hardened']]) {
      edit({ 'spec.profiles': profiles });
      const seen = await withTestClients(async () => must(await bootstrap('apply', '--yes')));
      figure(SCENARIO, `change to ${profiles.join(' + ')} in the running cluster`, seen.did.seconds, 's');
      expectNoClientErrors(SCENARIO, seen);
      await allPodsRun();
      await expectEtcdUser(profiles.includes('hardened') ? 'etcd' : 'root');
      expect((await bootstrap('plan')).stdout).toContain('nothing to do');
    }
  });

  test('restore a snapshot, whose data belong to the user of etcd', async () => {
    const taken = must(await bootstrap('etcd', 'snapshot', '--out', SNAPSHOT));
    expect(taken.stdout).toContain('verified');
    await kubectl('create', 'configmap', 'after-it');
    must(await bootstrap('etcd', 'restore', SNAPSHOT, '--yes'));
    await expect(kubectl('get', 'configmap', 'after-it')).rejects.toThrow(/not found/);
    await waitUntilHealthy();
    await expectEtcdUser('etcd');
  });

  test('keep the data of etcd if the change to the defaults fails on the first node', async () => {
    // no host has this address, so etcd cannot start
    const unknown = 'http://192.0.2.1:2381';
    edit({ 'spec.profiles': ['ha'], 'spec.etcd.local.extraArgs': { 'listen-metrics-urls': unknown } });
    const ran = await bootstrap('apply', '--yes');
    expect(ran.status, ran.stderr).toBe(1);
    expect(ran.stderr).toContain('was rolled back, and is healthy');
    edit({ 'spec.etcd.local': undefined });
    await expectEtcdUser('etcd');
  });

  test('keep the etcd data after a power failure during the change to the defaults', async () => {
    const running = startBootstrap('apply', '--yes', '--timeout', '60s', '--confirm-timeout', '5m');
    const node = (await running.line(/One at a time: /)).replace(/.*: /, '').split(', ')[0] as NodeName;
    await until('root owns the data of etcd', () =>
      inHost(node, 'stat -c %U /var/lib/etcd').then((user) => (user === 'root\n' ? true : undefined)),
    );
    await rig('kill', node);
    expect([1, 69, 76]).toContain((await running.ended).status);
    await rig('start', node);
    edit({ 'spec.profiles': ['ha', 'hardened'] });
    await until(
      'the profile is applied again',
      async () => ((await bootstrap('apply', '--yes')).status === 0 ? true : undefined),
      300,
    );
    await waitUntilHealthy();
    await expectEtcdUser('etcd');
    const audited = await bootstrap('audit', '--live');
    expect(audited.status, audited.stdout).toBe(0);
  });
});
