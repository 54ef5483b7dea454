import { setTimeout as sleep } from 'node:timers/promises';
import { beforeAll, describe, expect, test } from 'vitest';
import { ensureCluster, NAMES, NODE_ADDRESSES, type NodeName } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { etcdMembers, staticPods } from '../support/kube.ts';
import { createWithKubeadm, newKubeadmHosts } from '../support/kubeadm.ts';
import { inHost, rig } from '../support/rig.ts';
import { withoutRetries } from '../support/test-clients.ts';
import { until } from '../support/until.ts';

/** Longer than the 40 s after which an API server notices a dead connection to etcd. */
const WATCHED_MS = 50_000;

const TOOLS = {
  bootstrap: ensureCluster,
  kubeadm: () => newKubeadmHosts().then(() => createWithKubeadm()),
};

const leaderOfHealthyCluster = () =>
  until('all members and pods are healthy', async () => {
    const [{ leader, healthy }, pods] = await Promise.all([etcdMembers(), staticPods()]);
    return healthy === 3 && pods.filter(({ ready }) => ready).length === 12 ? leader : undefined;
  });

/** When the member of a node has learnt of the current leader, in milliseconds since the epoch. */
async function lastElection(node: string): Promise<number> {
  const log = await inHost(
    node,
    'grep -h "elected leader" /var/log/pods/kube-system_etcd-*/etcd/*.log | sort | tail -n 1',
  );
  return Date.parse(log.slice(0, log.indexOf(' ')));
}

/** Cuts the power of a machine while a client writes to the API servers of the other two, then starts it again. */
async function failMachine(tool: string, role: 'follower' | 'leader') {
  const leader = await leaderOfHealthyCluster();
  const victim = NAMES.findLast((name) => (name === leader) === (role === 'leader')) as NodeName;
  const survivors = NAMES.filter((name) => name !== victim);
  const servers = survivors.map((name) => `${NODE_ADDRESSES[name]}:6443`);
  const seen = await withoutRetries(servers, async () => {
    await sleep(5000);
    const failedAt = Date.now();
    await rig('kill', victim);
    await sleep(WATCHED_MS);
    return failedAt;
  });
  const elected = Math.max(...(await Promise.all(survivors.map(lastElection))));
  const election = role === 'leader' ? `; the election took ${((elected - seen.did) / 1000).toFixed(1)} s` : '';
  figure(
    `the machine of a ${role} fails`,
    tool,
    `${seen.summary}; /readyz failed ${seen.unready.length} times${election}`,
  );
  await rig('start', victim);
  await leaderOfHealthyCluster();
  return { ...seen, elected };
}

describe.each(['bootstrap', 'kubeadm'] as const)('a machine fails in a cluster of %s', (tool) => {
  beforeAll(TOOLS[tool]);

  test('if an etcd follower fails, no write to the other API servers fails or is slow', async () => {
    const { failed, slowest, unready } = await failMachine(tool, 'follower');
    expect({ failed, unready }).toEqual({ failed: [], unready: [] });
    expect(slowest).toBeLessThanOrEqual(1);
  });

  test('if the etcd leader fails, writes fail only until the election ends', async () => {
    const { failed, elected, unready } = await failMachine(tool, 'leader');
    expect({ failed: failed.filter(({ at }) => at > elected), unready }).toEqual({ failed: [], unready: [] });
  });
});
