import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { minorFacts } from '../../src/kubernetes/versions/facts.ts';
import { openOfflineBundle } from '../../src/offline/bundle.ts';
import { bootstrap, bootstrapWith, emptyDir, filesOf } from '../support/cli.ts';
import { SKOPEO } from '../support/skopeo.ts';
import { file } from '../support/spec.ts';

// @module-tag slow: 5 s

const podman = (script: string) => `#!/bin/sh\n${script}\n`;

function makeCluster() {
  const dir = emptyDir();
  const programs = join(dir, 'bin');
  mkdirSync(programs);
  const program = (name: string, text: string) => writeFileSync(join(programs, name), text, { mode: 0o755 });
  program('skopeo', SKOPEO);
  writeFileSync(
    join(dir, 'cluster.yaml'),
    file('nodes: [{name: cp1, addresses: [192.0.2.1]}]\nkubernetesVersion: v1.36.2'),
  );
  const create = (...options: readonly string[]) =>
    bootstrapWith({ PATH: `${programs}:${process.env['PATH']}` }, dir, 'bundle', 'create', 'offline.tar', ...options);
  return { dir, program, create };
}

test('bundle create writes the images for each architecture, this program and their checksums to one file', () => {
  const { dir, create } = makeCluster();
  const { status, stdout } = create('--arch', 'amd64,arm64', '-o', 'json');
  expect(status).toBe(0);
  const { images } = JSON.parse(stdout);
  expect(images).toContain(`registry.k8s.io/pause:${minorFacts(36).pauseTag}`);

  const bundle = openOfflineBundle(join(dir, 'offline.tar'));
  expect([...bundle.images.keys()]).toEqual(images);
  const listed = JSON.parse(
    bootstrap(dir, 'images', 'list', '--set', 'spec.bundle.file=offline.tar', '-o', 'json').stdout,
  );
  expect(listed).toContainEqual({
    image: `registry.k8s.io/pause:${minorFacts(36).pauseTag}`,
    digest: bundle.images.get(`registry.k8s.io/pause:${minorFacts(36).pauseTag}`),
    usedBy: ['container runtime'],
  });
  expect(
    ['arm64', 's390x'].map((each) => bundle.has(`registry.k8s.io/pause:${minorFacts(36).pauseTag}`, each)),
  ).toEqual([true, false]);
  const blobs = bundle.blobs([`registry.k8s.io/pause:${minorFacts(36).pauseTag}`], 'arm64');
  const content = blobs.map(({ read, size }) => read(0, size).toString());
  expect(content).toContain(`layer of docker://registry.k8s.io/pause:${minorFacts(36).pauseTag} for arm64`);
  expect(content).not.toContain(`layer of docker://registry.k8s.io/pause:${minorFacts(36).pauseTag} for amd64`);

  mkdirSync(join(dir, 'unpacked'));
  execFileSync('tar', ['-xf', 'offline.tar', '-C', 'unpacked'], { cwd: dir });
  execFileSync('sha256sum', ['--quiet', '-c', 'SHA256SUMS'], { cwd: join(dir, 'unpacked') });
  const program = join(dir, 'unpacked/bootstrap/dist/bootstrap.cjs');
  expect(execFileSync(process.execPath, [program, 'images', 'list'], { cwd: dir, encoding: 'utf8' })).toContain(
    'pause',
  );
});

test('bundle create reports an unavailable image, and works when it is available again', () => {
  const { dir, create } = makeCluster();
  writeFileSync(join(dir, 'offline'), '');
  const failed = create();
  expect([failed.status, failed.stderr]).toEqual([
    1,
    expect.stringMatching(/cannot copy registry.*: no route to host/),
  ]);
  expect(filesOf(dir)).not.toContain('offline.tar');
  rmSync(join(dir, 'offline'));
  expect(create().status).toBe(0);
});

test('bundle create adds the packages that a container of the distribution downloads', () => {
  const { dir, program, create } = makeCluster();
  program('podman', podman('echo "E: no such package" >&2; exit 76'));
  const failed = create('--distribution', 'debian:13');
  expect(failed.stderr).toContain('debian:13: the packages cannot be downloaded: E: no such package');
  program(
    'podman',
    podman(
      'echo "$*" | tail -n 1 >asked; mkdir -p packages/debian-13-x86_64; echo deb >packages/debian-13-x86_64/kubelet.deb; tar -c packages',
    ),
  );
  expect(create('--distribution', 'debian:13').status).toBe(0);
  const bundle = openOfflineBundle(join(dir, 'offline.tar'));
  expect([...bundle.platforms]).toEqual(['debian-13-x86_64']);
  expect(bundle.below('packages/debian-13-x86_64').map(({ path }) => path)).toEqual([
    'packages/debian-13-x86_64/kubelet.deb',
  ]);
  expect(readFileSync(join(dir, 'asked'), 'utf8')).toContain('1.36.2 https://pkgs.k8s.io/core:/stable:/v1.36');
});

test('a bundle that was not copied completely is rejected', () => {
  const { dir, create } = makeCluster();
  create();
  const path = join(dir, 'offline.tar');
  truncateSync(path, statSync(path).size - 20_000);
  const { status, stderr } = bootstrap(dir, 'images', 'list', '--set', 'spec.bundle.file=offline.tar');
  expect([status, stderr]).toEqual([64, expect.stringContaining('offline.tar: is incomplete')]);
});

test('a file that is not a bundle is rejected', () => {
  const { dir } = makeCluster();
  writeFileSync(join(dir, 'other.tar'), 'something else');
  const missing = bootstrap(dir, 'preflight', '--bundle', 'none.tar');
  expect([missing.status, missing.stderr]).toEqual([64, expect.stringContaining('none.tar: no such file')]);
  const other = bootstrap(dir, 'preflight', '--bundle', 'other.tar');
  expect([other.status, other.stderr]).toEqual([
    64,
    expect.stringContaining('is not a file from `bootstrap bundle create`'),
  ]);
});

test('bundle create warns about images that cannot start: those of another architecture, and those that are always pulled', () => {
  const { dir, create } = makeCluster();
  mkdirSync(join(dir, 'addons'));
  const containers = '[{name: a, image: "example.com/only-amd64:1"}, {name: b, image: example.com/newest}]';
  writeFileSync(
    join(dir, 'addons/app.yaml'),
    `{apiVersion: v1, kind: Pod, metadata: {name: app}, spec: {containers: ${containers}}}`,
  );
  const { status, stderr } = create('--arch', 'amd64,arm64');
  expect(status).toBe(0);
  expect(stderr).toContain('example.com/only-amd64:1 exists only for amd64, so its pods cannot run on arm64');
  expect(stderr).toContain('addons/app.yaml: example.com/newest is pulled at each start');
  const bundle = openOfflineBundle(join(dir, 'offline.tar'));
  expect(['amd64', 'arm64'].map((each) => bundle.has('example.com/only-amd64:1', each))).toEqual([true, false]);
});
