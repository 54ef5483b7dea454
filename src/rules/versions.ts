import {
  KNOWN_MINORS,
  minorsBetween,
  minorText,
  newestVersion,
  type Release,
  releaseOf,
  skewOf,
} from '../kubernetes/versions/version.ts';
import type { PodComponent } from '../render/layout.ts';
import { suggest } from '../util/advice.ts';
import { listed } from '../util/text.ts';
import { etcdVersions } from './etcd-versions.ts';
import { replaceCommand } from './pools.ts';
import { leavesUnusedRevision, type ProcessChange, type Rejection, type Rule } from './rejection.ts';
import {
  API_SERVER,
  effectiveMinorOf,
  groupEqualSteps,
  type MinorStep,
  minorSteps,
  nodesNotAbove,
  releaseIn,
  releaseOn,
  releasesOf,
  releaseText,
  runsApiServer,
} from './releases.ts';

/**
 * Rules for the version skew policy of Kubernetes. After `bootstrap upgrade`, kube-apiserver "emulates" the previous
 * minor version (`--emulated-version`), which keeps a downgrade possible until the upgrade is finished.
 */

/** Versions that must not follow each other, or must not run at the same time. */
export const versions: Rule<ProcessChange> = (change) => {
  const steps = minorSteps(change, API_SERVER);
  // upgrades must not skip a minor version, and downgrades are limited to those that Kubernetes supports
  const refused = [
    ...skippedMinors(steps),
    ...unfinishedEmulation(change),
    ...unsupportedDowngrades(change, steps),
    ...resumedEmulation(change),
  ];
  // etcd is checked only for valid Kubernetes versions, because correcting them also changes the etcd image
  return refused.length ? refused : [...kubernetesSkew(change, steps), ...etcdVersions(change)];
};

/** Whether the kubelet versions matter for this change. */
export const changesApiServerMinor = (change: ProcessChange): boolean =>
  minorSteps(change, 'kube-apiserver').length > 0;

/** What the rule `versions` could not check although it matters, as sentences. */
export function unknownVersions(change: ProcessChange): readonly string[] {
  const { kubelets, unseen } = change;
  const unknown = [...imagesWithoutVersion(change, 'kube-apiserver'), ...imagesWithoutVersion(change, 'etcd')];
  if (!changesApiServerMinor(change)) return unknown;

  if (typeof kubelets === 'string')
    unknown.push(`whether all kubelets support the new API servers: the Nodes cannot be listed (${kubelets})`);
  if (unseen.length) unknown.push(`which version ${listed(unseen)} runs: apiservers must be within one minor version`);
  return unknown;
}

/** An image digest or a tag such as `latest` does not tell the version. */
function imagesWithoutVersion(change: ProcessChange, component: PodComponent): readonly string[] {
  const nodes = change.controlPlane.filter(({ node, now, wanted }) => {
    const before = now.processes.get(component);
    const after = wanted.processes.get(component);
    if (!before || !after || before.image === after.image) return false;
    return !releaseOn(change, node, component) || !releaseIn(wanted, component);
  });
  if (!nodes.length) return [];

  const names = listed(nodes.map(({ node }) => node));
  return [`whether the upgrade is supported: an image of ${component} on ${names} has no version in its tag`];
}

const FIELD = 'spec.kubernetesVersion';

/** Version skew policy (kubernetes.io/releases/version-skew-policy). */
function kubernetesSkew(change: ProcessChange, steps: readonly MinorStep[]): readonly Rejection[] {
  const before = rangeOf(releasesOf(change, API_SERVER));
  const after = rangeOf(releasesOf(change, API_SERVER, 'then'));
  if (!steps.length || !before || !after) return controllerSkew(change);
  return [
    ...apiServerSkew(change, before, after),
    ...kubeletSkew(change, steps, before, after),
    ...controllerSkew(change),
  ];
}

