// @module-tag slow: 35 s
import { beforeEach, describe, expect, test } from 'vitest';
import { poolCloud } from '../support/pool-cloud.ts';
import { realApi } from '../support/real-api.ts';
import { needTool } from '../support/tools.ts';

const COMMAND = ['nodes', 'replace', '--group', 'pool1', '--with', './replace', '--yes'];
const BUDGETS = '/apis/policy/v1/namespaces/default/poddisruptionbudgets';
const RECORD = '/api/v1/namespaces/kube-system/configmaps/bootstrap-pool-pool1';
const TEST_PODS = '/api/v1/namespaces/kube-system/pods?labelSelector=app.kubernetes.io/name%3Dbootstrap-smoke-test';
const SETTINGS = { kubelet: { config: { maxPods: 50 } } };

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('`nodes replace --group`', { timeout: 180_000 }, () => {
  const api = realApi();
  const cloud = poolCloud(api);
  const replace = (status: number, ...more: readonly string[]) => api.run(status, ...COMMAND, ...more);
  const called = () => cloud.calls.map((call) => call.split(' ')[0]);
  const never = () => new Promise(() => {});
  let old = {};
  let fresh = {};

  beforeEach(async () => {
    if (Object.keys(fresh).length) return;
    await cloud.prepare();
    old = await cloud.generate();
    api.setSpec(SETTINGS);
    fresh = await cloud.generate();
  }, 120_000);

  async function protect(app: string) {
    const spec = { minAvailable: 1, selector: { matchLabels: { app } } };
    await api.send('POST', BUDGETS, { metadata: { name: app }, spec });
    const status = { observedGeneration: 1, currentHealthy: 1, desiredHealthy: 1, expectedPods: 1 };
    await api.send('PATCH', `${BUDGETS}/${app}/status`, { status: { ...status, disruptionsAllowed: 0 } });
    return () => api.send('DELETE', `${BUDGETS}/${app}`);
  }

  test('replaces the outdated workers, first one and then in batches, and nothing else', async () => {
    const controlPlane = { ...old, 'node-role.kubernetes.io/control-plane': '' };
    await cloud.start({ w1: old, w2: old, w3: old, w4: fresh, x1: controlPlane, x2: {} });
    await api.send('PATCH', '/api/v1/nodes/cp1', { metadata: { labels: old } });
    await cloud.runPod('web', 'w1');

    const before = await api.get('/api/v1/nodes');
    expect(await replace(2, '--dry-run')).toMatch(
      /w1 ready kubelet settings w2 .* 3 workers of pool1 .* x2 are unknown/,
    );
    expect((await api.get('/api/v1/nodes')).items).toEqual(before.items);

    const seen: string[] = [];
    cloud.onCall = async (node) => {
      seen.push((await cloud.workers()).join());
      await cloud.boot(node === 'w2' ? 'w9' : node, fresh);
    };
    expect(await replace(0, '--max-unavailable', '2')).toMatch(
      /w9 is ready, and its pods reach.* 3 workers of pool1 replaced/,
    );

    expect(cloud.calls[0]).toBe('w1 w1 pool1 127.0.0.9 cloud://w1');
    expect(seen).toEqual(['w2 tainted,w3 tainted,w4,x1,x2', 'w1,w3 cordoned tainted,w4,x1,x2', 'w1,w4,w9,x1,x2']);
    expect(await cloud.workers()).toEqual(['w1', 'w3', 'w4', 'w9', 'x1', 'x2']);
    expect(await api.get('/api/v1/namespaces/default/pods/web')).toBeUndefined();
    expect(await api.get(RECORD)).toBeUndefined();
    expect(await replace(0)).toContain('nothing to do');
    expect(await api.run(0, 'history')).toContain('nodes replace');
  });

  test('stops at a machine from an old template, and replaces that one first', async () => {
    await cloud.start({ w1: old, w2: old });
    cloud.onCall = () => cloud.boot('w8', old);
    expect(await replace(1)).toMatch(/w8 is outdated too \(kubelet settings\).* user-data --workers pool1/);
    expect(await cloud.workers()).toEqual(['w2', 'w8']);

    cloud.onCall = () => cloud.boot('w9', {});
    const advice = /run `bootstrap (nodes replace w9 [^`]+)`/.exec(await replace(1))?.[1] ?? '';

    cloud.onCall = (node) => cloud.boot(node, fresh);
    await api.run(0, ...advice.split(' '), '--yes');
    expect(await api.run(0, ...advice.split(' '), '--yes')).toContain('nothing to do');
    expect(called()).toEqual(['w1', 'w8', 'w9']);
  });

  test('continues while an autoscaler adds and removes workers', async () => {
    await cloud.start({ w1: old, w2: old, w3: old });
    cloud.onCall = async (node) => {
      await api.send('DELETE', '/api/v1/nodes/w2');
      for (const suffix of ['a', 'b']) await cloud.boot(`${node}${suffix}`, fresh);
    };
    expect(await replace(0, '--skip-work-checks')).toContain('2 workers of pool1 replaced; w2 had disappeared');
    expect(called()).toEqual(['w1', 'w3']);
  });

  test('shows the output of a program that fails, and remembers the missing machine', async () => {
    await cloud.start({ w1: old, w2: old });
    cloud.onCall = async () => 3;
    expect(await replace(1)).toMatch(/w1 is drained .* exited with status 3 \| output of the program/);
    expect(await cloud.workers()).toEqual(['w2']);

    cloud.onCall = never;
    expect(await replace(1, '--timeout', '1s')).toContain('did not finish within 1 s');

    cloud.onCall = async () => 0;
    expect(await replace(1, '--timeout', '3s')).toMatch(/no new worker has registered for w1.*--retry/);

    cloud.onCall = (node) => cloud.boot(node, fresh);
    await replace(0, '--retry', '--skip-work-checks');
    expect(called().slice(-3)).toEqual(['w1', 'w1', 'w2']);
  });

  test('respects a disruption budget, and leaves no cordon or taint', async () => {
    await cloud.start({ w1: old, w2: old });
    await cloud.runPod('db', 'w1');
    const unprotect = await protect('db');
    expect(await replace(76, '--timeout', '1s')).toMatch(/w1 was uncordoned.*PodDisruptionBudget default\/db.*relax/);
    expect(await cloud.workers()).toEqual(['w1', 'w2']);
    expect(cloud.calls).toEqual([]);
    await unprotect();
  });

  test('takes no worker from a pool that lacks one, but replaces broken ones', async () => {
    await cloud.start({ w1: old, w2: old, w3: fresh });
    for (const name of ['w2', 'w3']) await cloud.setReady(name, false);
    cloud.onCall = (node) => cloud.boot(node, fresh);
    const output = await replace(76, '--timeout', '3s', '--skip-work-checks');
    expect(output).toMatch(/cannot spare another worker: w3 is not ready.*nodes replace w3 --group pool1/);

    await replace(0, 'w3', '--skip-work-checks');
    expect(called()).toEqual(['w2', 'w3']);
  });

  test('does not take the old machine for the new one if it registers again', async () => {
    await cloud.start({});
    await cloud.boot('w1', old, { bootID: 'first' });
    cloud.onCall = async () => {
      await cloud.boot('w1', old, { bootID: 'first' });
      await expect.poll(cloud.workers, { timeout: 60_000 }).toEqual([]);
      await cloud.boot('w1', fresh);
    };
    expect(await replace(0, '--skip-work-checks')).toContain('the old machine has registered again');
  });

  test('stops at a new worker whose pods reach no Service', async () => {
    await cloud.start({ w1: old, w2: old });
    cloud.hasNetwork = false;
    cloud.onCall = (node) => cloud.boot(node, fresh);
    expect(await replace(1, '--timeout', '3s')).toContain('the new worker w1 fails the smoke test');
    expect(called()).toEqual(['w1']);
  });

  test('resumes after a kill at each step, and runs the program once', async () => {
    await cloud.start({ w1: old });
    await cloud.runPod('db', 'w1');
    const unprotect = await protect('db');

    const draining = cloud.background(...COMMAND);
    await draining.until('w1 is cordoned', async () => (await cloud.workers()).includes('w1 cordoned tainted'));
    expect(await replace(75)).toContain('the pools of this cluster are locked');
    await draining.stop('SIGKILL');
    await unprotect();

    cloud.onCall = never;
    const running = cloud.background(...COMMAND);
    await running.until('the program runs', () => cloud.calls.length);
    await running.stop('SIGKILL');
    process.kill(cloud.programPid, 'SIGKILL');

    const waiting = cloud.background(...COMMAND);
    await waiting.until('it waits', () => waiting.output().includes('may have finished'));
    await cloud.boot('w1', fresh, { isReady: false });
    await waiting.until('it finds the machine', () => waiting.output().includes('w1 to become ready'));
    await waiting.stop('SIGKILL');

    cloud.hasNetwork = false;
    await cloud.setReady('w1', true);
    const testing = cloud.background(...COMMAND);
    await testing.until('the test runs', async () => (await api.get(TEST_PODS)).items.length);
    await testing.stop('SIGKILL');

    cloud.hasNetwork = true;
    expect(await replace(0)).toContain('1 worker of pool1 replaced');
    expect(called()).toEqual(['w1']);
    expect((await api.get(TEST_PODS)).items).toEqual([]);
  });

  test('stops the program at Ctrl-C, and says which machine is missing', async () => {
    await cloud.start({ w1: old, w2: old });
    cloud.onCall = never;
    const run = cloud.background(...COMMAND);
    await run.until('the program runs', () => cloud.calls.length);

    expect(await run.stop('SIGINT')).toBe(130);
    expect(run.output()).toContain('before w1 had a verified replacement');
    expect(() => process.kill(cloud.programPid, 0)).toThrow();
    expect(await cloud.workers()).toEqual(['w2']);
  });

  test('drains nothing if new workers would be newer than the API', async () => {
    await cloud.start({ w1: old });
    const { minor } = await api.get('/version');
    api.setSpec({ ...SETTINGS, kubernetesVersion: `v1.${Number(minor) + 1}.0` });
    expect(await replace(76)).toContain('upgrade');
    api.setSpec(SETTINGS);
    expect(await cloud.workers()).toEqual(['w1']);
  });
});
