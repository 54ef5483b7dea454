import type { Cluster, ClusterNode, PackageSettings } from '../../../config/cluster.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { unsupportedContainerd } from '../../../kubernetes/versions/containerd-releases.ts';
import { VERSIONS } from '../../../kubernetes/versions/default-versions.ts';
import { isVersion, minorText, releaseOf, skewOf } from '../../../kubernetes/versions/version.ts';
import type { InstalledPrograms } from '../../../machines/packages.ts';
import { type BundledFile, openOfflineBundle } from '../../../offline/bundle.ts';
import { usesContainerd } from '../../../render/machine/machine-options.ts';
import { nodesToUncordon } from '../../../rollout/drain.ts';
import { suggest } from '../../../util/advice.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import type { TaskInput } from '../input.ts';

/**
 * Decides which versions of the kubelet and of containerd each machine must get (`spec.packages`). `packages.ts` has
 * the tasks.
 */

/**
 * Compares the installed packages with the cluster file.
 * @returns also `runtimes`: the desired containerd version by node, '' if unknown. `reverted`: the nodes that have rolled back
 *   that version before
 */
export async function comparePackages({ read, machines, signal, config: { cluster } }: TaskInput) {
  const { packages: settings } = cluster;
  if (!settings) return undefined;

  const bundle = cluster.bundle && openOfflineBundle(cluster.bundle.file);
  const api = await read.anyApi();
  const cordoned = api ? await nodesToUncordon(api, signal) : new Set<string>();

  const blockersByNode = new Map<string, readonly string[]>();
  const runtimes = new Map<string, string>();
  const reverted = new Set<string>();

  const recordContainerd = ({ node, machine, programs }: PackageChange, installed: InstalledPrograms) => {
    const containerd = programs.find(({ program }) => program === 'containerd');
    if (containerd && containerd.to === installed.revertedContainerd) reverted.add(node);
    if (usesContainerd(machine.node)) runtimes.set(node, containerd?.to ?? installed.versions.containerd);
  };

  const all = await mapConcurrent(machines, async (machine): Promise<readonly PackageChange[]> => {
    const { name: node, packages: installer } = machine;
    const installed = await installer?.installed();
    if (!installed) return [];

    const { platform } = installed;
    const files = bundle?.platforms.has(platform) ? bundle.below(`packages/${platform}`) : [];
    if (!files.length && settings.kubelet.kind === 'bundle') {
      blockersByNode.set(node, blockersWithoutPackages(node, installed));
      return [];
    }

    const { programs, drains } = planPrograms(cluster, settings, machine.node, installed, {
      isBundled: files.length > 0,
    });
    const isCordoned = cordoned.has(node.toLowerCase());
    if (!programs.length && !isCordoned) return [];

    const change = { node, machine, programs, drains, isCordoned, files };
    recordContainerd(change, installed);
    return [change];
  });

  const blockers = machines.flatMap(({ name }) => blockersByNode.get(name) ?? []);
  return { changes: all.flat(), settings, blockers, runtimes, reverted, api };
}

/** The blocker for a machine whose platform the bundle lacks. There is none if it has both a kubelet and containerd already. */
function blockersWithoutPackages(node: string, { versions, platform }: InstalledPrograms): readonly string[] {
  if (versions.kubelet && versions.containerd) return [];

  const advice = `create it with ${suggest('bootstrap bundle create FILE --distribution IMAGE')}`;
  return [`${node}: the bundle has no packages for ${platform}: ${advice}`];
}

/** The nodes that have rolled back the change of containerd that is planned for them. */
export const listNodesThatRevertedContainerd = async (input: TaskInput): Promise<readonly string[]> => {
  const packages = await input.read.packages();
  return input.machines.map(({ name }) => name).filter((name) => packages?.reverted.has(name));
};

/** A version change of a program on a machine. The versions have no `v`. */
export type PackageVersionChange = {
  readonly program: 'containerd' | 'kubelet';
  /** '' if it is not installed. */
  readonly from: string;
  /** '' if the node chooses. */
  readonly to: string;
};

