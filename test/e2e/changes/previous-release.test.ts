import { join } from 'node:path';
import { beforeAll, describe, expect, test, vi } from 'vitest';
import { isReady } from '../../../src/kubernetes/api/objects.ts';
import { LAST_RELEASE } from '../../compat/known-differences.ts';
import { bootstrap, earlierRelease } from '../support/bootstrap.ts';
import { edit, initAgainWith, must, NAMES, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { OUT } from '../support/first-boot.ts';
import { kubectl } from '../support/kube.ts';
import { listWorkers, POOL } from '../support/pool.ts';
import { flannelCluster, probeCluster } from '../support/probe.ts';
import { restarted, runningInstances } from '../support/processes.ts';
import { inHost, rig } from '../support/rig.ts';
import { expectNoClientErrors } from '../support/rotation.ts';
import { withTestClients } from '../support/test-clients.ts';
import { until } from '../support/until.ts';

const SCENARIO = `after ${LAST_RELEASE}`;
const WORKER = 'w1';

/** Values that change when a process of the control plane, a kubelet, containerd or any pod restarts. */
async function everything(): Promise<ReadonlyMap<string, string>> {
  const columns = 'custom-columns=:.metadata.name,:.status.containerStatuses[*].containerID';
  const pods = (await kubectl('get', 'pods', '-A', '--no-headers', '-o', columns)).trim().split('\n');
  const runtimes = [...NAMES, WORKER].map(
    async (node) => [`${node} containerd`, await inHost(node, 'systemctl show -P InvocationID containerd')] as const,
  );
  return new Map([
    ...pods.map((line) => line.split(/\s+/) as [string, string]),
    ...(await runningInstances()),
    [`${WORKER} kubelet`, await inHost(WORKER, 'systemctl show -P InvocationID kubelet')],
    ...(await Promise.all(runtimes)),
  ]);
}

describe(`a cluster of release ${LAST_RELEASE} with a pool`, { timeout: 15 * 60_000 }, () => {
  beforeAll(async () => {
    const earlier = earlierRelease(LAST_RELEASE);
    await flannelCluster(async (...args) => {
      edit({ 'spec.nodeGroups': { [POOL]: {} } });
      await initAgainWith(earlier);
      return earlier(...args);
    });

    must(await earlier('user-data', '--workers', POOL, '--out', OUT));
    vi.stubEnv('RIG_NO_CNI', '1');
    await rig('new', WORKER);
    await rig('seed', WORKER, join(OUT, `${POOL}.yaml`));
    await rig('start', WORKER);
    vi.unstubAllEnvs();
    await until(`${WORKER} is Ready`, async () => (await listWorkers()).some(isReady) || undefined, 300);
    // for this version, the new images are pending
    await waitUntilHealthy(earlier);
  }, 15 * 60_000);

  test('restarts only what the plan names with the first `apply` of this version, and no write fails', async () => {
    const checkPods = async () => {
      const plan = (await bootstrap('plan')).stdout;
      // the notes and the summary: the diffs name programs that do not restart
      const summary = plan.slice(plan.search(/^note /m)).replaceAll(/\s+/g, ' ');
      figure(SCENARIO, 'the plan', summary);
      const before = await everything();
      const seen = await withTestClients(async () => must(await bootstrap('apply', '--yes')));
      const gone = restarted(before, await everything());
      figure(SCENARIO, 'the first `apply`', seen.did.seconds, 's');
      figure(SCENARIO, `restarted, of ${before.size} pods and processes`, gone.join(', ') || 'none');
      expectNoClientErrors(SCENARIO, seen);
      // `cp1 etcd`, `etcd-cp1`, `kube-flannel-ds-x7k2p`, `coredns-5d78c9869d-x7k2p`
      const components = new Set(gone.map((name) => name.replace(/^\w+ |-cp\d$|(-[a-z0-9]{8,10})?-[a-z0-9]{5}$/, '')));
      expect([...components].filter((name) => !summary.includes(name))).toEqual([]);
    };
    expect(await probeCluster(checkPods, [...NAMES, WORKER])).toBe('');
    must(await bootstrap('plan'));
    must(await bootstrap('status'));
  });
});
