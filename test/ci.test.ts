import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, rmdirSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { changedSinceBuild } from './fresh-build.ts';
import { filesOfPart, testFiles, unitFiles } from './selection.ts';
import { emptyDir } from './support/cli.ts';
import { below, ROOT, read } from './support/manual.ts';
import { needTool } from './support/tools.ts';

test.runIf(needTool('actionlint'))('the workflows pass actionlint', () => {
  const { status, stdout } = spawnSync('actionlint', below('.github/workflows', '.yml'), {
    cwd: ROOT,
    encoding: 'utf8',
  });
  expect([stdout, status]).toEqual(['', 0]);
});

test('the workflows pin each action by its commit', () => {
  const uses = below('.github/workflows', '.yml').flatMap((file) => read(file).match(/(?<=uses: )[^.]\S+/g) ?? []);
  expect(uses.length).toBeGreaterThan(0);
  expect(uses.filter((action) => !/@[0-9a-f]{40}$/.test(action))).toEqual([]);
});

test.each([1, 4, 7])('%i parts of .ci/run have each test file once', (count) => {
  const parts = Array.from({ length: count }, (_, index) => filesOfPart(`${index + 1}/${count}`));
  expect(parts.flat().sort()).toEqual(testFiles());
  expect(parts[0]).toContain('test/ci.test.ts');
  expect(() => filesOfPart(`${count + 1}/${count}`)).toThrow('is not a part');
});

test('the unit tests include no file that runs the built program through a helper', () => {
  const files = unitFiles();
  expect(files).toContain('test/kubernetes/versions/facts.test.ts');
  expect(files).not.toContain('test/cli/certs/renew.test.ts');
});

test('a missing build and an edited source are noticed before the tests', () => {
  const root = emptyDir();
  const write = (path: string, time: number) => {
    writeFileSync(join(root, path), '');
    utimesSync(join(root, path), time, time);
  };
  for (const folder of ['src', 'src/generated', 'templates', 'profiles', 'dist']) mkdirSync(join(root, folder));

  write('src/main.ts', 1);
  expect(changedSinceBuild(root)).toBe('src/main.ts');
  write('dist/LICENCES.txt', 2);
  expect(changedSinceBuild(root)).toBeUndefined();
  write('package.json', 3);
  expect(changedSinceBuild(root)).toBe('package.json');
  write('templates/etcd.hbs', 3);
  expect(changedSinceBuild(root)).toBe('templates/etcd.hbs');
  rmdirSync(join(root, 'src/generated'));
  expect(changedSinceBuild(root)).toBe('src/generated');
});

describe.runIf(needTool('bash') && needTool('dpkg'))('.ci/run', () => {
  /** Runs it with stand-ins for npm and the installers, which fail if their arguments match this pattern of the shell. */
  function statusWith(failing: string, part = '1/1') {
    const bin = emptyDir();
    for (const program of ['npm', 'npx', 'micromamba', 'git'])
      writeFileSync(join(bin, program), `#!/bin/sh\ncase "$*" in ${failing}) exit 7 ;; esac\n`, { mode: 0o755 });
    const env = { ...process.env, PATH: `${bin}:${process.env['PATH']}` };
    return spawnSync(join(ROOT, '.ci/run'), [part], { env }).status;
  }

  test.each([
    ['`npm test`', 'test'],
    ['the slow tests', '*vitest'],
    ['the installation of Helm 3', '*helm=3'],
    ['the tests with Helm 3', '*chart-data*'],
    ['the comparison with kubeadm', '*conformance'],
  ])('fails with %s', (_, failing) => expect(statusWith(failing)).toBe(7));

  test('leaves the quick tests, Helm 3 and kubeadm to the first part', () => {
    expect(statusWith('nothing')).toBe(0);
    expect(statusWith('test | *helm=3 | *conformance', '2/4')).toBe(0);
  });
});

describe.runIf(process.platform === 'linux' && needTool('bash'))('.ci/vms', () => {
  /** Downloads the text `image`, with this list of checksums. The stand-in for ssh-keygen ends the script after that. */
  function download(name: string, sums: string) {
    const [bin, dir] = [emptyDir(), emptyDir()];
    const curl = `if [ "$4" = -o ]; then printf image >"$5"; else echo '${sums}'; fi`;
    const failing = ['qemu-system-x86_64', 'qemu-img', 'xorriso', 'ssh', 'ip'].map((each) => [each, 'exit 1']);
    for (const [program = '', text] of [...failing, ['curl', curl], ['ssh-keygen', 'exit 99']])
      writeFileSync(join(bin, program), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
    const env = { ...process.env, PATH: `${bin}:${process.env['PATH']}` };
    const { status, stderr } = spawnSync(join(ROOT, '.ci/vms'), ['up', dir, name], { env, encoding: 'utf8' });
    expect(readdirSync(dir)).toEqual([]);
    return status === 99 ? 'accepted' : stderr;
  }

  test.each([
    ['debian-13', 'sha512', '  debian-13-genericcloud-amd64.qcow2'],
    ['ubuntu-24.04', 'sha256', ' *ubuntu-24.04-server-cloudimg-amd64.img'],
    ['almalinux-10', 'sha256', '  AlmaLinux-10-GenericCloud-latest.x86_64.qcow2'],
  ])('accepts %s only with its checksum', (name, algorithm, file) => {
    const sum = (text: string) => createHash(algorithm).update(text).digest('hex');
    expect(download(name, `${sum('other')}${file}.json\n${sum('image')}${file}`)).toBe('accepted');
    expect(download(name, `${sum('other')}${file}`)).toContain('does not have the checksum');
    expect(download(name, `${sum('image')}  other.qcow2`)).toContain('does not list');
  });
});
