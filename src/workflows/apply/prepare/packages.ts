import type { Cluster, PackageSettings } from '../../../config/cluster.ts';
import {
  containerdChoices,
  unsupportedContainerd,
  unsupportedMove,
} from '../../../kubernetes/versions/containerd-releases.ts';
import { VERSIONS } from '../../../kubernetes/versions/default-versions.ts';
import { lockNodes } from '../../../machines/node-locks.ts';
import { prepareArguments, rejectsSwap } from '../../../render/machine/machine-options.ts';
import { withoutGates } from '../../../rollout/disrupt-node.ts';
import { drainBlockers } from '../../../rollout/drain.ts';
import type { PlanPart } from '../../../rollout/plan/types.ts';
import { readyApi } from '../../../session/connections.ts';
import type { Run } from '../../../session/run.ts';
import { suggest } from '../../../util/advice.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { bytesInWords, count, groupByKey, listed, textsByName } from '../../../util/text.ts';
import { findBlockedKubeletUpgrades, upgradePackages } from '../finish/upgrade-packages.ts';
import type { TaskInput } from '../input.ts';
import type { PlannedTask, Task } from '../task.ts';
import { isKubeletOrRuntimeMissing, type PackageChange } from './package-changes.ts';

/**
 * The tasks for `spec.packages`. All packages are downloaded before the first node changes. New machines install them
 * immediately; running nodes are upgraded after the rollout (`../finish/upgrade-packages.ts`).
 */

/** Downloads kubelets and container runtimes (spec.packages), and installs them on machines that lack one of the two. */
export const downloadAndInstallPackages: Task = (input) => planPackageDownloadAndInstall(input, () => true);

/** Like `downloadAndInstallPackages`, but only for machines that lack one of the two. */
export const installPackagesOnlyIfMissing: Task = (input) =>
  planPackageDownloadAndInstall(input, isKubeletOrRuntimeMissing);

/** Upgrades the packages that `downloadAndInstallPackages` has downloaded. */
export const upgradeInstalledPackages: Task = async (input) => {
  const changes = (await input.read.packages())?.changes.filter((change) => !isKubeletOrRuntimeMissing(change));
  if (!changes?.length) return undefined;

  return {
    step: 'kubelets and container runtimes',
    run: async (context) => {
      await upgradePackages(context, input, changes);
      await deleteCopiedPackages(changes);
    },
  };
};

async function deleteCopiedPackages(changes: readonly PackageChange[]): Promise<void> {
  await mapConcurrent(changes, async ({ machine, files }) => {
    if (files.length) await machine.packages?.clear();
  });
}

async function planPackageDownloadAndInstall(
  input: TaskInput,
  isDue: (change: PackageChange) => boolean,
): Promise<PlannedTask | undefined> {
  const found = await input.read.packages();
  if (!found) return undefined;

  const { settings, blockers, runtimes, api } = found;
  const { cluster } = input.config;
  const changes = found.changes.filter(isDue);
  if (!changes.length) return blockers.length ? { blockers } : undefined;

  const draining = await checkDrains(input, api, changes);
  const plannedRuntimes = changes.map(({ node }) => [node, runtimes.get(node) ?? ''] as const);

  const [preferred = ''] = settings.containerd.kind === 'repository' ? containerdChoices(cluster.version) : [];
  // '' means unknown: a node that gets its packages from a bundle gets whichever version the bundle has
  const defaultContainerdOf = ({ files }: PackageChange) => (files.length ? '' : preferred);

  return {
    blockers: [...blockers, ...draining.blockers],
    warnings: [
      ...draining.warnings,
      ...listContainerdWarnings(cluster, plannedRuntimes),
      ...checkContainerdUpgradePaths(changes, defaultContainerdOf),
    ],
    step: 'kubelets and container runtimes',
    part: describePackages(changes, defaultContainerdOf),
    run: async ({ run }) => {
      await preparePackages(run, input, settings, changes);

      // the plan could not know which version the repositories of these machines have
      const unknown = changes.filter((change) => isKubeletOrRuntimeMissing(change) && runtimes.get(change.node) === '');
      const versions = await mapConcurrent(unknown, async ({ node, machine }) => {
        const installed = await machine.packages?.installed();
        return [node, installed?.versions.containerd ?? ''] as const;
      });
      for (const warning of listContainerdWarnings(cluster, versions)) run.warn(warning);
    },
  };
}

