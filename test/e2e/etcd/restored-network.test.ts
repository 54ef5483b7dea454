import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, NO_SHUTDOWN_DELAY, newHosts } from '../support/cluster.ts';
import { damage } from '../support/damage.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { inHost } from '../support/rig.ts';
import { until } from '../support/until.ts';
import { addWorker, newHost } from '../support/worker.ts';

const SCENARIO = 'the network after a restore';

const rangeOf = async (node: string): Promise<string> => (await kubeJson('get', 'node', node)).spec.podCIDR;
const webOn = (node: string) => inHost(node, 'crictl ps -q --name web');
const routesOn = async (node: string) => (await inHost(node, 'ip route show dev flannel.1')).match(/^\S+/gm)?.sort();

async function startWeb(node: string): Promise<void> {
  const overrides = `--overrides=${JSON.stringify({ spec: { nodeName: node } })}`;
  await kubectl('run', `web-${node}`, '--image=nginx', '--image-pull-policy=IfNotPresent', '-l', 'app=web', overrides);
  await kubectl('wait', `pod/web-${node}`, '--for=condition=Ready', '--timeout=120s');
}

/** Each node has routes to exactly the other nodes, and reaches the pod on each control-plane node, also through the Service. */
async function expectConnected(nodes: readonly string[]): Promise<void> {
  const ranges = await Promise.all(nodes.map(rangeOf));
  for (const [i, node] of nodes.entries()) expect(await routesOn(node)).toEqual(ranges.toSpliced(i, 1).sort());
  const addresses = await until(
    'the pods have addresses of their nodes',
    async () => {
      const all = (await kubeJson('get', 'pods', '-l', 'app=web')).items.map(
        (pod: { status: { podIP: string } }) => pod.status.podIP,
      );
      return all.every((ip: string, i: number) => ip.startsWith(ranges[i]?.slice(0, -4) ?? '')) ? all : undefined;
    },
    30,
  );
  const { clusterIP } = (await kubeJson('get', 'service', 'web')).spec;
  for (const node of nodes)
    for (const address of [...addresses, clusterIP])
      expect(await inHost(node, `curl -sf -m5 http://${address}/`)).toContain('Welcome');
}

/** The Node of cp3 is deleted, and registers with another pod range. A Service is created. */
async function changeNetwork(): Promise<string> {
  const before = await rangeOf('cp3');
  // a controller manager that has restarted gives it the same range first
  for (let i = 0; i < 2 && (await rangeOf('cp3')) === before; i++) {
    await kubectl('delete', 'node', 'cp3');
    must(await bootstrap('apply', '--yes'));
  }
  expect(await rangeOf('cp3')).not.toBe(before);
  await kubectl('expose', 'pod', 'web-cp1', '--name=later', '--port=80');
  const { clusterIP } = (await kubeJson('get', 'service', 'later')).spec;
  await until('the Service responds', () => inHost('cp2', `curl -sf -m2 http://${clusterIP}/`));
  return clusterIP;
}

describe('a cluster with flannel whose network has changed since the snapshot', { timeout: 20 * 60_000 }, () => {
  let unchanged: readonly string[] = [];
  const containers = () => Promise.all(['cp1', 'cp2'].map(webOn));

  beforeAll(async () => {
    process.env['RIG_NO_CNI'] = '1';
    needNetworkImages(['flannel', 'flannel-cni-plugin']);
    await newHosts();
    edit({
      ...NO_SHUTDOWN_DELAY,
      'spec.networking': { plugin: 'flannel', podSubnet: '10.245.0.0/16', serviceSubnet: '10.32.0.0/16' },
    });
    must(await bootstrap('apply', '--yes'));
    for (const node of NAMES) await startWeb(node);
    await kubectl('expose', 'pod', 'web-cp1', '--name=web', '--port=80');
    must(await bootstrap('etcd', 'snapshot', '--out', 'snapshots/first.db'));
    unchanged = await containers();
  });
  afterAll(() => {
    delete process.env['RIG_NO_CNI'];
  });

  test('gets the restored routes and Services from `recover`, which restarts only the pods with invalid addresses', async () => {
    const [restored, later] = [await rangeOf('cp3'), await changeNetwork()];
    await damage(NAMES);
    const { seconds } = must(await bootstrap('recover', '--from', 'snapshots/first.db', '--yes'));
    figure(SCENARIO, '`recover`', seconds, 's');
    expect(await rangeOf('cp3')).toBe(restored);
    await expectConnected(NAMES);
    for (const node of NAMES) expect(await inHost(node, 'iptables-save')).not.toContain(`${later}/`);
    expect(await containers()).toEqual(unchanged);
    expect((await bootstrap('status')).stdout).toContain('No problems found');
  });

  test('gets them from `etcd restore`, also on a worker that was added later', async () => {
    await changeNetwork();
    await newHost('w2');
    await addWorker();
    const { seconds } = must(await bootstrap('etcd', 'restore', 'snapshots/first.db', '--yes'));
    figure(SCENARIO, '`etcd restore`', seconds, 's');
    await expectConnected([...NAMES, 'w2']);
    expect(await containers()).toEqual(unchanged);
  });
});
