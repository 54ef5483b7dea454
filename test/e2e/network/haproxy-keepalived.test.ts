import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { rig } from '../support/rig.ts';
import { ADDRESS, longestOutage, nodesWithAddress, outageAfter } from '../support/virtual-ip.ts';

const SCENARIO = 'virtual IP address with HAProxy';
const PORT = 8443;

describe('three machines with HAProxy and keepalived', { timeout: 30 * 60_000 }, () => {
  beforeAll(async () => {
    needNetworkImages(['haproxy', 'keepalived']);
    await newHosts('--endpoint', ADDRESS, '--load-balancer', 'haproxy-keepalived');
  });

  test('become a cluster with one command', async () => {
    const ran = must(await bootstrap('apply', '--yes'));
    figure(SCENARIO, 'first `apply`', ran.seconds, 's');
    await kubectl('wait', 'node', '--all', '--for=condition=Ready', '--timeout=180s');
    expect(await nodesWithAddress()).toHaveLength(1);
    expect((await bootstrap('plan')).stdout).toContain('nothing to do');
  });

  test('move the virtual IP address within seconds when its machine fails, and do not move it back', async () => {
    const [holder = 'cp1'] = await nodesWithAddress();
    const away = await outageAfter(PORT, () => rig('kill', holder));
    figure(SCENARIO, 'API address moves when its machine fails', away.address, 's');
    figure(SCENARIO, 'API is ready again at that address', away.api, 's');
    const [next] = await nodesWithAddress();
    expect(next).not.toBe(holder);
    await rig('start', holder);
    await waitUntilHealthy();
    expect(await nodesWithAddress()).toEqual([next]);
  });

  test('stay reachable while every etcd member and API server restarts', async () => {
    edit({ 'spec.etcd.local.extraArgs': { 'snapshot-count': 20_000 } });
    const away = await longestOutage(PORT, async () => must(await bootstrap('apply', '--yes')));
    figure(SCENARIO, 'longest outage of the API while a flag of etcd changes', away.api, 's');
    expect(away.api).toBeLessThan(5);
  });
});
