import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { readContents } from '../../src/health/etcd/data/contents.ts';
import { apiOfStored, type StoredObject } from '../../src/health/etcd/data/stored-objects.ts';
import { imagesIn } from '../../src/kubernetes/api/manifest.ts';
import { readBalancers } from '../../src/rollout/evidence/network-objects.ts';
import { findRejections } from '../../src/rules/rules.ts';
import { networkRejections } from '../rules/change.ts';
import { realApi } from '../support/real-api.ts';
import { clusterOf, specOf } from '../support/render-fixtures.ts';
import { needTool } from '../support/tools.ts';
import { eventually } from '../world/world.ts';

// @module-tag slow: 10 s

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('the etcd data of a real API server', () => {
  const networking = { plugin: 'flannel', podSubnet: '10.244.0.0/16', vxlanPort: 8475 };
  const { dir, send, apply } = realApi({ spec: () => ({ networking }) });

  test('shows harmful changes of the network without that server', { timeout: 300_000 }, async () => {
    await apply();
    const spec = { podCIDRs: ['10.244.1.0/24'], providerID: 'own://1' };
    await send('POST', '/api/v1/nodes', { metadata: { name: 'w1' }, spec });
    let objects: readonly StoredObject[] = [];
    const node = () => objects.find(({ path }) => path === '/api/v1/nodes/w1');
    await eventually('the database has the Node', async () => {
      const database = readFileSync(join(dir, '.etcd/member/snap/db'));
      // etcd may be writing it
      objects = (await readContents((take) => take(database)).catch(() => undefined))?.objects ?? [];
      return node() !== undefined;
    });
    expect(node()?.data).toMatchObject({ spec });

    const imagesOf = (name: string) => imagesIn(objects.find(({ path }) => path.endsWith(name))?.data);
    expect(imagesOf('/deployments/coredns')).toEqual([expect.stringContaining('/coredns:')]);
    expect(imagesOf('/daemonsets/kube-flannel-ds')).toContainEqual(expect.stringContaining('/flannel-cni-plugin:'));

    const api = apiOfStored(objects);
    const current = clusterOf(specOf(1, { networking })).networking;
    const rejected = async (edit: Partial<typeof current>) =>
      (await networkRejections(api, { ...current, ...edit })).map(({ field }) => field.replace('spec.networking.', ''));
    expect(await rejected({})).toEqual([]);
    expect(await rejected({ podSubnets: ['10.244.0.0/15'] })).toEqual([]);
    expect(await rejected({ podSubnets: ['10.246.0.0/16'] })).toEqual(['podSubnet']);
    expect(await rejected({ serviceSubnets: ['10.32.0.0/16'] })).toEqual(['serviceSubnet']);
    expect(await rejected({ dnsDomain: 'example.org' })).toEqual(['dnsDomain']);
    expect(await rejected({ vxlanPort: undefined })).toEqual(['vxlanPort']);
    expect(await rejected({ plugin: 'cilium' })).toEqual(['plugin']);
    const balancers = await readBalancers(api, ['cp1']);
    expect(await findRejections('apply', { balancers })).toMatchObject([
      { field: 'spec.loadBalancer', message: expect.stringMatching(/^w1 would lose/) },
    ]);
  });
});
