import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, newHosts } from '../support/cluster.ts';
import { OUT } from '../support/first-boot.ts';
import { kubectl } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { EVERYTHING, outsider, reached } from '../support/outsider.ts';
import { CLUSTER, HOME } from '../support/places.ts';
import { probeCluster } from '../support/probe.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const MERGED = join(HOME, 'firewall.yaml');

async function boot(name: string, userData: string): Promise<void> {
  await rig('fresh', name);
  await rig('guise', name, 'ufw');
  await rig('seed', name, join(OUT, `${userData}.mime`));
  await rig('start', name);
}

beforeAll(async () => {
  needNetworkImages(['flannel', 'flannel-cni-plugin']);
  process.env['RIG_NO_CNI'] = '1';
  await newHosts();
  edit({ 'spec.networking': { plugin: 'flannel', podSubnet: '10.245.0.0/16', serviceSubnet: '10.32.0.0/16' } });
  writeFileSync(MERGED, '#cloud-config\nruncmd:\n  - ufw allow 22/tcp\n  - ufw --force enable\n');
});
afterAll(async () => {
  delete process.env['RIG_NO_CNI'];
  await rig('down');
  rmSync(CLUSTER, { recursive: true, force: true });
});

test('a cluster with a pool forms although a merged cloud-config enables ufw', { timeout: 20 * 60_000 }, async () => {
  must(await bootstrap('user-data', '--merge', MERGED, '--out', OUT));
  for (const name of NAMES) await boot(name, name);
  must(await bootstrap('apply', '--objects', '--yes', '--timeout', '10m'));
  must(await bootstrap('user-data', '--workers', 'pool1', '--merge', MERGED, '--out', OUT));
  await boot('w1', 'pool1');
  await inHost('w1', 'cloud-init status --wait');

  const nodes = [...NAMES, 'w1'];
  for (const name of nodes) expect(await inHost(name, 'ufw status verbose')).toContain('Default: deny (incoming)');
  await until('w1 is Ready', () => kubectl('wait', 'node/w1', '--for=condition=Ready'));
  expect(await probeCluster(undefined, nodes)).toBe('');
  must(await bootstrap('status'));
});

test('its earlier rules are replaced once the cluster file lists its networks', { timeout: 10 * 60_000 }, async () => {
  const fromOutside = () => reached(outsider('10.99.0.1'), 'cp1', '10.99.0.11');
  expect(await fromOutside()).toEqual(EVERYTHING);

  edit({ 'spec.networking.firewallSources': ['10.99.0.8/29', '10.99.0.96/28'] });
  must(await bootstrap('apply', '--yes'));
  expect(await fromOutside()).toEqual([6443]);
  expect(await probeCluster(undefined, [...NAMES, 'w1'])).toBe('');
});
