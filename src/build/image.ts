import { execFileSync } from 'node:child_process';
import { gunzipSync, gzipSync } from 'node:zlib';
import { sha256 } from '../util/sha256.ts';
import { packFiles, unpackFiles } from '../util/tar.ts';

/** For a release: builds the container image as an OCI archive. */

const OCI = 'application/vnd.oci.image';

/**
 * Runs after mmdebstrap has extracted the packages to `$1`. Does what the installation of ca-certificates would do, and lists the packages
 * for scanners. Removes Perl, which only a few git commands need, and the files that come from the build machine.
 */
const EXTRACT_HOOK = [
  'cd "$1" && cat usr/share/ca-certificates/mozilla/*.crt >etc/ssl/certs/ca-certificates.crt',
  'for deb in var/cache/apt/archives/*.deb; do dpkg-deb -f "$deb" && printf "Status: install ok installed\\n\\n" || exit; done >var/lib/dpkg/status',
  'rm -r usr/bin/perl* usr/lib/*/perl* usr/share/perl* usr/share/locale usr/share/man',
  'rm -f etc/hostname etc/resolv.conf',
].join(' && ');

/** The Debian packages in a layer. */
export async function packagesIn(layer: Buffer): Promise<readonly (readonly [name: string, version: string])[]> {
  const status = String((await unpackFiles(gunzipSync(layer))).get('var/lib/dpkg/status'));
  return [...status.matchAll(/^Package: (\S+)$.*?^Version: (\S+)$/gms)].map(([, name = '', version = '']) => [
    name,
    version,
  ]);
}

/**
 * A compressed layer with ssh, git, the libraries of the program and the tools that CI jobs need, from Debian packages.
 * No program in it is run, so any architecture works.
 */
export function debianLayer(architecture: string, sourceDateEpoch: string): Buffer {
  const packages =
    '--include=openssh-client,git,ca-certificates,coreutils,grep,sed,tar,gzip,libstdc++6,libatomic1,dash,base-files';
  const options = ['--quiet', '--variant=extract', `--architectures=${architecture}`, `--extract-hook=${EXTRACT_HOOK}`];
  const args = [...options, packages, 'trixie', '-'];
  const env = { ...process.env, SOURCE_DATE_EPOCH: sourceDateEpoch };
  return gzipSync(execFileSync('mmdebstrap', args, { env, maxBuffer: 2 ** 30, stdio: ['ignore', 'pipe', 'inherit'] }));
}

/**
 * Packs an image for several architectures: `podman load`, `skopeo copy oci-archive:…`.
 * https://github.com/opencontainers/image-spec/blob/v1.1.1/image-layout.md
 * @param images architecture → compressed layers
 */
export function ociArchive(
  images: ReadonlyMap<string, readonly Buffer[]>,
  { version, created }: { readonly version: string; readonly created: string },
): Promise<Buffer> {
  const blobs = new Map<string, Buffer>();
  const addBlob = (type: string, content: Buffer | object) => {
    const blob = Buffer.isBuffer(content) ? content : Buffer.from(JSON.stringify(content));
    const hash = sha256(blob);
    blobs.set(`blobs/sha256/${hash}`, blob);
    return { mediaType: `${OCI}.${type}`, digest: `sha256:${hash}`, size: blob.length };
  };

  const manifests = [...images].map(([architecture, layers]) => {
    const config = addBlob('config.v1+json', {
      created,
      architecture,
      os: 'linux',
      config: { Entrypoint: ['bootstrap'], WorkingDir: '/cluster', Env: ['PATH=/usr/sbin:/usr/bin:/sbin:/bin'] },
      rootfs: { type: 'layers', diff_ids: layers.map((layer) => `sha256:${sha256(gunzipSync(layer))}`) },
    });
    const manifest = { config, layers: layers.map((layer) => addBlob('layer.v1.tar+gzip', layer)) };
    const descriptor = addBlob('manifest.v1+json', {
      schemaVersion: 2,
      mediaType: `${OCI}.manifest.v1+json`,
      ...manifest,
    });
    return { ...descriptor, platform: { architecture, os: 'linux' } };
  });

  const index = addBlob('index.v1+json', { schemaVersion: 2, mediaType: `${OCI}.index.v1+json`, manifests });
  const named = { ...index, annotations: { 'org.opencontainers.image.ref.name': version } };
  const files = new Map([
    ['oci-layout', Buffer.from('{"imageLayoutVersion":"1.0.0"}')],
    ['index.json', Buffer.from(JSON.stringify({ schemaVersion: 2, manifests: [named] }))],
    ...blobs,
  ]);
  return packFiles([...files].map(([path, content]) => ({ path, content })));
}
