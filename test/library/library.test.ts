import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { generateX25519Identity, identityToRecipient } from 'age-encryption';
import { afterEach, expect, expectTypeOf, test, vi } from 'vitest';
import type * as Api from '../../src/library/api.ts';
import * as library from '../../src/library/library.ts';
import type { UserDataChoices } from '../../src/output/user-data/workflow/settings.ts';
import type { ErrorCode } from '../../src/util/errors.ts';
import { acquireLock } from '../../src/util/lock.ts';
import { bootstrap, bootstrapWith, emptyDir, snapshot } from '../support/cli.ts';
import { read } from '../support/manual.ts';

const { createCluster, enterNextPhase, generateUserData, loadCluster, renderNodeFiles, renewCertificates } = library;

const fileWith = (spec: Api.ClusterFile['spec'] = {}): Api.ClusterFile => ({
  apiVersion: 'bootstrap/v1beta1',
  kind: 'Cluster',
  spec: { kubernetesVersion: 'v1.37.4', nodes: [{ name: 'cp1', addresses: ['192.0.2.11'] }], ...spec },
});

async function textOf(cluster: Api.Cluster, name: string): Promise<string> {
  const { nodes } = await renderNodeFiles(cluster);
  return new TextDecoder().decode(nodes[0]?.files.find(({ path }) => path.endsWith(name))?.content);
}

const edit = ({ file }: Api.Cluster, spec: object) => writeFileSync(file, JSON.stringify(fileWith(spec)));

afterEach(() => vi.unstubAllEnvs());

test('the declarations match the code, and there are at most ten functions', () => {
  const declared = [...read('src/library/api.ts').matchAll(/^export declare \w+ (\w+)/gm)].map(([, name]) => name);
  expect(declared.sort()).toEqual(Object.keys(library).sort());
  expect(declared.length).toBeLessThanOrEqual(10);

  type Choices = 'provider' | 'format' | 'distribution' | 'compress' | 'secrets';
  expectTypeOf<Pick<Api.UserDataOptions, Choices>>().toEqualTypeOf<Pick<UserDataChoices, Choices>>();
  expectTypeOf<Api.ErrorCode>().toEqualTypeOf<ErrorCode>();
});

test('files and user-data have the same bytes as those of the commands, for several clusters at once', async () => {
  const clusters = await Promise.all([emptyDir(), emptyDir()].map((dir) => createCluster(dir, fileWith())));
  const results = await Promise.all(
    clusters.map((each) => Promise.all([each, renderNodeFiles(each), generateUserData(each, { provider: 'aws' })])),
  );

  for (const [{ dir }, { nodes }, userData] of results) {
    expect(bootstrap(dir, 'render').status).toBe(0);
    expect(nodes[0]?.files.length).toBeGreaterThan(30);
    for (const { path, content, mode } of nodes[0]?.files ?? []) {
      const file = join(dir, 'nodes/cp1', path);
      expect([path, readFileSync(file).equals(content), statSync(file).mode & 0o777]).toEqual([path, true, mode]);
    }

    const printed = JSON.parse(bootstrap(dir, 'user-data', '--provider', 'aws', '--out', '-', '-o', 'json').stdout);
    expect(userData.nodes[0]?.content.toBase64()).toBe(printed.nodes[0].base64);
  }
});

test('createCluster keeps the order of flags and the type of values, and never replaces a cluster', async () => {
  const file = fileWith({ scheduler: { extraArgs: { v: '2', profiling: 'false' } }, values: { a: 'yes', b: '0600' } });
  const cluster = await createCluster(join(emptyDir(), 'new'), file);
  expect(await textOf(cluster, 'kube-scheduler.yaml')).toMatch(/--v=2\n.*--profiling=false/);

  const keys = snapshot(join(cluster.dir, 'pki'));
  await createCluster(cluster.dir, file);
  await expect(createCluster(cluster.dir, fileWith())).rejects.toMatchObject({ code: 'usage' });
  expect(snapshot(join(cluster.dir, 'pki'))).toEqual(keys);
});

test('null turns a protection off', async () => {
  const cluster = await createCluster(emptyDir(), fileWith({ encryption: null }));
  expect(await textOf(cluster, 'kube-apiserver.yaml')).not.toContain('--encryption-provider-config');
});

