import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { backUp, FOLDER, shelveAge, startBucket } from '../support/bucket.ts';
import {
  addRigSettings,
  edit,
  must,
  NAMES,
  NO_SHUTDOWN_DELAY,
  newHosts,
  reinstallHosts,
  waitUntilHealthy,
} from '../support/cluster.ts';
import { damage, damagedMembers, overwriteText } from '../support/damage.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { leftovers, open } from '../support/opened-snapshot.ts';
import { CLUSTER, OLDER, OLDER_BIN, VERSION } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { withTestClients } from '../support/test-clients.ts';
import { until } from '../support/until.ts';

/** Afterwards, the kubelet has never reached an API server, so it terminates no pod. */
async function powerCycle(node: string): Promise<void> {
  await rig('kill', node);
  await rig('start', node);
  await until('its pods run', async () => (await inHost(node, 'pidof kube-scheduler')) || undefined);
}

const write = (name: string) => kubectl('create', 'secret', 'generic', name, '--from-literal=a=kept');
const secrets = () => until('the API responds', () => kubectl('get', 'secrets', '-o', 'name'));
const movedAside = (node: string) => inHost(node, 'ls /var/lib/etcd/member.*/snap/db');
const workloadOn = (node: string) => inHost(node, 'crictl ps -q --name workload');

async function startWorkload(node: string): Promise<string> {
  const overrides = JSON.stringify({ spec: { nodeName: node } });
  await kubectl('run', 'workload', '--image=registry.k8s.io/pause:3.10.2', `--overrides=${overrides}`);
  return until('the workload runs', async () => (await workloadOn(node)) || undefined);
}

describe.each(['2.2.1', '2.3.4'])('three nodes with containerd %s', { timeout: 20 * 60_000 }, (version) => {
  const scenario = `damaged data, containerd ${version}`;
  let bucket: Awaited<ReturnType<typeof startBucket>>;
  let workload = '';
  const prepareHosts = async () => {
    for (const node of NAMES) await rig('push', node, join(OLDER_BIN, 'kubelet'), '/usr/bin/kubelet');
    expect(await inHost('cp1', 'ctr version')).toContain(version);
  };

  beforeAll(async () => {
    vi.stubEnv('RIG_CONTAINERD', version);
    await newHosts();
    await prepareHosts();
    bucket = await startBucket();
    edit({
      ...NO_SHUTDOWN_DELAY,
      'spec.kubernetesVersion': OLDER,
      'spec.encryption': { provider: 'secretbox' },
      'spec.etcd.backup': bucket.settings,
      'spec.packages': {},
    });
    must(await bootstrap('apply', '--yes'));
    workload = await startWorkload('cp2');
    await write('first');
    expect(await backUp()).toBeUndefined();
  });
  afterAll(() => bucket?.stop());

  test('the etcd image has many layers, and its scheduled snapshots count as restorable', async () => {
    const mounts = await inHost('cp1', 'grep " / / " /proc/$(pidof etcd)/mountinfo');
    expect(mounts.match(/snapshots\/\d+\/fs/g)?.length).toBeGreaterThan(15);
    expect(await inHost('cp1', 'ls /var/lib/bootstrap')).not.toContain('unrestorable');
    expect((await bootstrap('status')).stdout).toContain('No problems found');
  });

  test('`etcd open` and `upgrade --rehearse` work, and leave nothing behind', async () => {
    const { running, inSnapshot } = await open(FOLDER);
    expect(await inSnapshot('get', 'secrets')).toContain('first');
    running.interrupt();
    must(await running.ended);
    expect(must(await bootstrap('upgrade', '--to', VERSION, '--rehearse')).stdout).toContain('objects can be listed');
    for (const node of NAMES) expect(await leftovers(node)).toBe('');
  });

  if (version === '2.3.4')
    test('one damaged member is rebuilt while clients write and its workloads run', async () => {
      const { did, written } = await withTestClients(async () => {
        expect(await damage(['cp2'])).toContain('`bootstrap nodes replace cp2`');
        return must(await bootstrap('nodes', 'replace', 'cp2', '--yes'));
      });
      figure(scenario, '`nodes replace` of a damaged member', did.seconds, 's');
      figure(
        scenario,
        'writes: sent, retried once, failed',
        `${written.writes}, ${written.retried}, ${written.failed}`,
      );
      expect(written.kept).toBe(written.acknowledged);
      expect(await workloadOn('cp2')).toBe(workload);
      await movedAside('cp2');
      await waitUntilHealthy();
    });

  test('`recover` restores the newest snapshot if all databases are damaged', async () => {
    await write('second');
    await backUp('cp3');
    await write('later');
    expect(await damage(NAMES)).toContain('`bootstrap recover`');
    figure(scenario, '`recover` of three damaged members', must(await bootstrap('recover', '--yes')).seconds, 's');
    expect(await secrets()).toBe('secret/first\nsecret/second\n');
    expect(await workloadOn('cp2')).toBe(workload);
    for (const node of NAMES)
      expect([await leftovers(node), await movedAside(node)]).toEqual(['', expect.stringContaining('db')]);
    await waitUntilHealthy();
  });

  if (version === '2.3.4')
    test('if one byte has changed on one member, the two that then fail their check keep their data', async () => {
      await kubectl('create', 'configmap', 'account', '--from-literal=a=balance-1000');
      const db = '/var/lib/etcd/member/snap/db';
      await until('cp3 has written it', () => inHost('cp3', `grep -c balance-1000 ${db}`));
      await inHost('cp3', overwriteText(db, 'balance-1000', 'balance-9'));
      for (const node of ['cp1', 'cp2']) {
        await inHost(node, 'kill $(pidof etcd)');
        await until('it fails', () => inHost(node, 'grep -l "data inconsistency" /var/log/pods/*_etcd-*/etcd/*.log'));
        expect((await damagedMembers()).map((each) => each.node)).toEqual(['cp3']);
      }
      expect((await bootstrap('nodes', 'replace', 'cp1', '--yes')).status).toBe(76);
      const { seconds } = must(await bootstrap('nodes', 'replace', 'cp3', '--yes'));
      figure(scenario, '`nodes replace` of the minority, without a quorum', seconds, 's');
      for (const node of NAMES)
        expect(await inHost(node, `grep -ao 'balance-.000' ${db} | sort -u`)).toBe('balance-1000\n');
      await waitUntilHealthy();
    });

  if (version === '2.3.4')
    test('`recover` loses nothing if only the logs are damaged', async () => {
      await kubectl('create', 'configmap', 'after-snapshot');
      for (const node of NAMES)
        await until('it is written', () => inHost(node, 'grep -c after-snapshot /var/lib/etcd/member/snap/db'));
      await damage(NAMES, 'log');
      const { seconds, stderr } = must(await bootstrap('recover', '--yes'));
      figure(scenario, '`recover` of three damaged logs', seconds, 's');
      expect(stderr).toMatch(/returns to its state at .* UTC, \d+ (s|minutes) ago/);
      await kubectl('get', 'configmap', 'after-snapshot');
      await waitUntilHealthy();
    });

  if (version === '2.3.4')
    test('a member is rebuilt after a power failure has damaged it', async () => {
      await damage(['cp1']);
      await powerCycle('cp1');
      const { seconds } = must(await bootstrap('nodes', 'replace', 'cp1', '--yes'));
      figure(scenario, '`nodes replace` after a power failure', seconds, 's');
      await waitUntilHealthy();
    });

  test('`recover --from s3://…` proves the backup, and restores it on new machines', async () => {
    await reinstallHosts(...NAMES);
    await prepareHosts();
    for (const node of NAMES) await shelveAge(node);
    rmSync(CLUSTER, { recursive: true });
    mkdirSync(CLUSTER);
    figure(
      scenario,
      '`recover --dry-run`',
      must(await bootstrap('recover', '--from', FOLDER, '--dry-run')).seconds,
      's',
    );
    figure(
      scenario,
      '`recover --from s3://…`',
      must(await bootstrap('recover', '--from', FOLDER, '--yes')).seconds,
      's',
    );
    expect((await kubeJson('get', 'secret', 'second')).data.a).toBe(btoa('kept'));
    await waitUntilHealthy();
  });
});

