import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { BALANCER, cloudBalancer } from '../support/cloud-balancer.ts';
import { ensureClusterWith, must, NAMES, NODE_ADDRESSES, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { ETCDCTL } from '../support/kube.ts';
import { inHost } from '../support/rig.ts';
import { withoutRetries } from '../support/test-clients.ts';

const SCENARIO = 'defragmentation';

/** Fills etcd with this many MiB, then defragments the members in turn below their running API servers. */
async function defragmentDirectly(mebibytes: number): Promise<number> {
  const put = `head -c 1M /dev/urandom | ${ETCDCTL} put /ballast/$n`;
  await inHost(
    'cp1',
    `for n in $(seq $((1 + $(${ETCDCTL} get --prefix --keys-only /ballast/ | grep -c .))) ${mebibytes}); do ${put}; done`,
  );
  const servers = NAMES.map((name) => `${NODE_ADDRESSES[name]}:6443`);
  const { summary, slowest } = await withoutRetries(servers, async () => {
    for (const node of NAMES) await inHost(node, `${ETCDCTL} --command-timeout=5m defrag`);
  });
  figure(SCENARIO, `\`etcdctl defrag\`, ${mebibytes} MiB`, summary);
  return slowest;
}

describe('etcd is defragmented while a client writes', { timeout: 20 * 60_000 }, () => {
  beforeAll(() => ensureClusterWith({ 'spec.loadBalancer.shutdownDelay': '6s' }));
  afterAll(() => inHost('cp1', `${ETCDCTL} del --prefix /ballast/`));

  test('a small database is defragmented while the API servers stay in service', async () => {
    expect(await defragmentDirectly(50)).toBeLessThan(3);
    expect(must(await bootstrap('etcd', 'defrag')).stderr).not.toContain('leaves service');
  });

  test('a large database is defragmented while the API server of its node is out of service', async () => {
    const direct = await defragmentDirectly(500);
    const balancer = await cloudBalancer(2);
    try {
      const { did, summary, slowest } = await withoutRetries([BALANCER], () => bootstrap('etcd', 'defrag'));
      figure(SCENARIO, '`bootstrap etcd defrag`, 500 MiB', `${Math.round(did.seconds)} s; ${summary}`);
      expect(must(did).stderr).toContain('leaves service');
      expect(slowest).toBeLessThan(direct);
    } finally {
      balancer.stop();
    }
    await waitUntilHealthy();
  });
});