test('an invalid cluster file is rejected with its fields, and nothing is written', async () => {
  const dir = emptyDir();
  // @ts-expect-error: the field does not exist
  const created = createCluster(dir, fileWith({ schedular: {} }));

  await expect(created).rejects.toBeInstanceOf(library.BootstrapError);
  await expect(created).rejects.toMatchObject({
    code: 'cluster-file',
    diagnostics: [{ severity: 'error', message: expect.stringContaining('schedular') }],
  });
  expect(readdirSync(dir)).toEqual([]);
  await expect(loadCluster(dir)).rejects.toBeInstanceOf(library.BootstrapError);
});

test('each call reads the cluster file again, and errors in it do not prevent a renewal', async () => {
  const { dir } = await createCluster(emptyDir(), fileWith());
  const cluster = await loadCluster(dir);
  expect(bootstrap(dir, 'user-data').status).toBe(0);

  edit(cluster, { scheduler: { extraArgs: { v: '4' } } });
  const { warnings } = await renderNodeFiles(cluster);
  expect(warnings.map(({ message }) => message).join()).toContain('user-data is now outdated');
  expect(await textOf(cluster, 'kube-scheduler.yaml')).toContain('--v=4');

  edit(cluster, { scheduler: { extraArgs: { 'no-such-flag': '1' } } });
  await expect(renderNodeFiles(cluster)).rejects.toMatchObject({ code: 'cluster-file' });
  await expect(generateUserData(cluster)).rejects.toMatchObject({ code: 'cluster-file' });
  const renewal = await renewCertificates(await loadCluster(dir), { names: ['apiserver'] });
  expect(renewal.renewed).toMatchObject([{ name: 'apiserver', node: 'cp1', key: 'new' }]);
  expect(renewal.warnings.map(({ message }) => message).join()).toContain('no-such-flag');
});

test('a locked directory and invalid options are rejected, and dry runs write nothing', async () => {
  const cluster = await createCluster(emptyDir(), fileWith());
  const before = snapshot(cluster.dir);

  const lock = acquireLock(cluster.dir, 'bootstrap apply', new Date());
  const changes = [renderNodeFiles, generateUserData, renewCertificates, () => enterNextPhase(cluster, 'all')];
  for (const change of changes) await expect(change(cluster)).rejects.toMatchObject({ code: 'locked' });
  expect((await renewCertificates(cluster, { dryRun: true })).renewed).not.toEqual([]);
  expect((await generateUserData(cluster, { dryRun: true })).nodes).toHaveLength(1);
  lock.release();

  const mistakes = [
    () => renewCertificates(cluster, { dryrun: true } as never),
    () => renewCertificates(cluster, { names: [] }),
    () => renewCertificates(cluster.dir as never),
    () => generateUserData(cluster, { provider: 'amazon' } as never),
    () => generateUserData(cluster, { node: ['cp9'] }),
    () => generateUserData(cluster, { node: ['cp1'], workers: 'pool' }),
    () => enterNextPhase(cluster, 'all', { yes: 'no' } as never),
    () => enterNextPhase(cluster, undefined as never),
    () => enterNextPhase(cluster, 'etc' as never),
  ];
  for (const mistake of mistakes) await expect(mistake()).rejects.toMatchObject({ code: 'usage' });
  expect(snapshot(cluster.dir)).toEqual(before);
});

test('encrypted keys need BOOTSTRAP_AGE_IDENTITY in every call, and stay encrypted on disk', async () => {
  const cluster = await createCluster(emptyDir(), fileWith());
  const key = await textOf(cluster, '/pki/ca.key');
  const identity = await generateX25519Identity();
  const encrypt = ['pki', 'encrypt', '--recipient', await identityToRecipient(identity)];
  expect(bootstrapWith({ BOOTSTRAP_AGE_IDENTITY: identity }, cluster.dir, ...encrypt).status).toBe(0);

  vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', identity);
  expect(await textOf(cluster, '/pki/ca.key')).toBe(key);
  expect((await generateUserData(cluster)).nodes).toHaveLength(1);
  for (const path of ['user-data', 'nodes/cp1/etc/kubernetes/pki/ca.key'])
    expect(existsSync(join(cluster.dir, path))).toBe(false);

  vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', '');
  await expect(renderNodeFiles(cluster)).rejects.toMatchObject({
    code: 'usage',
    hint: expect.stringContaining('BOOTSTRAP_AGE_IDENTITY'),
  });
});
