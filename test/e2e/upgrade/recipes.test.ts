import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { writeDeliveryScripts } from '../../support/delivery-scripts.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { addRigSettings, edit, must, NODE_ADDRESSES } from '../support/cluster.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER, OLDER, OLDER_BIN, VERSION } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const mirrorPod = (name: string) => kubeJson('get', 'pod', '-n', 'kube-system', `${name}-cp1`);
const kubeletEnvironment = () =>
  inHost('cp1', 'xargs -0n1 </proc/$(systemctl show -p MainPID --value kubelet)/environ');

async function expectScheduling(pod: string, version: string): Promise<void> {
  const { status } = await mirrorPod('second-scheduler');
  expect(status.containerStatuses).toMatchObject([{ ready: true, image: `registry.k8s.io/kube-scheduler:${version}` }]);
  await kubectl(
    'run',
    pod,
    '--image=nginx',
    '--image-pull-policy=IfNotPresent',
    '--overrides={"spec":{"schedulerName":"second"}}',
  );
  expect(await until(`${pod} has a node`, async () => (await kubeJson('get', 'pod', pod)).spec.nodeName)).toBe('cp1');
}

describe('a cluster with the recipes for profiles', { timeout: 20 * 60_000 }, () => {
  beforeAll(async () => {
    await rig('down');
    await rig('up', '1');
    await rig('push', 'cp1', join(OLDER_BIN, 'kubelet'), '/usr/bin/kubelet');
    rmSync(CLUSTER, { recursive: true, force: true });
    mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
    const profiles = ['single', ...writeDeliveryScripts(CLUSTER)].join();
    must(await bootstrap('init', '--profile', profiles, '--node', `cp1=${NODE_ADDRESSES.cp1}`));
    addRigSettings();
    edit({
      'spec.kubernetesVersion': OLDER,
      'spec.networking.serviceSubnet': '10.32.0.0/16',
      'spec.nodes.0.group': 'general',
      'spec.values': { sidecarImage: 'registry.k8s.io/pause:3.10' },
      'spec.patches': { append: [{ target: 'etcd', patch: { metadata: { labels: { site: 'eu' } } } }] },
    });
    must(await bootstrap('apply', '--yes'));
  }, 20 * 60_000);

  test('runs the second scheduler, the sidecar and its own patch', async () => {
    await expectScheduling('before', OLDER);
    expect((await mirrorPod('kube-apiserver')).status.containerStatuses[1]).toMatchObject({
      name: 'sidecar',
      ready: true,
    });
    expect((await mirrorPod('etcd')).metadata.labels.site).toBe('eu');
  });

  test('restarts the kubelet with the value of its new group', async () => {
    expect(await kubeletEnvironment()).toContain('GOMEMLIMIT=500MiB');
    edit({ 'spec.nodes.0.group': 'large' });
    must(await bootstrap('apply', '--yes'));
    expect(await kubeletEnvironment()).toContain('GOMEMLIMIT=2GiB');
  });

  test('upgrades the second scheduler', async () => {
    must(await bootstrap('upgrade', '--to', VERSION, '--yes'));
    await expectScheduling('during', VERSION);
    must(await bootstrap('upgrade', '--finish', '--yes'));
    await expectScheduling('after', VERSION);
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
  });
});
