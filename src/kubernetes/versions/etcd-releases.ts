import { type Diagnostic, error, warning } from '../../util/errors.ts';
import { VERSIONS } from './default-versions.ts';
import { isOlder, minorsBetween, minorText, type Release, releaseOf } from './version.ts';

/** Which etcd versions have known problems, and through which versions an upgrade must go. */

export type EtcdMinor = keyof typeof VERSIONS.etcd;
export const ETCD_MINORS = Object.keys(VERSIONS.etcd) as readonly EtcdMinor[];

interface EtcdReleases {
  /**
   * The minimum version of every member before the first one is upgraded to this minor version (etcd.io, upgrade_3_6.md and
   * upgrade_3_7.md). Otherwise removed members can reappear, or the versions are incompatible.
   */
  readonly after?: string;
  /** The first version without the vulnerability GHSA-6vch-q96h-7gc3. */
  readonly fixed: string;
}

const RELEASES: Readonly<Record<EtcdMinor, EtcdReleases>> = {
  '3.5': { fixed: '3.5.33' },
  '3.6': { after: '3.5.32', fixed: '3.6.14' },
  '3.7': { after: '3.6.11', fixed: '3.7.1' },
};

/** The image tag to use for a minor version: `3.6.8-0`. */
export function newestEtcdTag(minor: EtcdMinor): string {
  return VERSIONS.etcd[minor];
}

/** `3.6.8-0` → `3.6`; undefined for a tag without a version, or with an unknown one. */
export function etcdMinorOfTag(tag: string): EtcdMinor | undefined {
  const release = releaseOf(tag);
  return release && knownMinor(release);
}

/** The oldest version from which a member can be upgraded to the minor version of `next`; undefined if unknown. */
export function etcdNeededBefore(next: Release): Release | undefined {
  const minor = knownMinor(next);
  const after = minor && RELEASES[minor].after;
  return after ? releaseOf(after) : undefined;
}

/**
 * The image tags that an upgrade must go through, in order. etcd cannot skip a minor version, so these are the newest patches of
 * all minor versions in between. The newest patch of the current minor version comes first if `from` is too old for the next
 * one.
 */
export function etcdStopsBetween(from: Release, to: Release): readonly string[] {
  return ETCD_MINORS.map(newestEtcdTag).filter((tag) => {
    const stop = releaseOf(tag);
    if (!stop || minorsBetween(stop, to) < 1) return false;

    const minorsAhead = minorsBetween(from, stop);
    if (minorsAhead !== 0) return minorsAhead > 0;

    const needed = etcdNeededBefore({ ...stop, minor: stop.minor + 1 });
    return needed !== undefined && isOlder(from, needed);
  });
}

/** The first version with /livez and /readyz, which the probes of the static pod use. */
const FIRST_WITH_PROBES = '3.5.11';

/** Reasons not to run this etcd image, with the tag to use instead. */
export function etcdViolations(tag: string): readonly Diagnostic[] {
  const release = releaseOf(tag);
  const first = releaseOf(FIRST_WITH_PROBES);
  if (release && first && isOlder(release, first)) {
    const message = `etcd ${tag} never becomes ready: releases before ${FIRST_WITH_PROBES} have no /livez and /readyz`;
    return [error(message, `use ${newestEtcdTag('3.5')} or newer`)];
  }

  const minor = release && knownMinor(release);
  if (!minor) return unknownMinorViolations(tag);

  return [...vulnerabilities(tag, release, minor), ...restoreViolations(tag), ...oldLogViolations(tag, release, minor)];
}

function vulnerabilities(tag: string, release: Release, minor: EtcdMinor): readonly Diagnostic[] {
  const fixed = releaseOf(RELEASES[minor].fixed);
  if (!fixed || !isOlder(release, fixed)) return [];

  const what = 'any client that can connect to its port can make it hang, without a certificate';
  const message = `etcd ${tag} has a known vulnerability: ${what} (GHSA-6vch-q96h-7gc3)`;
  return [warning(message, `use ${newestEtcdTag(minor)}`)];
}

/** The first release of 3.7 that skips the log entries of 3.5, instead of a panic (etcd#22804). */
export const FIRST_TO_READ_OLD_LOG = '3.7.4';

function oldLogViolations(tag: string, release: Release, minor: EtcdMinor): readonly Diagnostic[] {
  const first = releaseOf(FIRST_TO_READ_OLD_LOG);
  if (minor !== '3.7' || !first || !isOlder(release, first)) return [];

  const message = `etcd ${tag} panics at startup if its log still has entries of etcd 3.5`;
  return [warning(message, `use ${newestEtcdTag(minor)}`)];
}

/** Flags, probes and the steps of an upgrade can change with each minor version. */
function unknownMinorViolations(tag: string): readonly Diagnostic[] {
  const release = releaseOf(tag) ?? releaseOf(`${tag}.0`);
  const newest = Object.values(VERSIONS.etcd).at(-1) ?? '';
  const known = releaseOf(newest);
  if (!release || !known || minorsBetween(known, release) < 1) return [];

  const message = `etcd ${tag} is newer than this version of bootstrap, which cannot check its flags or the upgrade to it`;
  return [warning(message, `update bootstrap, or use ${newest}`)];
}

/** The images that Kubernetes has built have no etcdutl, and etcdctl 3.6 cannot restore snapshots (kubernetes/k8s.io#8530). */
export const lacksEtcdutl = (tag: string): boolean => /^3\.6\.[0-4]-/.test(tag);

function restoreViolations(tag: string): readonly Diagnostic[] {
  if (!lacksEtcdutl(tag)) return [];
  const newest = newestEtcdTag('3.6');
  const message = `the image of etcd ${tag} has no etcdutl: to verify or restore a snapshot, nodes must pull etcd ${newest}`;
  return [warning(message, `use ${newest}; or install etcdutl on nodes without containerd or access to a registry`)];
}

function knownMinor(release: Release): EtcdMinor | undefined {
  return ETCD_MINORS.find((minor) => minor === minorText(release));
}
