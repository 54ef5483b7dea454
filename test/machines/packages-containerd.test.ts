import { execFileSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import type { PackageOrigin } from '../../src/config/cluster.ts';
import { type CompletePackages, openPackages } from '../../src/machines/packages.ts';
import { makeAptBox } from '../support/apt-box.ts';
import { PACKAGE, program } from '../support/node-box.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 20 s

const CONFIG = '/etc/containerd/config.toml';
const SOURCE = '/etc/apt/sources.list.d/containerd.list';

let box: ReturnType<typeof makeAptBox>;
let packages: CompletePackages;

const from = (apt = '', name = 'containerd'): PackageOrigin => ({
  ...{ kind: 'repository', name, url: '', key: '' },
  fallback: { apt, dnf: '', minimum: '2.2.0', choices: ['2.3', '2.4', '2.5', '2.2'] },
});

async function install(origin: PackageOrigin, version = '') {
  await packages.prepare('containerd', version, origin);
  await packages.install('containerd', ['other-runtime']);
  return installed();
}

const held = () => execFileSync('apt-mark', ['showhold'], { env: { ...process.env, ...box.env }, encoding: 'utf8' });

async function installed() {
  const { containerdPackage, versions } = await packages.installed();
  return `${containerdPackage} ${versions.containerd}`;
}

describe.skipIf(!needTool('apt-get') || !needTool('curl'))('containerd from apt', () => {
  beforeEach(() => {
    box = makeAptBox();
    packages = openPackages(box.transport(box.env), { packageDir: PACKAGE, signal: new AbortController().signal });
  });
  afterEach(() => box.remove());

  test("a new machine gets the default minor version, and Docker's package only if its distribution lacks it", async () => {
    const docker = box.publishAtDocker(...['2.4.2', '2.3.4', '2.3.1'].map((each) => box.dockerContainerd(each)));
    box.publish(...box.debianContainerd('2.3.0'));
    await packages.prepare('containerd', '', from(docker));
    expect(box.has(SOURCE)).toBe(false);
    box.publish(...box.debianContainerd('2.2.1'));
    expect(await install(from(docker))).toBe('containerd.io 2.3.4');
    expect(box.read('/var/lib/dpkg/status')).toContain('Status: hold ok installed');
  });

  test('without the default minor version, the next newer one is chosen', async () => {
    box.publish(...['2.5.0', '2.4.2', '2.2.1'].map((each) => box.dockerContainerd(each)));
    expect(await packages.prepare('containerd', '', from())).toBe('2.4');
  });

  test('a hold waits for the lock of dpkg, and fails for other errors', async () => {
    box.publish(...box.debianContainerd('2.3.0'));
    const lock = 'echo "dpkg: error: dpkg frontend lock was locked by another process"';
    program(
      join(box.dir, 'bin/apt-mark'),
      `if mkdir "$0.once"; then ${lock}; else echo 'E: broken'; fi 2>&-; exit 100`,
    );
    program(join(box.dir, 'bin/sleep'), '');
    await expect(install(from())).rejects.toThrow(/not held: E: broken.*apt-mark hold containerd`/s);
  });

  test('after an upgrade, a failed hold is returned, so that the node is still checked', async () => {
    box.publish(...['2.2.1', '2.3.4'].map((each) => box.dockerContainerd(each)));
    await install(from(), '2.2');
    program(join(box.dir, 'bin/apt-mark'), `echo 'E: broken'; exit 100`);
    await packages.prepare('containerd', '2.3', from());
    expect(await packages.install('containerd')).toMatch(/not held: E: broken.*apt-mark hold containerd.io`/s);
    expect((await packages.installed()).versions.containerd).toBe('2.3.4');
  });

  test('the package is held after a new version did not keep running', async () => {
    box.publish(...['2.2.1', '2.3.4'].map((each) => box.dockerContainerd(each)));
    await install(from(), '2.2');
    program(
      join(box.dir, 'bin/systemctl'),
      `case $1 in restart) ! grep -q 2.3.4 ${box.at('/usr/bin/containerd')} ;; esac`,
    );
    await expect(install(from(), '2.3')).rejects.toThrow('2.2.1 was restored');
    expect(held()).toBe('containerd.io\n');
  });

  test.each(['gpg', 'dists'])(
    "without %s of Docker's repository, only a supported local version is taken",
    async (lost) => {
      const docker = box.publishAtDocker(box.dockerContainerd('2.3.4'));
      rmSync(join(box.shelf, 'debian', lost), { recursive: true });
      box.publish(...box.debianContainerd('1.7.24'));
      await expect(install(from(docker))).rejects.toThrow(`${docker}/debian`);
      box.publish(...box.debianContainerd('2.2.1'));
      expect([await packages.prepare('containerd', '', from(docker)), box.has(SOURCE)]).toEqual(['2.2', false]);
    },
  );

  test.each([
    ['its configuration', () => {}, 'version = 2\n'],
    ['having no configuration', () => rmSync(box.at(CONFIG)), undefined],
  ])("a node moves from its held package to Docker's and keeps %s", async (_, prepare, config) => {
    box.publish(...box.debianContainerd('1.7.24'));
    expect(await install(from())).toBe('containerd 1.7.24~ds1');
    prepare();
    expect(await install(from(box.publishAtDocker(box.dockerContainerd('2.3.4'))))).toBe('containerd.io 2.3.4');
    expect(box.has(CONFIG) ? box.read(CONFIG) : undefined).toBe(config);
    await packages.back('containerd');
    expect([await installed(), (await packages.installed()).revertedContainerd]).toEqual(['containerd 1.7.24~ds1', '']);
    expect(await install(from('', 'containerd.io'))).toBe('containerd.io 2.3.4');
    expect(await packages.installed()).not.toHaveProperty('revertedContainerd');
  });

  test('a package that needs the old containerd is never removed', async () => {
    const docker = box.packageOf('docker.io', '26', '', { control: 'Depends: containerd (>= 1.2)\n' });
    box.publish(...box.debianContainerd('1.7.24'), docker, box.dockerContainerd('2.3.4'));
    await install(from(), '1.7');
    execFileSync('apt-get', ['-y', 'install', 'docker.io'], { env: { ...process.env, ...box.env }, stdio: 'pipe' });
    await expect(install(from('', 'containerd.io'))).rejects.toMatchObject({
      code: 'refused',
      message: expect.stringContaining('would remove these packages, which need the old one: docker.io'),
    });
    expect(await installed()).toBe('containerd 1.7.24~ds1');
  });

  test("if the installation fails, the old programs are restored and the error has dpkg's reason", async () => {
    const failing = box.dockerContainerd('2.3.4', { 'DEBIAN/preinst': '#!/bin/sh\nexit 3\n' });
    box.publish(...box.debianContainerd('1.7.24'), failing);
    await install(from(), '1.7');
    await expect(install(from(), '2.3')).rejects.toThrow(/1\.7\.24~ds1 was restored: .*error exit status 3/s);
    expect([(await packages.installed()).versions.containerd, box.read(CONFIG)]).toEqual([
      '1.7.24~ds1',
      'version = 2\n',
    ]);
    box.publish(...box.debianContainerd('1.7.24'), box.dockerContainerd('2.3.5'));
    expect(await install(from(), '2.3')).toBe('containerd.io 2.3.5');
    expect(box.read(CONFIG)).toBe('version = 2\n');
  });

  test('if no source has a suitable version, the error lists the others, and no useless source is left', async () => {
    box.publish(...box.debianContainerd('1.7.24'));
    await expect(install(from(), '2.3')).rejects.toThrow(/no containerd 2\.3 here: 1\.7\.24.*aptRepository/s);
    await expect(install(from(box.publishAtDocker(box.dockerContainerd('1.7.28'))))).rejects.toThrow(
      'apt has no containerd 2.2.0 or later here: 1.7.24~ds1-6 1.7.28-1',
    );
    expect(box.has(SOURCE)).toBe(false);
  });
});
