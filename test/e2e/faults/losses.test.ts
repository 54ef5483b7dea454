import { mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { mountDisk } from '../../support/small-disk.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { backUp, shelveAge, startBucket } from '../support/bucket.ts';
import { edit, must, NAMES, newHosts, reinstallHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { etcdMembers, kubectl } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER, OLDER, OLDER_BIN, VERSION } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { ADDRESS, longestOutage, nodesWithAddress } from '../support/virtual-ip.ts';
import { addWorker, newHost } from '../support/worker.ts';

const VOLUME = `apiVersion: v1
kind: PersistentVolume
metadata: {name: db}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /mnt}
  claimRef: {namespace: default, name: db}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [w2]}]}]}}
`;

const emulates = async () => (await inHost('cp1', 'cat /etc/kubernetes/manifests/*')).includes('--emulated-version');

async function refused(...args: readonly string[]) {
  const { status, stderr } = await bootstrap(...args);
  expect(status, stderr).toBe(76);
  return stderr.replace(/\s+/g, ' ');
}

describe('a cluster with keepalived and a bucket', { timeout: 30 * 60_000 }, () => {
  let bucket: Awaited<ReturnType<typeof startBucket>>;
  beforeAll(async () => {
    needNetworkImages(['haproxy', 'keepalived']);
    await newHosts('--endpoint', ADDRESS, '--load-balancer', 'haproxy-keepalived');
    bucket = await startBucket();
    // the profile would require three nodes
    edit({ 'spec.etcd.backup': bucket.settings, 'spec.packages': {}, 'spec.profiles': [] });
    must(await bootstrap('apply', '--yes'));
    await kubectl('create', 'configmap', 'kept');
  });
  afterAll(async () => {
    bucket?.stop();
    await rig('kill', 'w2').catch(() => undefined);
  });

  test('keeps its members and their data if the snapshot before a change does not fit on the disk', async () => {
    const snapshots = join(CLUSTER, 'snapshots');
    mkdirSync(snapshots, { recursive: true });
    onTestFinished(mountDisk(snapshots, '8k'));

    for (const command of ['nodes remove cp2 cp3 --yes', 'reset --all --confirm kubernetes'])
      expect(await refused(...command.split(' '))).toMatch(/no snapshot .*no space left/i);
    expect(await etcdMembers()).toMatchObject({ healthy: 3 });
    await kubectl('get', 'configmap', 'kept');
  });

  test('keeps a worker that has the only copy of a volume, until the user accepts its loss', async () => {
    await newHost('w2');
    await addWorker();
    writeFileSync(join(CLUSTER, 'volume.yaml'), VOLUME);
    await kubectl('apply', '-f', join(CLUSTER, 'volume.yaml'));

    expect(await refused('nodes', 'remove', 'w2', '--yes')).toMatch(/default\/db/);
    expect(await kubectl('get', 'node', 'w2', '-o', 'jsonpath={.spec.unschedulable}')).toBe('');
    must(await bootstrap('nodes', 'remove', 'w2', '--yes', '--accept-losses'));
    expect(await kubectl('get', 'nodes')).not.toContain('w2');
  });

  test('is not replaced by an empty one after its machines were wiped, and the advice recovers it', async () => {
    expect(await backUp()).toBeUndefined();
    await reinstallHosts(...NAMES);
    for (const name of NAMES) await shelveAge(name);
    // as in a pipeline
    for (const name of ['snapshots', 'nodes']) rmSync(join(CLUSTER, name), { recursive: true, force: true });

    const [, advice = ''] = /`bootstrap (recover[^`]*)`/.exec(await refused('apply', '--yes')) ?? [];
    expect(await inHost('cp1', 'ls /var/lib/etcd /etc/kubernetes/manifests 2>/dev/null || true')).not.toMatch(
      /member|etcd\.yaml/,
    );
    must(await bootstrap(...advice.split(' '), '--yes'));
    await waitUntilHealthy();
    await kubectl('get', 'configmap', 'kept');
  });

  test('takes the API address from a removed node, also after that machine restarts', async () => {
    const [holder = 'cp1'] = await nodesWithAddress();
    const [kept, other = ''] = NAMES.filter((name) => name !== holder);
    const outage = await longestOutage(8443, async () =>
      must(await bootstrap('nodes', 'remove', holder, other, '--yes')),
    );
    figure('losses', 'longest outage of the API address while its holder is removed', outage.address, 's');
    expect(await nodesWithAddress()).toEqual([kept]);
    await kubectl('get', 'configmap', 'kept');

    await rig('kill', holder);
    await rig('start', holder);
    expect(await inHost(holder, 'systemctl is-enabled kubelet; systemctl is-active kubelet; true')).toBe(
      'disabled\ninactive\n',
    );
    expect(await inHost(holder, 'pgrep -c keepalived; true')).toBe('0\n');
    expect(await nodesWithAddress()).toEqual([kept]);
  });
});

describe('an unfinished upgrade', { timeout: 30 * 60_000 }, () => {
  test('stays reversible if the snapshot does not fit on the disk, and is finished once it does', async () => {
    await newHosts();
    for (const name of NAMES) await rig('push', name, join(OLDER_BIN, 'kubelet'), '/usr/bin/kubelet');
    edit({ 'spec.kubernetesVersion': OLDER });
    must(await bootstrap('apply', '--yes'));
    must(await bootstrap('upgrade', '--to', VERSION, '--yes'));

    const snapshots = join(CLUSTER, 'snapshots');
    rmSync(snapshots, { recursive: true, force: true });
    mkdirSync(snapshots);
    const unmount = mountDisk(snapshots, '8k');
    await refused('upgrade', '--finish', '--yes').finally(unmount);
    expect(await emulates()).toBe(true);

    must(await bootstrap('upgrade', '--finish', '--yes'));
    expect([await emulates(), readdirSync(join(snapshots, 'automatic')).join()]).toEqual([
      false,
      expect.stringContaining('.db'),
    ]);
  });
});
