import { execFileSync, spawnSync } from 'node:child_process';
import { copyFileSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { sha256 } from '../util/sha256.ts';
import { buildExecutables, NODE_VERSIONS, nodeLicence } from './executables.ts';
import { HELM_VERSION, helmLayer } from './helm.ts';
import { debianLayer, ociArchive, packagesIn } from './image.ts';
import { debianPackage, type Installed, installedLayer } from './packages.ts';
import { billOfMaterials, manualPages } from './texts.ts';

/**
 * `npm run release`: writes everything that a release consists of to `release/`. The same commit produces the same bytes: all dates are
 * those of the commit, or SOURCE_DATE_EPOCH.
 */

const root = join(import.meta.dirname, '../..');
const out = join(root, 'release');
const run = (program: string, ...args: readonly string[]) =>
  execFileSync(program, args, { cwd: root, encoding: 'utf8' });
const write = (path: string, content: string | Buffer) => {
  mkdirSync(dirname(join(out, path)), { recursive: true });
  writeFileSync(join(out, path), content);
};

const { name, version, description } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
  readonly name: string;
  readonly version: string;
  readonly description: string;
};
const sourceDateEpoch = process.env['SOURCE_DATE_EPOCH'] ?? run('git', 'log', '-1', '--format=%ct');
const date = new Date(Number(sourceDateEpoch) * 1000).toISOString().replace('.000', '');

rmSync(out, { recursive: true, force: true });
mkdirSync(out);
const executables = await buildExecutables(root, out);
run('npm', 'pack', '--silent', '--ignore-scripts', '--pack-destination', out);
const licences = ['LICENSE', 'dist/LICENCES.txt'].map((file) => readFileSync(join(root, file), 'utf8'));
write('LICENCES.txt', [...licences, nodeLicence(root)].join(`\n${'-'.repeat(72)}\n\n`));
copyFileSync(join(root, 'src/build/Containerfile'), join(out, 'Containerfile'));

const pages = await manualPages(version, date.slice(0, 10));
const completion = (shell: string) => run(process.execPath, 'dist/bootstrap.cjs', 'completion', shell);
const completions = {
  'bootstrap.bash': completion('bash'),
  _bootstrap: completion('zsh'),
  'bootstrap.fish': completion('fish'),
};
const texts = [
  ...Object.entries(completions).map(([file, text]) => [`completions/${file}`, text]),
  ...Object.entries(pages).map(([page, text]) => [`man/${page}`, text]),
];
write('completions-and-man.tar.gz', await installedLayer(Object.fromEntries(texts)));

const commonFiles = {
  'usr/bin/bootstrap-kubernetes': { link: 'bootstrap' },
  'usr/share/bash-completion/completions/bootstrap': completions['bootstrap.bash'],
  'usr/share/bash-completion/completions/bootstrap-kubernetes': { link: 'bootstrap' },
  'usr/share/fish/vendor_completions.d/bootstrap.fish': completions['bootstrap.fish'],
  'usr/share/zsh/vendor-completions/_bootstrap': completions._bootstrap,
  [`usr/share/doc/${name}/copyright`]: readFileSync(join(out, 'LICENCES.txt')),
  ...Object.fromEntries(Object.entries(pages).map(([page, text]) => [`usr/share/man/man1/${page}.gz`, gzipSync(text)])),
};

const images = new Map<string, readonly Buffer[]>();
const hasMmdebstrap = spawnSync('mmdebstrap', ['--version']).status === 0;
let hasHelm = false;
for (const [platform, architecture] of [
  ['linux-x64', 'amd64'],
  ['linux-arm64', 'arm64'],
] as const) {
  const executable = executables.get(platform);
  if (executable === undefined) continue;

  const control = {
    Package: name,
    Version: version,
    Architecture: architecture,
    Maintainer: run('git', 'log', '-1', '--format=%cn <%ce>').trim(),
    Depends: 'libc6 (>= 2.28), libstdc++6 (>= 8), libatomic1',
    Recommends: 'openssh-client',
    Section: 'admin',
    Priority: 'optional',
    Description: description,
  };
  const files: Installed = { 'usr/bin/bootstrap': readFileSync(executable), ...commonFiles };
  write(`${name}_${version}_${architecture}.deb`, await debianPackage(control, files));

  const helm = await helmLayer(architecture);
  if (helm === undefined) {
    console.warn(
      `no image for ${architecture} can be built: it needs micromamba, and Helm ${HELM_VERSION} from conda-forge`,
    );
    continue;
  }
  hasHelm = true;
  write(`helm-${architecture}.tar.gz`, helm);

  if (hasMmdebstrap) {
    // ssh only runs for users with an entry in /etc/passwd
    const users = {
      'etc/passwd': 'root:x:0:0:root:/root:/bin/sh\nbootstrap:x:1000:1000::/home/bootstrap:/bin/sh\n',
      'etc/group': 'root:x:0:\nbootstrap:x:1000:\n',
    };
    images.set(architecture, [
      debianLayer(architecture, sourceDateEpoch.trim()),
      helm,
      await installedLayer({ ...users, ...files }),
    ]);
  }
}

if (images.size) write(`${name}-${version}.oci.tar`, await ociArchive(images, { version, created: date }));
else if (hasHelm) console.warn('no image was built: install mmdebstrap, or use release/Containerfile');

const [firstDebianLayer] = [...images.values()].flat();
const debianPackages = firstDebianLayer ? await packagesIn(firstDebianLayer) : [];
write(
  'sbom.spdx.json',
  billOfMaterials(
    root,
    { nodes: NODE_VERSIONS, debian: debianPackages, helm: hasHelm ? HELM_VERSION : undefined },
    date,
  ),
);

const paths = readdirSync(out).sort();
write('SHA256SUMS', paths.map((path) => `${sha256(readFileSync(join(out, path)))}  ${path}\n`).join(''));
