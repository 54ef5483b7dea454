import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bareHosts } from '../support/bare-hosts.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, sshToRig } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { OUT } from '../support/first-boot.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER } from '../support/places.ts';
import { forRig, QUICK_START } from '../support/quick-start.ts';
import { inHost, rig, startRig } from '../support/rig.ts';
import { asUser } from '../support/shell.ts';
import { until } from '../support/until.ts';

/** Replaces the address of the metadata service in the user-data: no test may connect to the real one. */
const MOCK = '10.99.0.1';
const REAL = '169.254.169.254';
const [HTTP, DNS] = [8091, 53];

const connects = (port: number) => `curl -s -m3 -o /dev/null http://${MOCK}:${port} && echo yes || echo no`;
const inPod = (node: string, command: string) => inHost(node, `nsenter -t "$(pgrep -xo nginx)" -n sh -c '${command}'`);

describe('machines without containerd and a kubelet that get only user-data', { timeout: 20 * 60_000 }, () => {
  const mocks: ReturnType<typeof startRig>[] = [];

  beforeAll(async () => {
    needNetworkImages();
    await bareHosts();
    rmSync(CLUSTER, { recursive: true, force: true });
    mkdirSync(join(CLUSTER, 'mock'), { recursive: true, mode: 0o700 });
    await asUser(CLUSTER, forRig(QUICK_START[0] ?? '').replace('--dir prod', ''));
    edit({ 'spec.ssh': sshToRig(), 'spec.etcd.backup': { schedule: 'minutely' } });
    must(await bootstrap('user-data', '--compress', 'none', '--out', OUT));
    for (const name of NAMES) {
      const file = join(OUT, `${name}.yaml`);
      const text = readFileSync(file, 'utf8');
      expect(text).toContain(`-I FORWARD -d ${REAL} -p tcp ! --dport 53 -j DROP`);
      // instead of waiting for up to 15 minutes
      const soon =
        '- {path: /etc/systemd/system/bootstrap-backup.timer.d/soon.conf, content: "[Timer]\\nRandomizedDelaySec=0"}';
      writeFileSync(
        file,
        text.replaceAll(REAL, MOCK).replace(/^write_files:\n( *)/m, (head, indent) => `${head}${soon}\n${indent}`),
      );
      await rig('seed', name, file);
    }
    for (const port of [HTTP, DNS])
      mocks.push(
        startRig(['admin', 'python3', '-m', 'http.server', `${port}`, '--bind', MOCK], 'ignore', join(CLUSTER, 'mock')),
      );
  });
  afterAll(async () => {
    for (const mock of mocks) mock.kill();
    await rig('down');
  });

  test('become a cluster whose Service responds, without a login', async () => {
    const began = performance.now();
    await rig('start', ...NAMES);
    must(await bootstrap('apply', '--objects', '--yes'));
    await kubectl('create', 'deployment', 'web', '--image', 'nginx', '--port', '80');
    await kubectl('expose', 'deployment', 'web');
    await kubectl('wait', 'deployment', 'web', '--for', 'condition=Available', '--timeout', '10m');
    figure(
      'complete user-data',
      'from power-on until a Deployment is available',
      (performance.now() - began) / 1000,
      's',
    );
    const { spec } = await kubeJson('get', 'service', 'web');
    for (const node of NAMES) {
      await until(`the Service responds to ${node}`, async () =>
        (await inHost(node, `curl -s -m5 http://${spec.clusterIP} || :`)).includes('Welcome') ? true : undefined,
      );
      expect(await inHost(node, 'cloud-init status; apt-mark showhold')).toBe('status: done\ncontainerd.io\nkubelet\n');
      expect(await inHost(node, 'journalctl -q -u ssh | grep Accepted || :')).toBe('');
    }
  });

  test('take scheduled snapshots, and verify them', async () => {
    for (const node of NAMES) {
      const listed = await until(
        `${node} has a snapshot`,
        async () => (await inHost(node, 'ls /var/backups/etcd || :')) || undefined,
      );
      expect(listed).toMatch(new RegExp(`^${node}-[0-9a-f]{8}-\\d{4}-.*Z\\.db\\n`));
    }
  });

  test('block pods from the metadata service, except for DNS, also after a power failure', async () => {
    const { items } = await kubeJson('get', 'pods', '-l', 'app=web');
    const node = items[0].spec.nodeName;
    const expectBlocked = async () => {
      await until('the pod has a network', async () => (await inPod(node, connects(DNS))) === 'yes\n' || undefined);
      expect([await inHost(node, connects(HTTP)), await inPod(node, connects(HTTP))]).toEqual(['yes\n', 'no\n']);
    };
    await expectBlocked();
    await rig('kill', node);
    await rig('start', node);
    await expectBlocked();
    expect(await inHost(node, 'systemctl is-active bootstrap-backup.timer')).toBe('active\n');
  });

  test('need no changes after the first boot, and can be changed with `apply`', async () => {
    await until('`status` reports no problems', async () => (await bootstrap('status')).status === 0 || undefined);
    expect((await bootstrap('plan')).stdout).toContain('nothing to do');
    edit({ 'spec.etcd.backup': undefined });
    must(await bootstrap('apply', '--yes'));
    expect(await inHost('cp1', 'systemctl is-active bootstrap-backup.timer || :')).toBe('inactive\n');
    expect(await inHost('cp1', 'grep -c "^do_expire" /var/lib/bootstrap/node.sh')).toBe('1\n');
  });
});
