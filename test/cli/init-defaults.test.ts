import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrapHere, emptyDir, HA_OPTIONS } from '../support/cli.ts';

const ALL = ['networkPolicy', 'blockMetadata', 'firewallSources', 'provider', 'extendOnNodes', 'schedule'];

/** The fields that `init` has written with a comment. */
async function linesOf(dir: string, ...args: readonly string[]): Promise<readonly string[]> {
  const { status, stderr } = await bootstrapHere(dir, 'init', ...args);
  expect(status, stderr).toBe(0);
  const text = readFileSync(join(dir, 'cluster.yaml'), 'utf8');
  return ALL.filter((field) => new RegExp(`^ +${field}: .* # \\w`, 'm').test(text));
}

const except = (...fields: readonly string[]) => ALL.filter((field) => !fields.includes(field));

test('`init` turns the features on, and a second run keeps a file without them', async () => {
  const dir = emptyDir();
  expect(await linesOf(dir, ...HA_OPTIONS)).toEqual(ALL);
  const onNode = (path: string) => readFileSync(join(dir, 'nodes/cp1/etc', path), 'utf8');
  expect(onNode('kubernetes/manifests/kube-apiserver.yaml')).toContain('--encryption-provider-config');
  for (const timer of ['backup', 'extend'])
    expect(onNode(`systemd/system/bootstrap-${timer}.timer`)).toContain('[Timer]');
  expect((await bootstrapHere(dir, 'images', 'list')).stdout).toContain('kube-router');

  const older = emptyDir();
  const { spec, ...head } = parse(readFileSync(join(dir, 'cluster.yaml'), 'utf8'));
  const { encryption: _, pki: __, etcd: ___, ...rest } = spec;
  const text = JSON.stringify({ ...head, spec: { ...rest, networking: { plugin: 'flannel' } } });
  writeFileSync(join(older, 'cluster.yaml'), text);
  await linesOf(older, ...HA_OPTIONS);
  expect(readFileSync(join(older, 'cluster.yaml'), 'utf8')).toBe(text);
});

test.each([
  ['spec.networking.plugin=none', 'networkPolicy'],
  ['spec.networking.networkPolicy=false', 'networkPolicy'],
  ['spec.networking.podSubnet=10.244.0.0/16,fd00:10::/56', 'networkPolicy'],
  ['spec.networking.firewallSources=[10.0.0.0/16]', 'firewallSources'],
  ['spec.encryption=null', 'provider'],
  ['spec.encryption.provider=aescbc', 'provider'],
  ['spec.pki.extendOnNodes=false', 'extendOnNodes'],
  ['spec.etcd.backup=null', 'schedule'],
  ['spec.etcd.backup.schedule=hourly', 'schedule'],
  ['spec.etcd.backup.keep=3', ''],
  ['spec.nodes[0].ssh.user=ann', ''],
  ['spec.etcd.external={endpoints: ["https://10.1.0.1:2379"], caFile: /etc/etcd/ca.pem}', 'schedule'],
])('with --set %s, `init` does not write %j', async (setting, field) => {
  expect(await linesOf(emptyDir(), '--node', 'cp1=10.0.0.11', '--set', setting)).toEqual(except(field));
});

test('`init` repeats nothing that a profile has decided', async () => {
  const dir = emptyDir();
  mkdirSync(join(dir, 'profiles'));
  const spec = { pki: { extendOnNodes: false }, etcd: { backup: { schedule: 'hourly' } }, encryption: null };
  const profile = { apiVersion: 'bootstrap/v1alpha1', kind: 'Profile', spec };
  writeFileSync(join(dir, 'profiles/team.yaml'), JSON.stringify(profile));
  expect(await linesOf(dir, ...HA_OPTIONS, '--profile', 'team')).toEqual(
    except('provider', 'extendOnNodes', 'schedule'),
  );
});

test('the keys of a running cluster turn nothing on, and a CA without its key no extension', async () => {
  const source = emptyDir();
  await linesOf(source, ...HA_OPTIONS);
  const pki = join(source, 'pki');
  expect(await linesOf(emptyDir(), ...HA_OPTIONS, '--pki', pki)).toEqual([]);

  for (const name of ['sa.key', 'sa.pub', 'front-proxy-ca.key']) rmSync(join(pki, name));
  const dir = emptyDir();
  await bootstrapHere(dir, 'init', ...HA_OPTIONS, '--pki', pki);
  expect(parse(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).spec).toMatchObject({ encryption: {} });
  expect(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).not.toContain('extendOnNodes');
});

test('`certs export --remove-key` says what to change first, and then works', async () => {
  const dir = emptyDir();
  await linesOf(dir, ...HA_OPTIONS);
  const remove = () => bootstrapHere(dir, 'certs', 'export', 'etcd', '--out', emptyDir(), '--remove-key', '--yes');
  expect((await remove()).stderr.replaceAll(/\s+/g, ' ')).toMatch(/extendOnNodes.*first set the field to false/);

  const file = join(dir, 'cluster.yaml');
  writeFileSync(file, readFileSync(file, 'utf8').replace('extendOnNodes: true', 'extendOnNodes: false'));
  await bootstrapHere(dir, 'render');
  expect(await remove()).toMatchObject({ status: 0 });
});

test('a second `init` without the cluster file writes the lines again', async () => {
  const dir = emptyDir();
  const all = await linesOf(dir, ...HA_OPTIONS);
  rmSync(join(dir, 'cluster.yaml'));
  expect(await linesOf(dir, ...HA_OPTIONS)).toEqual(all);
});
