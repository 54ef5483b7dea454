import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { newIdentity } from '../../src/pki/age/age.ts';
import { deployment } from '../support/charts.ts';
import { BOOTSTRAP, bootstrap, emptyDir } from '../support/cli.ts';
import { EXAMPLES } from '../support/examples.ts';
import { newFile } from '../support/spec.ts';

// @module-tag slow: 5 s

const NODES = 'nodes: [{name: cp1, addresses: [10.0.0.11]}, {name: w1, role: worker, addresses: [10.0.0.21]}]';
const SECRET =
  'apiVersion: v1\nkind: Secret\nmetadata: {name: token, namespace: default}\nstringData: {image: example.com/hunter:2}\n';

function directory(spec: string, files: Readonly<Record<string, string>> = {}, nodes = NODES): string {
  const dir = join(emptyDir(), 'prod');
  for (const [name, text] of Object.entries({ 'cluster.yaml': newFile(`${nodes}\n${spec}`), ...files })) {
    mkdirSync(dirname(join(dir, name)), { recursive: true });
    writeFileSync(join(dir, name), text);
  }
  return dir;
}

test.each([...EXAMPLES])('the example "%s" is valid', (_, { spec, files }) => {
  const fields = Object.entries(spec).map(([key, value]) => `${key}: ${JSON.stringify(value)}`);
  expect(bootstrap(directory(fields.join('\n'), Object.fromEntries(files)), 'config', 'validate')).toMatchObject({
    status: 0,
    stderr: expect.not.stringContaining('warning'),
  });
});

const chart = (fields: string) => `charts: [{name: a, namespace: a, ${fields}}]`;
const OCI = 'chart: oci://example.com/a, version: 1.0.0';
const CILIUM = 'networking: {plugin: cilium, cilium: {version: 1.19.5';

