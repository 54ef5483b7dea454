import { expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { ENDPOINT, edit, must, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { restarted, runningInstances } from '../support/processes.ts';
import { inHost } from '../support/rig.ts';
import { withoutRetries } from '../support/test-clients.ts';
import { until } from '../support/until.ts';

/** Runs the service of cp1 with a clock that is 800 days ahead, in one of its hours. */
async function inTwoYears(): Promise<string> {
  const seconds = (Math.floor(Date.now() / 86_400_000) + 800) * 86_400;
  const date = `#!/bin/sh\n[ "$*" = +%s ] && echo ${seconds} || exec /usr/bin/date "$@"`;
  const run = 'systemctl start bootstrap-extend; rm /usr/local/bin/date; cat /var/lib/bootstrap/extension; :';
  return inHost('cp1', `echo '${date}' >/usr/local/bin/date; chmod +x /usr/local/bin/date; ${run}`);
}

test('an API server restarts for its loopback certificate, but not while another one lacks etcd', {
  timeout: 15 * 60_000,
}, async () => {
  await newHosts();
  edit({ 'spec.pki': { extendOnNodes: true } });
  must(await bootstrap('apply', '--yes'));
  await waitUntilHealthy();

  const pid = await inHost('cp1', 'pgrep -x kube-apiserver');
  await inHost('cp3', 'kill -STOP $(pgrep -x etcd); sleep 5');
  expect(await inTwoYears()).toContain('is not ready');
  await inHost('cp3', 'kill -CONT $(pgrep -x etcd)');
  expect(await inHost('cp1', 'pgrep -x kube-apiserver')).toBe(pid);
  await until('cp3 is ready', () => inHost('cp3', 'curl -ksf https://localhost:6443/readyz'));

  const before = await runningInstances();
  const { summary } = await withoutRetries([ENDPOINT], async () => {
    expect((await inTwoYears()).trim()).toBe('');
    await until(
      'it has restarted',
      async () => (await inHost('cp1', 'pgrep -x kube-apiserver')) !== pid || undefined,
      120,
    );
    await waitUntilHealthy();
  });
  figure('loopback certificate', 'restart', summary);
  expect(restarted(before, await runningInstances()).filter((name) => name.endsWith('apiserver'))).toEqual([
    'cp1 kube-apiserver',
  ]);
});
