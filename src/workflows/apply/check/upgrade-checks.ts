import type { Cluster, ClusterNode } from '../../../config/cluster.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { findingLines, upgradeProblems } from '../../../health/preflight/checks.ts';
import { inspectAll } from '../../../health/preflight/run.ts';
import { findUpgradeSpan } from '../../../rules/upgrade-notes.ts';
import { once } from '../../../util/cache.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { rejectBlockedPlan } from '../blockers.ts';
import type { TaskInput } from '../input.ts';
import { shouldInstallContainerd } from '../prepare/package-changes.ts';
import type { PlannedTask, Task } from '../task.ts';
import { listUpgradeNotes } from './upgrade-notes.ts';

/**
 * Before an upgrade of Kubernetes, checks that the machines support the new version, and adds its upgrade notes to the
 * plan.
 */

/**
 * Checks in advance that the machines support a new minor version: their kubelets get it only after `upgrade --finish`, when the
 * upgrade can no longer be undone. Also names the upgrade notes of all versions up to the last one.
 * @param finalVersion the last version of an upgrade in several steps, if this is an earlier step
 */
export function createUpgradeCheck(finalVersion?: Cluster['version']): Task {
  return async (input) => {
    // a cluster that is down must be able to start again
    const isDown = input.controlPlane !== undefined && input.controlPlane.plan.mode !== 'rolling';
    if (isDown) return undefined;

    const { cluster } = input.config;
    const hasMoreSteps = finalVersion !== undefined && finalVersion.minor > cluster.version.minor;
    const target = hasMoreSteps ? { ...cluster, version: finalVersion } : cluster;
    const machines = input.machines.filter(({ name }) => !input.newMachines.has(name));
    const inspect = once(() => inspectAll(machines, buildLocalCheckOptions, input.signal));

    const notes = await readNotes(input, target.version, inspect);
    if (!hasMoreSteps && !input.controlPlane?.isMinorUpgrade) return notes;

    const checked = await checkMachinesForUpgrade(target, { ...input, machines }, inspect);
    return { ...checked, ...notes, warnings: [...(checked.warnings ?? []), ...(notes?.warnings ?? [])] };
  };
}

type Inspect = () => ReturnType<typeof inspectAll>;

/** @returns undefined unless this step raises the version */
async function readNotes(input: TaskInput, { minor, patch }: Cluster['version'], inspect: Inspect) {
  const { workspace, config, rendered, controlPlane, workers, api } = input;
  const span = findUpgradeSpan(controlPlane?.change.controlPlane ?? []);
  if (!span || !controlPlane) return undefined;

  const plans = [...controlPlane.plan.nodes, ...workers.map(({ plan }) => plan)];
  const inspectMachines = async () => ({
    reports: new Map((await inspect()).reports.map(({ node, lines }) => [node.toLowerCase(), lines])),
    otherManifests: new Map(plans.map(({ node, strays }) => [node, strays])),
  });
  return listUpgradeNotes(
    { from: span.from, to: { major: 1, minor, patch } },
    { workspace, cluster: config.cluster, fileSets: rendered.fileSets },
    { api, inspect: inspectMachines },
  );
}

export const checkUpgrade = createUpgradeCheck();

export async function checkMachinesForUpgrade(
  cluster: Cluster,
  { machines, signal, force }: Pick<TaskInput, 'machines' | 'signal' | 'force'>,
  inspect: Inspect = () => inspectAll(machines, buildLocalCheckOptions, signal),
): Promise<PlannedTask> {
  const { failed: inspectionFailures, reports } = await inspect();
  const { failing: certainProblems, unsupported } = upgradeProblems(cluster, reports);

  const getsNewContainerd = await mapConcurrent(unsupported, ({ node }) => {
    const machine = machines.find(({ name }) => name === node);
    return willUpgradeContainerd(cluster, machine);
  });
  const stillUnsupported = unsupported.filter((_, i) => !getsNewContainerd[i]);
  const overridable = findingLines([...stillUnsupported, ...inspectionFailures]);

  const blockers = [...findingLines(certainProblems)];
  if (!force) blockers.push(...overridable.map((line) => `${line} (--force ignores this)`));
  // blockers stop only a plan with changes. `check` also stops an upgrade step without any, before the next step renews certificates
  return { blockers, warnings: force ? overridable : [], check: () => rejectBlockedPlan([{ blockers }]) };
}

/** Whether this run installs a newer containerd on the machine anyway, although `spec.packages` names no version for it. */
async function willUpgradeContainerd(cluster: Cluster, machine: ManagedNode | undefined): Promise<boolean> {
  const { packages, bundle } = cluster;
  if (!packages || packages.containerdVersion || !machine?.packages) return false;

  const installed = await machine.packages.installed();
  return shouldInstallContainerd(cluster, packages, installed, { isBundled: bundle !== undefined });
}

/** Inspects only the machine itself: no connections to other nodes, and no disk test, which would disturb etcd. */
const buildLocalCheckOptions = ({ kubelet: { criSocket } }: ClusterNode) => ({
  criSocket,
  name: undefined,
  ports: [],
  peers: [],
  etcdDataDir: undefined,
});