test.each([
  [chart('chart: a, version: 1.0.0'), /cluster.yaml:5:\d+: spec.charts\[0\].chart: needs "repository"/],
  [chart('chart: oci://example.com/a, version: ^1.0.0'), /is not an exact version/],
  [chart('chart: --post-renderer=x, version: 1.0.0'), /is not the name of a chart/],
  [chart('chart: a, repository: "s3://bucket", version: 1.0.0'), /is not an http\(s\) URL/],
  [chart('chart: a.tgz, version: 1.0.0'), /chart: file "a.tgz" not found/],
  [chart(`${OCI}, valuesFiles: [/etc/hostname]`), /valuesFiles\[0\]: .* is outside of the cluster directory/],
  [chart(`${OCI}, valuesFiles: [pki/ca.key]`), /is one of bootstrap's own secrets/],
  [chart(`${OCI}, valuesFiles: [a.yaml.age]`), /must be in charts\//],
  [`charts: [{name: 1-a, namespace: a, ${OCI}}, {name: 2-a, namespace: a, ${OCI}}]`, /is also the release a\/a/],
  ['networking: {plugin: cilium}', /needs the version of Cilium's chart/],
  [`${CILIUM}, values: {kubeProxyReplacement: false}}}\nproxy: {disabled: true}`, /Services would not work/],
  [
    `networking: {plugin: flannel}\n${chart('chart: oci://example.com/cilium, version: 1.19.5')}`,
    /two network plugins: flannel .* and Cilium/,
  ],
  ['kubelet: {config: {providerID: "hcloud://1"}}', /spec.nodes\[0\] and spec.nodes\[1\] have the same provider ID/],
  ['loadBalancer: {services: true}', /needs `type: kube-vip`/],
])('%s is rejected', (spec, message) => {
  expect(bootstrap(directory(spec), 'config', 'validate')).toMatchObject({
    status: 65,
    stderr: expect.stringMatching(message),
  });
});

test('a network plugin in addons/ conflicts with that of the cluster file', () => {
  const dir = directory(`${CILIUM}}}`, { 'addons/calico.yaml': deployment('tigera-operator', 'example.com/a:1', 'a') });
  expect(bootstrap(dir, 'config', 'validate').stderr).toContain(
    'Cilium (spec.networking.cilium) and Calico (addons/calico.yaml)',
  );
});

test('files in common/addons/ are read, unless the cluster has one with the same name', () => {
  const dir = directory('', {
    '../common/addons/a.yaml': deployment('a', 'example.com/common-a:1', 'a'),
    '../common/addons/b.yaml': deployment('b', 'example.com/common-b:1', 'b'),
    'addons/b.yaml': deployment('b', 'example.com/own-b:1', 'b'),
  });
  expect(bootstrap(dir, 'images', 'list').stdout.match(/example.*/g)).toEqual([
    'example.com/common-a:1',
    'example.com/own-b:1',
  ]);
});

test('all kubelets get the flag of the cloud provider, and their own ID', () => {
  const dir = directory(
    'cloudProvider: external',
    {},
    NODES.replace('role: worker', 'role: worker, providerID: "hcloud://4711"'),
  );
  expect(bootstrap(dir, 'init').status).toBe(0);
  const read = (path: string) => readFileSync(join(dir, 'nodes', path), 'utf8');
  for (const node of ['cp1', 'w1']) {
    expect(read(`${node}/etc/systemd/system/kubelet.service.d/20-bootstrap.conf`)).toContain(
      '--cloud-provider=external',
    );
    expect(read(`${node}/var/lib/kubelet/config.yaml`).includes('providerID: hcloud://4711')).toBe(node === 'w1');
  }
});

describe('an addon with a Secret', () => {
  test('gets a warning if the keys are encrypted, can be encrypted and edited, and follows the recipients', async () => {
    const [ann, bob] = [await newIdentity(), await newIdentity()];
    const dir = directory('', { 'addons/token.yaml': `${SECRET}---\n${deployment('a', 'example.com/a:1', 'a')}` });
    // each in its own process, which has decrypted nothing yet
    const as = (who: typeof ann, ...args: readonly string[]) => {
      const env = { ...process.env, BOOTSTRAP_AGE_IDENTITY: who.secret.reveal() };
      return spawnSync(process.execPath, [BOOTSTRAP, ...args], { cwd: dir, env, encoding: 'utf8' });
    };
    expect(as(ann, 'init').status).toBe(0);
    expect(as(ann, 'config', 'validate').stderr).not.toContain('warning');
    expect(as(ann, 'pki', 'encrypt', 'addons/token.yaml').stderr).toContain('the keys are not encrypted yet');
    expect(as(ann, 'pki', 'encrypt').status).toBe(0);
    expect(as(ann, 'config', 'validate').stderr).toContain('bootstrap pki encrypt addons/token.yaml');
    expect(as(ann, 'pki', 'encrypt', 'cluster.yaml').status).toBe(64);
    expect(as(ann, 'pki', 'encrypt', 'addons/token.yaml').status).toBe(0);
    expect(existsSync(join(dir, 'addons/token.yaml'))).toBe(false);
    expect(as(bob, 'config', 'validate')).toMatchObject({
      status: 0,
      stderr: expect.stringContaining('was not checked'),
    });
    expect(as(bob, 'images', 'list')).toMatchObject({
      status: 1,
      stderr: expect.stringContaining('cannot decrypt addons/token.yaml.age'),
    });
    expect(as(ann, 'pki', 'rekey', '--recipient', bob.recipient).status).toBe(0);
    expect(as(bob, 'images', 'list').stdout).toContain('example.com/a:1');
    expect(as(bob, 'pki', 'decrypt', 'addons/token.yaml.age').status).toBe(0);
    expect(readFileSync(join(dir, 'addons/token.yaml'), 'utf8')).toContain(SECRET);
    expect(readFileSync(join(dir, '.gitignore'), 'utf8')).toContain('/addons/token.yaml\n');
  });
});
