import { describe, expect, test } from 'vitest';
import { bootstrap, earlierRelease } from '../support/bootstrap.ts';
import { ENDPOINT, edit, initAgainWith, must, NO_SHUTDOWN_DELAY, newHosts } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { restarted, runningInstances } from '../support/processes.ts';
import { inHost } from '../support/rig.ts';
import { withoutRetries } from '../support/test-clients.ts';
import { until } from '../support/until.ts';

/** The last release in which one admission plugin or threshold replaced the others. */
const RELEASE = '96309297';
const THRESHOLDS = 'spec.kubelet.config.evictionHard';
const MEMORY = { 'memory.available': '200Mi' };

/** What the processes on cp1 run with. */
async function protections() {
  // an API server closes its connections to kubelets when it loads a new certificate
  const read = () => kubectl('get', '--raw', '/api/v1/nodes/cp1/proxy/configz');
  const { kubeletconfig } = JSON.parse(await until('the kubelet responds', read));
  const hasPlugin = (await inHost('cp1', 'pgrep -ax kube-apiserver')).includes('NodeRestriction');
  return [hasPlugin, kubeletconfig.evictionHard['nodefs.available']];
}

const podState = () => kubectl('get', 'pod/app', '-o', 'jsonpath={.status.phase} {..restartCount}');
const taints = () => kubectl('get', 'node/cp1', '-o', 'jsonpath={.spec.taints[*].key}');

describe(`a cluster of ${RELEASE} that lacks protections`, { timeout: 20 * 60_000 }, () => {
  test('gets the taints of its cluster file', async () => {
    await newHosts();
    edit({
      ...NO_SHUTDOWN_DELAY,
      'spec.apiServer.extraArgs': { 'enable-admission-plugins': 'PodNodeSelector' },
      [THRESHOLDS]: MEMORY,
      // it contains the nodes, so a new cluster would be rejected
      'spec.networking.serviceSubnet': '10.96.0.0/12',
    });
    const earlier = earlierRelease(RELEASE);
    await initAgainWith(earlier);
    must(await earlier('apply', '--yes'));
    expect(await taints()).toContain('control-plane');

    edit({ 'spec.nodes.0.taints': [] });
    must(await bootstrap('apply', '--objects', '--yes'));
    expect(await taints()).toBe('');
    await kubectl('run', 'app', '--image=busybox:1.37.0', '--', 'sleep', '100000');
    await until('the pod runs', () => kubectl('wait', 'pod/app', '--for=condition=Ready', '--timeout=10s'));
  });

  test('is renewed without them', async () => {
    const before = await runningInstances();
    must(await bootstrap('certs', 'renew', '--apply', '--yes'));
    expect(restarted(before, await runningInstances())).toEqual([]);
    expect(await protections()).toEqual([false, undefined]);
  });

  test('gets no threshold that a node is already beyond', async () => {
    edit({ [THRESHOLDS]: { ...MEMORY, 'nodefs.available': '99%' } });
    const { status, stderr } = await bootstrap('apply', '--yes');
    expect([status, stderr]).toEqual([76, expect.stringContaining('cp1: nodefs.available is already below')]);
    expect(await protections()).toEqual([false, undefined]);
    edit({ [THRESHOLDS]: MEMORY });
  });

  test('gets them from `apply`, as planned, and keeps its pod', async () => {
    const { stdout } = await bootstrap('plan');
    expect(stdout).toMatch(/NodeRestriction/);
    expect(stdout).toMatch(/nodefs.available/);

    const { did, summary } = await withoutRetries([ENDPOINT], () => bootstrap('apply', '--yes'));
    figure('protections return', '`apply`', `${Math.round(must(did).seconds)} s; ${summary}`);
    expect(await protections()).toEqual([true, '10%']);
    expect(await podState()).toBe('Running 0');
  });
});
