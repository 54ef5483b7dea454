import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { ensureCluster, NAMES, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { inHost } from '../support/rig.ts';

/** Limits the CPU time of each API server in each second, with cgroup v1 or v2. */
const throttle = (microseconds: number | 'max') =>
  Promise.all(
    NAMES.map((node) =>
      inHost(
        node,
        `for pod in $(find /sys/fs/cgroup/ -type d -name "*pod$(ls -t /var/log/pods | sed -n 's/^kube-system_kube-apiserver.*_//p' | head -n 1).slice"); do
           if [ -e $pod/cpu.max ]; then echo '${microseconds} 1000000' >$pod/cpu.max; fi
           if [ -e $pod/cpu.cfs_quota_us ]; then
             echo 1000000 >$pod/cpu.cfs_period_us; echo ${microseconds === 'max' ? -1 : microseconds} >$pod/cpu.cfs_quota_us
           fi
         done`,
      ),
    ),
  );

/** What only `bootstrap` would restart: the kubelet restarts an API server whose liveness probe fails. */
const units = () => Promise.all(NAMES.map((node) => inHost(node, 'systemctl show -p InvocationID kubelet containerd')));

describe('while the API servers are throttled', { timeout: 20 * 60_000 }, () => {
  beforeAll(ensureCluster, 10 * 60_000);
  afterAll(() => throttle('max'));

  test('`apply --yes` in a loop restarts nothing', async () => {
    await waitUntilHealthy();
    const before = await units();
    const outputs: string[] = [];
    // from slow to hardly any response
    const limits = [10_000, 3000, 1000];
    for (const end = Date.now() + 5 * 60_000; Date.now() < end; ) {
      await throttle(limits[outputs.length % limits.length] ?? 'max');
      const { stdout, stderr } = await bootstrap('apply', '--yes');
      outputs.push(`${stdout}${stderr}`);
    }
    const withSymptoms = outputs.filter((text) => /common cause|only slow|no answer within/.test(text)).length;
    figure('overload', 'runs of `apply`, and those that found a slow API server', `${outputs.length}, ${withSymptoms}`);
    expect(withSymptoms).toBeGreaterThan(0);
    expect(await units()).toEqual(before);
    await throttle('max');
    await waitUntilHealthy();
  });
});
