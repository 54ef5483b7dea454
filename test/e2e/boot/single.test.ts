import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { figure } from '../support/figures.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { HOME, ROOT, VERSION } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const HOST = 'w1';
const PROGRAM = '/opt/bootstrap';
/** Settings for the hosts of the rig: they have cgroup v1, cannot set conntrack limits, and use the network 10.99.0.0/24. */
const SETS = [
  `spec.kubernetesVersion=${VERSION}`,
  'spec.proxy.config={conntrack: {maxPerCore: 0}}',
  'spec.kubelet.config.failCgroupV1=false',
  'spec.networking.podSubnet=10.245.0.0/16',
  'spec.networking.serviceSubnet=10.32.0.0/16',
];

test('one command turns a machine into a cluster that runs pods', { timeout: 10 * 60_000 }, async () => {
  needNetworkImages(['flannel', 'flannel-cni-plugin']);
  process.env['RIG_NO_CNI'] = '1';
  try {
    await rig('down');
    await rig('up', '1');
    await rig('fresh', HOST);
    await rig('start', HOST);
  } finally {
    delete process.env['RIG_NO_CNI'];
  }
  const archive = join(HOME, 'program.tar');
  execFileSync('tar', ['cf', archive, '-C', ROOT, 'dist', 'package.json', 'profiles', 'templates']);
  await rig('push', HOST, archive, '/root/program.tar');
  await rig('push', HOST, process.execPath, '/usr/local/bin/node');
  await inHost(
    HOST,
    `mkdir -p ${PROGRAM} /root/one; tar xf /root/program.tar -C ${PROGRAM}; chmod 755 /usr/local/bin/node`,
  );
  await inHost(HOST, 'sysctl -qw net.ipv4.ip_forward=0');
  const run = (...args: readonly string[]) =>
    inHost(HOST, `cd /root/one && node ${PROGRAM}/dist/bootstrap.cjs ${args.map((arg) => `'${arg}'`).join(' ')}`);
  const began = performance.now();
  const said = await run('init', '--profile', 'single', '--apply', '--yes', ...SETS.flatMap((set) => ['--set', set]));
  figure('one machine', '`init --profile single --apply`', (performance.now() - began) / 1000, 's');
  expect(said).toContain('The control plane of kubernetes is running');
  // CoreDNS tolerates the control-plane taint, but starts only when the node has a pod network
  await until(
    'CoreDNS is running',
    async () => /\bcoredns\b/.test(await inHost(HOST, 'crictl ps -q --name coredns | wc -l; crictl ps')) || undefined,
  );
  figure('one machine', 'the same until pods can run', (performance.now() - began) / 1000, 's');
  expect(await run('status')).toContain('No problems found.');
  expect(await run('config', 'show')).toContain('taints: []');
});