function skippedMinors(steps: readonly MinorStep[]): readonly Rejection[] {
  return groupEqualSteps(steps.filter(({ minors }) => minors > 1)).map(({ nodes, step: { from, to } }) => ({
    field: FIELD,
    message: `${nodes}: ${API_SERVER} would be upgraded from ${releaseText(from)} to ${releaseText(to)}, but Kubernetes must be upgraded one minor version at a time`,
    hint: stepwiseUpgradeHint(from, to),
  }));
}

/** A kube-apiserver that emulates the previous minor version must first run without emulation. */
function unfinishedEmulation({ controlPlane }: ProcessChange): readonly Rejection[] {
  const nodes = controlPlane.filter(({ now, wanted }) => {
    const from = releaseIn(now, API_SERVER);
    const to = releaseIn(wanted, API_SERVER);
    return from && to && minorsBetween(from, to) === 1 && effectiveMinorOf(wanted) - effectiveMinorOf(now) > 1;
  });
  if (!nodes.length) return [];

  const message = `${listed(nodes.map(({ node }) => node))}: ${API_SERVER} still emulates its previous minor version, and would skip its own`;
  const hint = `restore kubernetesVersion, and first finish its upgrade with ${suggest('bootstrap upgrade --finish')} or spec.upgrade.finished`;
  return [{ field: FIELD, message, hint }];
}

/** The hint for an upgrade over several minor versions: the first step as a command, then the other versions. */
function stepwiseUpgradeHint(from: Release, to: Release): string {
  const [oldest] = KNOWN_MINORS;
  if (from.minor + 1 < oldest)
    return `first upgrade to 1.${oldest - 1} with the tool that created the cluster: bootstrap supports ${KNOWN_MINORS.map((minor) => `1.${minor}`).join(', ')}`;

  const between = KNOWN_MINORS.filter((minor) => minor > from.minor && minor < to.minor);
  const [first, ...rest] = [...between.map(newestVersion), `v${releaseText(to)}`];
  return `first ${suggest(`bootstrap apply --set ${FIELD}=${first}`)}, then the same with ${listed(rest, rest.length)}`;
}

/**
 * An older kube-apiserver may not understand everything that a newer one has stored. A downgrade is allowed while the cluster
 * still contains a kube-apiserver of the older minor version, or if the newer one has never served or still emulates the older one.
 */
function unsupportedDowngrades(change: ProcessChange, steps: readonly MinorStep[]): readonly Rejection[] {
  const downgrades = steps.filter(({ minors }) => minors < 0);
  const stepsFromUnusedRevisions = minorSteps(
    { ...change, controlPlane: change.controlPlane.filter(leavesUnusedRevision) },
    API_SERVER,
  );
  const stillRuns = (to: Release) => nodesNotAbove(change, API_SERVER, to).length > 0;
  const undoesUnusedUpgrade = (to: Release) =>
    stepsFromUnusedRevisions.some((step) => step.minors < 0 && minorsBetween(step.to, to) >= 0);
  const unsupported = downgrades.filter(
    ({ to }) => !stillRuns(to) && !undoesUnusedUpgrade(to) && !storesOnlyDataOf(change, to),
  );

  return groupEqualSteps(unsupported).map(({ nodes, step: { from, to } }) => ({
    field: FIELD,
    message: `${nodes}: ${API_SERVER} would be downgraded from ${releaseText(from)} to ${releaseText(to)}, which may not understand the data of the newer version`,
    hint: `use any patch release of ${minorText(from)}; for a downgrade, restore an etcd snapshot from before the upgrade together with the old version. ${suggest('bootstrap upgrade')} keeps a downgrade possible`,
  }));
}

/** Whether every kube-apiserver has stored only what that minor version understands. */
function storesOnlyDataOf({ running, unseen }: ProcessChange, { minor }: Release): boolean {
  // a new machine, or one without a kube-apiserver manifest, has stored nothing
  return !unseen.length && [...running.values()].filter(runsApiServer).every((each) => effectiveMinorOf(each) <= minor);
}

