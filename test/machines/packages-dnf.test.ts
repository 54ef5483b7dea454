import { execFileSync } from 'node:child_process';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import type { PackageOrigin } from '../../src/config/cluster.ts';
import { openPackages } from '../../src/machines/packages.ts';
import { replay } from '../recorded/recorded.ts';
import { sha256Of } from '../support/apt-box.ts';
import { type Box, makeBox, PACKAGE, program } from '../support/node-box.ts';

const dnf = (situation: string) => replay('dnf-4.23.0', situation);
const named = (name: string): PackageOrigin => ({ kind: 'repository', name, url: '', key: '' });

function packagesOf(box: Box) {
  onTestFinished(() => box.remove());
  return openPackages(box.transport(), { packageDir: PACKAGE, signal: new AbortController().signal });
}

describe('with dnf', () => {
  /** A node whose dnf only records its arguments, and responds according to these lines of a shell `case`. */
  const recording = (cases = '') => {
    const box = makeBox();
    const log = join(box.dir, 'dnf.log');
    box.write('/etc/dnf/dnf.conf', '');
    program(
      join(box.dir, 'bin/dnf'),
      `echo "$*" >>${log}\ncase "$*" in ${cases}\n*--downloadonly*) ${dnf('download')} ;;\n*) ${dnf('install')} ;; esac`,
    );
    return { box, packages: packagesOf(box), calls: () => readFileSync(log, 'utf8') };
  };

  test('dnf 5, as in Fedora 41, downloads the kubelet', async () => {
    const { packages, calls } = recording(
      `*--disableexcludes*) echo 'Unknown argument "--disableexcludes=kubernetes"'; exit 2 ;;`,
    );
    await packages.prepare('kubelet', '1.36.6', named('kubelet'));
    expect(calls()).toContain('install --downloadonly kubelet-1.36.6\n');
  });

  test.each([
    ['', '\n[main]\nexcludepkgs=containerd.io\n'],
    ['[main]\nbest=1\n', '[main]\nexcludepkgs=containerd.io\nbest=1\n'],
    ['[main]\nexclude=kernel*\n', '[main]\nexclude=containerd.io kernel*\n'],
    ['[main]\nexcludepkgs=a,containerd.io\n', '[main]\nexcludepkgs=a,containerd.io\n'],
  ])('containerd is held: %j', async (before, after) => {
    const { box } = recording();
    box.write('/etc/dnf/dnf.conf', before);
    const script = `root=$1; . "$2"; dnf_exclude containerd.io`;
    execFileSync('sh', [
      '-c',
      script,
      join(PACKAGE, 'templates/node/packages.sh'),
      box.at('/'),
      join(PACKAGE, 'templates/node/package-common.sh'),
    ]);
    expect(box.read('/etc/dnf/dnf.conf')).toBe(after);
  });

  test('crictl is installed with the kubelet', async () => {
    const { packages, calls } = recording();
    await packages.prepare('kubelet', '1.36.6', named('kubelet'));
    expect(calls()).toMatch(/install --downloadonly kubelet-1\.36\.6\n.*install --downloadonly cri-tools\n/);
  });

  test("containerd is installed from Docker's repository on RHEL, or the error says how to add it", async () => {
    const missing = `${dnf('unknown package')} ;;`;
    const { packages, calls } = recording(`*containerd) ${missing}`);
    await packages.prepare('containerd', '', named('containerd'));
    expect(calls()).toMatch(/ containerd\.io\n$/);
    const without = recording(`*containerd*) ${missing}`);
    await expect(without.packages.prepare('containerd', '', named('containerd'))).rejects.toMatchObject({
      code: 'refused',
      message: expect.stringContaining('set spec.packages.containerd.dnfRepository'),
    });
    const added = recording(
      `*containerd.io) [ -e "$BOOTSTRAP_NODE_ROOT/etc/yum.repos.d/docker.repo" ] || ${missing} *'containerd >= 2.2.0' | *-2.[34].*) ${missing}`,
    );
    program(join(added.box.dir, 'bin/curl'), 'while [ "$1" != -o ]; do shift; done; echo "$3" >"$2"');
    const fallback = {
      dnf: 'https://example.com/linux/rhel/docker.repo',
      apt: '',
      minimum: '2.2.0',
      choices: ['2.3', '2.4'],
    };
    const source = async () => {
      rmSync(added.box.at('etc/yum.repos.d'), { recursive: true, force: true });
      await added.packages.prepare('containerd', '', { ...named('containerd'), fallback } as PackageOrigin);
      return added.box.read('/etc/yum.repos.d/docker.repo');
    };
    expect(await source()).toBe(`${fallback.dnf}\n`);
    added.box.write('/etc/os-release', 'ID=fedora\n');
    expect(await source()).toBe('https://example.com/linux/fedora/docker.repo\n');
  });

  test('the default minor version of containerd is preferred, then the next newer one', async () => {
    const fallback = { dnf: '', apt: '', minimum: '2.2.0', choices: ['2.3', '2.4'] };
    const chosen = (missing: string) =>
      recording(`${missing}) ${dnf('unknown package')} ;;`).packages.prepare('containerd', '', {
        ...named('containerd'),
        fallback,
      } as PackageOrigin);
    expect([await chosen('*containerd-*'), await chosen('*-2.3.*')]).toEqual(['2.3', '2.4']);
  });

  test.each([
    ['its file', 'exit 7'],
    ['its metadata', 'while [ "$1" != -o ]; do shift; done; : >"$2"'],
  ])("if Docker's repository cannot send %s, only a supported local version is taken", async (_, curl) => {
    const fallback = { dnf: 'https://127.0.0.1:1/docker.repo', apt: '', minimum: '2.2.0', choices: ['2.3', '2.2'] };
    const chosen = (missing: string) => {
      const { box, packages } = recording(`${missing}) ${dnf('unknown package')} ;;`);
      const path = join(box.dir, 'bin/dnf');
      program(path, `[ ! -e ${box.at('/etc/yum.repos.d/docker.repo')} ] || exit 1\n${readFileSync(path, 'utf8')}`);
      program(join(box.dir, 'bin/curl'), curl);
      return packages.prepare('containerd', '', { ...named('containerd'), fallback } as PackageOrigin);
    };
    expect(await chosen('*-2.3.*')).toBe('2.2');
    await expect(chosen('*containerd*')).rejects.toThrow(`the repository ${fallback.dnf} cannot be used`);
  });

  test("if Docker's package cannot be downloaded, the error has dnf's reason", async () => {
    const { packages } = recording(`*containerd) ${dnf('unknown package')} ;; *.io) ${dnf('read-only /usr')} ;;`);
    await expect(packages.prepare('containerd', '', named('containerd'))).rejects.toThrow(
      'dnf cannot download containerd.io: Error: Transaction test error',
    );
  });

  test('the error of a failed installation is shown, not that of the downgrade after it', async () => {
    const { packages } = recording(`*' install kubelet'*) ${dnf('read-only /usr')} ;;
*' downgrade '*) ${dnf('downgrade a package that is not installed')} ;;`);
    await packages.prepare('kubelet', '1.36.6', named('kubelet'));
    await expect(packages.install('kubelet')).rejects.toThrow(
      /cp1: kubelet cannot be installed: Error: Transaction test error:\s+installing package kubelet/,
    );
  });

  test('the key of a repository is fetched again if a signature check fails', async () => {
    const { box, packages, calls } = recording(`*) [ -e "$0.renewed" ] || ${dnf('expired key')} ;;`);
    box.write('/etc/yum.repos.d/kubernetes.repo', '[kubernetes]\ngpgkey=https://example.com/key\n');
    program(join(box.dir, 'bin/rpm'), `[ "$*" != "--import https://example.com/key" ] || : >"\${0%/*}/dnf.renewed"`);
    await packages.prepare('kubelet', '1.36.6', named('kubelet'));
    expect(calls().match(/--downloadonly kubelet/g)).toHaveLength(2);
  });

  test('an expired key is replaced by that of the newest minor version, or the error says what to set', async () => {
    const key = '$BOOTSTRAP_NODE_ROOT/etc/pki/rpm-gpg/RPM-GPG-KEY-kubernetes';
    const { box, packages } = recording(`*) grep -q v1.36 "${key}" || ${dnf('expired key')} ;;`);
    const serve = (minors: string) =>
      program(
        join(box.dir, 'bin/curl'),
        `shift 6; case $2 in ${minors}) echo "BEGIN PGP PUBLIC KEY $2" >"$1" ;; *) exit 22 ;; esac`,
      );
    program(join(box.dir, 'bin/rpm'), '');
    const origin = { kind: 'repository', name: 'kubelet', url: 'https://example.com', key: '' } as const;
    serve('*/v1.33/*');
    await expect(packages.prepare('kubelet', '1.33.4', origin)).rejects.toThrow(
      /the key of https:\/\/example\.com\/v1\.33 has expired.*spec\.packages\.key/,
    );
    serve('*/v1.3[346]/rpm/repodata/repomd.xml.key');
    await packages.prepare('kubelet', '1.33.4', origin);
  });
});

test('on openSUSE the error names what works instead of dnf', async () => {
  const box = makeBox();
  const packages = packagesOf(box);
  await expect(packages.prepare('containerd', '', named('containerd'))).rejects.toThrow(
    'this node has neither apt nor dnf: install containerd with its own package manager, or set spec.packages.containerd to an .rpm',
  );
});

test('the error names the cause if the kubelet cannot run because /var is mounted noexec', async () => {
  const box = makeBox();
  const packages = packagesOf(box);
  program(join(box.dir, 'bin/findmnt'), 'case "$*" in *OPTIONS*) echo rw,noexec ;; *) echo /var ;; esac');
  const place = join(box.dir, 'kubelet');
  writeFileSync(place, '#!/not/executable\n');
  const origin: PackageOrigin = { kind: 'file', place, sha256: sha256Of(readFileSync(place)) };
  await expect(packages.prepare('kubelet', '1.36.6', origin)).rejects.toThrow(
    'its file system is mounted noexec: run `mount -o remount,exec /var`, or use a .deb or .rpm',
  );
});