/** Pods that a drain would lose are blockers. Disruption budgets are only warnings, because they may allow the drain later. */
async function checkDrains({ force, signal }: TaskInput, api: TaskInput['api'], changes: readonly PackageChange[]) {
  if (!api) return { blockers: [], warnings: [] };

  const drained = changes.filter(({ drains }) => drains);
  const found = await mapConcurrent(drained, async ({ node }) => ({
    node,
    ...(await drainBlockers(api, node, signal)),
  }));

  const why = 'is drained for its new kubelet';
  const blockers = found.flatMap(({ node, losses }) => losses.map((loss) => `${node}: it ${why}: ${loss} (--force)`));
  const warnings = found.flatMap(({ node, held }) => held.map((what) => `${node} ${why}, and just now ${what}`));
  return { blockers: force ? [] : blockers, warnings };
}

/** A warning for each containerd version that does not support the cluster's Kubernetes version, with its nodes. */
export function listContainerdWarnings(
  cluster: Pick<Cluster, 'version' | 'bundle'>,
  versions: readonly (readonly [node: string, version: string])[],
): readonly string[] {
  const nodesByVersion = groupByKey(versions.map(([node, version]) => [version, node]));
  return [...nodesByVersion].flatMap(([version, nodes]) => {
    const found = unsupportedContainerd(version, cluster.version, cluster.bundle !== undefined);
    return found ? [`${listed(nodes)}: ${found.message}: ${found.hint}`] : [];
  });
}

/** @param defaultContainerdOf the version of containerd that a node gets if the cluster file sets none */
function checkContainerdUpgradePaths(
  changes: readonly PackageChange[],
  defaultContainerdOf: (change: PackageChange) => string,
): readonly string[] {
  const found = changes.flatMap((change) => {
    const { from = '', to = '' } = change.programs.find(({ program }) => program === 'containerd') ?? {};
    const why = unsupportedMove(from, to || defaultContainerdOf(change));
    return why ? [[why, change.node] as const] : [];
  });
  return [...groupByKey(found)].map(([why, nodes]) => `${listed(nodes)}: ${why}`);
}

export type PlannedPackages = Omit<PackageChange, 'machine' | 'files'>;

/** @param defaultContainerdOf the version of containerd that a node gets if the cluster file sets none */
export function describePackages<Change extends PlannedPackages>(
  changes: readonly Change[],
  defaultContainerdOf: (change: Change) => string,
): PlanPart {
  return {
    label: 'packages',
    rows: textsByName(
      changes.map((change) => [describePackageChange(change, defaultContainerdOf(change)), change.node]),
    ),
    summary: [`packages on ${count(changes.length, 'node')}`],
    restarts: changes.flatMap(({ programs }) => programs.filter(({ from }) => from).map(({ program }) => program)),
    done: `packages installed on ${changes.map(({ node }) => node).join(', ')}`,
    data: {
      packages: changes.map(({ node, drains, isCordoned, programs }) => ({ node, drains, isCordoned, programs })),
    },
  };
}

/** `kubelet 1.35.6 → 1.36.6, after draining`. */
function describePackageChange({ programs, drains, isCordoned }: PlannedPackages, containerd: string): string {
  const defaultVersion = containerd ? `${containerd}, if available` : 'the newest version';
  const parts = programs.map(({ program, from, to }) => {
    if (!from) return to ? `${program} ${to} installed` : `${program} installed`;
    if (from === to) return `${program} ${to} restarted`;
    return `${program} ${from} → ${to || defaultVersion}`;
  });

  if (drains) parts.push('after draining');
  if (isCordoned) parts.push('then uncordoned');
  return parts.join(', ');
}

