import { join } from 'node:path';
import { afterAll, describe, expect, test } from 'vitest';
import { bareHosts, initAsInReadme, readmeCluster } from '../support/bare-hosts.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { servedCertificate } from '../support/certificates.ts';
import { edit, must, NAMES, waitUntilHealthy } from '../support/cluster.ts';
import { damage, damagedMembers } from '../support/damage.ts';
import { figure } from '../support/figures.ts';
import { OUT } from '../support/first-boot.ts';
import { etcdMembers, kubectl } from '../support/kube.ts';
import { apiServerStatus, keepCredentials } from '../support/old-credentials.ts';
import { HOME, VERSION } from '../support/places.ts';
import { allow, BY_PORT_NAME, createTestPods, expectTraffic, setPolicies } from '../support/policies.ts';
import { probeCluster } from '../support/probe.ts';
import { restarted, runningInstances } from '../support/processes.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';
import { rotateByScript } from '../support/zx-script.ts';

const SCENARIO = `the README's cluster with ${VERSION}`;

const write = (name: string) => kubectl('create', 'secret', 'generic', name, '--from-literal=a=kept');
const secrets = () => until('the API responds', () => kubectl('get', 'secrets', '-o', 'name'));

async function expectWorking(): Promise<void> {
  await waitUntilHealthy();
  expect(await etcdMembers()).toMatchObject({ healthy: 3 });
  expect(await probeCluster()).toBe('');
}

afterAll(() => rig('down'));

describe(SCENARIO, { timeout: 20 * 60_000 }, () => {
  test('is created by `apply`', async () => {
    await readmeCluster({}, async () => {});
    await expectWorking();
  });

  test('blocks a pod that lacks the named port of a policy, and loses its rules if policies are turned off', async () => {
    await createTestPods('cp1', 'cp2');
    await setPolicies(allow(BY_PORT_NAME));
    await expectTraffic(BY_PORT_NAME.allows);

    edit({ 'spec.networking.networkPolicy': false });
    must(await bootstrap('apply', '--yes'));
    for (const node of NAMES)
      expect(await inHost(node, 'iptables-save; ipset list -n')).not.toMatch(/KUBE-(ROUTER|NWPLCY|POD-FW|SRC|DST)/);
    await expectTraffic(() => true);
    await kubectl('delete', 'namespace', 'inside', 'outside');
  });

  test('renews its certificates without a restart', async () => {
    const serials = () =>
      Promise.all(NAMES.flatMap((node) => [6443, 2380].map((port) => servedCertificate(node, port)))).then(
        (certificates) => new Set(certificates.map(({ serialNumber }) => serialNumber)),
      );
    const [before, old] = [await runningInstances(), await serials()];
    must(await bootstrap('certs', 'renew', '--apply', '--yes'));
    expect([...old.intersection(await serials())]).toEqual([]);
    expect(restarted(before, await runningInstances())).toEqual([]);
  });

  test('is defragmented, and restored from a snapshot', async () => {
    const snapshot = join(HOME, 'version.db');
    await write('first');
    must(await bootstrap('etcd', 'defrag', '--yes'));
    must(await bootstrap('etcd', 'snapshot', '--out', snapshot));
    await write('later');
    figure(SCENARIO, '`etcd restore`', must(await bootstrap('etcd', 'restore', snapshot, '--yes')).seconds, 's');
    expect(await secrets()).toBe('secret/first\n');
    await expectWorking();
  });

  test('is recovered from its only intact member, with the last write', async () => {
    await write('last');
    await damage(['cp1'], 'zeroed log');
    await inHost('cp2', 'kill -STOP $(pidof etcd)');
    await inHost('cp2', 'truncate -s 0 /var/lib/etcd/member/wal/*.wal && kill -KILL $(pidof etcd)');
    await expect
      .poll(async () => (await damagedMembers()).map(({ node }) => node), { timeout: 120_000 })
      .toEqual(['cp1', 'cp2']);

    figure(SCENARIO, '`recover` with two damaged members', must(await bootstrap('recover', '--yes')).seconds, 's');
    expect(await secrets()).toBe('secret/first\nsecret/last\n');
    await expectWorking();
  });

  test('rotates all CAs by the zx script, and then rejects the old admin', async () => {
    const old = await keepCredentials('version');
    expect(await rotateByScript()).toMatchObject({ status: 0 });
    for (const node of NAMES) expect(await apiServerStatus(node, old)).toBe('401');
    must(await bootstrap('apply', '--objects', '--yes'));
    await expectWorking();
  });

  test('is created from user-data, without a login', async () => {
    await bareHosts();
    await initAsInReadme();
    must(await bootstrap('user-data', '--out', OUT));
    for (const name of NAMES) await rig('seed', name, join(OUT, `${name}.yaml`));
    await rig('start', ...NAMES);
    must(await bootstrap('apply', '--objects', '--yes'));
    expect(await probeCluster()).toBe('');
    for (const node of NAMES) expect(await inHost(node, 'journalctl -q -u ssh | grep Accepted || :')).toBe('');
    await expectWorking();
  });
});
