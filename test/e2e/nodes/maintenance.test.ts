import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { ensureCluster, must, NAMES } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { allReady } from '../support/first-boot.ts';
import { KUBE_BIN, VERSION } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { withTestClients } from '../support/test-clients.ts';

const SCENARIO = 'maintenance';

describe('machines of a running cluster', { timeout: 30 * 60_000 }, () => {
  beforeAll(ensureCluster);

  test('are restarted one at a time while a client writes every 50 ms', async () => {
    const boots = () => Promise.all(NAMES.map((name) => inHost(name, 'cat /proc/sys/kernel/random/boot_id')));
    const before = await boots();
    const reboot = async () => must(await bootstrap('nodes', 'reboot', ...NAMES, '--yes'));
    const { did, written, watched } = await withTestClients(reboot);
    figure(SCENARIO, '`nodes reboot` of three control-plane nodes', did.seconds, 's');
    figure(SCENARIO, 'writes: sent, retried once, failed', `${written.writes}, ${written.retried}, ${written.failed}`);
    expect((await boots()).filter((id) => before.includes(id))).toEqual([]);
    expect(written, written.seen.join('\n')).toMatchObject({ failed: 0, kept: written.acknowledged });
    expect(watched.fewestMembers).toBeGreaterThanOrEqual(2);
    expect((await bootstrap('status')).stdout).toContain('No problems found');
  });

  test('can be managed with kubeadm after `export kubeadm`', async () => {
    const { seconds } = must(await bootstrap('export', 'kubeadm', '--yes'));
    figure(SCENARIO, '`export kubeadm`', seconds, 's');
    for (const name of NAMES) await rig('push', name, join(KUBE_BIN, 'kubeadm'), '/usr/bin/kubeadm');
    await inHost('cp1', 'kubeadm certs renew all 2>&1');
    const options = '--ignore-preflight-errors=all 2>&1';
    await inHost('cp1', `kubeadm upgrade apply ${VERSION} --yes --force ${options}`);
    for (const name of NAMES.slice(1)) await inHost(name, `kubeadm upgrade node ${options}`);
    await allReady();
    expect(await inHost('cp2', 'cat /etc/kubernetes/manifests/kube-apiserver.yaml')).not.toContain('bootstrap/');
  });
});
