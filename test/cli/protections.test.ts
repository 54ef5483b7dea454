import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { editedCluster, offline } from '../support/edited-cluster.ts';

const API_SERVER = 'nodes/cp1/etc/kubernetes/manifests/kube-apiserver.yaml';
const ETCD = 'nodes/cp1/etc/kubernetes/manifests/etcd.yaml';
const KUBELET = 'nodes/cp1/var/lib/kubelet/config.yaml';
const DROP_IN = 'nodes/cp1/etc/systemd/system/kubelet.service.d/20-bootstrap.conf';

const plugins = (value: unknown, more = {}) => ({
  apiServer: { extraArgs: { 'enable-admission-plugins': value, ...more } },
});
const gates = (value: string) => ({ etcd: { local: { extraArgs: { 'feature-gates': value } } } });
const thresholds = (evictionHard: object, more = {}) => ({ kubelet: { config: { evictionHard, ...more } } });
const MEMORY = { 'memory.available': '500Mi' };

async function rendered(spec: object, path: string) {
  const { run, read } = editedCluster(spec);
  expect(await run(0, 'init')).not.toContain('warning');
  return read(path);
}

test.each([
  ['NodeRestriction,AlwaysPullImages', plugins('AlwaysPullImages')],
  [
    'NodeRestriction,EventRateLimit,DenyServiceExternalIPs,AlwaysPullImages',
    { profiles: ['hardened'], ...plugins('AlwaysPullImages') },
  ],
  ['AlwaysPullImages,NodeRestriction', plugins('AlwaysPullImages,NodeRestriction')],
  ['AlwaysPullImages', plugins('AlwaysPullImages', { 'disable-admission-plugins': 'NodeRestriction' })],
  ['AlwaysPullImages', plugins({ replace: ['AlwaysPullImages'] })],
])('the admission plugins are %s with %j', async (expected, spec) => {
  expect(await rendered(spec, API_SERVER)).toContain(`--enable-admission-plugins=${expected}\n`);
});

test.each([
  ['CompactHashCheck=true', 'InitialCorruptCheck=true,CompactHashCheck=true'],
  ['InitialCorruptCheck=false', 'InitialCorruptCheck=false'],
])('the gate %s of etcd gives %s', async (value, expected) => {
  expect(await rendered(gates(value), ETCD)).toContain(`--feature-gates=${expected}\n`);
});

describe('one eviction threshold', () => {
  test.each([
    [thresholds(MEMORY), '10%'],
    [{ patches: [{ target: 'kubeletconfiguration', patch: { evictionHard: MEMORY } }] }, '10%'],
    [thresholds({ ...MEMORY, 'nodefs.available': '0%' }), '0%'],
    [thresholds({ ...MEMORY, 'nodefs.available': null }), undefined],
    [thresholds(MEMORY, { mergeDefaultEvictionSettings: false }), undefined],
  ])('in %j leaves that of the disk at %s', async (spec, expected) => {
    const { evictionHard } = parse(await rendered(spec, KUBELET));
    expect([evictionHard['memory.available'], evictionHard['nodefs.available']]).toEqual(['500Mi', expected]);
  });

  const STATIC = {
    memoryManagerPolicy: 'Static',
    kubeReserved: { memory: '1Gi' },
    reservedMemory: [{ numaNode: 0, limits: { memory: '1Gi' } }],
  };

  test.each([
    ['memory.available<500Mi', {}, /eviction-hard=nodefs.available<10%.*,memory.available<500Mi/],
    ['memory.available<500Mi', { evictionHard: { 'nodefs.available': '0%' } }, /eviction-hard=nodefs.available<0%/],
    ['nodefs.available<5%', STATIC, /eviction-hard=nodefs.inodesFree/],
    ['', {}, /eviction-hard="? \\$|eviction-hard="?$/m],
  ])('in the flag %j, with the configuration %j, gives %s', async (value, config, expected) => {
    const { run, read } = editedCluster({ kubelet: { config, extraArgs: { 'eviction-hard': value } } });
    await run(0, 'init');
    expect(read(DROP_IN)).toMatch(expected);
  });

  test('that a renewal renders first keeps the others', async () => {
    const { run, read, edit } = editedCluster();
    await run(0, 'init');
    edit(thresholds(MEMORY));
    await run(0, 'certs renew');
    expect(read(KUBELET)).toContain('nodefs.available');
  });
});

test('a renewal or a rotation does not bring a protection back, but the next rendering does, and later renewals keep it', async () => {
  // the files of an earlier release, which added nothing
  const { run, read, edit } = editedCluster({
    ...offline({ 'enable-admission-plugins': { replace: ['AlwaysPullImages'] } }),
    ...thresholds(MEMORY, { mergeDefaultEvictionSettings: false }),
  });
  await run(0, 'init');
  edit({ ...offline({ 'enable-admission-plugins': 'AlwaysPullImages' }), ...thresholds(MEMORY) });
  const has = () => [read(API_SERVER).includes('NodeRestriction'), read(KUBELET).includes('nodefs.available')];

  await run(0, 'certs renew');
  await run(0, 'certs rotate-ca etcd --next-phase --yes');
  await run(0, 'certs rotate-ca etcd --rollback --next-phase --yes');
  expect(has()).toEqual([false, false]);
  await run(0, 'render');
  await run(0, 'certs renew');
  expect(has()).toEqual([true, true]);
});

test('an existing cluster from a kubeadm configuration keeps what it ran with', async () => {
  const existing = editedCluster();
  await existing.run(0, 'init');
  const { dir, run, read, write } = editedCluster();
  rmSync(join(dir, 'cluster.yaml'));
  write(
    'kubeadm.yaml',
    `apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.36.6
apiServer: {extraArgs: [{name: enable-admission-plugins, value: AlwaysPullImages}]}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
evictionHard: {memory.available: 500Mi}
`,
  );
  await run(
    0,
    `init --from-kubeadm ${join(dir, 'kubeadm.yaml')} --node cp1=192.0.2.11 --pki ${join(existing.dir, 'pki')}`,
  );
  for (const command of ['config validate', 'render']) {
    await run(0, command);
    expect(read(API_SERVER)).toContain('--enable-admission-plugins=AlwaysPullImages\n');
    expect(parse(read(KUBELET)).evictionHard).toEqual(MEMORY);
  }
});