/** Changes of the kubelet and container runtime on a node (spec.packages). */
export interface PackageChange {
  readonly node: string;
  readonly machine: ManagedNode;
  readonly programs: readonly PackageVersionChange[];
  /** Its pods are evicted before the change. */
  readonly drains: boolean;
  /** An interrupted run has left the node cordoned: it is uncordoned at the end. */
  readonly isCordoned: boolean;
  /** Packages in the bundle for this machine. */
  readonly files: readonly BundledFile[];
}

/** Such a machine runs no pods, so it can be changed first and without risk. */
export const isKubeletOrRuntimeMissing = ({ programs }: PackageChange): boolean =>
  programs.some(({ from }) => from === '');

/** Decides which programs a machine gets, and whether it is drained first. Pure. */
export function planPrograms(
  cluster: Pick<Cluster, 'version' | 'upgradedFrom'>,
  settings: PackageSettings,
  node: ClusterNode,
  installed: InstalledPrograms,
  { isBundled }: { isBundled: boolean },
): Pick<PackageChange, 'programs' | 'drains'> {
  const { kubelet, containerd } = installed.versions;
  const changes: PackageVersionChange[] = [];

  if (usesContainerd(node) && shouldInstallContainerd(cluster, settings, installed, { isBundled }))
    changes.push({ program: 'containerd', from: containerd, to: settings.containerdVersion });

  const desired = chooseKubeletVersion(cluster, kubelet);
  // `stale`: the package is installed, but the old kubelet still runs
  if (desired !== kubelet || installed.stale.has('kubelet'))
    changes.push({ program: 'kubelet', from: kubelet, to: desired });
  return { programs: changes, drains: settings.drain && changes.some(isKubeletMinorChange) };
}

/**
 * Whether containerd must be installed or replaced.
 * @param isBundled its package comes from a bundle, which has only one version
 */
export function shouldInstallContainerd(
  { version }: Pick<Cluster, 'version'>,
  { containerd: origin, containerdVersion: desired }: PackageSettings,
  { versions: { containerd: installedVersion }, containerdPackage }: InstalledPrograms,
  { isBundled }: { isBundled: boolean },
): boolean {
  if (!installedVersion) return true;
  // the package version may be more detailed than the program's
  const hasDesiredVersion = isVersion(installedVersion, desired) || isVersion(desired, installedVersion);
  if (!hasDesiredVersion) return true;

  if (origin.kind !== 'repository' || !containerdPackage) return false;
  const hasOtherPackage = origin.name === 'containerd.io' && containerdPackage !== origin.name;
  if (hasOtherPackage) return true;

  // The version is acceptable so far. If the cluster file sets none, and the node can choose among several, containerd is still
  // replaced if this Kubernetes version does not support it.
  const mayChooseVersion = !desired && !isBundled && origin.fallback?.apt;
  if (!mayChooseVersion) return false;

  const { minor } = version;
  const isKnown = `1.${minor}` in VERSIONS.containerd;
  return isKnown && Boolean(unsupportedContainerd(installedVersion, { minor }, false));
}

/**
 * The kubelet version that a node should have: normally that of the cluster. `upgradedFrom` is set during an upgrade that can
 * still be undone, and a kubelet must never be newer than a kube-apiserver. So a node then keeps its kubelet if that works with
 * both versions, and otherwise gets the previous version.
 */
export function chooseKubeletVersion(
  { version, upgradedFrom }: Pick<Cluster, 'version' | 'upgradedFrom'>,
  installedVersion: string,
): string {
  const release = releaseOf(installedVersion);
  // package versions have no leading `v`
  const target = (upgradedFrom ?? version).text.slice(1);
  if (!release || !upgradedFrom) return target;

  const worksWithBoth = [upgradedFrom, version].every((each) => !skewOf('kubelet', release, { ...each, major: 1 }));
  return worksWithBoth ? installedVersion : target;
}

/** Kubernetes supports a minor upgrade of the kubelet only on drained nodes. */
function isKubeletMinorChange({ program, from, to }: PackageVersionChange): boolean {
  const before = releaseOf(from);
  const after = releaseOf(to);
  return program === 'kubelet' && before !== undefined && after !== undefined && minorText(before) !== minorText(after);
}
