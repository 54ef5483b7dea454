import type { Cluster, PackageSettings } from '../../../config/cluster.ts';
import {
  containerdChoices,
  unsupportedContainerd,
  unsupportedMove,
} from '../../../kubernetes/versions/containerd-releases.ts';
import { VERSIONS } from '../../../kubernetes/versions/default-versions.ts';
import { withNodeLocks } from '../../../machines/node-locks.ts';
import { readyApi } from '../../../operation/connections.ts';
import type { Run } from '../../../operation/run.ts';
import { prepareArguments, rejectsSwap } from '../../../render/machine/machine-options.ts';
import { withoutGates } from '../../../rollout/disrupt-node.ts';
import { drainObstacles } from '../../../rollout/drain.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { bytesInWords, count, groupByKey, listed, textsByName } from '../../../util/text.ts';
import { findBlockedKubeletUpgrades, upgradePackages } from '../finish/upgrade-packages.ts';
import type { TaskInput } from '../input.ts';
import type { PlannedTask, Task } from '../task.ts';
import { isKubeletOrRuntimeMissing, type PackageChange } from './package-changes.ts';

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

const deleteCopiedPackages = (changes: readonly PackageChange[]) =>
  mapConcurrent(changes, async ({ machine, files }) => files.length && machine.packages?.clear());