/**
 * Downloads all packages to their machines, and installs them on machines without a kubelet or container runtime: pulling images
 * needs the runtime.
 * @throws BootstrapError `refused` if a package is unavailable, before anything is installed
 */
async function preparePackages(
  run: Run,
  { config, connections }: TaskInput,
  packages: PackageSettings,
  changes: readonly PackageChange[],
): Promise<void> {
  const firstInstalls = changes.filter(isKubeletOrRuntimeMissing);
  // a kubelet must not be newer than the API servers. No check is needed if control-plane nodes change too: they are upgraded first
  if (firstInstalls.length && !connections.controlPlane.length) {
    const [blocked] = await findBlockedKubeletUpgrades(await readyApi(connections), firstInstalls);
    if (blocked) {
      const [node, why] = blocked;
      throw new BootstrapError('refused', `${node}: ${why}`, {
        hint: `first ${suggest('bootstrap apply')} without --node`,
      });
    }
  }

  const untested = await downloadPackages(run, packages, changes);
  warnOfUntestedContainerd(run, changes, untested);

  // the control-plane nodes are already locked
  const workers = firstInstalls
    .map(({ machine }) => machine)
    .filter((machine) => !connections.controlPlane.includes(machine));
  await using _locks = await lockNodes(workers, run.who);
  await mapConcurrent(firstInstalls, async ({ machine: node, programs }) => {
    for (const { program } of programs) {
      run.waiting(`installing ${program} on ${node.name}`);
      const args = prepareArguments(config.cluster, node.node, rejectsSwap(node.node));
      if (node.packages) await withoutGates('new').use(node.packages).install(program, args);
    }
    run.note(`has ${programs.map(({ program }) => program).join(' and ')} now`, node.name);
  });
  await deleteCopiedPackages(firstInstalls);
}

const CONTAINERD_PACKAGE = /\/(?:containerd|runc)[^/]*$/;

/** @returns the nodes that have chosen a containerd version other than the tested default, each with that version */
async function downloadPackages(
  run: Run,
  packages: PackageSettings,
  changes: readonly PackageChange[],
): Promise<ReadonlyMap<string, string>> {
  const untested = new Map<string, string>();
  await mapConcurrent(changes, async ({ machine: node, programs, files }) => {
    // the packages of containerd are large, so they are copied only if it is installed
    const getsContainerd = programs.some(({ program }) => program === 'containerd');
    const needed = getsContainerd ? files : files.filter(({ path }) => !CONTAINERD_PACKAGE.test(path));
    const onSent = (bytes: number) => run.waiting(`${node.name}: copying packages, ${bytesInWords(bytes)}`);
    if (programs.length && needed.length) await node.packages?.copy(needed, onSent);

    for (const { program, to } of programs) {
      run.waiting(`fetching ${program} ${to} on ${node.name}`);
      const origin = packages[program];
      const source = files.length ? fromBundle(origin, program) : origin;
      const chosen = await node.packages?.prepare(program, to, source);
      if (chosen && chosen !== VERSIONS.defaultContainerd) untested.set(node.name, chosen);
    }
  });
  return untested;
}

const fromBundle = (origin: PackageSettings['kubelet' | 'containerd'], program: string) =>
  ({ kind: 'bundle', name: 'name' in origin ? origin.name : program }) as const;

function warnOfUntestedContainerd(
  run: Run,
  changes: readonly PackageChange[],
  untested: ReadonlyMap<string, string>,
): void {
  const affected = changes.filter(({ node }) => untested.has(node));
  const versionOf = ({ node }: PackageChange) => untested.get(node) ?? '';

  for (const [version, nodes] of groupByKey(affected.map((change) => [versionOf(change), change.node])))
    run.warn(
      `${listed(nodes)}: containerd ${version} is installed instead of ${VERSIONS.defaultContainerd}, the version that is tested with bootstrap`,
      'to choose a version, set spec.packages.containerd.version',
    );
  for (const warning of checkContainerdUpgradePaths(affected, versionOf)) run.warn(warning);
}
