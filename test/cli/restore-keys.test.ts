import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrapWith, clusterDir, emptyDir } from '../support/cli.ts';
import { unprotectedFile } from '../support/spec.ts';

/** Every kind of certificate and key that a node can have. */
const SPEC = `controlPlaneEndpoint: 192.0.2.100
loadBalancer: {type: kube-vip}
transport: local
encryption: {provider: secretbox}
kubelet: {serverCertificates: true}
serve: {endpoint: 192.0.2.9}
staticPods:
- {via: http, manifest: {apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: web, image: web}]}}}
nodes: [{name: cp1, addresses: [192.0.2.1]}]`;

test('the keys of a lost cluster directory are restored from the nodes, without the API', () => {
  const dir = clusterDir(unprotectedFile(SPEC));
  const root = emptyDir();
  const run = (status: number, ...words: readonly string[]) => {
    const ran = bootstrapWith({ BOOTSTRAP_NODE_ROOT: root }, dir, ...words);
    expect(ran.status, `${words.join(' ')}\n${ran.stdout}${ran.stderr}`).toBe(status);
    return ran.stdout + ran.stderr;
  };
  const pki = () => {
    const entries = readdirSync(join(dir, 'pki'), { recursive: true, withFileTypes: true });
    const files = entries.filter((entry) => entry.isFile()).map(({ parentPath, name }) => join(parentPath, name));
    return new Map(files.map((path) => [path.slice(join(dir, 'pki/').length), readFileSync(path, 'utf8')]));
  };
  run(0, 'init');
  // the old endpoint stays in the certificates
  writeFileSync(join(dir, 'cluster.yaml'), unprotectedFile(SPEC.replace('192.0.2.100', '192.0.2.101')));
  run(0, 'render');
  cpSync(join(dir, 'nodes/cp1'), root, { recursive: true });
  mkdirSync(join(root, 'var/lib/bootstrap'), { recursive: true });
  cpSync(join(dir, 'pki/generations'), join(root, 'var/lib/bootstrap/generations'));
  writeFileSync(join(root, 'var/lib/bootstrap/current'), '1\n');
  const before = pki();
  for (const name of ['pki', 'nodes', 'admin.conf', 'super-admin.conf']) rmSync(join(dir, name), { recursive: true });

  const printed = run(0, 'init', '--from-cluster', 'none.conf');
  expect(printed).toContain('was not compared with the last applied one: none.conf: cannot be read');
  expect(printed).toContain('bootstrap certs rotate-ca etcd,front-proxy --lost-key --apply');
  const after = pki();
  const other = [...before].flatMap(([path, text]) => (after.get(path) === text ? [] : [path]));
  // these are on no node
  const lost = ['admin', 'super-admin', 'serve'].flatMap((name) => [`${name}.crt`, `${name}.key`]);
  expect(other.sort()).toEqual([...lost, 'etcd/ca.key', 'front-proxy-ca.key', 'generations'].sort());
  expect(after.get('generations')).toContain(before.get('generations'));

  expect(run(64, 'certs', 'rotate-ca', 'etcd,front-proxy')).toContain('If that key is lost');
  expect(run(0, 'certs', 'rotate-ca', 'etcd,front-proxy', '--lost-key')).toContain(
    'bootstrap certs rotate-ca etcd,front-proxy --apply',
  );
  expect(pki().get('rotation/new/etcd/ca.key')).toContain('PRIVATE KEY');
});
