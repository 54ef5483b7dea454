import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { chmodSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { makeBox } from './node-box.ts';

export const sha256Of = (bytes: Buffer) => createHash('sha256').update(bytes).digest('hex');

const withConfig = (text: string) => ({
  'etc/containerd/config.toml': text,
  'DEBIAN/conffiles': '/etc/containerd/config.toml\n',
});

interface PackageParts {
  readonly control?: string;
  readonly files?: Readonly<Record<string, string>>;
}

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

  /** A package with a program that prints its version. @param more further lines of its control file, and files by their paths */
  function packageOf(name: string, version: string, says: string, more: PackageParts = {}): string {
    const dir = mkdtempSync(join(shelf, 'made-'));
    mkdirSync(join(dir, 'DEBIAN'));
    mkdirSync(join(dir, 'usr/bin'), { recursive: true });
    chmodSync(dir, 0o755);
    writeFileSync(
      join(dir, 'DEBIAN/control'),
      `Package: ${name}\nVersion: ${version}\nArchitecture: all\nMaintainer: nobody\nDescription: ${name}\n${more.control ?? ''}`,
    );
    writeFileSync(join(dir, 'usr/bin', name.replace(/\.io$/, '')), `#!/bin/sh\necho '${says}'\n`, { mode: 0o755 });
    for (const [path, text] of Object.entries(more.files ?? {})) {
      mkdirSync(dirname(join(dir, path)), { recursive: true });
      writeFileSync(join(dir, path), text, { mode: path.endsWith('conffiles') ? 0o644 : 0o755 });
    }
    const file = join(shelf, `${name}_${version}.deb`);
    execFileSync('dpkg-deb', ['--build', '--root-owner-group', dir, file], { stdio: 'ignore' });
    rmSync(dir, { recursive: true });
    return file;
  }

  /** Publishes packages in the repository. */
  function publish(...files: readonly string[]): void {
    writeFileSync(join(shelf, 'Packages'), indexOf(files));
  }

  function indexOf(files: readonly string[]): string {
    const entries = files.map((file) => {
      const bytes = readFileSync(file);
      const control = execFileSync('dpkg-deb', ['-f', file], { encoding: 'utf8' });
      return `${control}Filename: ./${file.slice(shelf.length + 1)}\nSize: ${bytes.length}\nSHA256: ${sha256Of(bytes)}\n`;
    });
    return entries.join('\n');
  }

  /** Debian's packages, with their dependency and configuration file. */
  const debianContainerd = (version: string) => [
    packageOf('containerd', `${version}~ds1-6`, `containerd x ${version}~ds1`, {
      control: 'Depends: runc\n',
      files: withConfig('version = 2\n'),
    }),
    packageOf('runc', '1.1.15', 'runc'),
  ];

  /** As in docker/containerd-packaging, debian/control and debian/rules. */
  const dockerContainerd = (version: string, files = {}) =>
    packageOf('containerd.io', `${version}-1~debian.13~trixie`, `containerd containerd.io v${version} x`, {
      control: ['Provides', 'Conflicts', 'Replaces'].map((field) => `${field}: containerd, runc\n`).join(''),
      files: { ...withConfig('disabled_plugins = ["cri"]\n'), 'usr/bin/runc': '#!/bin/sh\n', ...files },
    });

  /**
   * Publishes packages in a repository with the layout of Docker's, which the node does not know yet. apt reads it from a directory,
   * without checking signatures. @returns its URL
   */
  function publishAtDocker(...files: readonly string[]): string {
    const architecture = execFileSync('dpkg', ['--print-architecture'], { encoding: 'utf8' }).trim();
    const index = join(shelf, `debian/dists/trixie/stable/binary-${architecture}`);
    mkdirSync(index, { recursive: true });
    writeFileSync(join(index, 'Packages'), indexOf(files).replaceAll('Filename: ./', 'Filename: ../'));
    box.write('/etc/os-release', 'ID=debian\nVERSION_ID=13\nVERSION_CODENAME=trixie\n');
    box.write(
      '/etc/apt/apt.conf.d/unsigned',
      'Acquire::AllowInsecureRepositories "true"; APT::Get::AllowUnauthenticated "true";\n',
    );
    writeFileSync(join(shelf, 'debian/gpg'), 'PGP');
    return `file:${shelf}`;
  }

  return {
    ...box,
    shelf,
    /** Environment of its programs. */
    env: { APT_CONFIG: config },
    packageOf,
    publish,
    debianContainerd,
    dockerContainerd,
    publishAtDocker,
    remove(): void {
      box.remove();
      rmSync(shelf, { recursive: true, force: true });
    },
  };
}
