import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { VERSIONS } from '../../src/kubernetes/versions/default-versions.ts';
import { bootstrap, emptyDir, HA_OPTIONS } from '../support/cli.ts';
import { newFile } from '../support/spec.ts';

const DIGEST = `sha256:${'7'.repeat(64)}`;
const NODE = 'nodes: [{name: cp1, addresses: [192.0.2.1]}]';
const API_SERVER = `registry.k8s.io/kube-apiserver:v1.35.2@${DIGEST}`;

function clusterWith(spec: string) {
  const dir = emptyDir();
  const read = (path = 'cluster.yaml') => readFileSync(join(dir, path), 'utf8');
  const write = (text: string) => writeFileSync(join(dir, 'cluster.yaml'), newFile(`${NODE}\n${text}`));
  const run = (...args: readonly string[]) => bootstrap(dir, ...args);
  const list = () => {
    const { status, stdout, stderr } = run('images', 'list');
    expect(status, stderr).toBe(0);
    return stdout.trim().split('\n');
  };
  write(spec);
  return { read, write, run, list };
}

/** `spec.images` for these tags. */
const pinsFor = (tags: readonly string[]) =>
  `images: ${JSON.stringify(Object.fromEntries(tags.map((tag) => [/([^/]+):[^:]+$/.exec(tag)?.[1], `${tag}@${DIGEST}`])))}`;

test.each(['kube-vip', 'haproxy-keepalived'])('with %s, every image follows its pin, and no other tag', (type) => {
  const spec = `controlPlaneEndpoint: 192.0.2.9:${type === 'kube-vip' ? 6443 : 8443}
loadBalancer: {type: ${type}, interface: eth0}
networking: {plugin: flannel, networkPolicy: true}
monitoring: {serviceAccounts: [monitoring/prometheus]}`;
  const { write, run, list } = clusterWith(spec);
  const tags = list();
  expect(tags.length).toBeGreaterThan(11);

  write(`${spec}\n${pinsFor(tags)}`);
  expect(list()).toEqual(tags.map((tag) => `${tag}@${DIGEST}`));

  write(`${spec}\n${pinsFor(tags.map((tag) => `${tag}-old`))}`);
  const { status, stderr } = run('config', 'validate');
  expect(status).toBe(65);
  for (const tag of tags) expect(stderr).toContain(`has no pin for ${tag},`);
});

test.each([
  ['spec.kubernetesVersion=v1.35.3', 'registry.k8s.io/kube-apiserver:v1.35.3, only for v1.35.2'],
  [
    'spec.imageRepository=example.com',
    'example.com/kube-apiserver:v1.35.2, only for registry.k8s.io/kube-apiserver:v1.35.2',
  ],
])('with --set %s, nothing is installed without a new pin', (set, missing) => {
  const { run } = clusterWith(`kubernetesVersion: v1.35.2\nimages: {kube-apiserver: "${API_SERVER}"}`);
  expect(run('init').status).toBe(0);

  for (const command of [['render'], ['plan'], ['user-data'], ['bundle', 'create', 'offline.tar']]) {
    const { status, stderr } = run(...command, '--set', set);
    expect([status, stderr]).toEqual([65, expect.stringContaining(`has no pin for ${missing}`)]);
    expect(stderr).toContain('run `bootstrap images pin` with the same --set');
  }
});

test('a missing pin does not block a renewal, which keeps the pinned manifest', () => {
  const pins = `images: {kube-apiserver: "${API_SERVER}"}`;
  const { read, write, run } = clusterWith(`kubernetesVersion: v1.35.2\n${pins}`);
  run('init');
  const before = read('nodes/cp1/etc/kubernetes/pki/apiserver.crt');

  write(`kubernetesVersion: v1.35.3\n${pins}`);
  const { status, stderr } = run('certs', 'renew');
  expect([status, stderr]).toEqual([0, expect.stringContaining('has no pin')]);
  expect(read('nodes/cp1/etc/kubernetes/pki/apiserver.crt')).not.toBe(before);
  expect(read('nodes/cp1/etc/kubernetes/manifests/kube-apiserver.yaml')).toContain(API_SERVER);
});

