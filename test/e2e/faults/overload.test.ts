import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { ensureCluster, NAMES, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { inHost } from '../support/rig.ts';

type Limit = number | 'max';

/** Limits the CPU time of each API server to these microseconds per second, with cgroup v1 or v2. */
const throttle = (limitOf: (index: number) => Limit) =>
  Promise.all(
    NAMES.map((node, index) => {
      const limit = limitOf(index);
      return inHost(
        node,
        `for pod in $(find /sys/fs/cgroup/ -type d -name "*pod$(ls -t /var/log/pods | sed -n 's/^kube-system_kube-apiserver.*_//p' | head -n 1).slice"); do
           if [ -e $pod/cpu.max ]; then echo '${limit} 1000000' >$pod/cpu.max; fi
           if [ -e $pod/cpu.cfs_quota_us ]; then
             echo 1000000 >$pod/cpu.cfs_period_us; echo ${limit === 'max' ? -1 : limit} >$pod/cpu.cfs_quota_us
           fi
         done`,
      );
    }),
  );

/** What only `bootstrap` would restart: the kubelet restarts an API server whose liveness probe fails. */
const units = () => Promise.all(NAMES.map((node) => inHost(node, 'systemctl show -p InvocationID kubelet containerd')));

describe('while the API servers are throttled', { timeout: 20 * 60_000 }, () => {
  beforeAll(ensureCluster, 10 * 60_000);
  afterAll(() => throttle(() => 'max'));

  test('`apply --yes` in a loop restarts nothing', async () => {
    await waitUntilHealthy();
    const before = await units();
    const outputs: string[] = [];
    const end = Date.now() + 5 * 60_000;
    // first all of them, then one or two in turns
    const load = async () => {
      await throttle(() => 10_000);
      await delay(60_000);
      for (let turn = 0; Date.now() < end; turn++) {
        await throttle((index) => ((index + turn) % 3 <= turn % 2 ? 5000 : 'max'));
        await delay(20_000);
      }
      await throttle(() => 'max');
    };
    const loaded = load();
    while (Date.now() < end) {
      const { stdout, stderr } = await bootstrap('apply', '--yes');
      outputs.push(`${stdout}${stderr}`);
    }
    await loaded;
    const withSymptoms = outputs.filter((text) => /common cause|only slow|no answer within/.test(text)).length;
    figure('overload', 'runs of `apply`, and those that found a slow API server', `${outputs.length}, ${withSymptoms}`);
    expect(withSymptoms).toBeGreaterThan(0);
    expect(await units()).toEqual(before);
    await waitUntilHealthy();
  });
});
