// @module-tag slow: 165 s
import { beforeEach, describe, expect, test } from 'vitest';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import { renderInMemory } from '../../../src/directory/cluster-directory.ts';
import { loadChecked } from '../../../src/directory/load/check-cluster.ts';
import { enterPhase, type Journal, markTime, writeJournal } from '../../../src/pki/rotation/journal.ts';
import { readJournal } from '../../../src/pki/rotation/overlay.ts';
import { openPlainStore } from '../../../src/pki/store.ts';
import { startRun } from '../../../src/session/run.ts';
import { openApiChange } from '../../../src/session/session.ts';
import type { DirectContext } from '../../../src/workflows/rotation/context.ts';
import { adviseOnPools } from '../../../src/workflows/rotation/pools.ts';
import { kubeletFinding } from '../../../src/workflows/rotation/survey.ts';
import { poolCloud } from '../../support/pool-cloud.ts';
import { realApi } from '../../support/real-api.ts';
import { needTool } from '../../support/tools.ts';

const COMMAND = ['nodes', 'replace', '--group', 'pool1', '--with', './replace', '--yes'];
const BUDGETS = '/apis/policy/v1/namespaces/default/poddisruptionbudgets';
const RECORD = '/api/v1/namespaces/kube-system/configmaps/bootstrap-pool-pool1';
const TEST_PODS = '/api/v1/namespaces/kube-system/pods?labelSelector=app.kubernetes.io/name%3Dbootstrap-smoke-test';
const AUTHENTICATION = '/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication';
const SETTINGS = { kubelet: { config: { maxPods: 50 } } };

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('`nodes replace --group`', { timeout: 180_000 }, () => {
  const api = realApi({ flags: { 'client-ca-file': 'nodes/cp1/etc/kubernetes/pki/ca-bundle.crt' } });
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

    // this budget allows the drain of w3 only once w2 has a new machine
    await cloud.runPod('db', 'w3');
    const unprotect = await protect('db');
    const seen: string[] = [];
    cloud.onCall = async (node) => {
      if (node === 'w2') await expect.poll(cloud.workers, { timeout: 60_000 }).toContain('w3 cordoned tainted');
      seen.push((await cloud.workers()).join());
      await cloud.boot(node === 'w2' ? 'w9' : node, fresh);
      if (node === 'w2') await unprotect();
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
    expect(called()).toEqual(['w1', 'w8', 'w9']);
  });

  test('replaces a named worker each time that it is asked to', async () => {
    await cloud.start({ w1: fresh });
    cloud.onCall = (node) => cloud.boot(node, fresh);
    await replace(0, 'w1', '--skip-work-checks');
    await replace(0, 'w1', '--skip-work-checks');
    expect(called()).toEqual(['w1', 'w1']);
  });

  test('stops at a new worker on which no pod fits', async () => {
    await cloud.start({ w1: old, w2: old });
    cloud.hasMemory = false;
    cloud.onCall = (node) => cloud.boot(node, fresh);
    const run = cloud.background(...COMMAND);
    await run.until('the test runs', async () => (await api.get(TEST_PODS)).items.length);
    expect(await run.stop('SIGINT')).toBe(130);
    expect(await replace(1, '--timeout', '2s')).toContain('the new worker w1 fails the smoke test');
    expect(called()).toEqual(['w1']);
  });

  test('stops an upgrade at a machine whose image has the old kubelet', async () => {
    const oldImage = { kubeletVersion: 'v1.33.5' };
    await cloud.start({});
    for (const name of ['w1', 'w2'])
      await cloud.boot(name, { ...fresh, 'bootstrap/pool-version': 'v1.33.5' }, oldImage);
    cloud.onCall = (node) => cloud.boot(node, fresh, oldImage);
    expect(await replace(1)).toMatch(/w1 has the kubelet v1.33.5 instead of v1.34.3.* image .*--retry/);

    cloud.onCall = (node) => cloud.boot(node, fresh);
    await replace(0, '--retry');
    expect(called()).toEqual(['w1', 'w1', 'w2']);
  });

  test('stops the drains of a batch if the program fails', async () => {
    await cloud.start({ w1: old, w2: old, w3: old });
    await cloud.runPod('db', 'w3');
    const unprotect = await protect('db');
    cloud.onCall = async (node) => (node === 'w1' ? cloud.boot(node, fresh) : 3);
    expect(await replace(1, '--max-unavailable', '2', '--skip-work-checks')).toMatch(/w2 is drained .* status 3/);
    expect([called(), await cloud.workers()]).toEqual([
      ['w1', 'w2'],
      ['w1', 'w3'],
    ]);
    await unprotect();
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
    const waiting = cloud.background(...COMMAND);
    await waiting.until('the program has succeeded', async () =>
      /"ran"/.test((await api.get(RECORD)).data.replacement),
    );
    await waiting.stop('SIGKILL');
    expect(await replace(1, '--timeout', '1s')).toMatch(/no new worker has registered for w1.*--retry/);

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

  test('takes no worker from a pool that lacks one, until the broken one is replaced', async () => {
    await cloud.start({ w1: old, w2: fresh });
    await cloud.setReady('w2', false);
    const output = await replace(76, '--timeout', '1s');
    expect(output).toMatch(
      /cannot spare another worker: w2 is not ready.*kubectl delete node.*nodes replace w2 --group pool1/,
    );

    cloud.onCall = (node) => cloud.boot(node, fresh);
    await replace(0, 'w2', '--skip-work-checks');
    expect(called()).toEqual(['w2']);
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

  test('resumes after a kill at each step, runs the program once, and stops while the pods reach no Service', async () => {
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
    expect(await replace(1, '--timeout', '1s')).toContain('the new worker w1 fails the smoke test');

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

  // this is the last test, because the rotation stays open
  test('replaces the workers that a rotation waits for, also current ones', async () => {
    await api.run(0, 'certs', 'rotate-ca', 'kubernetes');
    const store = openPlainStore(api.dir);
    const begun = await writeJournal(store, enterPhase(readJournal(store) as Journal, 'trust', new Date()));
    await api.run(0, 'render');
    const trusting = await cloud.generate();
    await cloud.start({ w1: fresh, w2: trusting, w3: trusting });
    expect(await replace(76)).toContain('the control plane does not have the phase "trust"');

    const journal = await writeJournal(store, markTime(begun, 'placed', new Date()));
    const clientCas = async () => (await api.get(AUTHENTICATION)).data['client-ca-file'].match(/BEGIN/g).length;
    await expect.poll(clientCas, { timeout: 120_000 }).toBe(2);

    const workspace = workspaceFor({ dir: api.dir });
    const source = await renderInMemory({ workspace, config: await loadChecked(workspace, {}) });
    const run = startRun('test', { signal: new AbortController().signal, onEvent: () => {} });
    await using session = await openApiChange(run, source);
    const context = { run: { ...run, ...source }, journal, rendered: source.rendered, api: session.api };
    const findings = await adviseOnPools(context as unknown as DirectContext, [
      kubeletFinding('w2', 'has started early', 'ssh'),
    ]);
    const hint = expect.stringContaining('`bootstrap nodes replace --group pool1 --with PROGRAM`');
    expect(findings).toMatchObject([{ message: expect.stringContaining('w1 and w2 must be replaced'), hint }]);

    cloud.onCall = (node) => cloud.boot(node, trusting);
    await replace(0, '--skip-work-checks');
    expect(called()).toEqual(['w1', 'w2']);
  });
});
