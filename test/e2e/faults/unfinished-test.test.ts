import { describe, expect, onTestFinished, test } from 'vitest';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { must } from '../support/cluster.ts';
import { ETCDCTL } from '../support/kube.ts';
import { inHost } from '../support/rig.ts';
import {
  APPLY,
  incrementField,
  keepClusterFile,
  probeAllNodes,
  useRolloutCluster,
} from '../support/rollout-cluster.ts';

const FIELD = 'spec.nodeGroups.workers.kubelet.config.registryBurst';
const QUICK_APPLY = ['apply', '--yes', '--timeout', '25s'];

/** Events have no watch cache, so one value that cannot be decoded fails every list of them. */
const damageEvents = () => inHost('cp1', `${ETCDCTL} put /registry/events/default/damaged x`);
const repairEvents = async () => void (await inHost('cp1', `${ETCDCTL} del /registry/events/default/damaged`));

describe('a smoke test that has not finished', () => {
  useRolloutCluster();

  test('fails `apply` without a rollback while the API rejects a read that worked before', async () => {
    onTestFinished(repairEvents);
    const value = incrementField(FIELD);
    const running = startBootstrap(...QUICK_APPLY);
    await running.line(/w2 .*installed/);
    await damageEvents();
    for (const { status, stderr } of [await running.ended, await bootstrap(...QUICK_APPLY)]) {
      expect(status, stderr).toBe(1);
      expect(stderr).toMatch(/its test could not be finished:\s+.*events/);
    }
    expect(await inHost('w2', 'cat /var/lib/kubelet/config.yaml')).toContain(`registryBurst: ${value}`);
    await repairEvents();
    must(await bootstrap(...APPLY));
    keepClusterFile();
  });

  test('does not keep `apply` from repairing the pod network that it needs', async () => {
    incrementField(FIELD);
    const running = startBootstrap(...APPLY);
    await running.line(/w2 .*is healthy/);
    running.interrupt();
    await running.ended;
    await inHost('w1', 'ip link set flannel.1 down');
    expect(must(await bootstrap(...APPLY)).stderr).toContain('flannel restarts');
    expect(await probeAllNodes()).toBe('');
    must(await bootstrap('status'));
    keepClusterFile();
  });
});
