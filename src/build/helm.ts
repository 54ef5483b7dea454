import { spawnSync } from 'node:child_process';
import { mkdtempDisposableSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { VERSIONS } from '../kubernetes/versions/default-versions.ts';
import { sha256 } from '../util/sha256.ts';
import { installedLayer } from './packages.ts';

/** For a release: adds Helm to the container image. */

export const HELM_VERSION = VERSIONS.helm;

/**
 * The platform's name at conda-forge, and the SHA-256 of its package. If no checksum is listed, the only check is that of micromamba
 * against the channel's index.
 */
const PACKAGES: Readonly<Record<'amd64' | 'arm64', { readonly platform: string; readonly checksum?: string }>> = {
  amd64: { platform: 'linux-64', checksum: '3ffe57d53a8e727ac8c896efad0c2cd334bda2aa9d79332a0b63beccbbff693b' },
  arm64: { platform: 'linux-aarch64' },
};

/**
 * A compressed layer with Helm, its license and the licenses of its Go modules. Helm is not run, so any architecture works.
 * @returns undefined if micromamba is missing or cannot download the package
 * @throws Error if the package has a different checksum
 */
export async function helmLayer(architecture: keyof typeof PACKAGES): Promise<Buffer | undefined> {
  const { platform, checksum } = PACKAGES[architecture];
  using temporary = mkdtempDisposableSync(join(tmpdir(), 'helm-'));
  const dir = temporary.path;
  const source = ['--override-channels', '--channel=conda-forge', `--platform=${platform}`];
  // `*_0` selects the first build of this version, so that a rebuild at conda-forge does not change the release
  const args = ['create', '--yes', `--prefix=${dir}/env`, ...source, `kubernetes-helm=${HELM_VERSION}=*_0`];
  // an empty cache, so that the files come from the package that is checked
  const env = { ...process.env, CONDA_PKGS_DIRS: join(dir, 'cache') };
  const { status } = spawnSync('micromamba', args, { env, stdio: ['ignore', 'ignore', 'inherit'] });
  if (status !== 0) return undefined;

  const records = join(dir, 'env/conda-meta');
  const record = readdirSync(records).find((name) => name.startsWith('kubernetes-helm-')) ?? '';
  const unpacked: string = JSON.parse(readFileSync(join(records, record), 'utf8')).extracted_package_dir;
  const found = sha256(readFileSync(`${unpacked}.conda`));
  if (checksum && found !== checksum) throw new Error(`Helm for ${platform} has the SHA-256 ${found}, not ${checksum}`);

  const modules = join(unpacked, 'info/licenses/license-files');
  const licences = readdirSync(modules, { recursive: true, encoding: 'utf8' })
    .filter((path) => statSync(join(modules, path)).isFile())
    .sort()
    .map((path) => [`usr/share/doc/helm/modules/${path}`, readFileSync(join(modules, path))]);
  return await installedLayer({
    'usr/bin/helm': readFileSync(join(unpacked, 'bin/helm')),
    'usr/share/doc/helm/LICENSE': readFileSync(join(unpacked, 'info/licenses/src/k8s.io/helm/LICENSE')),
    ...Object.fromEntries(licences),
  });
}
