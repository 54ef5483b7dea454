import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { ensureCluster, must, NAMES, reinstallHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson, staticPods } from '../support/kube.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'lost disks';

const write = (name: string) => kubectl('create', 'configmap', name, `--from-literal=a=${name}`);
const read = (name: string) => kubectl('get', 'configmap', name, '-o', 'jsonpath={.data.a}');

/** Checks that the watches of controllers report new and deleted objects after a restore. */
async function expectControllersWork(what: string): Promise<void> {
  await kubectl('create', 'deployment', what, '--image=registry.k8s.io/pause:3.10', '--replicas=2');
  await until('the controllers create pods for a new Deployment', async () => {
    const { items } = await kubeJson('get', 'pods', '-l', `app=${what}`);
    return items.length === 2 || undefined;
  });
  await kubectl('delete', 'deployment', what);
  await until('the controllers delete its ReplicaSet', async () => {
    const { items } = await kubeJson('get', 'replicasets', '-l', `app=${what}`);
    return items.length === 0 || undefined;
  });
}

async function waitUntilReady(): Promise<void> {
  await until('all pods are Ready', async () => {
    const found = await staticPods();
    return found.length === 12 && found.every(({ ready }) => ready) ? true : undefined;
  });
  await waitUntilHealthy();
}

describe('a cluster that has lost its quorum', { timeout: 40 * 60_000 }, () => {
  beforeAll(ensureCluster);

  test('is recovered from the third node after two of three nodes have lost their disks', async () => {
    await write('before-two');
    await reinstallHosts('cp2', 'cp3');
    const { seconds, stderr } = must(await bootstrap('recover', '--yes'));
    figure(SCENARIO, '`recover` of two nodes out of three', seconds, 's');
    expect(stderr).toContain('cp2 and cp3 have no data');
    expect(await read('before-two')).toBe('before-two');
    await waitUntilReady();
    await expectControllersWork('after-two');
  });

  test('is recovered from a snapshot after all nodes have lost their disks', async () => {
    must(await bootstrap('etcd', 'snapshot'));
    await write('lost');
    await reinstallHosts(...NAMES);
    const { seconds } = must(await bootstrap('recover', '--yes'));
    figure(SCENARIO, 'all three: `recover`', seconds, 's');
    expect(await read('before-two')).toBe('before-two');
    await expect(read('lost')).rejects.toThrow(/not found/);
    await waitUntilReady();
    await expectControllersWork('after-all');
  });
});
