import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { chmodSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { makeBox } from './node-box.ts';

export const sha256Of = (bytes: Buffer) => createHash('sha256').update(bytes).digest('hex');

/** A local node with the real apt and dpkg, which use the directory `shelf` as their package repository. */
export function makeAptBox() {
  const box = makeBox();
  const shelf = mkdtempSync(join(tmpdir(), 'bootstrap-shelf-'));
  for (const place of [
    ...['var/lib/dpkg/info', 'var/lib/dpkg/updates', 'var/lib/apt/lists/partial', 'var/cache/apt/archives/partial'],
    ...['etc/apt/apt.conf.d', 'etc/apt/sources.list.d', 'etc/apt/preferences.d', 'var/log/apt'],
  ])
    mkdirSync(box.at(place), { recursive: true });
  box.write('/var/lib/dpkg/status', '');
  box.write('/etc/apt/sources.list', `deb [trusted=yes] file:${shelf} /\n`);
  // the real programs, with a different root directory
  const config = join(box.dir, 'apt.conf');
  const options = [`--root=${box.root}`, '--force-not-root', '--force-script-chrootless', '--force-bad-path'];
  writeFileSync(
    config,
    `Dir "${box.root}"; Dir::State::status "${box.root}/var/lib/dpkg/status"; APT::Sandbox::User "";
DPkg::Options { ${options.map((each) => `"${each}";`).join(' ')} };\n`,
  );

  /** A package with a program that prints its version. */
  function packageOf(name: string, version: string, says: string): string {
    const dir = mkdtempSync(join(shelf, 'made-'));
    mkdirSync(join(dir, 'DEBIAN'));
    mkdirSync(join(dir, 'usr/bin'), { recursive: true });
    chmodSync(dir, 0o755);
    writeFileSync(
      join(dir, 'DEBIAN/control'),
      `Package: ${name}\nVersion: ${version}\nArchitecture: all\nMaintainer: nobody\nDescription: ${name}\n`,
    );
    writeFileSync(join(dir, 'usr/bin', name), `#!/bin/sh\necho '${says}'\n`, { mode: 0o755 });
    const file = join(shelf, `${name}_${version}.deb`);
    execFileSync('dpkg-deb', ['--build', '--root-owner-group', dir, file], { stdio: 'ignore' });
    rmSync(dir, { recursive: true });
    return file;
  }

  /** Publishes packages in the repository. */
  function publish(...files: readonly string[]): void {
    const entries = files.map((file) => {
      const bytes = readFileSync(file);
      const control = execFileSync('dpkg-deb', ['-f', file], { encoding: 'utf8' });
      return `${control}Filename: ./${file.slice(shelf.length + 1)}\nSize: ${bytes.length}\nSHA256: ${sha256Of(bytes)}\n`;
    });
    writeFileSync(join(shelf, 'Packages'), entries.join('\n'));
  }

  return {
    ...box,
    shelf,
    /** Environment of its programs. */
    env: { APT_CONFIG: config },
    packageOf,
    publish,
    remove(): void {
      box.remove();
      rmSync(shelf, { recursive: true, force: true });
    },
  };
}
