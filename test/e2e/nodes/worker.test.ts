import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, ensureCluster, must } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { OUT } from '../support/first-boot.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { admin, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';
import {
  addWorker,
  joinWorker,
  newHost,
  newWorkerHost,
  removeWorker,
  WORKER,
  waitForWorker,
} from '../support/worker.ts';

describe('`kubeadm join` adds a worker', { timeout: 10 * 60_000 }, () => {
  beforeAll(async () => {
    await ensureCluster();
    await newWorkerHost();
  });
  afterAll(removeWorker);

  test('a worker joins with the command that `token create` prints', async () => {
    const began = performance.now();
    const joined = await joinWorker();
    expect(joined.command).toMatch(
      /^kubeadm join 10\.99\.0\.10:6443 --token \S+ --discovery-token-ca-cert-hash sha256:[0-9a-f]{64}$/,
    );
    expect(joined.stdout + joined.stderr).toContain('This node has joined the cluster');
    figure('worker', '`token create` and `kubeadm join`', (performance.now() - began) / 1000, 's');
    await waitForWorker();
    figure('worker', 'from `token create` to a Ready node', (performance.now() - began) / 1000, 's');
  });

  test("the worker's kubelet gets a client certificate without manual approval", async () => {
    const { items } = await kubeJson('get', 'csr');
    const csr = items.find((it: { spec: { username: string } }) => it.spec.username.startsWith('system:bootstrap:'));
    expect(csr.status.conditions).toContainEqual(expect.objectContaining({ type: 'Approved', status: 'True' }));
    expect(csr.status.certificate).toBeTruthy();
  });

  test('a pod runs on the worker, and `kubectl logs` and `kubectl exec` work', async () => {
    await until('the default service account', async () => kubectl('get', 'serviceaccount', 'default'));
    await kubectl('run', 'web', '--image=nginx', '--image-pull-policy=IfNotPresent', '--restart=Never');
    await kubectl('wait', '--for=condition=Ready', 'pod/web', '--timeout=120s');
    expect((await kubeJson('get', 'pod', 'web')).spec.nodeName).toBe('w1');
    const { status } = await kubeJson('get', 'pod', 'web');
    // creates a line in its log
    const page = await admin('curl', '-sS', '--max-time', '10', `http://${status.podIP}/e2e`);
    expect(page).toBeDefined();
    expect(await kubectl('logs', 'web')).toContain('GET /e2e');
    // the image contains no other program; a second nginx in the same pod reports that its port is in use
    await expect(kubectl('exec', 'web', '--', '/usr/local/bin/nginx')).rejects.toThrow(
      /:80: bind: address already in use/,
    );
    await kubectl('delete', 'pod', 'web', '--now');
  });

  test('kubectl can also access pods on control-plane nodes', async () => {
    expect(await kubectl('-n', 'kube-system', 'exec', 'etcd-cp1', '--', 'etcdctl', 'version')).toMatch(
      /etcdctl version: 3\./,
    );
    // kubelets cache for 30 s that they have denied the requests of the first `apply`, before the binding existed
    await expect
      .poll(() => kubectl('-n', 'kube-system', 'logs', 'etcd-cp1', '--tail=1'), { timeout: 45_000, interval: 2000 })
      .not.toBe('');
  });
});

describe('`user-data --workers` adds any number of workers', { timeout: 10 * 60_000 }, () => {
  beforeAll(ensureCluster);
  afterAll(removeWorker);

  test('a machine joins at its first boot with its own host name, and is not reported as a change', async () => {
    must(await bootstrap('user-data', '--workers', 'pool1', '--out', OUT));
    const metaData = join(OUT, 'pool1-meta-data');
    writeFileSync(metaData, `instance-id: ${WORKER}\nlocal-hostname: ${WORKER}\n`);
    await rig('fresh', WORKER);
    await rig('seed', WORKER, join(OUT, 'pool1.yaml'), metaData);
    const began = performance.now();
    await rig('start', WORKER);
    await waitForWorker();
    figure('worker', 'from power-on with user-data to a Ready node', (performance.now() - began) / 1000, 's');
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
    expect(await bootstrap('status', '-q')).toMatchObject({ status: 0 });
  });
});

describe('a worker of the cluster file that has joined', { timeout: 10 * 60_000 }, () => {
  beforeAll(async () => {
    await ensureCluster();
    await newHost('w2');
    await addWorker();
  });
  afterAll(async () => {
    await bootstrap('nodes', 'remove', 'w2', '--yes');
    await rig('kill', 'w2');
  });

  test('gets and loses its labels and taints, and keeps those of others', async () => {
    // after the three control-plane nodes
    const [labels, taints] = ['spec.nodes.3.labels', 'spec.nodes.3.taints'];
    const [own, other] = ['example.com/gpu', 'example.com/other'].map((key) => ({ key, effect: 'NoSchedule' }));
    await kubectl('taint', 'node', 'w2', 'example.com/other:NoSchedule');
    edit({ [labels]: { 'example.com/rack': 'r1', 'node-role.kubernetes.io/gpu': '' }, [taints]: [own] });
    expect((await bootstrap('plan')).stdout).toContain('+ taint example.com/gpu:NoSchedule');
    must(await bootstrap('apply', '--yes'));
    expect(await kubeJson('get', 'node', 'w2')).toMatchObject({
      metadata: { labels: { 'example.com/rack': 'r1', 'node-role.kubernetes.io/gpu': '' } },
      spec: { taints: expect.arrayContaining([own, other]) },
    });
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });

    edit({ [labels]: undefined, [taints]: undefined });
    must(await bootstrap('apply', '--yes'));
    const { metadata, spec } = await kubeJson('get', 'node', 'w2');
    expect(Object.keys(metadata.labels).join()).not.toMatch(/rack|gpu/);
    expect(spec.taints).toContainEqual(other);
    expect(spec.taints).not.toContainEqual(own);
  });
});
