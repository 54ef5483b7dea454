import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { KUBE_BIN, OLDER, OLDER_BIN, VERSION } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { expectNoClientErrors } from '../support/rotation.ts';
import { withTestClients } from '../support/test-clients.ts';
import { until } from '../support/until.ts';
import { addWorker, newHost } from '../support/worker.ts';

const WORKER = 'w2';
const SCENARIO = `upgrade from ${OLDER} to ${VERSION}`;

describe('a new minor version of Kubernetes', { timeout: 40 * 60_000 }, () => {
  beforeAll(async () => {
    await newHosts();
    await newHost(WORKER);
    for (const node of [...NAMES, WORKER]) await rig('push', node, join(OLDER_BIN, 'kubelet'), '/usr/bin/kubelet');
    edit({ 'spec.kubernetesVersion': OLDER });
    must(await bootstrap('apply', '--yes'));
    await kubectl('create', 'configmap', 'from-before', '--from-literal=a=b');
    await addWorker();
    await kubectl('run', 'web', '--image=nginx', '--image-pull-policy=IfNotPresent');
    await kubectl('wait', 'pod/web', '--for=condition=Ready', '--timeout=120s');
  });

  const workload = async () => {
    const { metadata, spec, status } = await kubeJson('get', 'pod', 'web');
    return [metadata.uid, spec.nodeName, status.containerStatuses[0].containerID];
  };

  const versions = async () => {
    const { items } = await kubeJson('get', 'pods', '-n', 'kube-system', '-l', 'component=kube-apiserver');
    return items.map(({ spec }: { spec: { containers: { image: string }[] } }) =>
      spec.containers[0]?.image.replace(/.*:/, ''),
    );
  };

  test('is installed under load, rolled back, installed again and kept', async () => {
    const before = await workload();
    const seen = await withTestClients(async () => {
      for (const [what, args, now] of [
        ['upgrade that can be undone', ['--to', VERSION], VERSION],
        ['`--undo`', ['--undo'], OLDER],
        ['upgrade again', ['--to', VERSION], VERSION],
        ['`--finish`', ['--finish'], VERSION],
      ] as const) {
        const ran = must(await bootstrap('upgrade', ...args, '--yes'));
        figure(SCENARIO, what, ran.seconds, 's');
        await until('all API servers have that version', async () =>
          (await versions()).every((one: string) => one === now) ? true : undefined,
        );
        expect(await kubectl('get', 'configmap', 'from-before', '-o', 'jsonpath={.data.a}')).toBe('b');
      }
    });
    expectNoClientErrors(SCENARIO, seen);
    // containers on a worker keep running until its kubelet is upgraded
    expect(await workload()).toEqual(before);
    expect((await bootstrap('plan')).stdout).toContain('nothing to do');
  });

  test('is installed on the kubelets after the control plane', async () => {
    for (const node of [...NAMES, WORKER]) {
      await rig('push', node, join(KUBE_BIN, 'kubelet'), '/usr/bin/kubelet.new');
      await inHost(node, 'mv /usr/bin/kubelet.new /usr/bin/kubelet && systemctl restart kubelet');
    }
    await waitUntilHealthy();
    const { items } = await kubeJson('get', 'nodes');
    for (const { status } of items) expect(status.nodeInfo.kubeletVersion).toContain(VERSION);
  });
});
