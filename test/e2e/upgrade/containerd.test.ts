import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { PUBLIC_PACKAGES } from '../../../src/config/merge/default-values.ts';
import { readmeCluster } from '../support/bare-hosts.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { inHost, rig } from '../support/rig.ts';
import { withoutRetries } from '../support/test-clients.ts';
import { until } from '../support/until.ts';

const SCENARIO = "from Debian's containerd to Docker's";

const onEach = (command: string) => Promise.all(NAMES.map(async (node) => (await inHost(node, command)).trim()));
const controlPlane = () => onEach('pgrep -x "etcd|kube-apiserver|kube-vip"');

describe("a cluster with Debian's containerd", { timeout: 20 * 60_000 }, () => {
  beforeAll(() => readmeCluster({ 'spec.packages.containerd': {} }, async () => {}), 10 * 60_000);
  afterAll(() => rig('down'));

  test("moves to Docker's package without a failed write or a restart of the control plane", async () => {
    expect(await onEach('containerd --version')).toEqual(NAMES.map(() => expect.stringContaining(' 1.7.')));
    const processes = await controlPlane();
    edit({ 'spec.packages.containerd': PUBLIC_PACKAGES.containerd });
    const { did, failed, summary } = await withoutRetries(['10.99.0.20:6443'], () => bootstrap('apply', '--yes'));
    expect(must(did).stderr).toMatch(/containerd 1\.7\.\S+ → 2\.\d+, if available/);
    figure(SCENARIO, 'apply', `${Math.round(did.seconds)} s; ${summary}`);
    expect(failed).toEqual([]);
    expect(await controlPlane()).toEqual(processes);
    expect(await onEach('apt-mark showhold | xargs')).toEqual(NAMES.map(() => 'containerd.io kubelet'));
    await until('the kubelets report it', async () =>
      JSON.stringify(await kubeJson('get', 'nodes')).includes('containerd://1.') ? undefined : true,
    );
    expect((await bootstrap('plan')).stdout).toContain('nothing to do');
  });

  test('then starts new pods, and stops those of the old version', async () => {
    await kubectl('-n', 'kube-system', 'rollout', 'restart', 'deployment/coredns');
    await kubectl('-n', 'kube-system', 'rollout', 'status', 'deployment/coredns', '--timeout', '3m');
    await until('the old pods have terminated', async () =>
      JSON.stringify(await kubeJson('get', 'pods', '-A')).includes('deletionTimestamp') ? undefined : true,
    );
    await until('`status` finds no problems', async () => (await bootstrap('status')).status === 0 || undefined);
  });
});
