import type { Cluster, ClusterNode } from '../config/cluster.ts';
import type { OwnImageName } from '../config/sections/images.ts';
import { at, locate } from '../config/tree.ts';
import { type ImageParts, joinReference, splitReference } from '../kubernetes/values/image-references.ts';
import { VERSIONS } from '../kubernetes/versions/default-versions.ts';
import { lacksEtcdutl } from '../kubernetes/versions/etcd-releases.ts';
import { minorFacts } from '../kubernetes/versions/facts.ts';
import { suggest } from '../util/advice.ts';
import { type Diagnostic, errorAt } from '../util/errors.ts';
import { listed } from '../util/text.ts';

/**
 * "Our" images are those of the components that bootstrap deploys, unlike the user's pods and addons. A "pin" in `spec.images` fixes one
 * to a digest.
 */

const KUBERNETES_REGISTRY = 'registry.k8s.io';

/** One of our images, as the versions and repositories in the cluster file select it, without `spec.images`. */
export interface OwnImage extends ImageParts {
  readonly name: OwnImageName;
  /** The cluster file names another repository than upstream's, so a pin must be in that repository too. */
  readonly hasOwnRepository: boolean;
}

/**
 * The reference with which nodes run one of our images: its pin in `spec.images`, or otherwise its tag.
 * @param node for etcd, whose image can differ between nodes
 */
export function imageOf(cluster: Cluster, name: OwnImageName, node?: ClusterNode): string {
  const image = selectImage(cluster, name, node);
  return joinReference(pinOf(cluster, image) ?? image);
}

/**
 * The entry of `spec.images` with the image's tag, so a pin cannot hold back a version. If the cluster file chooses the
 * repository, a pin from another repository is ignored.
 */
export function pinOf({ images }: Pick<Cluster, 'images'>, image: OwnImage): ImageParts | undefined {
  const pin = images.get(image.name)?.find(({ tag }) => tag === image.tag);
  return image.hasOwnRepository && pin?.repository !== image.repository ? undefined : pin;
}

function selectImage(cluster: Cluster, name: OwnImageName, node?: ClusterNode): OwnImage {
  const { imageRepository, version, dns, loadBalancer } = cluster;
  const inRegistry = (registry: string, tag: string, upstream = KUBERNETES_REGISTRY): OwnImage => ({
    name,
    repository: `${registry}/${name}`,
    tag,
    digest: '',
    hasOwnRepository: registry !== upstream,
  });

  switch (name) {
    case 'kube-apiserver':
    case 'kube-controller-manager':
    case 'kube-scheduler':
    case 'kube-proxy':
      return inRegistry(imageRepository, version.text);
    case 'pause':
      return inRegistry(imageRepository, minorFacts(version.minor).pauseTag);
    case 'etcd': {
      const { etcd } = node ?? cluster.common;
      return inRegistry(etcd.imageRepository, etcd.imageTag);
    }
    case 'coredns': {
      // GetDNSImage (cmd/kubeadm/app/images/images.go): the default registry has this image in a subdirectory
      const upstream = `${KUBERNETES_REGISTRY}/coredns`;
      const registry = dns.imageRepository === KUBERNETES_REGISTRY ? upstream : dns.imageRepository;
      return inRegistry(registry, dns.imageTag, upstream);
    }
    default: {
      if (name === 'keepalived' && loadBalancer.keepalivedImage !== undefined)
        return { name, ...splitReference(loadBalancer.keepalivedImage), hasOwnRepository: true };
      const { repository, tag } = VERSIONS.images[name];
      return inRegistry(cluster.mirrorsThirdPartyImages ? imageRepository : repository, tag, repository);
    }
  }
}

/** The image from which a node takes etcdutl if its own etcd image has none (templates/node/parts/etcd-programs.sh). */
export function etcdutlImage(cluster: Cluster, node: ClusterNode): OwnImage | undefined {
  if (node.role !== 'control-plane' || cluster.etcd.kind === 'external' || !lacksEtcdutl(node.etcd.imageTag))
    return undefined;
  return { ...selectImage(cluster, 'etcd', node), tag: VERSIONS.etcd['3.6'] };
}

