import type { Cluster, PackageSettings } from '../../../config/cluster.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { unsupportedContainerd } from '../../../kubernetes/versions/containerd-releases.ts';
import { VERSIONS } from '../../../kubernetes/versions/default-versions.ts';
import { isVersion, minorText, releaseOf, skewOf } from '../../../kubernetes/versions/version.ts';
import type { InstalledPrograms } from '../../../machines/packages.ts';
import { type BundledFile, openOfflineBundle } from '../../../offline/bundle.ts';
import { usesContainerd } from '../../../render/machine/machine-options.ts';
import { nodesToUncordon } from '../../../rollout/drain.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import type { TaskInput } from '../input.ts';

/** Compares the installed packages with the cluster file. `runtimes`: the desired containerd version by node, '' if unknown */
export async function comparePackages({ read, machines, signal, loaded: { cluster } }: TaskInput) {
  const { packages: settings } = cluster;
  if (!settings) return undefined;
  const bundle = cluster.bundle && openOfflineBundle(cluster.bundle.file);
  const lacking = new Map<string, string>();
  const runtimes = new Map<string, string>();
  const reverted = new Set<string>();
  const unheld = new Set<string>();
  const api = await read.anyApi();
  const cordoned = api ? await nodesToUncordon(api, signal) : new Set<string>();
  const all = await mapConcurrent(machines, async (machine): Promise<readonly PackageChange[]> => {
    const { name: node, packages: installer } = machine;
    const installed = await installer?.installed();
    if (!installed) return [];
    if (installed.hasOldHolds) unheld.add(node);
    const { platform } = installed;
    const files = bundle?.platforms.has(platform) ? bundle.below(`packages/${platform}`) : [];
    if (!files.length && settings.kubelet.kind === 'bundle') {
      if (!installed.versions.kubelet || !installed.versions.containerd)
        lacking.set(
          node,
          `${node}: the bundle has no packages for ${platform}: create it with \`bootstrap bundle create FILE --distribution IMAGE\``,
        );
      return [];
    }
    const programs = listVersionChanges(cluster, settings, machine, installed, { isBundled: files.length > 0 });
    const isCordoned = cordoned.has(node.toLowerCase());
    if (!programs.length && !isCordoned) return [];
    const runtime = programs.find(({ program }) => program === 'containerd')?.to ?? installed.versions.containerd;
    if (programs.some(({ program, to }) => program === 'containerd' && to === installed.revertedContainerd))
      reverted.add(node);
    if (usesContainerd(machine.node)) runtimes.set(node, runtime);
    return [
      { node, machine, programs, drains: settings.drain && programs.some(isKubeletMinorChange), isCordoned, files },
    ];
  });
  const obstacles = machines.flatMap(({ name }) => lacking.get(name) ?? []);
  return { changes: all.flat(), settings, obstacles, runtimes, reverted, unheld, api };
}

/** The nodes that have rolled back the change of containerd that is planned for them. */
export const listNodesThatRevertedContainerd = async (input: TaskInput): Promise<readonly string[]> => {
  const { reverted } = (await input.read.packages()) ?? {};
  return input.machines.map(({ name }) => name).filter((name) => reverted?.has(name));
};

/** A version change of a program on a machine. */
export type PackageVersionChange = ReturnType<typeof listVersionChanges>[number];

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

/** Whether the machine lacks one of the two programs. It runs no pods, so it can be changed first and without risk. */
export const isKubeletOrRuntimeMissing = ({ programs }: PackageChange): boolean =>
  programs.some(({ from }) => from === '');

function listVersionChanges(
  cluster: Pick<Cluster, 'version' | 'upgradedFrom'>,
  settings: PackageSettings,
  machine: ManagedNode,
  installed: InstalledPrograms,
  { isBundled }: { isBundled: boolean },
) {
  const { versions, stale } = installed;
  const { kubelet, containerd } = versions;
  const wanted = chooseKubeletVersion(cluster, kubelet);
  // `from`: '' if it is not installed; `to`: '' = the node chooses; both without `v`
  return [
    ...(usesContainerd(machine.node) && shouldInstallContainerd(cluster, settings, installed, { isBundled })
      ? [{ program: 'containerd' as const, from: containerd, to: settings.containerdVersion }]
      : []),
    ...(wanted !== kubelet || stale.has('kubelet') ? [{ program: 'kubelet' as const, from: kubelet, to: wanted }] : []),
  ];
}

/**
 * Whether containerd must be installed or replaced.
 * @param isBundled its package comes from a bundle, which has only one version
 */
export function shouldInstallContainerd(
  { version }: Pick<Cluster, 'version'>,
  { containerd: origin, containerdVersion: wanted }: PackageSettings,
  { versions: { containerd: now, kubelet }, containerdPackage }: InstalledPrograms,
  { isBundled }: { isBundled: boolean },
): boolean {
  // the package version may be more detailed than the program's
  if (!now || (!isVersion(now, wanted) && !isVersion(wanted, now))) return true;
  if (origin.kind !== 'repository' || !containerdPackage) return false;
  if (origin.name === 'containerd.io' && containerdPackage !== origin.name) return true;
  // earlier releases accepted the same versions for 1.37 as for 1.36, so such a node keeps its containerd until the next upgrade
  const minor = version.minor === 37 && releaseOf(kubelet)?.minor === 37 ? 36 : version.minor;
  const isKnown = `1.${minor}` in VERSIONS.containerd;
  return (
    !wanted && !isBundled && isKnown && Boolean(origin.fallback?.apt && unsupportedContainerd(now, { minor }, false))
  );
}

/**
 * While a downgrade to the previous minor version is possible, kubelets keep that version or their current one: Kubernetes does
 * not support kubelets that are newer than a kube-apiserver.
 */
export function chooseKubeletVersion(
  { version, upgradedFrom }: Pick<Cluster, 'version' | 'upgradedFrom'>,
  now: string,
): string {
  const release = releaseOf(now);
  const target = (upgradedFrom ?? version).text.slice(1);
  if (!release || !upgradedFrom) return target;

  const isBoth = [upgradedFrom, version].every((each) => !skewOf('kubelet', release, { ...each, major: 1 }));
  return isBoth ? now : target;
}

/** Kubernetes supports a minor upgrade of the kubelet only on drained nodes. */
function isKubeletMinorChange({ program, from, to }: PackageVersionChange): boolean {
  const before = releaseOf(from);
  const after = releaseOf(to);
  return program === 'kubelet' && before !== undefined && after !== undefined && minorText(before) !== minorText(after);
}