/** Emulation cannot be turned on again: without it, kube-apiserver may have stored objects that the older version does not understand. */
function resumedEmulation({ controlPlane, running }: ProcessChange): readonly Rejection[] {
  const nodes = controlPlane.filter((node) => {
    const { now, wanted } = node;
    if (!runsApiServer(now) || leavesUnusedRevision(node)) return false;

    const minor = effectiveMinorOf(wanted);
    const willEmulate = minor < (releaseIn(wanted, API_SERVER)?.minor ?? 0);
    // while the cluster contains a kube-apiserver of the older version, everything stored must be readable for it anyway
    const releases = [...running.values()].map((each) => releaseIn(each, API_SERVER));
    const isMixed = releases.some((release) => release !== undefined && release.minor <= minor);
    return willEmulate && minor < effectiveMinorOf(now) && !isMixed;
  });
  if (!nodes.length) return [];

  const message = `${listed(nodes.map(({ node }) => node))}: ${API_SERVER} no longer emulates its previous minor version, and may have stored data that this version does not understand`;
  return [{ field: 'spec.upgrade', message }];
}

interface VersionRange {
  readonly oldest: Release;
  readonly newest: Release;
}

function rangeOf(releases: ReadonlyMap<string, Release>): VersionRange | undefined {
  const sorted = [...releases.values()].sort((a, b) => minorsBetween(b, a));
  const oldest = sorted[0];
  const newest = sorted.at(-1);
  return oldest && newest && { oldest, newest };
}

/** Control-plane nodes that are not updated and would be too far behind the others. */
function apiServerSkew(
  change: ProcessChange,
  before: VersionRange,
  { oldest, newest }: VersionRange,
): readonly Rejection[] {
  // a larger skew that already exists is accepted, as long as it does not grow
  const allowedSkew = Math.max(1, minorsBetween(before.oldest, before.newest));
  if (minorsBetween(oldest, newest) <= allowedSkew) return [];

  const releasesAfter = releasesOf(change, API_SERVER, 'then');
  const leftBehind = [...releasesAfter]
    .filter(([, release]) => minorsBetween(release, newest) > 1)
    .map(([node]) => node);
  const message = `${listed(leftBehind)} would keep ${API_SERVER} ${minorText(oldest)} next to ${minorText(newest)}, but all must be within one minor version`;
  const flags = leftBehind.map((node) => `--node ${node}`).join(' ');
  const hint = `first ${suggest(`bootstrap apply ${flags} --set ${FIELD}=${newestVersion(oldest.minor + 1)}`)}`;
  return [{ field: FIELD, message, hint }];
}

function kubeletSkew(
  change: ProcessChange,
  steps: readonly MinorStep[],
  before: VersionRange,
  after: VersionRange,
): readonly Rejection[] {
  const { oldest, newest } = after;
  const known = typeof change.kubelets === 'string' ? [] : (change.kubelets ?? []);
  const kubelets = [...known].flatMap(([node, version]) => {
    const release = releaseOf(version);
    return release ? [{ node, release }] : [];
  });

  const reject = (skew: 'too new' | 'too old', apiServer: Release, why: string): readonly Rejection[] => {
    const nodes = kubelets.filter(({ release }) => skewOf('kubelet', release, apiServer) === skew);
    if (!nodes.length) return [];

    const versions = [...new Set(nodes.map(({ release }) => minorText(release)))].sort();
    const whose = `the kubelet of ${listed(nodes.map(({ node }) => node))} is ${listed(versions)}`;
    const install = `first install and restart kubelet ${minorText(skew === 'too new' ? apiServer : before.oldest)} there`;
    const hint =
      skew === 'too old' ? `${install}, or replace a pool's workers with ${suggest(replaceCommand('NAME'))}` : install;
    return [{ field: FIELD, message: `${whose}, ${why} ${API_SERVER} ${minorText(apiServer)}`, hint }];
  };

  // a skew that already exists is accepted, so that an interrupted upgrade can be resumed
  const isRising = minorsBetween(before.newest, newest) > 0;
  const isFalling = steps.some(({ minors }) => minors < 0);
  return [
    ...(isRising ? reject('too old', newest, 'more than three minors older than') : []),
    ...(isFalling ? reject('too new', oldest, 'newer than') : []),
  ];
}

