import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { LAST_RELEASE } from '../../compat/known-differences.ts';
import { bootstrap, earlierRelease } from '../support/bootstrap.ts';
import { must, NAMES, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { CLUSTER } from '../support/places.ts';
import { flannelCluster, probeCluster } from '../support/probe.ts';
import { restarted, runningInstances } from '../support/processes.ts';
import { inHost } from '../support/rig.ts';
import { expectNoClientErrors } from '../support/rotation.ts';
import { withTestClients } from '../support/test-clients.ts';

const SCENARIO = `after ${LAST_RELEASE}`;

/** Values that change when a process of the control plane, a kubelet, containerd or any pod restarts. */
async function everything(): Promise<ReadonlyMap<string, string>> {
  const columns = 'custom-columns=:.metadata.name,:.status.containerStatuses[*].containerID';
  const pods = (await kubectl('get', 'pods', '-A', '--no-headers', '-o', columns)).trim().split('\n');
  const runtimes = NAMES.map(
    async (node) => [`${node} containerd`, await inHost(node, 'systemctl show -P InvocationID containerd')] as const,
  );
  return new Map([
    ...pods.map((line) => line.split(/\s+/) as [string, string]),
    ...(await runningInstances()),
    ...(await Promise.all(runtimes)),
  ]);
}

describe(`a cluster of release ${LAST_RELEASE}`, { timeout: 15 * 60_000 }, () => {
  beforeAll(async () => {
    await flannelCluster(async (...args) => {
      // this version has written the cluster file, and the earlier one creates the rest
      for (const name of readdirSync(CLUSTER))
        if (!/^(cluster\.yaml|ssh_config|known_hosts|id_)/.test(name)) rmSync(join(CLUSTER, name), { recursive: true });
      const earlier = earlierRelease(LAST_RELEASE);
      must(await earlier('init'));
      return earlier(...args);
    });
    await waitUntilHealthy();
  }, 15 * 60_000);

  test('restarts nothing with the first `apply` of this version, and no write fails', async () => {
    const checkPods = async () => {
      const before = await everything();
      const seen = await withTestClients(async () => must(await bootstrap('apply', '--yes')));
      const gone = restarted(before, await everything());
      figure(SCENARIO, 'the first `apply`', seen.did.seconds, 's');
      figure(SCENARIO, `restarted, of ${before.size} pods and processes`, gone.join(', ') || 'none');
      expectNoClientErrors(SCENARIO, seen);
      expect(gone).toEqual([]);
    };
    expect(await probeCluster(checkPods)).toBe('');
    must(await bootstrap('plan'));
    must(await bootstrap('status'));
  });
});