/** The pin of {@link etcdutlImage}. It is optional, because only a restore needs that image. */
export function pinnedEtcdutl(cluster: Cluster, node: ClusterNode): string | undefined {
  const image = etcdutlImage(cluster, node);
  const pin = image && pinOf(cluster, image);
  return pin && joinReference(pin);
}

/** Our images that this cluster runs, without duplicates. Smoke tests, restores and rehearsals use the same ones. */
export function ownImages(cluster: Cluster): readonly OwnImage[] {
  const { controlPlaneNodes } = cluster;
  const names: readonly OwnImageName[] = controlPlaneNodes.length ? ['pause', ...namesWithApi(cluster)] : ['pause'];
  const members = cluster.etcd.kind === 'external' ? [] : controlPlaneNodes;
  return uniqueImages([
    ...members.map((node) => selectImage(cluster, 'etcd', node)),
    ...names.map((name) => selectImage(cluster, name)),
  ]);
}

/** The images, other than etcd and pause, of a cluster that has a control plane. */
function namesWithApi({ proxy, dns, networking, loadBalancer, monitoring }: Cluster): readonly OwnImageName[] {
  const names: OwnImageName[] = ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'];
  if (!proxy.disabled) names.push('kube-proxy');
  if (!dns.disabled) names.push('coredns');
  if (networking.plugin === 'flannel') names.push('flannel', 'flannel-cni-plugin');
  if (networking.networkPolicy) names.push('kube-router');
  if (loadBalancer.type === 'kube-vip') names.push('kube-vip');
  if (loadBalancer.type === 'local') names.push('haproxy');
  if (loadBalancer.type === 'haproxy-keepalived') names.push('haproxy', 'keepalived');
  if (monitoring) names.push('kube-rbac-proxy');
  return names;
}

export const uniqueImages = (images: readonly OwnImage[]): readonly OwnImage[] => [
  ...new Map(images.map((image) => [joinReference(image), image])).values(),
];

/** The images that the files of a worker name. */
export const workerImages = (cluster: Cluster): readonly OwnImage[] =>
  ownImages(cluster).filter(
    ({ name }) => name === 'pause' || (name === 'haproxy' && cluster.loadBalancer.type === 'local'),
  );

/**
 * Errors for images that are pinned, but not for the tag or repository that the cluster needs.
 * @param options.command the command that adds these pins
 * @param options.images by default, all that the cluster runs
 */
export function missingPins(
  cluster: Cluster,
  { command, images }: { readonly command?: string; readonly images?: readonly OwnImage[] } = {},
): readonly Diagnostic[] {
  if (!cluster.images.size) return [];

  return (images ?? ownImages(cluster)).flatMap((image) => {
    const pins = cluster.images.get(image.name);
    // no error if the user does not pin this image at all, if its reference already has a digest, or if a pin matches
    if (!pins || image.digest || pinOf(cluster, image)) return [];

    const sameTag = pins.find(({ tag }) => tag === image.tag);
    const pinned = sameTag ? `${sameTag.repository}:${sameTag.tag}` : listed(pins.map(({ tag }) => tag));
    const message = `has no pin for ${joinReference(image)}, only for ${pinned}`;
    return errorAt(
      locate(cluster.spec, ['images', image.name]),
      message,
      command ? `run ${suggest(command)}` : pinHint(cluster, image),
    );
  });
}

/** The fields that select a tag or a repository. */
const SELECTING_FIELDS = [
  'kubernetesVersion',
  'imageRepository',
  'thirdPartyImages',
  'etcd.local.imageTag',
  'etcd.local.imageRepository',
  'dns.imageTag',
  'dns.imageRepository',
  'loadBalancer.keepalivedImage',
];

function pinHint({ spec, upgradedFrom }: Cluster, { name }: OwnImage): string {
  // If the user has edited the version manually, `apply` assumes `spec.upgrade.from`, which keeps the previous etcd image. The
  // cluster file may not have that field yet, so `images pin` needs it as an option to select the same image.
  const from = name === 'etcd' && upgradedFrom ? ` --set spec.upgrade.from=${upgradedFrom.text}` : '';
  const hasOption = SELECTING_FIELDS.some((field) => at(spec, field.split('.'))?.origin.kind === 'option');
  return `run ${suggest(`bootstrap images pin${from}`)}${hasOption ? ' with the same --set' : ''}`;
}
