import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, newHosts } from '../support/cluster.ts';
import { OUT } from '../support/first-boot.ts';
import { CLUSTER, HOME } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const MERGED = join(HOME, 'mirrors.yaml');
const CONFIG = '/etc/containerd/config.toml';
const OLD_MIRRORS =
  'version = 2\n[plugins."io.containerd.grpc.v1.cri".registry.mirrors."docker.io"]\nendpoint = ["https://10.99.0.1:1"]\n';

afterAll(async () => {
  await rig('down');
  rmSync(CLUSTER, { recursive: true, force: true });
});

test('merged mirrors that would disable CRI are rejected, and the advice works', { timeout: 10 * 60_000 }, async () => {
  await newHosts();
  const registry = { mirrors: ['https://10.99.0.1:1'] };
  edit({ 'spec.registries': { 'quay.io': registry } });
  writeFileSync(MERGED, `#cloud-config\n${JSON.stringify({ write_files: [{ path: CONFIG, content: OLD_MIRRORS }] })}`);
  const { status, stderr } = await bootstrap('user-data', '--merge', MERGED, '--out', OUT);
  expect([status, stderr]).toEqual([65, expect.stringContaining('move these mirrors to spec.registries')]);

  edit({ 'spec.registries': { 'quay.io': registry, 'docker.io': registry } });
  must(await bootstrap('user-data', '--out', OUT));
  await rig('fresh', 'cp1');
  await rig('seed', 'cp1', join(OUT, 'cp1.yaml'));
  await rig('start', 'cp1');
  await inHost('cp1', 'cloud-init status --wait');
  await until('etcd runs', async () => expect(await inHost('cp1', 'crictl ps')).toContain('etcd'));

  // what the rejected file would have done
  await inHost('cp1', `printf '%s' '${OLD_MIRRORS}' >${CONFIG} && systemctl restart containerd`);
  await until('containerd reports the conflict', () =>
    inHost('cp1', 'journalctl -u containerd | grep "failed to load plugin.*mirrors.*config_path"'),
  );
  await expect(inHost('cp1', 'crictl images')).rejects.toThrow();
});
