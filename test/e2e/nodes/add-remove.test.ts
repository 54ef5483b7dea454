import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { ensureCluster, must } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { inHost, rig } from '../support/rig.ts';
import { addWorker, newHost } from '../support/worker.ts';

const SCENARIO = 'nodes';

describe('a worker', { timeout: 20 * 60_000 }, () => {
  beforeAll(async () => {
    await ensureCluster();
    await newHost('w2');
  });
  afterAll(async () => {
    await rig('kill', 'w2');
  });

  test('is added with a command, and removed with all of its files', async () => {
    const added = await addWorker();
    figure(SCENARIO, '`nodes add` of a worker', added.seconds, 's');
    const removed = must(await bootstrap('nodes', 'remove', 'w2', '--reset', '--yes'));
    figure(SCENARIO, '`nodes remove --reset`', removed.seconds, 's');
    expect(await kubectl('get', 'nodes')).not.toContain('w2');
    expect(
      await inHost('w2', 'ls /etc/kubernetes /var/lib/bootstrap 2>/dev/null; systemctl is-active kubelet || true'),
    ).toBe('inactive\n');
    expect((await bootstrap('status')).stdout).toContain('No problems found');
  });
});
