import type { Cluster } from '../config/cluster.ts';
import { allNodes } from '../config/cluster.ts';
import { fullImageName, imagesIn } from '../kubernetes/api/manifest.ts';
import { guessImages } from '../kubernetes/values/image-references.ts';
import type { OfflineBundle } from '../offline/bundle.ts';
import { placedError } from '../util/errors.ts';
import { groupByKey } from '../util/text.ts';
import type { Addon } from './cluster/addons.ts';
import { workloads } from './cluster/cluster-objects.ts';
import { objectName } from './cluster/object.ts';
import type { RenderContext } from './context.ts';
import { draftCluster, type NodeDraft } from './draft-node.ts';
import { imageOf, pinnedEtcdutl } from './own-images.ts';
import { podNameOf } from './static-pods/static-pod.ts';
import { hasApi } from './view/common.ts';

/** Lists the container images that the nodes of a cluster need. */

/** An image that nodes pull. */
export interface UsedImage {
  readonly image: string;
  /** `etcd`, `DaemonSet kube-system/kube-proxy`. */
  readonly usedBy: string;
  /** The only node that needs it; undefined = any node. */
  readonly node?: string;
  /** The name was found in a text that only looks like an image reference, so the image may not exist. */
  readonly isGuessed?: boolean;
}

/**
 * The images that the cluster file and `addons/` require, once for each use.
 * @throws BootstrapError if the manifest of a static pod was not decrypted
 */
export function usedImages(
  cluster: Cluster,
  context: RenderContext,
  addons: readonly Pick<Addon, 'objects'>[] = [],
): readonly UsedImage[] {
  const sources = allNodes(cluster).flatMap(({ staticPods }) => staticPods.map(({ source }) => source));
  const locked = sources.find(({ encrypted }) => encrypted?.state === 'locked');
  if (locked)
    throw placedError(locked.at, 'its images are unknown, because it is encrypted', 'set BOOTSTRAP_AGE_IDENTITY=FILE');

  const addonObjects = addons.flatMap((each) => each.objects);
  const ofNodes = draftCluster(cluster, context, true).flatMap(staticPodImages);
  const objects = hasApi(cluster) ? [...workloads(cluster, context), ...addonObjects] : addonObjects;
  const known = [
    { image: imageOf(cluster, 'pause'), usedBy: PAUSE_IMAGE_USER },
    ...ofNodes,
    ...objects.flatMap((object) => imagesIn(object.data).map((image) => ({ image, usedBy: objectName(object) }))),
    ...cluster.extraImages.map((image) => ({ image, usedBy: 'spec.extraImages' })),
    ...cluster.controlPlaneNodes.flatMap((node) => {
      const image = pinnedEtcdutl(cluster, node);
      return image ? { image, usedBy: 'etcdutl', node: node.name } : [];
    }),
  ];

  const names = new Set(known.map(({ image }) => fullImageName(image)));
  const guessed = addonObjects.flatMap((object) =>
    guessImages(object.data).map((image) => ({ image, usedBy: objectName(object), isGuessed: true })),
  );
  return [...known, ...guessed.filter(({ image }) => !names.has(fullImageName(image)))];
}

function staticPodImages({ input: { node }, pods, balancer, staticPods }: NodeDraft): readonly UsedImage[] {
  const manifests = [
    ...pods.map(({ component, data }) => ({ usedBy: component, data })),
    ...balancer.pods.map(({ name, data }) => ({ usedBy: name, data })),
    ...staticPods.map(({ pod }) => ({ usedBy: podNameOf(pod.namespace, pod.name), data: pod.manifest })),
  ];
  return manifests.flatMap(({ usedBy, data }) => imagesIn(data).map((image) => ({ image, usedBy, node: node.name })));
}

/** The full names of the images that each node needs. Guessed ones count only if the bundle shows that they exist. */
export function imagesByNode(
  images: readonly UsedImage[],
  bundle: Pick<OfflineBundle, 'images'> | undefined,
): (node: string) => readonly string[] {
  const existing = images.filter(({ image, isGuessed }) => !isGuessed || bundle?.images.has(fullImageName(image)));
  const byNode = groupByKey(existing.map(({ image, node }) => [node, fullImageName(image)]));
  const onAllNodes = byNode.get(undefined) ?? [];
  return (node) => [...new Set([...onAllNodes, ...(byNode.get(node) ?? [])])];
}

/** The container runtime starts a pause container for each pod. */
const PAUSE_IMAGE_USER = 'container runtime';
