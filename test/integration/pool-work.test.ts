import { describe, expect, test } from 'vitest';
import { COLLECTIONS, poolWorld } from '../support/pool-world.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 280 s

const ROLE = { 'node-role.kubernetes.io/worker': '' };

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('`nodes replace --group`', { timeout: 300_000 }, () => {
  const world = poolWorld();
  const { api, machines, replace } = world;
  const keepsName = (name: string) => world.replaceMachine(name, name);

  async function begin(...workers: readonly string[]) {
    await world.begin(workers);
    await world.changeSettings();
  }

  test('destroys a local volume only with --accept-losses, and no disk in a zone needs it', async () => {
    await begin('w1', 'w2');
    await world.addVolume('zonal', 'w1', 'zonal');
    await world.addVolume('data', 'w2', 'hostPath');
    await world.addVolume('unused', 'w2', 'csi');
    await world.deploy('StatefulSet', 'db', { claim: 'data' });
    await world.awaitReady('db', 1);

    const plan = await replace(2, '--dry-run');
    expect(plan).toMatch(/loses w2 has the only copy of the claim default\/data .* default\/unused/);
    expect(plan).not.toContain('zonal');
    expect(await replace(76, '--force')).toMatch(/would destroy data .*default\/data.*--accept-losses/);
    expect([world.calls, await world.nodes()]).toEqual([[], ['w1', 'w2']]);

    // the claim still points to the old machine
    const output = await replace(1, 'w2', '--accept-losses', '--timeout', '5s');
    expect(output).toMatch(/StatefulSet default\/db has 0 of 1 pods ready.*kubectl delete pvc data -n default/);
    expect(await api.get(`${COLLECTIONS.PersistentVolumeClaim}/data`)).toBeDefined();
  });

  test('keeps a volume that was created after the plan, even with --accept-losses', async () => {
    await begin('w1', 'w2');
    world.onCall = async (name) => {
      await world.addVolume('late', 'w2', 'local');
      await keepsName(name);
    };
    expect(await replace(76, '--accept-losses', '--skip-work-checks')).toMatch(
      /w2 .* default\/late .* not in the plan/,
    );
    expect([world.calls, await world.nodes()]).toEqual([['w1'], ['w1', 'w2']]);
  });

  test('stops, also in the next run, while an evicted pod fits nowhere', async () => {
    await begin('w1', 'w2');
    for (const name of ['w1', 'w2']) await world.label(name, ROLE);
    await world.deploy('Deployment', 'shop', { replicas: 2, cpu: '3', nodeSelector: ROLE });
    await world.awaitReady('shop', 2);
    world.onCall = keepsName;

    const output = await replace(1, '--timeout', '5s');
    expect(output).toMatch(/shop has 1 of 2 pods ready: default\/shop-\S+ 0\/3 nodes are available.*Insufficient cpu/);
    expect(output).toContain('lack these labels of the old ones: node-role.kubernetes.io/worker');
    await replace(1, '--timeout', '3s');
    expect([world.calls, await world.ready('shop')]).toEqual([['w1'], 1]);

    await world.label('w1', ROLE);
    world.onCall = (name) => keepsName(name).then(() => world.label(name, ROLE));
    await replace(0);
    expect(await world.ready('shop')).toBe(2);
  });

  test('keeps the last worker with a label that pods need and new machines lack', async () => {
    await begin('w1', 'w2');
    for (const name of ['w1', 'w2']) await world.label(name, ROLE);
    await world.deploy('Deployment', 'shop', { replicas: 2, nodeSelector: ROLE });
    await world.awaitReady('shop', 2);
    world.onCall = keepsName;

    expect(await replace(76)).toMatch(/no other node matches the selectors of default\/shop-.* on w2/);
    expect([world.calls, await world.ready('shop')]).toEqual([['w1'], 2]);
  });

  test('stops at a DaemonSet that fails on a machine with the same name, unless --skip-work-checks is given', async () => {
    await begin('w1', 'w2');
    await world.deploy('DaemonSet', 'agent');
    await world.awaitReady('agent', 2);
    const old = machines.running();
    machines.crashes = (pod, machine) => pod.metadata.labels.app === 'agent' && !old.includes(machine);
    world.onCall = keepsName;

    expect(await replace(1, '--timeout', '5s')).toMatch(
      /DaemonSet default\/agent is not ready on w1: .*CrashLoopBackOff/,
    );
    expect(world.calls).toEqual(['w1']);
    expect(await replace(0, '--skip-work-checks')).toContain('2 workers of pool1 replaced');
  });

  test('still waits for a pod that a failed run has evicted', async () => {
    await begin('w1', 'w2');
    await world.deploy('Deployment', 'slow', { replicas: 2, cpu: '3' });
    await world.awaitReady('slow', 2);
    const old = (await world.pods('slow')).map(({ metadata }) => metadata.uid);
    machines.crashes = ({ metadata }) => metadata.labels.app === 'slow' && !old.includes(metadata.uid);

    world.onCall = async () => 3;
    await replace(1);
    world.onCall = keepsName;
    expect(await replace(1, '--timeout', '5s')).toContain('default/slow has 1 of 2 pods ready');
    expect(world.calls).toEqual(['w1', 'w1']);
  });

  test("evicts the other pods first if the budget is that of Longhorn's instance manager", async () => {
    await begin('w1');
    for (const app of ['manager', 'shop']) await world.deploy('Deployment', app);
    await world.protect('manager', { minAvailable: 1 });
    for (const app of ['manager', 'shop']) await world.awaitReady(app, 1);
    const [[manager], [shop]] = [await world.pods('manager'), await world.pods('shop')];
    const labels = { 'longhorn.io/component': 'instance-manager' };
    await api.send('PATCH', `/api/v1/namespaces/default/pods/${manager.metadata.name}`, { metadata: { labels } });

    const replacing = replace(0, '--skip-work-checks');
    await expect
      .poll(() => api.get(`/api/v1/namespaces/default/pods/${shop.metadata.name}`), { timeout: 60_000 })
      .toBeUndefined();
    await world.remove('PodDisruptionBudget', 'manager');
    await replacing;
  });

  test('evicts no pod while a budget blocks another one', async () => {
    await begin('w1');
    for (const app of ['db', 'shop']) await world.deploy('Deployment', app);
    await world.protect('db', { minAvailable: 1 });
    for (const app of ['db', 'shop']) await world.awaitReady(app, 1);

    const [before] = await world.pods('shop');
    expect(await replace(76, '--timeout', '2s')).toContain('PodDisruptionBudget default/db');
    expect(await world.pods('shop')).toEqual([before]);
    expect(await world.nodes()).toEqual(['w1']);
  });

  test('cordons a new worker until it passes its test', async () => {
    await begin('w1', 'w2');
    machines.crashes = (pod) => pod.metadata.name.includes('smoke');
    world.onCall = keepsName;
    expect(await replace(1, '--timeout', '4s')).toContain('w1 is cordoned until it passes');
    expect(await world.nodes()).toEqual(['w1 cordoned', 'w2']);

    world.onCall = async () => 3;
    await replace(1, '--retry');
    expect(await world.nodes()).toEqual(['w1 cordoned', 'w2']);

    machines.crashes = () => false;
    world.onCall = keepsName;
    await replace(0, '--retry');
    expect(await world.nodes()).toEqual(['w1', 'w2']);
  });
});
