import type { ApiClient } from '../../../../clients/api-client.ts';
import { readRelease } from '../../../../clients/helm.ts';
import { storeCharts } from '../../../../directory/load/chart-archives.ts';
import { renderCharts } from '../../../../directory/load/render-charts.ts';
import { readAddonInventory } from '../../../../health/checks/addons.ts';
import { configuredAt, listOutdatedAgents } from '../../../../health/checks/network/cilium.ts';
import { CILIUM, hasFailed } from '../../../../health/checks/network/pods.ts';
import { listReadyNodes, type Rollout, targetOf } from '../../../../health/checks/work/rollout.ts';
import { isUnprovisioned } from '../../../../health/preflight/checks.ts';
import { isServing, type Pod } from '../../../../kubernetes/api/objects.ts';
import { type LoadedChart, releaseName } from '../../../../render/cluster/charts.ts';
import { objectName } from '../../../../render/cluster/object.ts';
import { type AddonsRun, keyOf } from '../../../../rollout/addons/addon-run.ts';
import { applyCilium } from '../../../../rollout/addons/apply-addons.ts';
import { finishCilium, rollBackChart } from '../../../../rollout/addons/apply-charts.ts';
import { releaseObjects } from '../../../../rollout/addons/compare-release.ts';
import { type ReleaseState, releaseState, wasInstalled } from '../../../../rollout/addons/release-state.ts';
import type { Run } from '../../../../session/run.ts';
import { BootstrapError, errorText } from '../../../../util/errors.ts';
import type { JsonMap } from '../../../../util/json.ts';
import { hasHelm } from '../../../../util/run-helm.ts';
import type { ApiTaskContext } from '../../context.ts';
import { type AddonsComparison, lockAndPrepareAddonInstall } from '../../finish/addons.ts';
import type { ApiTaskInput } from '../../input.ts';
import { alwaysRun, defineApiTask } from '../../task.ts';
import { shouldApplyObjects } from '../api-objects.ts';
import { writeRolloutAnnotation } from './plan.ts';
import { RESUME_HINT, replaceUntestedAgents } from './untested-agents.ts';

/**
 * The tasks for Cilium. Its agents (the pods of its DaemonSet) are replaced and tested on canaries like the pods of
 * flannel (`tasks.ts`), but Helm changes their objects, and rolls them back.
 */

async function upgradeCilium(input: ApiTaskInput, context: ApiTaskContext, addons: AddonsComparison): Promise<void> {
  const {
    change: { rollback },
    results,
  } = context;
  const run = await lockAndPrepareAddonInstall(input, context, addons);
  const addsWorkers = input.access === 'ssh' && input.workers?.some(({ facts }) => isUnprovisioned(facts)) === true;

  try {
    await applyCilium(run, addsWorkers);
    if (run.pausedCilium) results.objects.push(objectName(CILIUM));
  } catch (error) {
    // if Helm or the operator has failed, the release is rolled back before any agent has changed
    const rolledBack = run.charts.find((each) => each.isCilium && recordOf(run, each)?.rolledBack);
    if (run.pausedCilium && rolledBack) {
      await replaceUntestedAgents(run, rolledBack).catch((also: unknown) => {
        throw new BootstrapError('failed', `${errorText(error)}\n${errorText(also)}`, { hint: RESUME_HINT });
      });
      rollback.onWorkloadRolledBack(CILIUM);
      await writeRolloutAnnotation(run.api, CILIUM, undefined);
    }
    throw error;
  }
}

const recordOf = ({ inventory }: Pick<AddonsRun, 'inventory'>, chart: LoadedChart) =>
  inventory.records.get(releaseName(chart));

/**
 * Installs Cilium before the other addons, because workers need the pod network, and Cilium needs the current API endpoint.
 * Its changes are shown in the plan of `installAddons`.
 */
export const installCilium = defineApiTask(async (input) => {
  if (input.config.cluster.networking.plugin !== 'cilium') return undefined;
  const planned = await input.read.addons();
  if (!planned) return undefined;

  return {
    step: 'Cilium',
    when: shouldApplyObjects,
    run: (context) => upgradeCilium(input, context, planned),
  };
});

/** For a recovery: ignores all other addons, which may be invalid. If Cilium fails too, that is only a warning. */
export const installOnlyCilium = defineApiTask(async (input) => {
  const { config, warn } = input;
  if (config.cluster.networking.plugin !== 'cilium' || !(await hasHelm())) return undefined;

  const install = async (context: ApiTaskContext) => {
    const cilium = config.charts().filter(({ isCilium }) => isCilium);
    // false: not frozen, so a missing chart may be downloaded
    await storeCharts(cilium, config.cluster, false);
    const desired = { files: [], charts: await renderCharts(cilium, [], config.cluster), prunes: () => false, warn };
    await upgradeCilium(input, context, { desired, plan: undefined });
  };

  const run = (context: ApiTaskContext) =>
    install(context).catch((error: unknown) => {
      if (context.signal.aborted || !(error instanceof BootstrapError)) throw error;
      warn(`Cilium was not updated: ${error.message}`, error.hint);
    });
  return { step: 'Cilium', when: alwaysRun, run };
});

