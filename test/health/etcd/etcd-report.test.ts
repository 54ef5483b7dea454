import { expect, test } from 'vitest';
import type { HttpClient } from '../../../src/clients/https-client.ts';
import { etcdReport } from '../../../src/health/etcd/etcd-report.ts';

test('a member without a leader is reported even if the read of its member list is interrupted', async () => {
  const request = async ({ path }: { readonly path: string }) => {
    if (path !== '/v3/maintenance/status') throw new Error('interrupted');
    return { status: 200, text: JSON.stringify({ header: { member_id: '1' } }) };
  };

  const report = await etcdReport('cp1', { what: 'etcd of cp1', request } as unknown as HttpClient);

  expect(report).toMatchObject({ members: undefined, serves: false, isDead: false, problem: 'it has no leader' });
});