test('a missing pin does not block `upgrade --undo`', () => {
  const { read, run } = clusterWith(
    `kubernetesVersion: v1.35.2\nupgrade: {from: v1.34.3}\nimages: {kube-apiserver: "${API_SERVER}"}`,
  );
  const { status, stderr } = run('upgrade', '--undo', '--no-apply');
  expect([status, stderr]).toEqual([0, expect.stringContaining('so the tag is used')]);
  expect(read()).toContain('kubernetesVersion: v1.34.3');
});

test('a missing pin blocks neither the replacement nor the removal of a machine', () => {
  const dir = emptyDir();
  expect(bootstrap(dir, 'init', ...HA_OPTIONS, '--worker', 'w1=10.0.0.14').status).toBe(0);
  const stale = ['--set', `spec.images.etcd=registry.k8s.io/etcd:3.6.1-0@${DIGEST}`];

  for (const command of [
    ['nodes', 'replace', 'cp1', '--address', '10.0.0.21', '--no-apply'],
    ['nodes', 'remove', 'w1', '--no-apply'],
  ]) {
    const { status, stderr } = bootstrap(dir, ...command, ...stale);
    expect([status, stderr]).toEqual([0, expect.stringContaining('so the tag is used')]);
  }
});

test('an upgrade reports the missing pins of all its steps before it changes anything', () => {
  const { read, write, run, list } = clusterWith('kubernetesVersion: v1.33.4');
  write(`kubernetesVersion: v1.33.4\n${pinsFor(list())}`);
  const before = read();

  for (const option of ['--yes', '--dry-run', '--no-apply']) {
    const { status, stderr } = run('upgrade', '--to', 'v1.35.2', option);
    expect(status).toBe(65);
    for (const text of ['kube-proxy:v1.34.', 'kube-proxy:v1.35.2', 'etcd:3.6.', '`bootstrap images pin --to v1.35.2`'])
      expect(stderr).toContain(text);
  }
  expect(read()).toBe(before);
});

test('a reference can name another repository', () => {
  const own = `example.com/builds/apiserver:v1.35.2@${DIGEST}`;
  expect(clusterWith(`kubernetesVersion: v1.35.2\nimages: {kube-apiserver: "${own}"}`).list()).toContain(own);
});

test('a node gets the pin of the image that has etcdutl, if its own etcd image has none', () => {
  const pins = ['3.6.4-0', VERSIONS.etcd['3.6']].map((tag) => `registry.k8s.io/etcd:${tag}@${DIGEST}`);
  const { read, run, list } = clusterWith(
    `kubernetesVersion: v1.35.2\netcd: {local: {imageTag: 3.6.4-0}}\nimages: {etcd: ${JSON.stringify(pins)}}`,
  );
  run('init');
  expect(read('nodes/cp1/etc/kubernetes/etcdutl-image')).toBe(`${pins[1]}\n`);
  expect(list()).toEqual(expect.arrayContaining(pins));
});

test.each([
  [`etcd: {local: {imageTag: "3.6.16-0@${DIGEST}"}}`, 'pin the digest in spec.images'],
  [`images: {etcd: "registry.k8s.io/etcd@${DIGEST}"}`, 'a full reference with a tag'],
  ['images: {etcd: "registry.k8s.io/etcd:3.6.16-0@sha256:77"}', '64 hexadecimal digits'],
  [`images: {kube-apiserver: ["${API_SERVER}", "${API_SERVER}"]}`, 'second pin for the tag v1.35.2'],
  [`images: {kube-apiservr: "${API_SERVER}"}`, 'kube-apiserver'],
])('%s is rejected', (spec, message) => {
  const { status, stderr } = clusterWith(spec).run('config', 'validate');
  expect([status, stderr]).toEqual([65, expect.stringContaining(message)]);
});