async function planPackageDownloadAndInstall(
  input: TaskInput,
  isDue: (change: PackageChange) => boolean,
): Promise<PlannedTask | undefined> {
  const found = await input.read.packages();
  if (!found) return undefined;

  const { settings, obstacles, runtimes, api } = found;
  const { force, signal } = input;
  const { cluster } = input.loaded;
  const changes = found.changes.filter(isDue);
  if (!changes.length) return obstacles.length ? { obstacles } : undefined;

  const drained = await mapConcurrent(changes, async ({ node, drains }) => ({
    node,
    ...(drains && api ? await drainObstacles(api, node, signal) : { losses: [], held: [] }),
  }));
  const why = 'is drained for its new kubelet';

  const [preferred = ''] = settings.containerd.kind === 'repository' ? containerdChoices(cluster.version) : [];
  // a bundle has its own version
  const expected = ({ files }: PackageChange) => (files.length ? '' : preferred);

  return {
    obstacles: [
      ...obstacles,
      ...drained.flatMap(({ node, losses }) =>
        force ? [] : losses.map((loss) => `${node}: it ${why}: ${loss} (--force)`),
      ),
    ],
    warnings: [
      ...drained.flatMap(({ node, held }) => held.map((what) => `${node} ${why}, and just now ${what}`)),
      ...listContainerdWarnings(
        cluster,
        changes.map(({ node }) => [node, runtimes.get(node) ?? '']),
      ),
      ...checkContainerdUpgradePaths(changes, expected),
    ],
    step: 'kubelets and container runtimes',
    part: {
      label: 'packages',
      rows: textsByName(changes.map((change) => [describePackageChange(change, expected(change)), change.node])),
      summary: [`packages on ${count(changes.length, 'node')}`],
      done: `packages installed on ${changes.map(({ node }) => node).join(', ')}`,
      data: {
        packages: changes.map(({ node, drains, isCordoned, programs }) => ({ node, drains, isCordoned, programs })),
      },
    },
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

/** A warning for each containerd version that does not support the cluster's Kubernetes version, with its nodes. */
export function listContainerdWarnings(
  cluster: Pick<Cluster, 'version' | 'bundle'>,
  versions: readonly (readonly [node: string, version: string])[],
): readonly string[] {
  return [...groupByKey(versions.map(([node, version]) => [version, node]))].flatMap(([version, nodes]) => {
    const found = unsupportedContainerd(version, cluster.version, cluster.bundle !== undefined);
    return found ? [`${listed(nodes)}: ${found.what}: ${found.hint}`] : [];
  });
}

/** @param chosen the version of containerd that a node gets if the cluster file sets none */
function checkContainerdUpgradePaths(
  changes: readonly PackageChange[],
  chosen: (change: PackageChange) => string,
): readonly string[] {
  const found = changes.flatMap((change) => {
    const { from = '', to = '' } = change.programs.find(({ program }) => program === 'containerd') ?? {};
    const why = unsupportedMove(from, to || chosen(change));
    return why ? [[why, change.node] as const] : [];
  });
  return [...groupByKey(found)].map(([why, nodes]) => `${listed(nodes)}: ${why}`);
}

/** `kubelet 1.35.6 → 1.36.6, after draining`. */
function describePackageChange({ programs, drains, isCordoned }: PackageChange, containerd: string): string {
  const each = programs.map(({ program, from, to }) => {
    if (!from) return `${program}${to && ` ${to}`} installed`;
    return from === to
      ? `${program} ${to} restarted`
      : `${program} ${from} → ${to || (containerd ? `${containerd}, if available` : 'the newest version')}`;
  });
  return [...each, ...(drains ? ['after draining'] : []), ...(isCordoned ? ['then uncordoned'] : [])].join(', ');
}

/**
 * Downloads all packages to their machines, and installs them on machines without a kubelet or container runtime: pulling images
 * needs the runtime.
 * @throws BootstrapError `refused` if a package is unavailable; then nothing was changed
 */
async function preparePackages(
  run: Run,
  { loaded, connections }: TaskInput,
  packages: PackageSettings,
  changes: readonly PackageChange[],
): Promise<void> {
  const bare = changes.filter(isKubeletOrRuntimeMissing);
  // if control-plane nodes change too, they are upgraded first
  if (bare.length && !connections.controlPlane.length) {
    const [held] = await findBlockedKubeletUpgrades(await readyApi(connections), bare);
    if (held)
      throw new BootstrapError('refused', `${held[0]}: ${held[1]}`, { hint: 'first `bootstrap apply` without --node' });
  }
  const others = new Map<string, string>();
  await mapConcurrent(changes, async ({ machine: node, programs, files }) => {
    // containerd is the larger part
    const needed = files.filter(
      ({ path }) =>
        programs.some(({ program }) => program === 'containerd') || !/\/(?:containerd|runc)[^/]*$/.test(path),
    );
    const onSent = (bytes: number) => run.waiting(`${node.name}: copying packages, ${bytesInWords(bytes)}`);
    if (programs.length && needed.length) await node.packages?.copy(needed, onSent);
    for (const { program, to } of programs) {
      run.waiting(`fetching ${program} ${to} on ${node.name}`);
      const origin = packages[program];
      const name = 'name' in origin ? origin.name : program;
      const chosen = await node.packages?.prepare(program, to, files.length ? { kind: 'bundle', name } : origin);
      if (chosen && chosen !== VERSIONS.defaultContainerd) others.set(node.name, chosen);
    }
  });
  for (const [chosen, nodes] of groupByKey(changes.map(({ node }) => [others.get(node), node] as const)))
    if (chosen)
      run.warn(
        `${listed(nodes)}: containerd ${chosen} is installed instead of ${VERSIONS.defaultContainerd}, the version that is tested with bootstrap`,
        'to choose a version, set spec.packages.containerd.version',
      );
  const moved = changes.filter(({ node }) => others.has(node));
  for (const warning of checkContainerdUpgradePaths(moved, ({ node }) => others.get(node) ?? '')) run.warn(warning);

  // the control-plane nodes are already locked
  const hosts = bare.map(({ machine }) => machine).filter((machine) => !connections.controlPlane.includes(machine));
  await withNodeLocks(hosts, run.who, () =>
    mapConcurrent(bare, async ({ machine: node, programs }) => {
      for (const { program } of programs) {
        run.waiting(`installing ${program} on ${node.name}`);
        const args = prepareArguments(loaded.cluster, node.node, rejectsSwap(node.node));
        if (node.packages) await withoutGates('new').use(node.packages).install(program, args);
      }
      run.note(`has ${programs.map(({ program }) => program).join(' and ')} now`, node.name);
    }),
  );
  await deleteCopiedPackages(bare);
}
