import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { must, NAMES, waitUntilHealthy } from '../support/cluster.ts';
import { allReady } from '../support/first-boot.ts';
import { kubectl } from '../support/kube.ts';
import { createWithKubeadm, initFromKubeadm, newKubeadmHosts } from '../support/kubeadm.ts';
import { OLDER_BIN, VERSION } from '../support/places.ts';
import { rig } from '../support/rig.ts';

/** The images of the pods with this label `k8s-app`, when their rollout has finished. */
async function imagesOf(workload: string, app: string): Promise<readonly string[]> {
  await kubectl('rollout', 'status', '-n', 'kube-system', workload, '--timeout=120s');
  const output = '--output=jsonpath={.items[*].spec.containers[0].image}';
  return [...new Set((await kubectl('get', 'pods', '-n', 'kube-system', '-l', `k8s-app=${app}`, output)).split(' '))];
}

test('an upgrade of a cluster from kubeadm includes kube-proxy and CoreDNS', { timeout: 25 * 60_000 }, async () => {
  await newKubeadmHosts();
  for (const name of NAMES)
    for (const program of ['kubeadm', 'kubelet'])
      await rig('push', name, join(OLDER_BIN, program), `/usr/bin/${program}`);
  await createWithKubeadm();
  await allReady();
  await initFromKubeadm();
  must(await bootstrap('apply', '--yes'));
  const before = await imagesOf('deployment/coredns', 'kube-dns');
  must(await bootstrap('upgrade', '--to', VERSION, '--yes'));
  expect(await imagesOf('daemonset/kube-proxy', 'kube-proxy')).toEqual([`registry.k8s.io/kube-proxy:${VERSION}`]);
  expect(await imagesOf('deployment/coredns', 'kube-dns')).not.toEqual(before);
  await waitUntilHealthy();
});
