import { expect, test } from 'vitest';
import { makeNodeFiles, type NodeFile } from '../../../src/node-files/node-files.ts';
import { planWorkers } from '../../../src/rollout/workers/plan.ts';
import { fakeHost, kubeletFile } from '../../support/worker-fixtures.ts';

interface Kubelet {
  readonly node?: string;
  readonly socket?: string;
  readonly dns?: string;
}

/** The files of a worker whose kubelet is configured like this. */
function bundleWith({ node = 'w1', socket = '/var/run/containerd/containerd.sock', dns = '10.96.0.10' }: Kubelet) {
  const config = `kind: KubeletConfiguration\nclusterDNS:\n- ${dns}\ncontainerRuntimeEndpoint: unix://${socket}\n`;
  const kubeconfig: NodeFile = {
    ...kubeletFile(`kind: Config\nusers:\n- name: system:node:${node}\n  user: {}\n`),
    path: '/etc/kubernetes/kubelet.conf',
  };
  return makeNodeFiles('w1', [], [kubeletFile(config), kubeconfig]);
}

async function blockers(desired: Kubelet, alone = false): Promise<readonly string[]> {
  const host = fakeHost('w1', bundleWith(desired), bundleWith({}));
  const now = () => Date.UTC(2026, 6, 28, 12);
  return (await planWorkers([host.node], { now, alone })).blockers;
}

test('a worker with running pods cannot become a different node or use a different container runtime', async () => {
  expect(await blockers({ socket: '/run/containerd/containerd.sock' })).toEqual([]);
  expect(await blockers({ node: 'w2' })).toEqual([
    expect.stringContaining('w1: this machine is the node w1: correct its `ssh` settings'),
  ]);
  expect(await blockers({ socket: '/run/crio/crio.sock' })).toEqual([
    expect.stringMatching(
      /^w1: its pods run in unix:\/\/\/run\/containerd\/containerd\.sock: drain it, run `systemctl stop kubelet`/,
    ),
  ]);
});

test('the DNS server of a worker can change only if the control-plane nodes are checked too', async () => {
  expect(await blockers({ dns: '169.254.20.10' })).toEqual([]);
  expect(await blockers({ dns: '10.112.0.10' }, true)).toEqual([expect.stringContaining('leave --node out')]);
});