/** kube-controller-manager and kube-scheduler connect to the kube-apiserver on their own node. */
function controllerSkew({ controlPlane }: ProcessChange): readonly Rejection[] {
  return controlPlane.flatMap(({ node, now, wanted }) =>
    (['kube-controller-manager', 'kube-scheduler'] as const).flatMap((component) => {
      const skew = (running: typeof now) => {
        const release = releaseIn(running, component);
        const apiServer = releaseIn(running, API_SERVER);
        return release && apiServer && skewOf(component, release, apiServer);
      };
      const desiredSkew = skew(wanted);
      if (!desiredSkew || desiredSkew === skew(now)) return [];

      const message = `${node}: the image of ${component} would be ${desiredSkew} for its ${API_SERVER}`;
      return [{ field: 'spec.patches', message, hint: 'use the same minor version, or the previous one' }];
    }),
  );
}

/** The newest minor version to which kube-apiservers upgrade, or that they start to use without emulation; undefined if there is none. */
export function targetMinor({ controlPlane }: ProcessChange): number | undefined {
  const targets = controlPlane.flatMap(({ now, wanted }) => {
    const from = releaseIn(now, API_SERVER)?.minor;
    const to = releaseIn(wanted, API_SERVER)?.minor;
    if (from === undefined || to === undefined) return [];
    return to > from || effectiveMinorOf(wanted) > effectiveMinorOf(now) ? [to] : [];
  });
  return targets.length ? Math.max(...targets) : undefined;
}

/** Rejects a minor upgrade through user-data: new machines can replace the nodes of a cluster, but not upgrade it. */
export const upgradeByNewMachines: Rule<ProcessChange> = (change) => {
  const minor = targetMinor(change);
  // if the rule `versions` already rejects this version, a second rejection would only repeat that
  if (minor === undefined || versions(change).some(({ field }) => field === FIELD)) return [];

  const keepsFormat = change.controlPlane.every(({ now, wanted }) => effectiveMinorOf(wanted) <= effectiveMinorOf(now));
  const message = keepsFormat
    ? `new machines would run 1.${minor} without the checks of an upgrade, and could not be rolled back`
    : `the first new machine would upgrade the stored data to 1.${minor}, without checks or a rollback`;
  return [{ field: FIELD, message, hint: `run ${suggest('bootstrap apply')}: an upgrade needs SSH` }];
};

/** An upgrade to a minor version without emulation, after which a downgrade is impossible. */
export interface EmulationEnd {
  /** The newest known release of the minor version that all kube-apiservers have emulated or run so far. */
  readonly from: string;
  /** Control-plane nodes that do not run the new version yet. */
  readonly untried: readonly string[];
}

/** Undefined if the change does not end an emulation. */
export function findEmulationEnd({ controlPlane, running }: ProcessChange): EmulationEnd | undefined {
  const apiServers = [...running].filter(([, each]) => runsApiServer(each));
  const minor = Math.max(...apiServers.map(([, each]) => effectiveMinorOf(each)));
  const endsEmulation = controlPlane.some(
    ({ wanted }) => releaseIn(wanted, API_SERVER)?.minor === minor + 1 && effectiveMinorOf(wanted) === minor + 1,
  );
  if (!endsEmulation) return undefined;

  const old = apiServers.flatMap(([node, each]) => {
    const release = releaseIn(each, API_SERVER);
    return release?.minor === minor ? [{ node, release }] : [];
  });
  const [newest] = old.map(({ release }) => release).sort((a, b) => b.patch - a.patch);
  return { from: newest ? `v${releaseText(newest)}` : newestVersion(minor), untried: old.map(({ node }) => node) };
}
