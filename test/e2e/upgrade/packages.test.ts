import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { copyFileSync, mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, newHosts } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubeJson } from '../support/kube.ts';
import { CLUSTER, HOME, KUBE_BIN, OLDER, OLDER_BIN, RIG, ROOT, VERSION } from '../support/places.ts';
import { inHost, startRig } from '../support/rig.ts';
import { expectNoClientErrors } from '../support/rotation.ts';
import { withTestClients } from '../support/test-clients.ts';
import { newHost } from '../support/worker.ts';

const SCENARIO = `new machines, and upgrade from ${OLDER} to ${VERSION}`;
const SHELF = join(HOME, 'packages');
const WORKER = 'w2';
const ALL = [...NAMES, WORKER];

describe('packages of the kubelet and containerd', { timeout: 40 * 60_000 }, () => {
  let server: ReturnType<typeof startRig>;

  beforeAll(async () => {
    await newHosts();
    await newHost(WORKER);
    for (const node of ALL)
      await inHost(
        node,
        // the configuration of containerd belongs to the rig and is kept
        `systemctl disable -q --now containerd; dpkg -r --force-depends containerd; echo >/etc/apt/sources.list
rm -f /usr/bin/kubelet /usr/lib/systemd/system/kubelet.service; systemctl daemon-reload; ! command -v containerd kubelet`,
      );
    rmSync(SHELF, { recursive: true, force: true });
    mkdirSync(SHELF, { recursive: true });
    const kubelets = [
      [OLDER, OLDER_BIN],
      [VERSION, KUBE_BIN],
    ].map(([version = '', dir = '']) => `${version.slice(1)}=${join(dir, 'kubelet')}`);
    execFileSync('sh', [join(ROOT, 'test/e2e/programs/packages.sh'), SHELF, ...kubelets]);
    server = startRig(['admin', 'python3', '-m', 'http.server', '8090', '--bind', '10.99.0.1', '--directory', SHELF]);
    copyFileSync(join(SHELF, 'kubernetes.asc'), join(CLUSTER, 'kubernetes.asc'));
    const [deb = ''] = readdirSync(join(RIG, 'debs')).filter((name) => name.startsWith('containerd'));
    copyFileSync(join(RIG, 'debs', deb), join(CLUSTER, 'containerd.deb'));
    const sha256 = createHash('sha256')
      .update(readFileSync(join(CLUSTER, 'containerd.deb')))
      .digest('hex');
    edit({
      'spec.kubernetesVersion': OLDER,
      'spec.packages': {
        repository: 'http://10.99.0.1:8090',
        key: 'kubernetes.asc',
        containerd: { source: 'containerd.deb', sha256 },
      },
    });
  });
  afterAll(() => void server?.kill());

  const kubelets = async () => {
    const { items } = await kubeJson('get', 'nodes');
    return items.map(
      ({ status }: { status: { nodeInfo: { kubeletVersion: string } } }) => status.nodeInfo.kubeletVersion,
    );
  };

  test('are installed by the first `apply`', async () => {
    const ran = must(await bootstrap('apply', '--yes'));
    figure(SCENARIO, 'control plane on new machines', ran.seconds, 's');
    expect(await kubelets()).toEqual(NAMES.map(() => OLDER));
    must(await bootstrap('nodes', 'add', `${WORKER}=10.99.0.102`, '--role', 'worker', '--yes'));
    expect((await bootstrap('plan')).stdout).toContain('nothing to do');
  });

  test('are upgraded with one command, after Kubernetes and etcd', async () => {
    const seen = await withTestClients(async () => {
      const up = must(await bootstrap('upgrade', '--to', VERSION, '--yes'));
      figure(SCENARIO, 'upgrade of the control plane', up.seconds, 's');
      expect(await kubelets()).toEqual(ALL.map(() => OLDER));
      const ran = must(await bootstrap('upgrade', '--finish', '--yes'));
      figure(SCENARIO, '`--finish`, which drains and upgrades four kubelets', ran.seconds, 's');
    });
    expectNoClientErrors(SCENARIO, seen);
    expect(await kubelets()).toEqual(ALL.map(() => VERSION));
    const { items } = await kubeJson('get', 'nodes');
    expect(items.filter(({ spec }: { spec: { unschedulable?: boolean } }) => spec.unschedulable)).toEqual([]);
    expect(await inHost('cp1', 'apt-mark showhold')).toContain('kubelet');
    expect((await bootstrap('plan')).stdout).toContain('nothing to do');
  });
});
