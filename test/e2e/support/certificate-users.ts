import { expect } from 'vitest';
import { writeDeliveryScripts } from '../../support/delivery-scripts.ts';
import { edit } from './cluster.ts';
import { kubectl, kubeJson } from './kube.ts';
import { CLUSTER } from './places.ts';
import { until } from './until.ts';

/** Adds the second scheduler of docs/guides/profiles.md, and kubelets with requested serving certificates, which the API servers verify. */
export function addCertificateUsers(): void {
  writeDeliveryScripts(CLUSTER);
  edit({
    'spec.profiles': ['ha', 'second'],
    'spec.kubelet.config.serverTLSBootstrap': true,
    'spec.apiServer.extraArgs.kubelet-certificate-authority': '/etc/kubernetes/pki/ca-bundle.crt',
  });
}

export async function expectCertificateUsersWork(nodes: readonly string[]): Promise<void> {
  for (const node of nodes) {
    const selector = ['-l', 'k8s-app=kube-proxy', '--field-selector', `spec.nodeName=${node}`];
    const { items } = await kubeJson('get', 'pods', '-n', 'kube-system', ...selector);
    expect(await kubectl('logs', '-n', 'kube-system', items[0].metadata.name), node).not.toBe('');
  }
  const spec = { schedulerName: 'second', automountServiceAccountToken: false };
  await kubectl(
    'run',
    'placed',
    '--image=nginx',
    '--image-pull-policy=IfNotPresent',
    `--overrides=${JSON.stringify({ spec })}`,
  );
  await until('the second scheduler places a pod', async () => (await kubeJson('get', 'pod', 'placed')).spec.nodeName);
  await kubectl('delete', 'pod', 'placed', '--now');
}
