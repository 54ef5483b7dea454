import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must } from '../support/cluster.ts';
import { VERSION } from '../support/places.ts';
import {
  bootWorkers,
  clusterForPool,
  followAdvice,
  generateTemplate,
  listWorkers,
  machineProgram,
  POOL,
  podReachesDns,
} from '../support/pool.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const GUISES = ['two-nics'];

const address = async () => (await listWorkers())[0]?.status?.addresses?.find(({ type }) => type === 'InternalIP');

describe('a pool whose default route is not in the network of the nodes', { timeout: 20 * 60_000 }, () => {
  let advice = '';

  beforeAll(async () => {
    const stop = await clusterForPool(VERSION);
    await generateTemplate();
    await bootWorkers(['w1'], GUISES);
    return stop;
  });

  test('is named by `status`, because its pods cannot reach CoreDNS', async () => {
    expect(await address()).toMatchObject({ address: '10.0.2.15' });
    expect(await podReachesDns('w1')).toBe(false);

    const { status, stdout } = await bootstrap('status');
    advice = stdout;
    expect(status, stdout).toBe(2);
    expect(stdout).toMatch(/w1[\s\S]*10\.0\.2\.15[\s\S]*nodeSubnet/);
  });

  test('works after the advice was followed', async () => {
    edit({ [`spec.nodeGroups.${POOL}`]: { nodeSubnet: '10.99.0.0/24' } });
    await followAdvice(advice, machineProgram('create $1', GUISES));
    expect(await address()).toMatchObject({ address: '10.99.0.101' });
    expect(await podReachesDns('w1')).toBe(true);
    must(await bootstrap('status'));
  });

  test('keeps its address after a power failure', async () => {
    await rig('kill', 'w1');
    await rig('start', 'w1');
    const command = await until('the kubelet runs', () => inHost('w1', 'pgrep -ax kubelet'));
    expect(command).toContain('--node-ip=10.99.0.101');
    await until('a pod reaches CoreDNS', async () => (await podReachesDns('w1')) || undefined);
  });
});
