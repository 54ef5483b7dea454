import parse from 'semver/functions/parse.js';
import { VERSIONS } from './default-versions.ts';

/** Parses and compares version numbers, and knows which Kubernetes versions bootstrap supports. */

/** A supported Kubernetes version: major 1, minor in `KNOWN_MINORS`. */
export interface KubernetesVersion {
  /** With the leading v, as in image tags: `v1.36.2`, `v1.37.0-rc.1`. */
  readonly text: string;
  readonly minor: number;
  readonly patch: number;
}

interface InvalidVersion {
  readonly error: string;
  readonly hint: string;
  /** Only a later version of bootstrap can support it. */
  readonly isTooNew?: true;
}

const minorOf = (text: string): number => Number(text.slice('1.'.length));

/** Oldest first. */
export const KNOWN_MINORS = Object.keys(VERSIONS.kubernetes).map(minorOf) as [number, ...number[]];

/** The version that `init` writes for a new cluster: the newest patch of the default minor version. */
export const DEFAULT_VERSION = newestVersion(minorOf(VERSIONS.default));

/**
 * The version for a cluster file without `kubernetesVersion`. Its minor version must never change: that would upgrade all such
 * clusters.
 */
export const UNSTATED_VERSION = newestVersion(36);

const supportedHint = `supported minor versions: ${KNOWN_MINORS.map((m) => `1.${m}`).join(', ')}`;

/**
 * Parses a Kubernetes version: `v1.36.2`, `1.36.2`, `v1.37.0-rc.1`.
 * Returns an error with a hint for anything else, including unsupported minor versions.
 */
export function parseVersion(text: string): KubernetesVersion | InvalidVersion {
  const isShort = /^v?\d{1,4}\.\d{1,4}$/.test(text);
  const full = isShort ? `${text}.0` : text;
  const version = /^v?\d.*(?<!\s)$/.test(text) ? parse(full) : null;
  if (!version) {
    const hint = `write one such as ${DEFAULT_VERSION}; ${supportedHint}`;
    return { error: `${JSON.stringify(text)} is not a version`, hint };
  }

  const { major, minor, patch } = version;
  // an image tag cannot contain a plus sign
  if (version.build.length) return { error: `"${text}" contains build metadata`, hint: `write v${version.version}` };

  const newest = major === 1 ? newestPatch(minor) : undefined;
  if (newest === undefined) {
    const error = `Kubernetes ${major}.${minor} is not supported by this version of bootstrap`;
    const isTooNew = minorsBetween({ major: 1, minor: Math.max(...KNOWN_MINORS), patch: 0 }, version) > 0;
    if (isTooNew) return { error, hint: `update bootstrap; ${supportedHint}`, isTooNew };
    return { error, hint: supportedHint };
  }

  if (isShort) {
    const hint = `write v1.${minor}.${newest}, the newest known; ${supportedHint}`;
    return { error: `"${text}" is not a full version: the patch number is missing`, hint };
  }
  return { text: `v${version.version}`, minor, patch };
}

/** Rejects the version of a package, such as apt's `1.35.3-1.1` or dnf's `1.35.3-150500.1.1`: no image has such a tag. */
export function packageVersionProblem(text: string): InvalidVersion | undefined {
  const [, version] = /^v?(1\.\d+\.\d+)-(?:\d+(?:\.\d+)+|00|\*)$/.exec(text) ?? [];
  if (version === undefined) return undefined;
  return {
    error: `"${text}" is the version of a package, not of Kubernetes and its images`,
    hint: `write v${version}`,
  };
}

/** The newest known patch; undefined for an unsupported minor version. */
export function newestPatch(minor: number): number | undefined {
  return releaseOf(VERSIONS.kubernetes[`1.${minor}`]?.newest ?? '')?.patch;
}

/** The newest known patch of a supported minor version: `v1.36.2`. */
export function newestVersion(minor: number): string {
  return `v1.${minor}.${newestPatch(minor) ?? 0}`;
}

/** Whether this patch was released after this version of bootstrap. */
export function isNewerThanKnown({ minor, patch }: KubernetesVersion): boolean {
  return patch > (newestPatch(minor) ?? 0);
}

/** A version number of Kubernetes, the kubelet or etcd. */
export interface Release {
  readonly major: number;
  readonly minor: number;
  readonly patch: number;
}

