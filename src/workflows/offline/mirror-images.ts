/**
 * Copies the images of a cluster to the user's own registry, and works out the settings with which the cluster pulls
 * them from there. A "pin" is a digest in `spec.images`. An image is "guessed" if it was found as a text that only
 * resembles an image reference.
 */

import type { Cluster } from '../../config/cluster.ts';
import type { ImagePins } from '../../config/sections/images.ts';
import { allAddons } from '../../directory/load/addons.ts';
import { loadChecked } from '../../directory/load/check-cluster.ts';
import type { CheckedCluster, ClusterOptions } from '../../directory/load/load-cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { fullImageName, registryOf } from '../../kubernetes/api/manifest.ts';
import { joinReference, splitReference } from '../../kubernetes/values/image-references.ts';
import { usedImages } from '../../render/images.ts';
import { ownImages } from '../../render/own-images.ts';
import type { Run } from '../../session/run.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { skopeoCopy } from './skopeo.ts';

interface ImageCopy {
  readonly from: string;
  readonly to: string;
  readonly isGuessed: boolean;
  /** For a pin: the same digest in upstream's repository, because the pin may name a mirror that lacks it. */
  readonly upstream?: string;
}

interface MirrorPlan {
  /** Without duplicates. */
  readonly copies: readonly ImageCopy[];
  /** `spec.registryMirrors` for images whose names are the same with every `spec.imageRepository`, as in static pods and addons. */
  readonly registryMirrors: Readonly<Record<string, string>>;
  /** Registries whose images are not copied, because the user has a mirror for them. */
  readonly kept: readonly string[];
  /** `spec.images` with the new repositories. */
  readonly pins: ImagePins;
}

/** Compares the images that the cluster uses by default with those that it uses with `registry` as `spec.imageRepository`. */
export async function planMirror(
  workspace: Workspace,
  options: ClusterOptions,
  cluster: Cluster,
  registry: string,
): Promise<MirrorPlan> {
  const loadWith = (repository: string) => {
    const set = [...(options.set ?? []), `spec.imageRepository=${repository}`];
    return loadChecked(workspace, { ...options, set }, undefined, 'keep');
  };
  const source = await loadWith('registry.k8s.io');
  const target = await loadWith(registry);

  const pins = movedPins(target.cluster);
  const originals = await imagesWith(source, cluster.images);
  const upstreamOf = (image: string) => upstreamOfPin(image, pins, source.cluster);
  const mirrored = await imagesWith(target, pins);

  const mirrors = new Map<string, string>();
  const kept = new Set<string>();
  const copies = mirrored.flatMap(({ image, isGuessed = false }, i): readonly ImageCopy[] => {
    // both lists begin with the images that are not guessed, in the same order
    const from = fullImageName(isGuessed ? image : (originals[i]?.image ?? image));
    // of `name:tag@digest`, the target keeps the tag, because registries may delete images without one
    const taggedName = fullImageName(image.replace(/(:[\w.-]+)@\w+:\w+$/, '$1'));
    const upstream = isGuessed ? undefined : upstreamOf(image);
    if (upstream && image.startsWith(`${registry}/`)) return [{ from, to: taggedName, isGuessed, upstream }];

    // if the name changes with spec.imageRepository, the copy simply gets the new name
    const followsImageRepository = from !== fullImageName(image);
    if (followsImageRepository) return [{ from, to: taggedName, isGuessed }];

    // all other images keep their names, and are pulled through a mirror of their registry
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

  return { copies: withUniqueTargets(copies), registryMirrors: Object.fromEntries(mirrors), kept: [...kept], pins };
}

const imagesWith = async (config: CheckedCluster, images: ImagePins) =>
  usedImages({ ...config.cluster, images }, config.context, await allAddons(config));

/** A copy has the same digest, so only the repository of a pin changes. */
function movedPins(cluster: Cluster): ImagePins {
  const pins = new Map(cluster.images);
  for (const { name, repository, hasOwnRepository } of ownImages(cluster)) {
    const moved = pins.get(name)?.map((pin) => ({ ...pin, repository }));
    if (moved && hasOwnRepository) pins.set(name, moved);
  }
  return pins;
}

/** The same digest in upstream's repository; undefined if the image is not one of these pins. */
function upstreamOfPin(image: string, pins: ImagePins, withoutMirror: Cluster): string | undefined {
  const own = ownImages(withoutMirror).find(({ name }) => pins.get(name)?.map(joinReference).includes(image));
  return own && fullImageName(joinReference({ ...splitReference(image), repository: own.repository }));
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
    await run.step(`copying ${each.from}`, () => copyImage(run, each));
    run.note(`copied ${each.to}`);
    return [each];
  };
  return (await mapConcurrent(copies, (each) => copy(each).catch(skipIfGuessed(run, each.isGuessed)))).flat();
}

async function copyImage(run: Run, { from, to, upstream }: ImageCopy): Promise<void> {
  const options = upstream ? ['--all', '--preserve-digests'] : ['--all'];
  try {
    await skopeoCopy(run, from, `docker://${to}`, options);
  } catch (error) {
    // without a digest, upstream's image could be another build than the user's
    if (!upstream?.includes('@') || upstream === from || run.signal.aborted) throw error;
    await skopeoCopy(run, upstream, `docker://${to}`, options);
  }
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
