/**
 * `images pin`: resolves the tags of the images that bootstrap installs to digests ("pins"), which are stored in
 * `spec.images`.
 *
 * `OwnImage` and "our images" mean those images, as opposed to the images of the user's addons and static pods.
 */

import type { Cluster } from '../../config/cluster.ts';
import type { ImagePins, OwnImageName } from '../../config/sections/images.ts';
import type { CheckedCluster } from '../../directory/load/load-cluster.ts';
import { fullImageName } from '../../kubernetes/api/manifest.ts';
import { type ImageParts, joinReference } from '../../kubernetes/values/image-references.ts';
import { usedImages } from '../../render/images.ts';
import { etcdutlImage, type OwnImage, ownImages, pinOf, uniqueImages } from '../../render/own-images.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { skopeoDigest } from './skopeo.ts';

interface PinRequest {
  readonly cluster: Cluster;
  /** The cluster in each version that needs pins. */
  readonly versions: readonly CheckedCluster[];
  /** Replace a digest if its tag has moved. */
  readonly update: boolean;
}

export interface PinResult {
  /** All of `spec.images`. Pins of other tags are kept, because a rollback or a later upgrade may need them. */
  readonly pins: ImagePins;
  /** The references that these versions use. */
  readonly images: readonly { readonly name: OwnImageName; readonly image: string; readonly changed: boolean }[];
}

/**
 * Asks the registries for the digests of our images.
 * @throws BootstrapError if an image is unavailable
 */
export async function pinImages(run: Run, { cluster, versions, update }: PinRequest): Promise<PinResult> {
  const needed = uniqueImages(versions.flatMap(imagesToPin));
  rejectAmbiguous(needed);
  // the images with etcdutl, unless they are pinned anyway
  const forRestores = uniqueImages(versions.flatMap(etcdutlImages)).filter(
    (image) => !needed.some(({ name, tag }) => name === image.name && tag === image.tag),
  );

  const lookUp = async (image: OwnImage) => [
    { name: image.name, pin: await resolvePin(run, image, cluster.images.get(image.name) ?? [], update) },
  ];
  const skip = (error: unknown) => {
    if (!(error instanceof BootstrapError) || run.signal.aborted) throw error;
    run.warn(error.message, 'only a restore needs this image, so it is left out');
    return [];
  };
  const found = [
    ...(await mapConcurrent(needed, lookUp)),
    ...(await mapConcurrent(forRestores, (image) => lookUp(image).catch(skip))),
  ].flat();

  const pins = new Map(cluster.images);
  const images = found.map(({ name, pin }) => {
    const others = pins.get(name) ?? [];
    const earlier = others.find(({ tag }) => tag === pin.tag);
    pins.set(name, earlier ? others.with(others.indexOf(earlier), pin) : [...others, pin]);
    const image = joinReference(pin);
    return { name, image, changed: !earlier || joinReference(earlier) !== image };
  });

  warnAboutTags(run, versions, pins);
  warnAboutRepositories(run, needed, pins);
  return { pins, images };
}

/** Leaves out images that a patch or a template has replaced, because a mirror may lack them. */
function imagesToPin({ cluster, context }: CheckedCluster): readonly OwnImage[] {
  const used = new Set(usedImages(cluster, context).map(({ image }) => image));
  const isUsed = (image: OwnImage) => cluster.images.has(image.name) || used.has(joinReference(image));
  return ownImages(cluster).filter((image) => image.tag && !image.digest && isUsed(image));
}

const etcdutlImages = ({ cluster }: CheckedCluster): readonly OwnImage[] =>
  cluster.controlPlaneNodes.flatMap((node) => etcdutlImage(cluster, node) ?? []);

function rejectAmbiguous(images: readonly OwnImage[]): void {
  for (const image of images) {
    const other = images.find((each) => each !== image && each.name === image.name && each.tag === image.tag);
    if (!other) continue;
    const message = `the nodes use both ${joinReference(image)} and ${joinReference(other)}, but a tag can have only one pin`;
    throw new BootstrapError('cluster-file', message, { hint: 'use the same imageRepository on all nodes' });
  }
}

/** @param pins the entries that this image has in `spec.images` */
async function resolvePin(
  run: Run,
  image: OwnImage,
  pins: readonly ImageParts[],
  update: boolean,
): Promise<ImageParts> {
  const { tag } = image;
  const earlier = pins.find((pin) => pin.tag === tag);
  // if the cluster file names another repository than upstream's, use it. Otherwise use the repository of this tag's pin,
  // or of the last pin, because the user may have written it into spec.images
  const { repository } = image.hasOwnRepository ? image : (earlier ?? pins.at(-1) ?? image);
  const tagged = joinReference({ repository, tag, digest: '' });

  const digest = await run.step(`looking up ${tagged}`, () => skopeoDigest(run, tagged));
  if (update || !earlier?.digest || earlier.digest === digest) return { repository, tag, digest };

  // the tag has moved. A pin exists so that this changes nothing, so keep the old digest, if the registry still has it
  const kept = { repository, tag, digest: earlier.digest };
  const hint = `to pin the image that has this tag now, run ${suggest('bootstrap images pin --update')}`;
  await skopeoDigest(run, fullImageName(joinReference(kept))).catch((error: unknown) => {
    throw error instanceof BootstrapError ? new BootstrapError(error.code, error.message, { hint }) : error;
  });
  run.warn(`${tagged} has moved to ${digest}; its pin is kept`, hint);
  return kept;
}

/** A pin keeps its repository, which may be a mirror that the cluster file no longer names. */
function warnAboutRepositories(run: Run, images: readonly OwnImage[], pins: ImagePins): void {
  const elsewhere = images.flatMap((image) => {
    const { repository } = pinOf({ images: pins }, image) ?? image;
    return repository === image.repository ? [] : [repository];
  });
  if (!elsewhere.length) return;

  run.warn(
    `because of spec.images, nodes pull from ${listed([...new Set(elsewhere)])}`,
    `to use upstream's repositories, delete these entries, and run ${suggest('bootstrap images pin')} again`,
  );
}

/** Templates, patches and static pods of the user can name one of our images themselves. */
function warnAboutTags(run: Run, versions: readonly CheckedCluster[], pins: ImagePins): void {
  const warnings = versions.flatMap(({ cluster, context }) => {
    const pinned = { ...cluster, images: pins };
    const tags = new Set(ownImages(pinned).flatMap((image) => (pinOf(pinned, image) ? joinReference(image) : [])));
    const uses = usedImages(pinned, context).filter(({ image }) => tags.has(image));
    return uses.map(({ image, usedBy }) => `${usedBy} names ${image} itself, so the pin does not apply there`);
  });
  for (const text of new Set(warnings)) run.warn(text, 'add the digest in your template, patch or manifest');
}
