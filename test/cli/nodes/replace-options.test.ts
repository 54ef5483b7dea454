import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrapHere, emptyDir } from '../../support/cli.ts';

const FILE = `apiVersion: bootstrap/v1alpha1
kind: Cluster
spec:
  profiles: [single]
  nodes:
    - {name: cp1, addresses: [10.0.0.11]}
    - {name: w1, role: worker, addresses: [10.0.0.21]}
`;

test.each([
  ['a single control-plane node', ['cp1'], 76, /no quorum without cp1.*`bootstrap recover`/],
  ['a worker', ['w1'], 64, /w1 has no etcd member.*`bootstrap user-data --node w1`/],
  ['--no-apply', ['cp1', '--no-apply'], 64, /--user-data.*--no-apply/],
])('`nodes replace --user-data` rejects %s before it changes the cluster file', async (_, args, status, message) => {
  const dir = emptyDir();
  writeFileSync(join(dir, 'cluster.yaml'), FILE);
  const ran = await bootstrapHere(dir, 'nodes', 'replace', ...args, '--address', '10.0.0.99', '--user-data', '--yes');
  expect([ran.status, ran.stderr.replace(/\s+/g, ' ')]).toEqual([status, expect.stringMatching(message)]);
  expect(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).toBe(FILE);
});
