import { expect, test } from 'vitest';
import type { ManagedNode } from '../../../src/health/connect/managed-node.ts';
import type { NodePlan } from '../../../src/rollout/plan/types.ts';
import { pullImages } from '../../../src/workflows/apply/prepare/images.ts';
import { render, specOf } from '../../support/render-fixtures.ts';

/** The error if the image of kube-vip cannot be pulled on a control-plane node with this address. */
async function errorFor(
  address: string,
  endpoint: string,
): Promise<{ readonly message: string; readonly hint?: string }> {
  const { cluster, fileSets } = await render(
    specOf(1, {
      nodes: [{ name: 'cp1', addresses: [address] }],
      controlPlaneEndpoint: endpoint,
      loadBalancer: { type: 'kube-vip' },
      networking: { serviceSubnet: address.includes(':') ? 'fd00:96::/112' : '10.96.0.0/16' },
    }),
  );
  const pull = async (images: readonly string[]) => ({
    missing: new Map(images.filter((image) => image.includes('kube-vip')).map((image) => [image, 'no route to host'])),
  });
  const node = {
    name: 'cp1',
    node: cluster.controlPlaneNodes[0],
    fileSet: fileSets[0],
    agent: { pull },
  } as unknown as ManagedNode;
  const plan = { pods: [{ pod: 'kube-vip', kind: 'start' }] } as unknown as NodePlan;
  return pullImages([{ node, plan }], () => undefined).then(
    () => ({ message: '' }),
    (error) => error,
  );
}

test('if an IPv6-only machine cannot pull an image from ghcr.io, the error names the field for another registry', async () => {
  const error = await errorFor('fd00::11', 'fd00::10');
  expect(error.message).toContain('cp1: ghcr.io/kube-vip/kube-vip:');
  expect(error.hint).toContain('set spec.imageRepository');
  expect((await errorFor('10.0.0.11', '10.0.0.10')).hint).not.toContain('IPv6');
});