/** The ready nodes whose agent crashes, or cannot be started. */
export function listNodesWithFailedAgent(rollout: Rollout): readonly string[] {
  const ready = listReadyNodes(rollout);
  const failed = [...rollout.current, ...rollout.outdated].filter((pod) => !isServing(pod) && hasFailed(pod));
  return failed.map(targetOf).filter((node) => ready.has(node));
}

/** How many of the newest revisions can be a rollback target: Helm keeps ten, and the upgrade and its rollback add two. */
const LASTING_REVISIONS = 8;

/**
 * The Helm revision that was installed when the median agent read its configuration. Undefined if Helm no longer has it, or if a
 * rollback to it would delete objects of the installed revision.
 */
async function findRevisionOfAgents(api: ApiClient, { base, revisions }: ReleaseState, agents: readonly Pod[]) {
  const median = agents.map(configuredAt).sort()[Math.floor((agents.length - 1) / 2)] ?? '';
  const stored = revisions.slice(0, LASTING_REVISIONS).find((each) => wasInstalled([each]) && each.createdAt <= median);
  const release = await readRelease(api, stored);
  if (!release) return undefined;

  const keysIn = async (manifest?: string) => (await releaseObjects(api, CILIUM.namespace, manifest)).map(keyOf);
  const [installed, kept] = await Promise.all([keysIn(base?.manifest), keysIn(release.manifest)]);
  return installed.every((key) => kept.includes(key)) ? release.version : undefined;
}

/**
 * The Helm revision to roll back to, as a list with at most one item. An agent reads its configuration only at startup, so the
 * installed revision may never have run.
 * - If most agents have read the installed revision, it is the target.
 * - Otherwise the target is the older revision that the agents run, if one can be used.
 * - There is no target if the release is not deployed, or if most agents are outdated and one agent already fails.
 */
export async function readRevisionForRollback(
  api: ApiClient,
  chart: LoadedChart,
  rollout: Rollout,
  warn: Run['warn'],
): Promise<readonly JsonMap[]> {
  const found = await releaseState({ api, inventory: await readAddonInventory(api) }, chart);
  const { base, record } = found;
  if (base?.info.status !== 'deployed') return [];

  const installed = { revision: base.version, digest: record?.digest ?? '' };
  const current = rollout.current.filter(isServing);
  const agents = [...current, ...rollout.outdated.filter(isServing)];
  const upToDate = current.length - (await listOutdatedAgents(api, rollout.live, current)).length;
  if (upToDate > agents.length / 2) return [installed];
  if (listNodesWithFailedAgent(rollout).length) return [];

  const revision = (await findRevisionOfAgents(api, found, agents)) ?? base.version;
  const isOlder = revision < base.version;
  warn(
    `only ${upToDate} of ${agents.length} agents of Cilium have read the installed revision ${base.version}, so its values are tested too`,
    isOlder ? `a rollback goes to revision ${revision}, which the others run` : 'a rollback keeps these values',
  );
  // only the digest of the installed revision is recorded
  return [isOlder ? { revision, digest: 'unknown' } : installed];
}

async function openRelease(input: ApiTaskInput, context: ApiTaskContext) {
  const planned = await input.read.addons();
  const chart = planned?.desired.charts.find(({ isCilium }) => isCilium);
  if (!planned || !chart) throw new Error('Cilium changes without its chart');
  return { chart, run: await lockAndPrepareAddonInstall(input, context, planned) };
}

/** @throws BootstrapError `failed` */
export async function rollBackCilium(input: ApiTaskInput, context: ApiTaskContext) {
  const { run, chart } = await openRelease(input, context);
  const target = run.pausedCilium?.fallback;
  if (!target) throw new BootstrapError('failed', 'it has no previous release that works');

  await rollBackChart(run, chart, target);
  await replaceUntestedAgents(run, chart);
}

/**
 * Waits for the rest of the release, such as Hubble's relay.
 * @returns why it is not ready, and whether it has worked before
 * @throws BootstrapError `failed` if an agent that had to restart is not ready
 */
export async function awaitCiliumRelease(input: ApiTaskInput, context: ApiTaskContext) {
  const { run, chart } = await openRelease(input, context);
  await replaceUntestedAgents(run, chart);
  try {
    await finishCilium(run, chart);
    return undefined;
  } catch (error) {
    if (context.signal.aborted || !(error instanceof BootstrapError)) throw error;
    // with --timeout 0, the pods have had no time to fail
    return { error, isRegression: run.seconds > 0 && recordOf(run, chart)?.fallback !== undefined };
  }
}
