import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, rmdirSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { changedSinceBuild } from './runner/global-setup.ts';
import {
  filesOfPart,
  LONGEST_SECONDS,
  leftToAll,
  longestFiles,
  secondsOf,
  testFiles,
  unitFiles,
} from './runner/selection.ts';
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

test('the workflow runs all tests, also for a release', () => {
  expect(read('.github/workflows/test.yml').match(/(?<=run: )\.ci\/run \S+/g)).toEqual(['.ci/run all']);
  expect(read('.github/workflows/release.yml')).toContain('uses: ./.github/workflows/test.yml');
});

describe.each(['default', 'all'] as const)('the scope %s', (scope) => {
  test.each([1, 4, 7])('has each test file once in %i parts, unless it is left out', (count) => {
    const parts = Array.from({ length: count }, (_, index) => filesOfPart(`${index + 1}/${count}`, scope));
    expect([...parts.flat(), ...(scope === 'all' ? [] : longestFiles())].sort()).toEqual(testFiles());
    expect(parts[0]).toContain('test/ci.test.ts');
    expect(() => filesOfPart(`${count + 1}/${count}`, scope)).toThrow('is not a part');
  });
});

test('.ci/run leaves out exactly the longest files, except for the comparison with the last release', () => {
  const isLong = (path: string) => secondsOf(join(ROOT, path)) >= LONGEST_SECONDS;
  const compat = ['test/compat.test.ts', 'test/compat/effects.test.ts'];
  const files = filesOfPart('1/1', 'default');
  expect(files).toEqual(expect.arrayContaining(compat));
  expect(files.filter((path) => isLong(path) && !compat.includes(path))).toEqual([]);
  expect(longestFiles().filter((path) => !isLong(path))).toEqual([]);
  expect(read('docs/maintaining.md')).toContain(`${LONGEST_SECONDS} s or more`);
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
  /**
   * Runs it with stand-ins for npm and the installers, which fail if their arguments match this pattern of the shell.
   * The stand-in for the slow tests prints their selection. Only the list of the left-out tests is real.
   */
  function runWith(failing: string, ...args: readonly string[]) {
    const bin = emptyDir();
    const script = `#!/bin/sh
case "$*" in ${failing}) exit 7 ;; esac
case "$*" in
  'run vitest') echo "selected: $TEST_SCOPE $TEST_PART" ;;
  *leftToAll*) exec '${process.execPath}' "$@" ;;
esac
`;
    for (const program of ['npm', 'npx', 'node', 'micromamba', 'git'])
      writeFileSync(join(bin, program), script, { mode: 0o755 });
    const env = { ...process.env, PATH: `${bin}:${process.env['PATH']}` };
    return spawnSync(join(ROOT, '.ci/run'), args, { env, encoding: 'utf8' });
  }

  test.each([
    ['`npm test`', 'test'],
    ['the slow tests', '*vitest'],
    ['the installation of Helm 3', '*helm=3'],
    ['the tests with Helm 3', '*chart-data*'],
    ['the comparison with kubeadm', '*conformance'],
  ])('`all` fails with %s', (_, failing) => expect(runWith(failing, 'all').status).toBe(7));

  test.each([
    ['`npm test`', 'test'],
    ['the comparison with kubeadm', '*conformance'],
  ])('fails with %s', (_, failing) => expect(runWith(failing).status).toBe(7));

  test('fails with the slow tests, and still lists the left-out tests', () => {
    expect(runWith('*vitest')).toMatchObject({ status: 7, stdout: `${leftToAll()}\n` });
  });

  test('leaves Helm 3 and the longest files to `all`, and lists them at the end', () => {
    const { status, stdout } = runWith('*helm=3 | *chart-data*');
    expect([status, stdout]).toEqual([0, `selected: default 1/1\n${leftToAll()}\n`]);
    for (const text of [...longestFiles(), 'Helm 3', '`.ci/run all`']) expect(stdout).toContain(text);
    expect(runWith('nothing', 'all')).toMatchObject({ status: 0, stdout: 'selected: all 1/1\n' });
  });

  test('leaves the quick tests, Helm 3 and kubeadm to the first part', () => {
    const first = 'test | *helm=3 | *conformance';
    expect(runWith(first, 'all', '2/4')).toMatchObject({ status: 0, stdout: 'selected: all 2/4\n' });
    expect(runWith(first, '2/4')).toMatchObject({ status: 0, stdout: `selected: default 2/4\n${leftToAll()}\n` });
  });

  test.each(['al', '5/4', 'all 0/4', '2/4 all', 'all all'])('rejects `%s`', (args) => {
    expect(runWith('nothing', ...args.split(' '))).toMatchObject({
      status: 64,
      stderr: expect.stringContaining('usage'),
    });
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
