/**
 * Creates the offline bundle: one archive with the images, the packages and this program, for machines without internet
 * access.
 */

import {
  copyFileSync,
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import { isSea } from 'node:sea';
import { type Cluster, s3Of } from '../../config/cluster.ts';
import { PUBLIC_PACKAGES } from '../../config/merge/default-values.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { allAddons } from '../../directory/load/addons.ts';
import { containersIn, fullImageName } from '../../kubernetes/api/manifest.ts';
import { joinReference, splitReference } from '../../kubernetes/values/image-references.ts';
import { containerdChoices, minimumContainerd } from '../../kubernetes/versions/containerd-releases.ts';
import { blobPath, blobsOf, CHECKSUMS_FILE, type Descriptor, IMAGE_NAME } from '../../offline/bundle.ts';
import { releaseName } from '../../render/cluster/charts.ts';
import { usedImages } from '../../render/images.ts';
import { fallbackArguments } from '../../render/machine/machine-options.ts';
import type { Run } from '../../session/run.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { type Json, parseJson, textAt } from '../../util/json.ts';
import { PROGRAM_STATUS, runProgram } from '../../util/run-program.ts';
import { sha256 } from '../../util/sha256.ts';
import { readScript } from '../../util/shell-script.ts';
import { listed } from '../../util/text.ts';
import { skipIfGuessed } from './mirror-images.ts';
import { skopeoCopy } from './skopeo.ts';

export interface BundleRequest extends ClusterDirectory {
  readonly out: string;
  /** Of images and packages: `amd64`. */
  readonly architectures: readonly string[];
  /** Container images of the distributions whose packages are included: `debian:13`. */
  readonly distributions: readonly string[];
}

/** Installs the bundle on a machine without ssh. */
const INSTALLER = 'install.sh';
/** This program: a single executable, or a directory that needs Node.js. */
const PROGRAM = 'bootstrap';
const PACKAGE = ['package.json', 'dist', 'profiles', 'templates'];
const OCI_INDEX_TYPE = 'application/vnd.oci.image.index.v1+json';

/**
 * Downloads the images and packages that a cluster needs to one file. An interrupted download is resumed, because everything is kept
 * next to that file until it is complete.
 * @returns the images
 */
export async function createBundle(run: Run, request: BundleRequest): Promise<readonly string[]> {
  const { workspace, config, distributions, architectures } = request;
  const out = resolve(request.out);
  const dir = join(dirname(out), `.${basename(out)}.partial`);
  mkdirSync(join(dir, 'images'), { recursive: true });

  const addons = await allAddons(config);
  const used = usedImages(config.cluster, config.context, addons);
  // a "guessed" image is a text in an addon that only resembles an image reference, so it is skipped if its download fails
  const isGuessed = new Map(used.map(({ image, isGuessed = false }) => [fullImageName(image), isGuessed]));
  const found = await mapConcurrent([...isGuessed.keys()].sort(), (image) =>
    downloadImage(run, dir, image, architectures).catch(skipIfGuessed(run, isGuessed.get(image) === true)),
  );
  const imageIndexes = found.flat();
  const images = imageIndexes.map(({ annotations }) => annotations?.[IMAGE_NAME] ?? '');
  warnIfAlwaysPulled(run, addons);

  writeFileSync(
    join(dir, 'index.json'),
    JSON.stringify({ schemaVersion: 2, mediaType: OCI_INDEX_TYPE, manifests: withTags(imageIndexes, used) }),
  );
  writeFileSync(join(dir, 'oci-layout'), JSON.stringify({ imageLayoutVersion: '1.0.0' }));
  writeFileSync(join(dir, INSTALLER), readScript(join(workspace.packageDir, 'templates/node/packages.sh')));

  rmSync(join(dir, 'packages'), { recursive: true, force: true });
  for (const distribution of distributions)
    for (const architecture of architectures)
      await run.step(`downloading the packages of ${distribution} for ${architecture}`, () =>
        addPackages(run, dir, config.cluster, { distribution, architecture, packageDir: workspace.packageDir }),
      );

  const read = (path: string) => readFileSync(join(dir, path));
  const blobs = imageIndexes.flatMap((root) => architectures.flatMap((each) => blobsOf(root, each, read)));
  await run.step(`writing ${request.out}`, () => pack(run, dir, out, workspace.packageDir, [...new Set(blobs)]));
  rmSync(dir, { recursive: true });
  return images;
}

/**
 * Lists each image that is pinned to a digest (`spec.images`) under its tag too. A rollback or a recovery uses the tag if
 * the pin has been deleted.
 */
function withTags(indexes: readonly Descriptor[], used: readonly { readonly image: string }[]): readonly Descriptor[] {
  const byName = new Map(indexes.map((index) => [index.annotations?.[IMAGE_NAME], index]));
  for (const { image } of used) {
    const parts = splitReference(image);
    const index = byName.get(fullImageName(image));
    const tagged = fullImageName(joinReference({ ...parts, digest: '' }));
    if (index && parts.tag && !byName.has(tagged))
      byName.set(tagged, { ...index, annotations: { [IMAGE_NAME]: tagged } });
  }
  return [...byName.values()];
}

/**
 * Downloads an image for several architectures.
 * @returns its index
 */
async function downloadImage(
  run: Run,
  dir: string,
  image: string,
  architectures: readonly string[],
): Promise<Descriptor> {
  const manifests = await mapConcurrent(architectures, (architecture) =>
    run.step(`copying ${image} for ${architecture}`, async () => {
      const layoutDir = join(dir, 'images', sha256(`${architecture} ${image}`));
      const options = ['--override-os', 'linux', '--override-arch', architecture];
      await skopeoCopy(run, image, `oci:${layoutDir}`, [...options, '--dest-shared-blob-dir', join(dir, 'blobs')]);
      const { manifests }: { manifests: readonly Descriptor[] } = JSON.parse(
        readFileSync(join(layoutDir, 'index.json'), 'utf8'),
      );

      // if the image has only one architecture, skopeo copies that one
      const actual = manifests.map((each) => architectureOf(dir, each) ?? architecture);
      if (actual.includes(architecture))
        return manifests.map((each) => ({ ...each, platform: { os: 'linux', architecture } }));
      run.warn(`${image} exists only for ${listed(actual)}, so its pods cannot run on ${architecture}`);
      return [];
    }),
  );

  const index = Buffer.from(
    JSON.stringify({ schemaVersion: 2, mediaType: OCI_INDEX_TYPE, manifests: manifests.flat() }),
  );
  const root = { mediaType: OCI_INDEX_TYPE, digest: `sha256:${sha256(index)}`, size: index.length };
  writeFileSync(join(dir, blobPath(root)), index);
  run.note(image);
  return { ...root, annotations: { [IMAGE_NAME]: image } };
}

function architectureOf(dir: string, manifest: Descriptor): string | undefined {
  const read = (digest: string) => parseJson(readFileSync(join(dir, blobPath({ ...manifest, digest })), 'utf8'));
  const configDigest = textAt(read(manifest.digest), 'config', 'digest');
  return textAt(read(configDigest), 'architecture') || undefined;
}

function warnIfAlwaysPulled(run: Run, addons: Awaited<ReturnType<typeof allAddons>>): void {
  for (const addon of addons) {
    const name = 'release' in addon ? releaseName(addon) : `addons/${addon.name}`;
    const pulling = addon.objects.flatMap(({ data }) => containersIn(data)).filter(isAlwaysPulled);
    for (const image of new Set(pulling.map((each) => textAt(each, 'image'))))
      run.warn(
        `${name}: ${image} is pulled at each start, so it needs a registry`,
        'set imagePullPolicy: IfNotPresent',
      );
  }
}

/** Without a policy, the kubelet pulls images with the tag `latest` or without a tag. */
function isAlwaysPulled(container: Json): boolean {
  const policy = textAt(container, 'imagePullPolicy');
  return policy ? policy === 'Always' : fullImageName(textAt(container, 'image')).endsWith(':latest');
}

/** Downloads packages in a container of the distribution, whose package manager knows what else they need. */
async function addPackages(
  run: Run,
  dir: string,
  cluster: Pick<Cluster, 'packages' | 'version' | 'etcd'>,
  from: { readonly distribution: string; readonly architecture: string; readonly packageDir: string },
): Promise<void> {
  const { packages } = cluster;
  const kubelet = packages?.kubelet.kind === 'repository' ? packages.kubelet : UPSTREAM;
  const args = collectArguments(cluster, kubelet.url || UPSTREAM.url);

  const script = readScript(join(from.packageDir, 'templates/node/packages.sh'));
  const containerArgs = ['run', '--rm', '-i', '--platform', `linux/${from.architecture}`, from.distribution];
  // Runs podman, or else docker, and exits with 127 if both are missing. The shell redirects the output to a file, because the
  // packages can be larger than a buffer.
  const runContainer =
    'out=$1; shift; for e in podman docker; do ! command -v $e >/dev/null || exec $e "$@" >"$out"; done; exit 127';
  const file = join(dir, 'packages.tar');
  const command = ['sh', '-c', runContainer, 'sh', file, ...containerArgs, 'sh', '-c', script, 'packages.sh', ...args];
  const { status, stderr } = await runProgram(command, { input: Buffer.from(kubelet.key), signal: run.signal });
  if (status === PROGRAM_STATUS.notFound && !stderr.length)
    throw new BootstrapError('failed', 'neither podman nor docker is installed, which provide the package managers', {
      hint: 'install one of them; or leave out --distribution if the machines already have containerd and the kubelet',
    });

  if (status === 0) await tar(run, ['-xf', file, '-C', dir]);
  rmSync(file, { force: true });
  const why = stderr.toString().trim();
  if (status !== 0)
    throw new BootstrapError('failed', `${from.distribution}: the packages cannot be downloaded: ${why}`);
}

/** The verb of packages.sh that downloads the packages, and its arguments. */
function collectArguments(
  { packages, version, etcd }: Pick<Cluster, 'packages' | 'version' | 'etcd'>,
  kubeletUrl: string,
): readonly string[] {
  const containerd = packages && 'name' in packages.containerd ? packages.containerd.name : 'containerd';
  const repository = `${kubeletUrl}/v1.${version.minor}`;

  const { aptRepository: apt, dnfRepository: dnf } = PUBLIC_PACKAGES.containerd;
  // the nodes never connect to these repositories, so the cluster file does not need to name them
  const configured = packages?.containerd.kind === 'repository' ? packages.containerd.fallback : undefined;
  const fallback = fallbackArguments({
    dnf: configured?.dnf || dnf,
    apt: configured?.apt || apt,
    minimum: minimumContainerd(version),
    choices: containerdChoices(version),
  });

  const args = [
    'collect',
    containerd,
    packages?.containerdVersion ?? '',
    version.text.slice(1),
    repository,
    ...fallback,
  ];
  if (s3Of({ etcd })) args.push('age', 'curl', 'ca-certificates');
  return args;
}

const UPSTREAM = { url: PUBLIC_PACKAGES.repository, key: '' };

/** Adds this program and the checksums, and writes the file. */
async function pack(run: Run, dir: string, out: string, packageDir: string, blobs: readonly string[]): Promise<void> {
  const program = join(dir, PROGRAM);
  rmSync(program, { recursive: true, force: true });
  const filter = (path: string) => !path.endsWith('.cache');
  if (isSea()) copyFileSync(process.execPath, program);
  else for (const name of PACKAGE) cpSync(join(packageDir, name), join(program, name), { recursive: true, filter });

  // `images`, `files` and `new` are working files. Blobs need no hashing, because each is named after its SHA-256
  const others = readdirSync(dir, { recursive: true, encoding: 'utf8' }).filter(
    (path) => !/^(?:images|blobs|SHA256SUMS|files$|new$)/.test(path) && statSync(join(dir, path)).isFile(),
  );
  const sums = [
    ...others.map((path) => ({ sum: sha256(readFileSync(join(dir, path))), path })),
    ...blobs.map((path) => ({ sum: basename(path), path })),
  ];
  writeFileSync(join(dir, CHECKSUMS_FILE), sums.map(({ sum, path }) => `${sum}  ${path}\n`).join(''));
  writeFileSync(join(dir, 'files'), [CHECKSUMS_FILE, ...sums.map(({ path }) => path)].join('\n'));

  const file = join(dir, 'new');
  await tar(run, ['--format', 'ustar', '-cf', file, '-C', dir, '-T', join(dir, 'files')]);
  renameSync(file, out);
}

async function tar(run: Run, args: readonly string[]): Promise<void> {
  const { status, stderr } = await runProgram(['tar', ...args], { signal: run.signal });
  if (status !== 0) throw new BootstrapError('failed', `tar: ${stderr.toString().trim()}`);
}
