import { appendFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { minorFacts } from '../../src/kubernetes/versions/facts.ts';
import { bootstrap, bootstrapWith, emptyDir } from '../support/cli.ts';
import { newFile } from '../support/spec.ts';

const POD = `apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  initContainers: [{name: wait, image: example.com/wait:1}]
  containers: [{name: web, image: example.com/web:2}]
  volumes: [{name: model, image: {reference: example.com/model:3}}]
`;
const CRON_JOB = `apiVersion: batch/v1
kind: CronJob
metadata: {name: clean, namespace: default}
spec: {jobTemplate: {spec: {template: {spec: {containers: [{name: clean, image: example.com/clean:4}]}}}}}
`;

/** A cluster with a static pod and an addon. */
function makeCluster(): string {
  const dir = emptyDir();
  mkdirSync(join(dir, 'addons'));
  writeFileSync(join(dir, 'addons/clean.yaml'), CRON_JOB);
  writeFileSync(join(dir, 'web.yaml'), POD);
  const nodes = 'nodes: [{name: cp1, addresses: [192.0.2.1]}]\nnetworking: {plugin: flannel}';
  writeFileSync(
    join(dir, 'cluster.yaml'),
    newFile(`${nodes}\nstaticPods: [{source: web.yaml}]\nkubernetesVersion: v1.36.2`),
  );
  return dir;
}

test('images list prints each image that the nodes pull, also those of static pods and addons', () => {
  const dir = makeCluster();
  expect(bootstrap(dir, 'images', 'list').stdout.trim().split('\n')).toEqual([
    'example.com/clean:4',
    'example.com/model:3',
    'example.com/wait:1',
    'example.com/web:2',
    expect.stringMatching(/^ghcr.io\/flannel-io\/flannel-cni-plugin:v/),
    expect.stringMatching(/^ghcr.io\/flannel-io\/flannel:v/),
    `registry.k8s.io/coredns/coredns:${minorFacts(36).coreDnsTag}`,
    expect.stringMatching(/^registry.k8s.io\/etcd:3.6/),
    ...['kube-apiserver', 'kube-controller-manager', 'kube-proxy', 'kube-scheduler'].map(
      (name) => `registry.k8s.io/${name}:v1.36.2`,
    ),
    `registry.k8s.io/pause:${minorFacts(36).pauseTag}`,
  ]);
  expect(JSON.parse(bootstrap(dir, 'images', 'list', '-o', 'json').stdout)).toContainEqual({
    image: 'example.com/clean:4',
    usedBy: ['CronJob default/clean'],
  });
});

test('images mirror copies the images with skopeo, then selects the registry in the cluster file', () => {
  const dir = makeCluster();
  const before = readFileSync(join(dir, 'cluster.yaml'), 'utf8');
  const skopeo = (script: string) => writeFileSync(join(dir, 'skopeo'), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  const env = { PATH: `${dir}:${process.env['PATH']}` };
  const mirror = () => bootstrapWith(env, dir, 'images', 'mirror', 'registry.example.com/k8s');

  skopeo('echo \'time="now" level=fatal msg="no \\"access\\""\' >&2; exit 1');
  const failed = mirror();
  expect([failed.status, failed.stderr]).toEqual([1, expect.stringMatching(/error: cannot copy .*: no "access"\n/)]);
  expect(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).toBe(before);

  skopeo('echo "$@" >> copied');
  expect(mirror().status).toBe(0);
  const copied = readFileSync(join(dir, 'copied'), 'utf8');
  expect(copied).toContain(
    `docker://registry.k8s.io/coredns/coredns:${minorFacts(36).coreDnsTag} docker://registry.example.com/k8s/coredns:${minorFacts(36).coreDnsTag}\n`,
  );
  // the names of other images do not change
  expect(copied).toContain('docker://example.com/web:2 docker://registry.example.com/k8s/example.com/web:2\n');
  expect(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).toContain('imageRepository: registry.example.com/k8s');
  expect(bootstrap(dir, 'config', 'validate').stderr).not.toContain('thirdPartyImages');
  expect(bootstrap(dir, 'images', 'list').stdout).not.toMatch(/registry\.k8s\.io|ghcr\.io/);
  expect(bootstrap(dir, 'init').status).toBe(0);
  expect(readFileSync(join(dir, 'nodes/cp1/etc/containerd/certs.d/example.com/hosts.toml'), 'utf8')).toBe(
    '[host."https://registry.example.com/v2/k8s/example.com"]\ncapabilities = ["pull", "resolve"]\noverride_path = true\n',
  );
});

const OPERATOR = `apiVersion: example.com/v1
kind: Database
metadata: {name: main, namespace: default}
spec: {image: "apps.example.com:5443/db:5", backup: {image: "quay.io/team/gone:6"}}
`;

test('images that only a custom resource names are listed as guessed, and spec.extraImages adds others', () => {
  const dir = makeCluster();
  writeFileSync(join(dir, 'addons/db.yaml'), OPERATOR);
  const list = (...args: string[]) => bootstrap(dir, 'images', 'list', ...args);
  expect(list().stdout).toContain('apps.example.com:5443/db:5\n');
  expect(list().stderr).toMatch(/^guessed from .*:\n {2}apps.example.com:5443\/db:5\n/);
  const listed = JSON.parse(list('--set', 'spec.extraImages=[quay.io/team/gone:6]', '-o', 'json').stdout);
  expect(listed).toContainEqual({
    image: 'apps.example.com:5443/db:5',
    usedBy: ['Database default/main'],
    guessed: true,
  });
  expect(listed).toContainEqual({ image: 'quay.io/team/gone:6', usedBy: ['spec.extraImages'] });
  expect(list('--set', 'spec.extraImages=[Not An Image]')).toMatchObject({
    status: 65,
    stderr: expect.stringContaining('spec.extraImages[0]'),
  });
});

test("images mirror keeps the user's mirrors and the tags of pinned images, and skips a guess that does not exist", () => {
  const dir = makeCluster();
  const digest = `sha256:${'ab'.repeat(32)}`;
  writeFileSync(join(dir, 'addons/db.yaml'), OPERATOR);
  const own = `  extraImages: ["ghcr.io/team/pinned:7@${digest}", "nginx:1"]\n  registryMirrors:\n    docker.io: cache.example.com:5000 # ours\n`;
  appendFileSync(join(dir, 'cluster.yaml'), own);
  writeFileSync(join(dir, 'skopeo'), '#!/bin/sh\ncase "$*" in *gone*) exit 1 ;; esac\necho "$@" >> copied\n', {
    mode: 0o755,
  });
  const { status, stderr } = bootstrapWith(
    { PATH: `${dir}:${process.env['PATH']}` },
    dir,
    'images',
    'mirror',
    'harbor.example.com/k8s',
  );
  expect([status, stderr]).toEqual([0, expect.stringMatching(/warning: cannot copy quay.io\/team\/gone:6/)]);
  const copied = readFileSync(join(dir, 'copied'), 'utf8');
  expect(copied).toContain(
    'docker://apps.example.com:5443/db:5 docker://harbor.example.com/k8s/apps.example.com-5443/db:5\n',
  );
  expect(copied).toContain(
    `docker://ghcr.io/team/pinned@${digest} docker://harbor.example.com/k8s/ghcr.io/team/pinned:7\n`,
  );
  expect(copied).not.toContain('nginx');
  expect(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).toContain(own);
  const ca = '[{path: "/etc/containerd/certs.d/cache.example.com:5000/ca.crt", content: ours}]';
  appendFileSync(join(dir, 'cluster.yaml'), `  files: ${ca}\n`);
  expect(bootstrap(dir, 'init').status).toBe(0);
  const installed = (path: string) => readFileSync(join(dir, 'nodes/cp1/etc/containerd/certs.d', path), 'utf8');
  expect(installed('docker.io/hosts.toml')).toBe(
    '[host."https://cache.example.com:5000"]\ncapabilities = ["pull", "resolve"]\n',
  );
  expect(installed('apps.example.com:5443/hosts.toml')).toContain('/v2/k8s/apps.example.com-5443"]');
  expect(installed('cache.example.com:5000/ca.crt')).toBe('ours');
});
