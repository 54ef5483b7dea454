import { isOlder, type KubernetesVersion, minorsBetween, type Release, releaseOf } from './version.ts';

/**
 * By Kubernetes minor version: the first patch of each containerd minor version that is tested with it, oldest first (containerd's
 * RELEASES.md, "Kubernetes Support"). The last row also applies to later minor versions.
 */
const SUPPORTED: readonly (readonly [minor: number, containerd: readonly string[]])[] = [
  [33, ['1.6.36', '1.7.24', '2.0.4', '2.1.0']],
  [34, ['1.6.39', '1.7.28', '2.0.6', '2.1.3']],
  [35, ['1.7.28', '2.1.5', '2.2.0']],
  [36, ['2.2.0']],
];

/** Older versions ignore the label that keeps the kubelet from deleting an image. */
const FIRST_WITH_PINNING: Release = { major: 1, minor: 6, patch: 22 };

/**
 * Why a containerd version should not be used with a Kubernetes version; undefined if it is supported or unknown.
 * @param version as containerd prints it, or a minor version such as `2.1`, which means its newest patch
 * @param hasBundle whether the images are imported from an offline bundle
 */
export function unsupportedContainerd(version: string, kubernetes: KubernetesVersion, hasBundle: boolean) {
  const release = releaseOf(version) ?? releaseOf(`${version}.9999`);
  const [, listed = []] = SUPPORTED.findLast(([minor]) => minor <= kubernetes.minor) ?? [];
  const firsts = listed.flatMap((text) => releaseOf(text) ?? []);
  const next = release && firsts.find((first) => minorsBetween(release, first) >= 0);
  if (!next || !isOlder(release, next)) return undefined;
  const needed = `${next.major}.${next.minor}.${next.patch}`;
  const losesImages = hasBundle && isOlder(release, FIRST_WITH_PINNING);
  const effect = losesImages ? ', and lets the kubelet delete the images of the bundle' : '';
  return {
    what: `containerd ${version} is not supported with Kubernetes 1.${kubernetes.minor}${effect}`,
    hint: `install ${needed} or later. \`apply\` does that with spec.packages.containerd: on Debian and Ubuntu, set aptRepository: https://download.docker.com/linux; on Red Hat, set version`,
  };
}

/** The version from which on all versions of containerd support a Kubernetes version. */
export function minimumContainerd({ minor }: Pick<KubernetesVersion, 'minor'>): string {
  return SUPPORTED.findLast(([first]) => first <= minor)?.[1].at(-1) ?? '';
}
