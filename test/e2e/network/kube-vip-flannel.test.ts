import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, newHosts } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';
import { ADDRESS, longestOutage, nodesWithAddress, outageAfter } from '../support/virtual-ip.ts';
import { WEB } from '../support/web.ts';

const SCENARIO = 'three machines without a network';
const PORT = 6443;

describe('three machines without a pod network and without a load balancer', { timeout: 30 * 60_000 }, () => {
  beforeAll(async () => {
    process.env['RIG_NO_CNI'] = '1';
    needNetworkImages();
    await newHosts('--endpoint', ADDRESS, '--load-balancer', 'kube-vip');
    edit({
      // the hosts of the rig cannot set the conntrack limits that kube-proxy sets by default
      'spec.proxy.config': { conntrack: { maxPerCore: 0 } },
      'spec.networking': { plugin: 'flannel', podSubnet: '10.245.0.0/16', serviceSubnet: '10.32.0.0/16' },
    });
  });
  afterAll(() => {
    delete process.env['RIG_NO_CNI'];
  });

  const webAnswers = async () => {
    const { spec } = await kubeJson('get', 'service', 'web');
    for (const node of NAMES)
      for (let i = 0; i < 5; i++) expect(await inHost(node, `curl -sf -m5 http://${spec.clusterIP}/health`)).toBe('OK');
  };

  test('become a cluster that serves a Deployment, with one command', async () => {
    mkdirSync(join(CLUSTER, 'addons'));
    writeFileSync(join(CLUSTER, 'addons/web.yaml'), WEB);
    const ran = must(await bootstrap('apply', '--yes'));
    figure(SCENARIO, '`apply` until a Deployment is available', ran.seconds, 's');
    await kubectl('wait', 'node', '--all', '--for=condition=Ready', '--timeout=180s');
    expect(await nodesWithAddress()).toHaveLength(1);
    await webAnswers();
    expect((await bootstrap('status')).stdout).toContain('No problems found.');
    expect((await bootstrap('plan')).stdout).toContain('nothing to do');
  });

  test('move the virtual IP address to another machine when its machine fails', async () => {
    const [holder = 'cp1'] = await nodesWithAddress();
    const away = await outageAfter(PORT, () => rig('kill', holder));
    figure(SCENARIO, 'API address moves when its machine fails', away.address, 's');
    figure(SCENARIO, 'API is ready again at that address', away.api, 's');
    await rig('start', holder);
    await until(`${holder} is healthy again`, async () =>
      (await bootstrap('status', '-q')).status === 0 ? true : undefined,
    );
    expect(await nodesWithAddress()).toHaveLength(1);
  });

  test('move their address before etcd and the API server of its node restart', async () => {
    edit({ 'spec.etcd.local.extraArgs': { 'snapshot-count': 20_000 } });
    const away = await longestOutage(PORT, async () => must(await bootstrap('apply', '--yes')));
    figure(SCENARIO, 'longest outage of the API while a flag of etcd changes', away.api, 's');
    // the Lease of kube-vip would expire after 5 s
    expect(away.api).toBeLessThan(5);
    expect(await nodesWithAddress()).toHaveLength(1);
  });
});
