import { copyFileSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { BUCKET } from '../../support/s3-server.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { backUp, DIR, FOLDER, s3, shelveAge, startBucket } from '../support/bucket.ts';
import { edit, must, newHosts, reinstallHosts, waitUntilHealthy } from '../support/cluster.ts';
import { damage } from '../support/damage.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { leftovers, open } from '../support/opened-snapshot.ts';
import { CLUSTER } from '../support/places.ts';
import { admin, inHost, rig, startRig } from '../support/rig.ts';
import { withTestClients } from '../support/test-clients.ts';
import { until } from '../support/until.ts';
import { ADDRESS } from '../support/virtual-ip.ts';
import { newHost } from '../support/worker.ts';

const SCENARIO = 'backups off the site';
const ENDPOINT = 'https://10.99.0.1:8443';
async function inBucket(): Promise<readonly string[]> {
  const { snapshots } = JSON.parse(must(await bootstrap('etcd', 'snapshots', '-o', 'json')).stdout);
  return snapshots.flatMap(({ place, source }: { place: string; source: string }) =>
    place === 'bucket' ? source : [],
  );
}

describe('a cluster with a bucket for backups', { timeout: 20 * 60_000 }, () => {
  let bucket: Awaited<ReturnType<typeof startBucket>>;
  let line: ReturnType<typeof startRig> | undefined;
  /** The connection to the bucket. @param options of socat; undefined for none */
  const connect = async (options?: string) => {
    line?.kill();
    await until('the port is free', async () => !(await admin('ss', '-Hltn', 'sport', '8443')) || undefined);
    if (options === undefined) return;
    line = startRig([
      'admin',
      'socat',
      `TCP-LISTEN:8443,bind=10.99.0.1,fork,reuseaddr${options}`,
      'TCP:10.99.0.1:8333',
    ]);
    await until('it listens', async () => (await admin('ss', '-Hltn', 'sport', '8443')) || undefined);
  };

  beforeAll(async () => {
    needNetworkImages(['haproxy', 'keepalived']);
    await newHosts('--endpoint', ADDRESS, '--load-balancer', 'haproxy-keepalived');
    bucket = await startBucket(ENDPOINT);
    await connect('');
    edit({ 'spec.encryption': { provider: 'secretbox' }, 'spec.etcd.backup': {}, 'spec.packages': {} });
    must(await bootstrap('apply', '--yes'));
  });
  afterAll(() => {
    line?.kill();
    bucket?.stop();
  });

  test('rejects a wrong CA, then uploads snapshots and the directory with a key that can only write', async () => {
    edit({ 'spec.etcd.backup': bucket.settings });
    copyFileSync(join(CLUSTER, 'pki/ca.crt'), join(CLUSTER, 's3-ca.crt'));
    expect(await bootstrap('apply', '--yes')).toMatchObject({
      status: 76,
      stderr: expect.stringMatching(/cp3: .*SSL certificate/),
    });
    expect(await inHost('cp1', 'ls /etc/kubernetes')).not.toContain('backup');
    copyFileSync(join(DIR, 'ca.crt'), join(CLUSTER, 's3-ca.crt'));
    figure(SCENARIO, '`apply` with a new bucket', must(await bootstrap('apply', '--yes')).seconds, 's');
    figure(SCENARIO, '`apply` that only uploads the directory', must(await bootstrap('apply', '--yes')).seconds, 's');
    await inHost('cp1', 'mkdir -p /var/lib/node_exporter');
    // they are listed before the snapshots
    await s3('/prod/other/[1-1100]', '-T', join(DIR, 'ca.crt'));
    expect(await backUp()).toBeUndefined();
    expect(await inBucket()).toEqual([expect.stringMatching(/^s3:\/\/backups\/prod\/snapshots\/cp1-.*Z\.db\.age$/)]);
    expect(must(await bootstrap('status')).stdout).toMatch(/newest in the bucket: 20/);
    expect(await inHost('cp1', 'cat /var/lib/node_exporter/*')).toMatch(
      /^etcd_backup_uploaded_timestamp_seconds \d{10}$/m,
    );
  });

  test('keeps the snapshots while the bucket is down or uploads are interrupted, and uploads them later', async () => {
    await connect(undefined);
    expect(await backUp()).toMatch(/Failed to connect/);
    expect((await bootstrap('status')).stdout).toMatch(/cp1.*its last upload failed/s);
    expect(must(await bootstrap('apply', '--yes')).stderr).toContain('the cluster directory was not uploaded');
    await connect(',readbytes=200000');
    expect(await backUp()).toMatch(/cannot be uploaded: curl/);
    expect(await inBucket()).toHaveLength(1);
    expect(await inHost('cp1', 'systemctl show -p SubState --value bootstrap-upload')).toBe('auto-restart\n');
    await connect('');
    await inHost('cp1', 'systemctl restart bootstrap-upload');
    await until('all are uploaded', async () => (await inBucket()).length === 3 || undefined);
    await waitUntilHealthy();
  });

  test('restores a deleted namespace from a snapshot with an earlier key, without disturbing clients', async () => {
    await kubectl('create', 'namespace', 'shop');
    await kubectl('create', 'secret', 'generic', 'db', '-n', 'shop', '--from-literal=password=kept');
    await backUp();
    await kubectl('delete', 'namespace', 'shop');
    must(await bootstrap('encryption', 'rotate', '--apply', '--yes'));
    const { written } = await withTestClients(async () => {
      const began = performance.now();
      const { running, kubeconfig, node, inSnapshot } = await open(FOLDER);
      figure(SCENARIO, '`etcd open` until kubectl works', (performance.now() - began) / 1000, 's');
      writeFileSync(
        join(DIR, 'shop.yaml'),
        await inSnapshot('get', 'namespace/shop', 'secret/db', '-n', 'shop', '-o', 'yaml'),
      );
      await kubectl('create', '-f', join(DIR, 'shop.yaml'));
      await expect(inSnapshot('delete', 'secret', 'db', '-n', 'shop')).rejects.toThrow(/Forbidden/);
      const token = await kubectl('create', 'token', 'default');
      expect(
        await inHost(node, `curl -sk -H 'Authorization: Bearer ${token.trim()}' https://127.0.0.1:6449/api/v1/secrets`),
      ).toMatch(/"code": 40[13]/);
      const inside = 'nsenter -n -t $(pgrep -f "^/var/lib/bootstrap/images/.*/kube-apiserver")';
      expect(
        await inHost(node, `${inside} ls /proc/net/dev_snmp6; ${inside} curl -sk https://10.99.0.11:6443; echo $?`),
      ).toMatch(/^(lo\n)?7\n$/);
      expect((await bootstrap('etcd', 'open', FOLDER, '--node', node)).stderr).toContain('already open');
      running.interrupt();
      must(await running.ended);
      expect([existsSync(kubeconfig), await leftovers(node)]).toEqual([false, '']);
    });
    figure(
      SCENARIO,
      'writes meanwhile: sent, retried once, failed',
      `${written.writes}, ${written.retried}, ${written.failed}`,
    );
    expect(written).toMatchObject({ retried: 0, failed: 0 });
    expect((await kubeJson('get', 'secret', 'db', '-n', 'shop')).data.password).toBe(btoa('kept'));
  });

  test('a snapshot that was opened on a node is closed automatically if the command is killed', async () => {
    const file = (await inHost('cp1', 'ls /var/backups/etcd/*.db | tail -n 1')).trim();
    const { running, inSnapshot } = await open(`cp1:${file}`);
    expect(await inSnapshot('get', 'namespaces')).toContain('shop');
    running.kill();
    expect(await leftovers('cp1')).toContain('bootstrap-open');
    await until('nothing is left', async () => (await leftovers('cp1')) === '' || undefined, 90);
    expect(await inHost('cp1', `ls ${file}`)).toContain(file);
  });

  test('is recovered from its last member with a key that can only write', async () => {
    await kubectl('create', 'configmap', 'only-in-member');
    await damage(['cp2', 'cp3']);
    const key = process.env['AWS_ACCESS_KEY_ID'];
    vi.stubEnv('AWS_ACCESS_KEY_ID', '');
    const recovered = await bootstrap('recover', '--yes');
    vi.stubEnv('AWS_ACCESS_KEY_ID', key);
    expect(must(recovered).stderr).toMatch(/the bucket cannot be read, and may have newer data.*403/s);
    expect(await until('the API responds', () => kubectl('get', 'configmaps'))).toContain('only-in-member');
  });

  test('is recovered on new machines from the bucket alone, from a snapshot before a CA rotation', async () => {
    for (let i = 0; i < 20; i++) await kubectl('create', 'configmap', `write-${i}`);
    await backUp('cp2');
    const [snapshot = ''] = (await inBucket()).slice(-1);
    await kubectl('create', 'configmap', 'later');
    must(
      await bootstrap('certs', 'rotate-ca', 'kubernetes', '--apply', '--yes', '--settle', '0s', '--restart-workloads'),
    );
    const ca = readFileSync(join(CLUSTER, 'pki/ca.crt'), 'utf8');
    await rig('kill', 'cp1', 'cp2');
    await reinstallHosts('cp3');
    for (const host of ['cp4', 'cp5']) await newHost(host);
    for (const host of ['cp3', 'cp4', 'cp5']) await shelveAge(host);
    rmSync(CLUSTER, { recursive: true });
    mkdirSync(CLUSTER);

    const path = snapshot.replace(`s3://${BUCKET}`, '');
    await s3(path, '-o', join(DIR, 'changed'));
    const changed = readFileSync(join(DIR, 'changed'));
    changed.writeUInt8(changed.readUInt8(100_000) ^ 1, 100_000);
    writeFileSync(join(DIR, 'changed'), changed);
    const newer = path.replace(/-20\d\d-/, '-2099-');
    await s3(newer, '-T', join(DIR, 'changed'));
    const recover = () =>
      bootstrap('recover', '--from', FOLDER, '--address', 'cp1=10.99.0.14', '--address', 'cp2=10.99.0.15', '--yes');
    expect(await recover()).toMatchObject({ status: 1, stderr: expect.stringContaining('damaged') });
    expect(await inHost('cp4', 'ls /etc/kubernetes/manifests || true')).toBe('');
    await s3(newer, '-X', 'DELETE');
    rmSync(CLUSTER, { recursive: true });
    mkdirSync(CLUSTER);

    figure(SCENARIO, '`recover --from s3://…` in an empty directory', must(await recover()).seconds, 's');
    const names = await kubectl('get', 'configmaps', '-o', 'name');
    expect([names.match(/write-/g)?.length, names.includes('later')]).toEqual([20, false]);
    expect((await kubeJson('get', 'secret', 'db', '-n', 'shop')).data.password).toBe(btoa('kept'));
    must(
      await bootstrap('certs', 'rotate-ca', 'kubernetes', '--apply', '--yes', '--settle', '0s', '--restart-workloads'),
    );
    expect(readFileSync(join(CLUSTER, 'pki/ca.crt'), 'utf8')).toBe(ca);
    await waitUntilHealthy();
    must(await bootstrap('plan'));
  });

  test('restores a snapshot from the bucket on the running cluster', async () => {
    await kubectl('create', 'configmap', 'before');
    await backUp('cp3');
    await kubectl('create', 'configmap', 'after');
    must(await bootstrap('etcd', 'restore', FOLDER, '--yes'));
    const names = await until('the API responds', () => kubectl('get', 'configmaps', '-o', 'name'));
    expect([names.includes('before'), names.includes('after')]).toEqual([true, false]);
  });
});