describe('a single node', { timeout: 20 * 60_000 }, () => {
  afterAll(() => void vi.unstubAllEnvs());

  test.each(['1.7', '2.1', '2.3.4'])(
    'with containerd %s is recovered from its own scheduled snapshot after a power failure',
    async (version) => {
      vi.stubEnv('RIG_CONTAINERD', version);
      await rig('down');
      await rig('up', '1');
      rmSync(CLUSTER, { recursive: true, force: true });
      mkdirSync(CLUSTER, { recursive: true });
      must(await bootstrap('init', '--profile', 'single', '--node', 'cp1=10.99.0.11'));
      addRigSettings();
      edit({ 'spec.networking.serviceSubnet': '10.32.0.0/16', 'spec.etcd.backup': {} });
      must(await bootstrap('apply', '--yes'));
      await write('first');
      await inHost('cp1', 'systemctl start bootstrap-backup');
      expect((await bootstrap('status')).stdout).not.toMatch(/restored/);
      await write('later');
      await damage(['cp1']);
      await powerCycle('cp1');
      const { seconds } = must(await bootstrap('recover', '--yes'));
      figure(`damaged data, containerd ${version}`, '`recover` of a single node', seconds, 's');
      expect(await secrets()).toBe('secret/first\n');
      if (version === '2.3.4') {
        must(await bootstrap('reset', '--all', '--yes', '--confirm', 'kubernetes'));
        must(await bootstrap('recover', '--yes'));
        expect(await secrets()).toBe('secret/first\n');
      }
      expect([await leftovers('cp1'), await movedAside('cp1')]).toEqual(['', expect.stringContaining('db')]);
    },
  );
});
