import type { Cluster, ClusterNode, FallbackRepositories } from '../../config/cluster.ts';
import { fullImageName } from '../../kubernetes/api/manifest.ts';
import { FLEX_VOLUME, minorFacts } from '../../kubernetes/versions/facts.ts';
import { below } from '../../util/json.ts';
import { argValue } from '../manifests/flag-use.ts';
import { imageOf } from '../own-images.ts';
import { firewalldArguments } from './firewall.ts';

/** What a machine's operating system and container runtime must provide for the node's settings. */

const FALSE = /^(false|f|0)$/i;

/** Whether the node's kubelet does not start if swap is enabled. */
export function rejectsSwap({ kubelet: { config, extraArgs } }: ClusterNode): boolean {
  const flag = argValue(extraArgs, 'fail-swap-on');
  return typeof flag === 'string' ? !FALSE.test(flag) : below(config, 'failSwapOn') !== false;
}

/** Whether the node's kubelet accepts cgroup v1 in all versions. */
export function acceptsCgroupV1({ kubelet: { config, extraArgs } }: ClusterNode): boolean {
  const flag = argValue(extraArgs, 'fail-cgroupv1');
  return typeof flag === 'string' ? FALSE.test(flag) : below(config, 'failCgroupV1') === false;
}

/** Whether Services need the kernel module br_netfilter. */
export const needsBridgeFilter = ({ networking, proxy }: Cluster): boolean =>
  networking.plugin === 'flannel' || !proxy.disabled;

/** Arguments of `prepare_machine` (templates/node/machine.sh). */
export function prepareArguments(cluster: Cluster, node: ClusterNode, disablesSwap: boolean): readonly string[] {
  const { packages } = cluster;
  const isManaged = managesContainerd(cluster, node);

  const args: string[] = [];
  if (!needsBridgeFilter(cluster)) args.push('no-bridge');
  if (disablesSwap) args.push('swap');
  if (cgroupDriver(node) === 'cgroupfs') args.push('cgroupfs');
  if (!usesContainerd(node)) args.push('other-runtime');
  if (!isManaged && cluster.registries.mirrors.size) args.push('mirrors');
  if (!isManaged && hasOwnPause(cluster)) args.push(`pause=${sandboxImage(cluster)}`);
  if (packages?.permissiveSelinux) args.push('permissive');
  if (packages?.openFirewalld) args.push(...firewalldArguments(cluster, node));
  return args;
}

/** bootstrap does not manage other container runtimes. */
export const usesContainerd = ({ kubelet }: ClusterNode): boolean => kubelet.criSocket.includes('containerd');

/**
 * Whether the node's files include settings for containerd. These then also set the registry directory and the pause image, so
 * `prepare_machine` need not.
 */
export const managesContainerd = ({ registries, images }: Cluster, node: ClusterNode): boolean =>
  usesContainerd(node) && (registries.hosts.size + node.containerdConfigs.length > 0 || images.has('pause'));

/**
 * The pause image as containerd's settings must name it. containerd stores an image that has a digest without its tag, and
 * compares the setting with that stored name.
 */
export function sandboxImage(cluster: Cluster): string {
  const image = imageOf(cluster, 'pause');
  return image.includes('@') ? fullImageName(image) : image;
}

/** Whether containerd must not use its default, which is in registry.k8s.io. */
export const hasOwnPause = ({ imageRepository, images }: Cluster): boolean =>
  imageRepository !== 'registry.k8s.io' || images.has('pause');

/** The cgroup driver that the kubelet is configured with. containerd 2 overrides it (KEP 4033). */
export function cgroupDriver({ kubelet: { config, extraArgs } }: ClusterNode): string {
  return String(argValue(extraArgs, 'cgroup-driver') ?? below(config, 'cgroupDriver') ?? 'systemd');
}

/** Whether the kubelet must create a directory in /usr for kube-controller-manager. */
export function needsWritableUsr({ version }: Cluster, node: ClusterNode): boolean {
  const directory = argValue(node.controllerManager.extraArgs, FLEX_VOLUME.flag) ?? FLEX_VOLUME.path;
  return node.role === 'control-plane' && minorFacts(version.minor).flexVolumeDir && directory === FLEX_VOLUME.path;
}

export const FLEX_VOLUME_HINT = `set spec.controllerManager.extraArgs.${FLEX_VOLUME.flag} to /var/lib/kubelet/volumeplugins`;

/** The last arguments of the verbs `prepare-repository` and `collect`. */
export const fallbackArguments = (fallback: FallbackRepositories | undefined): readonly string[] =>
  fallback ? [fallback.dnf, fallback.apt, fallback.minimum, fallback.choices.join(' ')] : [];
