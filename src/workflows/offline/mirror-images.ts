import type { Cluster } from '../../config/cluster.ts';
import { fullImageName, registryOf } from '../../kubernetes/api/manifest.ts';
import { allAddons } from '../../operation/load-addons.ts';
import { type ClusterOptions, loadChecked, type Workspace } from '../../operation/load-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { usedImages } from '../../render/images.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { PROGRAM_STATUS, runProgram } from '../../util/run-program.ts';

interface ImageCopy {
  readonly from: string;
  readonly to: string;
  readonly isGuessed: boolean;
}

interface MirrorPlan {
  /** Without duplicates. */
  readonly copies: readonly ImageCopy[];
  /** `spec.registryMirrors` for images whose names are the same with every `spec.imageRepository`, as in static pods and addons. */
  readonly registryMirrors: Readonly<Record<string, string>>;
  /** Registries whose images are not copied, because the user has a mirror for them. */
  readonly kept: readonly string[];
}

/** Compares the images that the cluster uses by default with those that it uses with `registry` as `spec.imageRepository`. */
export async function planMirror(
  space: Workspace,
  options: ClusterOptions,
  cluster: Cluster,
  registry: string,
): Promise<MirrorPlan> {
  const imagesFrom = async (repository: string) => {
    const set = [...(options.set ?? []), `spec.imageRepository=${repository}`];
    const loaded = await loadChecked(space, { ...options, set }, undefined, 'keep');
    return usedImages(loaded.cluster, loaded.context, await allAddons(loaded));
  };
  const originals = await imagesFrom('registry.k8s.io');
  const mirrored = await imagesFrom(registry);

  const mirrors = new Map<string, string>();
  const kept = new Set<string>();
  const copies = mirrored.flatMap(({ image, isGuessed = false }, i): readonly ImageCopy[] => {
    // both lists begin with the images that are not guessed, in the same order
    const from = fullImageName(isGuessed ? image : (originals[i]?.image ?? image));
    // of `name:tag@digest`, the target keeps the tag, because registries may delete images without one
    const taggedName = fullImageName(image.replace(/(:[\w.-]+)@\w+:\w+$/, '$1'));
    const followsImageRepository = from !== fullImageName(image);
    if (followsImageRepository) return [{ from, to: taggedName, isGuessed }];

    const host = registryOf(from);
    if (host === registryOf(registry)) return [];
    // whether a configured mirror is one that this command suggests, for the new registry or the current one
    const isOurs = (url: string) =>
      [registry, cluster.imageRepository].some((each) => url === mirrorOf(each, host).replace('/', '/v2/'));
    if (cluster.registries.mirrors.get(host)?.some((url) => !isOurs(url))) {
      kept.add(host);
      return [];
    }

    mirrors.set(host, mirrorOf(registry, host));
    return [{ from, to: mirrorOf(registry, host) + taggedName.slice(host.length), isGuessed }];
  });

  return { copies: withUniqueTargets(copies), registryMirrors: Object.fromEntries(mirrors), kept: [...kept] };
}

/** If several images have the same target tag, the one that is pulled by that tag keeps it. The others are stored by digest only. */
function withUniqueTargets(copies: readonly ImageCopy[]): readonly ImageCopy[] {
  const byTag = copies.filter(({ from }) => !from.includes('@'));
  const byDigest = copies.filter(({ from }) => from.includes('@'));

  const targets = new Map(byTag.map((copy) => [copy.to, copy]));
  for (const copy of byDigest) {
    const owner = targets.get(copy.to);
    const isTagTaken = owner !== undefined && owner.from !== copy.from;
    const digest = copy.from.slice(copy.from.indexOf('@'));
    const to = isTagTaken ? copy.to.replace(/:[\w.-]+$/, '') + digest : copy.to;
    targets.set(to, { ...copy, to });
  }
  return [...targets.values()];
}

/** The path of a repository must not contain the colon of a port. */
const mirrorOf = (registry: string, host: string): string => `${registry}/${host.replace(':', '-')}`;

/**
 * Copies images between registries, for all architectures, with the credentials that `docker login` or `skopeo login` has stored.
 * @returns those that were copied
 * @throws BootstrapError with the first image that cannot be copied, unless it is guessed
 */
export async function copyImages(run: Run, copies: readonly ImageCopy[]): Promise<readonly ImageCopy[]> {
  const copy = async (each: ImageCopy) => {
    await run.step(`copying ${each.from}`, () => skopeoCopy(run, each.from, `docker://${each.to}`, ['--all']));
    run.note(`copied ${each.to}`);
    return [each];
  };
  return (await mapConcurrent(copies, (each) => copy(each).catch(skipIfGuessed(run, each.isGuessed)))).flat();
}

/** Turns the error of a copy into a warning if the image is guessed. */
export const skipIfGuessed =
  ({ signal, warn }: Run, isGuessed: boolean) =>
  (error: unknown): readonly never[] => {
    if (!isGuessed || signal.aborted || !(error instanceof BootstrapError)) throw error;
    warn(
      error.message,
      'it is left out, because it only looks like an image. If it is one, add it to spec.extraImages',
    );
    return [];
  };

/**
 * Copies an image from its registry.
 * @throws BootstrapError if that fails, or skopeo is missing
 */
export async function skopeoCopy(run: Run, from: string, to: string, options: readonly string[]): Promise<void> {
  const command = ['skopeo', 'copy', '--quiet', '--retry-times', '3', ...options, `docker://${from}`, to];
  const { status, stderr } = await runProgram(command, { signal: run.signal });
  if (status === 0) return;
  if (status === PROGRAM_STATUS.notFound)
    throw new BootstrapError('failed', 'skopeo is not installed, which copies images', {
      hint: 'install the package `skopeo` on this machine, and run the command again',
    });

  // its last log line: time="…" level=fatal msg="…"
  const why = stderr
    .toString()
    .trim()
    .replace(/^.* msg="(.*)"$/s, '$1')
    .replaceAll('\\"', '"');
  throw new BootstrapError('failed', `cannot copy ${from} to ${to.replace('docker://', '')}: ${why}`, {
    hint: 'run the command again to continue; if the registry requires a login, run `skopeo login` first',
  });
}
