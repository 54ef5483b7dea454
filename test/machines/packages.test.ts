import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import type { PackageOrigin } from '../../src/config/cluster.ts';
import { type CompletePackages, openPackages } from '../../src/machines/packages.ts';
import { makeAptBox, sha256Of } from '../support/apt-box.ts';
import { PACKAGE } from '../support/node-box.ts';
import { needTool } from '../support/tools.ts';

let box: ReturnType<typeof makeAptBox>;
let packages: CompletePackages;

beforeEach(() => {
  box = makeAptBox();
  const signal = new AbortController().signal;
  packages = openPackages(box.transport(box.env), { packageDir: PACKAGE, signal });
});

afterEach(() => box.remove());

const kubelet = (version: string) => box.packageOf('kubelet', `${version}-1.1`, `Kubernetes v${version}`);
const REPOSITORY: PackageOrigin = { kind: 'repository', name: 'kubelet', url: '', key: '' };

const now = async () => (await packages.installed()).versions.kubelet;

describe.skipIf(!needTool('apt-get'))('a kubelet', () => {
  test("is installed from apt's package sources, held, and upgraded and downgraded by version", async () => {
    box.publish(kubelet('1.35.6'), kubelet('1.36.6'), kubelet('1.36.10'));
    expect(await now()).toBe('');
    for (const version of ['1.35.6', '1.36.6', '1.35.6']) {
      const before = await now();
      await packages.prepare('kubelet', version, REPOSITORY);
      expect(await now()).toBe(before);
      await packages.install('kubelet');
      expect(await now()).toBe(version);
    }
    expect(box.read('/var/lib/dpkg/status')).toContain('Status: hold ok installed');
    expect(box.systemctl()).toContain('restart kubelet.service');
  });

  test('is still held after a failed installation', async () => {
    const files = { 'DEBIAN/postinst': '#!/bin/sh\nexit 3\n' };
    box.publish(kubelet('1.36.5'), box.packageOf('kubelet', '1.36.6-1.1', 'Kubernetes v1.36.6', { files }));
    await packages.prepare('kubelet', '1.36.5', REPOSITORY);
    await packages.install('kubelet');
    await packages.prepare('kubelet', '1.36.6', REPOSITORY);
    await expect(packages.install('kubelet')).rejects.toThrow('kubelet cannot be installed');
    expect(box.read('/var/lib/dpkg/status')).toContain('Status: hold ok');
  });

  test('an unavailable version is rejected with a list of the available versions', async () => {
    box.publish(kubelet('1.35.6'));
    await expect(packages.prepare('kubelet', '1.36.6', REPOSITORY)).rejects.toMatchObject({
      code: 'refused',
      message: expect.stringContaining('apt has no kubelet 1.36.6 here: 1.35.6-1.1'),
    });
  });

  test('if no package source has a kubelet, the error names the repository that has it', async () => {
    await expect(packages.prepare('kubelet', '1.36.6', REPOSITORY)).rejects.toMatchObject({
      code: 'refused',
      message: expect.stringContaining(
        'set spec.packages.repository, for example to https://pkgs.k8s.io/core:/stable:',
      ),
    });
  });

  test('can be a package or the program itself, if its checksum matches', async () => {
    const file = kubelet('1.36.6');
    const origin = (place: string): PackageOrigin => ({ kind: 'file', place, sha256: sha256Of(readFileSync(place)) });
    await packages.prepare('kubelet', '1.36.6', origin(file));
    await packages.install('kubelet');
    const program = join(box.shelf, 'kubelet');
    writeFileSync(program, '#!/bin/sh\necho Kubernetes v1.37.4\n');
    await expect(packages.prepare('kubelet', '1.37.3', origin(program))).rejects.toMatchObject({
      message: expect.stringContaining('is 1.37.4, not 1.37.3'),
    });
    await expect(
      packages.prepare('kubelet', '1.37.4', { ...origin(program), sha256: '0'.repeat(64) } as PackageOrigin),
    ).rejects.toMatchObject({ code: 'refused', message: expect.stringContaining('SHA-256') });
    await packages.prepare('kubelet', '1.37.4', origin(program));
    await packages.install('kubelet');
    expect(await now()).toBe('1.37.4');
    await packages.back('kubelet');
    expect(await now()).toBe('1.36.6');
  });
});
