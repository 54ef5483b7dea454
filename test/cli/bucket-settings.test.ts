import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrap, clusterDir } from '../support/cli.ts';
import { file } from '../support/spec.ts';

const withRegion = (region: string) =>
  clusterDir(
    file(`nodes: [{name: cp1, addresses: [10.0.0.11]}]
etcd: {backup: {s3: {endpoint: 'https://s3.example.com', bucket: backups, region: '${region}'}}}`),
  );

test('a region can have capitals, as in OpenStack, but nothing that would change the signature', () => {
  expect(bootstrap(withRegion('RegionOne'), 'config', 'validate')).toMatchObject({ status: 0 });
  expect(bootstrap(withRegion('eu:s3'), 'config', 'validate')).toMatchObject({ status: 65 });
});

test('a key whose ID contains a colon is rejected, because curl would split it there', () => {
  const dir = withRegion('eu');
  const { status, stderr } = bootstrap(dir, 'etcd', 'login', '--access-key-id', 'project:key');
  expect([status, stderr, existsSync(join(dir, 'pki/s3.login'))]).toEqual([
    64,
    expect.stringContaining('colon'),
    false,
  ]);
});
