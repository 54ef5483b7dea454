import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { cpSync, existsSync, readFileSync, statSync } from 'node:fs';
import { basename, join } from 'node:path';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrap, clusterDir, emptyDir, snapshot } from '../support/cli.ts';
import { unprotectedFile } from '../support/spec.ts';

// @module-tag slow: 5 s

function cluster(more = ''): string {
  const dir = clusterDir(unprotectedFile(`nodes: [{name: cp1, addresses: [10.0.0.11]}]${more}`));
  expect(bootstrap(dir, 'init').status).toBe(0);
  return dir;
}

test('a read-only kubeconfig can only be read by its owner, and expires soon', () => {
  const dir = cluster();
  const { '.gitignore': _, ...before } = snapshot(dir);
  const ran = bootstrap(dir, 'kubeconfig', 'ann', '--out', 'ann.conf');
  expect(ran, ran.stderr).toMatchObject({ status: 0, stdout: 'ann.conf: read-only access for ann\n' });
  expect(ran.stderr).toMatch(/cannot be revoked/);
  const path = join(dir, 'ann.conf');
  expect(statSync(path).mode & 0o777).toBe(0o600);
  const { users, clusters } = parse(readFileSync(path, 'utf8'));
  const certificate = new X509Certificate(Buffer.from(users[0].user['client-certificate-data'], 'base64'));
  // the name of a person must not be that of a user who is bound to more
  expect(certificate.subject.split('\n').sort()).toEqual(['CN=bootstrap:reader:ann', 'O=bootstrap:readers']);
  const days = (Date.parse(certificate.validTo) - Date.now()) / 864e5;
  expect(days).toBeGreaterThan(29);
  expect(days).toBeLessThanOrEqual(30);
  expect(clusters[0].cluster.server).toBe('https://10.0.0.11:6443');
  expect(snapshot(dir)).toMatchObject(before);
  // it lies in the cluster directory, and holds a key
  const git = (...args: readonly string[]) => execFileSync('git', args, { cwd: dir, encoding: 'utf8' });
  git('init', '-q');
  git('add', '.');
  expect(git('ls-files').split('\n')).toContain('cluster.yaml');
  expect(git('ls-files')).not.toContain('ann.conf');
});

test('a kubeconfig replaces an earlier one of the same user, but no other file', () => {
  const dir = cluster('\npki: {certValidity: 168h}');
  const make = (name: string, out: string) => bootstrap(dir, 'kubeconfig', name, '--out', out);
  expect([make('ann', 'ann.conf').status, make('ann', 'ann.conf').status]).toEqual([0, 0]);
  for (const out of ['cluster.yaml', 'admin.conf']) {
    const ran = make('ann', out);
    expect([ran.status, ran.stderr]).toEqual([64, expect.stringContaining(`${out} exists`)]);
  }
});

test('no read-only kubeconfig is created if etcd would give its certificate full access', () => {
  const own = join(emptyDir(), 'pki');
  const source = cluster();
  for (const path of ['ca.crt', 'ca.key', 'etcd/ca.crt', 'etcd/ca.key'])
    cpSync(join(source, 'pki', basename(path)), join(own, path));
  const external = `etcd: {external: {endpoints: ['https://10.0.0.9:2379'], caFile: /etc/kubernetes/pki/ca.crt}}`;
  for (const [spec, remedy] of [
    [
      'exceptions: [{code: shared-etcd-ca, setting: pki/etcd/ca.crt}]',
      '`bootstrap certs rotate-ca etcd --apply` to create a separate CA for etcd',
    ],
    [external, 'spec.etcd.external.caFile'],
  ]) {
    const dir = clusterDir(unprotectedFile(`nodes: [{name: cp1, addresses: [10.0.0.11]}]\n${spec}`));
    const init = bootstrap(dir, 'init', '--pki', own);
    expect(init.status, init.stderr).toBe(0);
    const ran = bootstrap(dir, 'kubeconfig', 'ann', '--out', 'ann.conf');
    expect([ran.status, ran.stderr]).toEqual([76, expect.stringContaining('etcd trusts the cluster CA')]);
    expect(ran.stderr).toContain(remedy);
    expect(existsSync(join(dir, 'ann.conf'))).toBe(false);
  }
});

test.each([
  [['a,O=system:masters'], 'is not a valid name for the certificate'],
  [['ann', '--validity-period', '9000h'], 'must be between 1s and 8760h'],
  [['ann', '--validity-period', '0'], 'must be between 1s and 8760h'],
])('kubeconfig %j is rejected', (args, why) => {
  const ran = bootstrap(cluster(), 'kubeconfig', ...args, '--out', 'x.conf');
  expect(ran.status).toBe(64);
  expect(ran.stderr).toContain(why);
});
