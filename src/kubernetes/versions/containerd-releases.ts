import { VERSIONS } from './default-versions.ts';
import { isOlder, type KubernetesVersion, minorsBetween, minorText, type Release, releaseOf } from './version.ts';

/** Which containerd versions work with a Kubernetes version, and which upgrades containerd supports. */

/** Older versions ignore the label that keeps the kubelet from deleting an image. */
const FIRST_WITH_PINNING: Release = { major: 1, minor: 6, patch: 22 };

type Minor = Pick<KubernetesVersion, 'minor'>;

/** A minor version such as `2.1` counts as its newest patch. */
const releaseIn = (version: string) => releaseOf(version) ?? releaseOf(`${version}.9999`);

/**
 * Why a containerd version should not be used with a Kubernetes version; undefined if it is supported, or is not a version.
 * @param version as containerd prints it, or a minor version such as `2.1`, which means its newest patch
 * @param hasBundle whether the images are imported from an offline bundle
 */
export function unsupportedContainerd(version: string, kubernetes: Minor, hasBundle: boolean) {
  const release = releaseIn(version);
  if (!release) return undefined;
  if (!supportedWith(kubernetes.minor).length)
    return {
      message: `it is not known whether containerd ${version} supports Kubernetes 1.${kubernetes.minor}`,
      hint: 'see containerd.io/releases, or update bootstrap',
    };

  const firstSupportedPatches = supportedWith(kubernetes.minor).flatMap((text) => releaseOf(text) ?? []);
  // The minimum that applies is that of this minor version of containerd, or else of the next supported one. A release that is
  // newer than all listed minor versions has no minimum.
  const required = firstSupportedPatches.find((first) => minorsBetween(release, first) >= 0);
  if (!required || !isOlder(release, required)) return undefined;

  const needed = `${required.major}.${required.minor}.${required.patch}`;
  const losesImages = hasBundle && isOlder(release, FIRST_WITH_PINNING);
  const effect = losesImages ? ', and lets the kubelet delete the images of the bundle' : '';
  return {
    message: `containerd ${version} is not supported with Kubernetes 1.${kubernetes.minor}${effect}`,
    hint: `install ${needed} or later. \`apply\` does that with spec.packages.containerd: on Debian and Ubuntu, set aptRepository: https://download.docker.com/linux; if that is already set, or on Red Hat, set version`,
  };
}

/** The containerd version from which all later ones support this Kubernetes version. If that is unknown, the default version. */
export function minimumContainerd({ minor }: Minor): string {
  return supportedWith(minor).at(-1) ?? `${VERSIONS.defaultContainerd}.0`;
}

/** The oldest supported release of each minor version of containerd, in ascending order. */
export const supportedWith = (minor: number): readonly string[] => VERSIONS.containerd[`1.${minor}`]?.split(' ') ?? [];

/** How many minor versions after the default one a node looks for. */
const NEWER_CHOICES = 4;

/**
 * The minor versions of containerd that a node installs unless the cluster file sets one, in the order of preference: the default one,
 * the next newer ones, then older ones that support this Kubernetes version.
 */
export function containerdChoices(kubernetes: Minor): readonly string[] {
  const [major, preferred = 0] = VERSIONS.defaultContainerd.split('.').map(Number);
  const oldest = releaseOf(minimumContainerd(kubernetes))?.minor ?? 0;
  const preferredAndNewer = Array.from({ length: NEWER_CHOICES + 1 }, (_, i) => Math.max(preferred, oldest) + i);
  const older = Array.from({ length: preferred - oldest }, (_, i) => preferred - 1 - i);
  return [...preferredAndNewer, ...older].map((minor) => `${major}.${minor}`);
}

const LONG_TERM = ['1.7', '2.0', '2.3'];

/**
 * Why containerd does not support a move between two versions; undefined if it does, or if one is unknown. It supports upgrades to the next
 * minor version, between LTS versions, and from 1.6 or 1.7 to 2.0 (RELEASES.md, "Upgrade Path").
 */
export function unsupportedMove(from: string, to: string): string | undefined {
  const before = releaseIn(from);
  const after = releaseIn(to);
  if (!before || !after || minorText(before) === minorText(after)) return undefined;

  const current = minorText(before);
  const target = minorText(after);
  if (isOlder(after, before)) return `containerd does not support a downgrade from ${current} to ${target}`;

  const following = current === '1.7' ? '2.0' : `${before.major}.${before.minor + 1}`;
  const isBetweenLongTerm = LONG_TERM.includes(current) && LONG_TERM.includes(target);
  if (target === following || isBetweenLongTerm || (current === '1.6' && target === '2.0')) return undefined;

  // The advice names the next version to install: from an LTS version, the last LTS version before the target.
  const longTermStop = LONG_TERM.findLast((each) => each > current && each < target);
  const step = LONG_TERM.includes(current) && longTermStop ? longTermStop : following;
  return `containerd does not support an upgrade from ${current} to ${target}: set spec.packages.containerd.version to "${step}" first`;
}
