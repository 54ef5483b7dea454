import { readFileSync, rmSync, writeFileSync } from 'node:fs';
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

const record = (dir: string) => {
  const path = join(dir, 'pki/replacement.json');
  writeFileSync(path, JSON.stringify({ node: 'cp1', initialCluster: ['cp1=https://10.0.0.11:2380'] }));
  return path;
};

test('a replacement needs no provider ID, and its end does not outdate the user-data', async () => {
  const dir = emptyDir();
  writeFileSync(join(dir, 'cluster.yaml'), FILE.replace('name: cp1', "name: cp1, providerID: 'test://one'"));
  await bootstrapHere(dir, 'config', 'migrate');
  await bootstrapHere(dir, 'init');
  const replace = async () => (await bootstrapHere(dir, 'nodes', 'replace', 'cp1', '--user-data', '--yes')).stderr;
  expect(await replace()).toContain('no quorum without cp1');
  const path = record(dir);
  expect(await replace()).toContain('no quorum without cp1');
  expect((await bootstrapHere(dir, 'user-data')).status).toBe(0);
  rmSync(path);
  const { stdout, stderr } = await bootstrapHere(dir, 'render');
  expect(stdout + stderr).toContain('etcd');
  expect(stdout + stderr).not.toContain('user-data/cp1');
});

test.each([
  [[], /missing required argument.*--group/],
  [['cp1', 'w1'], /too many arguments/],
  [['w1', '--with', 'true'], /--with only works with --group/],
  [['--group', 'pool1'], /--group needs --with/],
  [['--group', 'Pool 1', '--with', 'true'], /not a valid name/],
  [['--group', 'pool1', '--with', 'true --fast'], /without a shell/],
  [['--group', 'pool1', '--with', 'true', '--user-data'], /--group.*--user-data/],
  [['--group', 'pool1', '--with', 'true', '--max-unavailable', '0'], /--max-unavailable 0/],
])('`nodes replace` rejects %j', async (args, message) => {
  const ran = await bootstrapHere(emptyDir(), 'nodes', 'replace', ...args);
  expect([ran.status, ran.stderr.replace(/\s+/g, ' ')]).toEqual([64, expect.stringMatching(message)]);
});
