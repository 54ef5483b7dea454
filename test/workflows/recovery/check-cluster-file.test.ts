import { expect, test } from 'vitest';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import { renderClusterDirectory } from '../../../src/directory/cluster-directory.ts';
import { loadChecked } from '../../../src/directory/load/check-cluster.ts';
import { findCapacityChange, findEditedTags } from '../../../src/workflows/recovery/check-cluster-file.ts';
import { bootstrap, emptyDir, HA_OPTIONS } from '../../support/cli.ts';
import { planKubeletChange } from '../../support/kubelet-changes.ts';

test.each([
  ['applied', 'keep the previous values'],
  ['edited', 'edited on cp1: copy them from /var/lib/kubelet/config.yaml'],
] as const)('a recovery says how to keep %s kubelet settings, and accepts the result', async (origin, way) => {
  const rejectionsOf = async (maxPods: number) => {
    const { nodes } = await planKubeletChange({ maxPods: 200 }, { maxPods }, origin);
    return findCapacityChange(nodes[0] as never);
  };
  expect(await rejectionsOf(100)).toMatchObject([{ hint: expect.stringContaining(way) }]);
  expect(await rejectionsOf(200)).toEqual([]);
});

test('a recovery rejects a pin whose tag differs from that in the restored data, while its digest does not', async () => {
  const image = (tag: string) => `registry.k8s.io/coredns/coredns:${tag}@sha256:${'7'.repeat(64)}`;
  const dir = emptyDir();
  expect(bootstrap(dir, 'init', ...HA_OPTIONS)).toMatchObject({ status: 0 });
  const workspace = workspaceFor({ dir });
  const config = await loadChecked(workspace, {
    set: ['spec.dns.imageTag=v1.12.4', `spec.images.coredns=${image('v1.12.4')}`],
  });
  const opened = { config, rendered: await renderClusterDirectory(workspace, config, { dryRun: true }) };

  const restoring = (tag: string) => {
    const data = { spec: { template: { spec: { containers: [{ image: image(tag) }] } } } };
    const objects = [{ path: '/apis/apps/v1/namespaces/kube-system/deployments/coredns', data }];
    return findEditedTags(opened as never, { api: async () => undefined } as never, { objects } as never);
  };
  expect(await restoring('v1.12.1')).toMatchObject([{ code: 'edited-workload-tag' }]);
  expect(await restoring('v1.12.4')).toEqual([]);
});
