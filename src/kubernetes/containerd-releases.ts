import { VERSIONS } from './default-versions.ts';
import { isOlder, type KubernetesVersion, minorsBetween, type Release, releaseOf } from './version.ts';

/** Older versions ignore the label that keeps the kubelet from deleting an image. */
const FIRST_WITH_PINNING: Release = { major: 1, minor: 6, patch: 22 };

/**
 * Why a containerd version should not be used with a Kubernetes version; undefined if it is supported or unknown.
 * @param version as containerd prints it, or a minor version such as `2.1`, which means its newest patch
 * @param hasBundle whether the images are imported from an offline bundle
 */
export function unsupportedContainerd(version: string, kubernetes: KubernetesVersion, hasBundle: boolean) {
  const release = releaseOf(version) ?? releaseOf(`${version}.9999`);
  const firsts = supportedWith(kubernetes.minor).flatMap((text) => releaseOf(text) ?? []);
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
  return supportedWith(minor).at(-1) ?? '';
}

function supportedWith(minor: number): readonly string[] {
  const row = Object.entries(VERSIONS.containerd).findLast(([first]) => Number(first.slice('1.'.length)) <= minor);
  return row?.[1].split(' ') ?? [];
}
