import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, ensureCluster, must, NAMES, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { HOME } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'scheduled snapshots';

describe('control-plane nodes take snapshots automatically', { timeout: 30 * 60_000 }, () => {
  beforeAll(ensureCluster);

  test('snapshots are verified, reported by `status` and Prometheus, and passed to a program', async () => {
    for (const node of NAMES) await inHost(node, 'mkdir -p /var/lib/prometheus/node-exporter');
    edit({ 'spec.etcd.backup': { schedule: 'hourly', keep: 2, command: ['/bin/cp', '-t', '/srv'] } });
    must(await bootstrap('apply', '--yes'));
    for (const node of NAMES) {
      expect(await inHost(node, 'systemctl is-active bootstrap-backup.timer')).toBe('active\n');
      const began = performance.now();
      await inHost(node, 'systemctl start bootstrap-backup');
      figure(SCENARIO, '`systemctl start bootstrap-backup`', (performance.now() - began) / 1000, 's');
      expect(await inHost(node, 'ls /var/backups/etcd /srv')).toMatch(
        new RegExp(`${node}-[^ ]+Z\\.db\\n[^]*${node}-[^ ]+Z\\.db\\n`),
      );
      expect(await inHost(node, 'cat /var/lib/prometheus/node-exporter/etcd_backup.prom')).toContain(
        'etcd_backup_success 1\n',
      );
    }
    const { stdout, status } = await bootstrap('status');
    expect(stdout).toMatch(/snapshots {2}cp1 2/);
    expect(status, stdout).toBe(0);
  });

  test('the timer runs after a reboot', async () => {
    await rig('kill', 'cp2');
    await rig('start', 'cp2');
    await until('its timer is active', async () =>
      (await inHost('cp2', 'systemctl is-active bootstrap-backup.timer || true')) === 'active\n' ? true : undefined,
    );
    await waitUntilHealthy();
  });

  test('a scheduled snapshot restores the cluster', async () => {
    await kubectl('create', 'configmap', 'after-it');
    const snapshot = join(HOME, 'cp1.db');
    const text = await inHost('cp1', 'base64 -w0 /var/backups/etcd/cp1-*.db');
    writeFileSync(snapshot, Buffer.from(text, 'base64'), { mode: 0o600 });
    const { seconds } = must(await bootstrap('etcd', 'restore', snapshot, '--yes'));
    figure(SCENARIO, '`etcd restore` of such a snapshot', seconds, 's');
    await expect(kubectl('get', 'configmap', 'after-it')).rejects.toThrow(/not found/);
    await waitUntilHealthy();
  });

  test('removing spec.etcd.backup stops the timer and keeps the snapshots', async () => {
    edit({ 'spec.etcd.backup': undefined });
    must(await bootstrap('apply', '--yes'));
    expect(await inHost('cp1', 'systemctl is-active bootstrap-backup.timer || true')).toBe('inactive\n');
    expect(await inHost('cp1', 'ls /var/backups/etcd')).toContain('.db');
    const defragmented = must(await bootstrap('etcd', 'defrag'));
    figure(SCENARIO, '`etcd defrag`, three members', defragmented.seconds, 's');
    must(await bootstrap('etcd', 'alarms'));
    expect((await bootstrap('status')).stdout).toContain('No problems found');
  });
});
