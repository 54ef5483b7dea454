import { etcdNeededBefore, etcdStopsBetween } from '../kubernetes/versions/etcd-releases.ts';
import { isOlder, minorsBetween, minorText, type Release } from '../kubernetes/versions/version.ts';
import type { ProcessChange, Rejection, Rule } from './rejection.ts';
import { groupEqualSteps, type MinorStep, minorSteps, nodesNotAbove, releasesOf, releaseText } from './releases.ts';

/** The rule against upgrades and downgrades of etcd that etcd does not support. `versions.ts` runs it. */

const FIELD = 'spec.etcd.local.imageTag';

/**
 * etcd's own rules (etcd.io, upgrade_3_7.md and downgrade_3_7.md): upgrade one minor version at a time, from a patch release that
 * supports the next minor; downgrade only after enabling it. Patch releases can be mixed: members compare only the minor version.
 */
export const etcdVersions: Rule<ProcessChange> = (change) => {
  const steps = minorSteps(change, 'etcd');
  return [...unsupportedUpgrades(change, steps), ...unsupportedDowngrades(change, steps)];
};

function unsupportedUpgrades(change: ProcessChange, steps: readonly MinorStep[]): readonly Rejection[] {
  return groupEqualSteps(steps.filter(({ minors }) => minors > 0)).flatMap(({ nodes, step: { from, to, minors } }) => {
    const requiredPatch = etcdNeededBefore(to);
    const lacksRequiredPatch = (release: Release) =>
      requiredPatch !== undefined && minorsBetween(release, requiredPatch) === 0 && isOlder(release, requiredPatch);
    const outdated = [...releasesOf(change, 'etcd').values()].filter(lacksRequiredPatch);
    if (minors === 1 && !outdated.length) return [];

    const [oldest = from] = outdated.sort((a, b) => a.patch - b.patch);
    const intermediateFlags = etcdStopsBetween(minors > 1 ? from : oldest, to).map(
      (tag) => `\`--set ${FIELD}=${tag}\``,
    );
    const rule =
      minors > 1 || !requiredPatch
        ? 'it must be upgraded one minor version at a time'
        : `all members must run ${releaseText(requiredPatch)} or newer before the first one runs ${minorText(to)}`;
    const message = `${nodes}: etcd would be upgraded from ${releaseText(from)} to ${releaseText(to)}, but ${rule}`;
    const hint = intermediateFlags.length
      ? `first run this command with ${intermediateFlags.join(', then with ')} for all control-plane nodes, then again without`
      : 'upgrade it one minor version at a time';
    return [{ field: FIELD, message, hint }];
  });
}

/** A member older than the cluster version panics at startup (etcd, server/etcdserver/version/downgrade.go). */
function unsupportedDowngrades(change: ProcessChange, steps: readonly MinorStep[]): readonly Rejection[] {
  const unsupported = steps.filter((step) => step.minors < 0 && !mayDowngrade(change, step));
  return groupEqualSteps(unsupported).map(({ nodes, step: { from, to } }) => {
    const earlier = minorText({ ...from, minor: from.minor - 1 });
    const message = `${nodes}: etcd would be downgraded from ${releaseText(from)} to ${releaseText(to)}, and would not start, because all members already run ${minorText(from)}`;
    const enable = `\`etcdctl downgrade validate ${earlier}\` and \`etcdctl downgrade enable ${earlier}\``;
    const hint = `stay at ${minorText(from)}; or run ${enable}, and this command again once \`etcdctl endpoint status -w table\` shows the storage version ${earlier} for every member`;
    return { field: FIELD, message, hint };
  });
}

/** Whether a member may be downgraded to this minor version. */
function mayDowngrade(change: ProcessChange, { to, isRollback }: MinorStep): boolean {
  if (mayStart(change.etcd, releasesOf(change, 'etcd'), to)) return true;
  // if no member responds, the manifests on the nodes decide; a downgrade cannot make such a cluster worse
  return !change.etcd.answering.size && (isRollback || nodesNotAbove(change, 'etcd', to).length > 0);
}

/**
 * Whether a member of this release would start next to the running members: it must not be older than the cluster version
 * (`worksAs`), which is the lowest minor version of all members.
 * @param releases the etcd version that each node runs
 */
export function mayStart(
  { worksAs, healthy }: Pick<ProcessChange['etcd'], 'worksAs' | 'healthy'>,
  releases: ReadonlyMap<string, Release>,
  release: Release,
): boolean {
  if (worksAs && minorsBetween(worksAs, release) >= 0) return true;
  return [...releases].some(([node, other]) => healthy.has(node) && minorsBetween(other, release) >= 0);
}
