import { execFileSync, spawnSync } from 'node:child_process';
import { hash } from 'node:crypto';
import { copyFileSync, existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';
import { emptyDir, HA_OPTIONS } from '../support/cli.ts';
import { firstSourceLine, withFault } from '../support/injected-fault.ts';
import { needTool } from '../support/tools.ts';
import { programs } from '../support/transport-fixtures.ts';

// @module-tag slow: 170 s

const ROOT = fileURLToPath(new URL('../..', import.meta.url));

/** A root without Node.js: dpkg's database, and the libraries that the program needs. */
function emptyMachine(program: string): string {
  const machine = join(emptyDir(), 'machine');
  for (const dir of ['var/lib/dpkg/info', 'var/lib/dpkg/updates', 'tmp', 'proc', 'dev'])
    mkdirSync(join(machine, dir), { recursive: true });
  writeFileSync(join(machine, 'var/lib/dpkg/status'), '');
  for (const [library] of execFileSync('ldd', [program], { encoding: 'utf8' }).matchAll(/\/\S+/g)) {
    mkdirSync(join(machine, dirname(library)), { recursive: true });
    copyFileSync(library, join(machine, library));
  }
  return machine;
}

/** The pages of a program for macOS whose hashes are not those in its signature. */
function changedPages(program: Buffer): readonly number[] {
  const start = program.lastIndexOf(Buffer.from('fade0cc0', 'hex'));
  const directory = program.subarray(start + program.readUInt32BE(start + 16));
  const hashes = directory.readUInt32BE(16);
  expect(directory.readUInt32BE(32)).toBe(start);
  return [...Array(directory.readUInt32BE(28)).keys()].filter((page) => {
    const content = program.subarray(page * 4096, Math.min((page + 1) * 4096, start));
    return !directory.subarray(hashes + 32 * page, hashes + 32 * (page + 1)).equals(hash('sha256', content, 'buffer'));
  });
}

test.runIf(needTool('dpkg') && needTool('unshare'))(
  'the Debian package of the last commit installs a program that needs no Node.js, and is removed completely',
  { timeout: 1_800_000 },
  () => {
    // other tests use dist/, which this builds again
    const source = join(emptyDir(), 'source');
    execFileSync('git', ['clone', '--quiet', ROOT, source]);
    symlinkSync(join(ROOT, 'node_modules'), join(source, 'node_modules'));
    // the image takes minutes, and has its own scenario (delivery/jobs)
    const env = {
      ...process.env,
      PATH: `${programs({ mmdebstrap: 'exit 1', micromamba: 'exit 1' })}:${process.env['PATH']}`,
    };
    execFileSync('npm', ['run', 'release'], { cwd: source, stdio: 'pipe', env });
    const release = join(source, 'release');
    execFileSync('sha256sum', ['--check', '--quiet', 'SHA256SUMS'], { cwd: release });
    expect(readFileSync(join(release, 'sbom.spdx.json'), 'utf8')).not.toContain('helm.sh');

    for (const architecture of ['arm64', 'x64'])
      expect(changedPages(readFileSync(join(release, `bootstrap-darwin-${architecture}`)))).toEqual([]);

    const executable = join(release, `bootstrap-linux-${process.arch}`);
    const faulty = { cwd: emptyDir(), env: withFault('throw new Error("injected")'), encoding: 'utf8' } as const;
    const { stderr } = spawnSync(executable, ['init', '--verbose', ...HA_OPTIONS], faulty);
    expect(firstSourceLine(stderr), stderr).toContain('createHash');

    const machine = emptyMachine(executable);
    const architecture = process.arch === 'x64' ? 'amd64' : process.arch;
    const deb = readdirSync(release).find((name) => name.endsWith(`_${architecture}.deb`)) ?? '';
    const dpkg = (...args: readonly string[]) =>
      execFileSync('dpkg', [`--root=${machine}`, '--force-depends', ...args], { stdio: 'pipe' });
    const run = (...args: readonly string[]) => {
      const namespaces = ['--map-root-user', '--fork', '--pid', `--mount-proc=${join(machine, 'proc')}`];
      return execFileSync('unshare', [...namespaces, 'chroot', machine, ...args], { encoding: 'utf8' });
    };
    dpkg('--install', join(release, deb));
    expect(run('/usr/bin/bootstrap', 'init', '--dir', '/tmp', ...HA_OPTIONS)).toContain('bootstrap render --dir tmp\n');
    expect(run('/usr/bin/bootstrap-kubernetes', 'config', 'validate', '--dir', '/tmp')).toContain('is valid: 3 nodes');
    expect(existsSync(join(machine, 'tmp/nodes/cp1/etc/kubernetes/manifests/kube-apiserver.yaml'))).toBe(true);
    // both read files inside the executable
    expect(run('/usr/bin/bootstrap', 'profiles', 'list')).toContain('ha-external-etcd');
    run('/usr/bin/bootstrap', 'user-data', '--dir', '/tmp', '--out', '/tmp/user-data');
    expect(readdirSync(join(machine, 'tmp/user-data')).join()).toContain('cp1');
    dpkg('--purge', 'bootstrap-kubernetes');
    const left = readdirSync(machine, { recursive: true, encoding: 'utf8' });
    expect(left.filter((path) => /^usr\/.*bootstrap/.test(path))).toEqual([]);
  },
);
