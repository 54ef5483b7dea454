import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { ensureCluster, must, toggleLogLevel, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { inHost } from '../support/rig.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'killed CLI';

describe('the command is killed between activation and confirmation', { timeout: 15 * 60_000 }, () => {
  beforeAll(ensureCluster);

  test('the same command continues immediately', async () => {
    toggleLogLevel('scheduler');
    const running = startBootstrap('apply', '--yes');
    await running.line(/files? installed/);
    running.kill();
    expect(await running.ended).toMatchObject({ status: null });
    const began = performance.now();
    const again = startBootstrap('apply', '--yes');
    await again.line(/✓|installed/);
    figure(
      SCENARIO,
      'the same command: until it updates its first control-plane node',
      (performance.now() - began) / 1000,
      's',
    );
    const { seconds } = must(await again.ended);
    figure(SCENARIO, 'the same command, total', seconds, 's');
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
  });

  test('the node rolls back automatically if the command is not run again, and `status` reports the rollback', async () => {
    toggleLogLevel('scheduler');
    const confirm = 80;
    const running = startBootstrap('apply', '--yes', '--timeout', '20s', '--confirm-timeout', `${confirm}s`);
    const node = (await running.line(/files? installed/)).split(' ')[0] ?? '';
    const placed = performance.now();
    const scheduler = () => inHost(node, 'sha256sum < /etc/kubernetes/manifests/kube-scheduler.yaml');
    const unconfirmed = await scheduler();
    running.kill();
    await running.ended;
    await until(
      'the old manifest is installed again',
      async () => ((await scheduler()) === unconfirmed ? undefined : true),
      confirm + 60,
    );
    figure(
      SCENARIO,
      `until the node rolls back (--confirm-timeout ${confirm}s)`,
      (performance.now() - placed) / 1000,
      's',
    );
    const { status, stdout } = await bootstrap('status', '-o', 'json');
    expect(status).toBe(2);
    const manifest = await inHost(node, 'cat /etc/kubernetes/manifests/kube-apiserver.yaml');
    const delay = Number(/--shutdown-delay-duration=(\d+)s/.exec(manifest)?.[1] ?? 0);
    const said = expect.stringContaining(`it was not confirmed within ${confirm + delay} seconds`);
    expect(JSON.parse(stdout).problems).toContainEqual(expect.objectContaining({ code: 'reverted', node, what: said }));
    must(await bootstrap('apply', '--yes'));
    await waitUntilHealthy();
  });
});