/** Parses `v1.36.2`, `1.37.0-rc.1`, `3.6.8-0`, Debian's `1.7.24~ds1`; undefined for text without a version. */
export function releaseOf(text: string): Release | undefined {
  const [, major, minor, patch] = /^v?(\d{1,4})\.(\d{1,4})\.(\d{1,4})(?:[-.+~].*)?$/.exec(text) ?? [];
  return major === undefined ? undefined : { major: Number(major), minor: Number(minor), patch: Number(patch) };
}

/** The names of Kubernetes' own images, and of builds such as `kube-scheduler-amd64` and `hardened-kubernetes`. */
const KUBERNETES_IMAGE = /kube-(?:apiserver|controller-manager|scheduler|proxy)|kubernetes|hyperkube/;
/** Lower minor versions are those of younger projects, not of a Kubernetes that still runs. */
const OLDEST_PLAUSIBLE_MINOR = 20;

/**
 * The release of Kubernetes in the tag of an image. Undefined for a digest, a tag such as `latest`, and the image of a project with
 * its own version numbers, such as `scheduler-plugins/kube-scheduler:v0.34.7` or `vc-scheduler:v1.12.0`.
 */
export function releaseOfImage(image: string): Release | undefined {
  const { name, release } = nameAndRelease(image);
  if (release?.major !== 1) return undefined;

  const { minor } = release;
  if (KUBERNETES_IMAGE.test(name)) return minor >= OLDEST_PLAUSIBLE_MINOR ? release : undefined;
  // with any other name, only a version next to the supported ones suggests a build of Kubernetes
  return KNOWN_MINORS.some((known) => Math.abs(known - minor) <= 1) ? release : undefined;
}

/** Whether the tag of an image has a version that is not one of Kubernetes. */
export const isOfOtherProject = (image: string): boolean =>
  nameAndRelease(image).release !== undefined && !releaseOfImage(image);

/** Like `releaseOfImage`, for etcd. */
export function etcdReleaseOfImage(image: string): Release | undefined {
  const { release } = nameAndRelease(image);
  return release && release.major >= 3 ? release : undefined;
}

function nameAndRelease(image: string) {
  const [reference = ''] = image.split('@');
  // a colon before the last slash is followed by a port
  const [name = '', tag = ''] = reference.slice(reference.lastIndexOf('/') + 1).split(':');
  return { name, release: releaseOf(tag) };
}

/** `1.36`. */
export function minorText({ major, minor }: Pick<Release, 'major' | 'minor'>): string {
  return `${major}.${minor}`;
}

/** The number of minor versions between two releases, negative for a downgrade. A different major version is always further away. */
export function minorsBetween(from: Release, to: Release): number {
  return (to.major - from.major) * 10_000 + to.minor - from.minor;
}

export function isOlder(one: Release, other: Release): boolean {
  const minors = minorsBetween(one, other);
  return minors > 0 || (minors === 0 && one.patch < other.patch);
}

/** Whether a version starts with these components: 2.1.4 starts with 2.1, but 2.11 does not. */
export function isVersion(version: string, beginning: string): boolean {
  return (
    beginning === '' ||
    version === beginning ||
    (version.startsWith(beginning) && /^[-.+~]/.test(version.slice(beginning.length)))
  );
}

/** How many minor versions older than the API server a component can be (kubernetes.io/releases/version-skew-policy). */
const MAX_MINORS_BEHIND = { kubelet: 3, 'kube-controller-manager': 1, 'kube-scheduler': 1 } as const;

type BesideApiServer = keyof typeof MAX_MINORS_BEHIND;

/** Whether a component is too new or too old for an API server; undefined if it is supported. */
export function skewOf(
  component: BesideApiServer,
  release: Release,
  apiServer: Release,
): 'too new' | 'too old' | undefined {
  const behind = minorsBetween(release, apiServer);
  if (behind < 0) return 'too new';
  return behind > MAX_MINORS_BEHIND[component] ? 'too old' : undefined;
}

/** The minor version in a value of `--emulated-version`: `1.35`, `v1.35` or `kube=1.35`. */
export function emulatedMinor(value: string | undefined): number | undefined {
  const [, minor] = /^(?:\s*kube\s*=)?\s*v?1\.(\d+)(?:\.0)?\s*$/.exec(value ?? '') ?? [];
  return minor === undefined ? undefined : Number(minor);
}
