import { type HelmRelease, listRevisions, readRelease } from '../../clients/helm.ts';
import type { ObjectRef } from '../../health/checks/addons.ts';
import { type AddonRecord, warningEvents, workloadKind } from '../../health/checks/addons.ts';
import { CILIUM } from '../../health/checks/network/pods.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { isReady } from '../../kubernetes/api/objects.ts';
import { type RenderedChart, releaseName } from '../../render/cluster/charts.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { BootstrapError, errorText, isTimeout } from '../../util/errors.ts';
import { isMap, numberAt } from '../../util/json.ts';
import { hasHelm } from '../../util/run-helm.ts';
import { withoutSecrets } from '../../util/secret.ts';
import { listed } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import type { ObjectChange } from '../plan/types.ts';
import {
  type AddonsRun,
  awaitReady,
  inventoryLinesOf,
  isInInventory,
  isPlanned,
  lineOf,
  owningRelease,
  withoutData,
  writeRecord,
} from './addon-run.ts';
import { deleteUnfinishedRevisions, runRollback, runUninstall, runUpgrade } from './change-release.ts';
import { compareRelease, dryRunRevision, releaseObjects } from './compare-release.ts';
import { failedBefore, findUnlistedReleases, planRelease, RETRY_HINT, warnOfKept } from './plan-charts.ts';
import { checkRelease, replaceFailingPods } from './release-pods.ts';
import { type ChartState, needsHelm, type ReleaseState, releaseState, versionOf } from './release-state.ts';

/**
 * Installs, upgrades, rolls back and uninstalls Helm releases. `release-state.ts` finds the state of a release, and the
 * table `STATES` lists the steps for each state. The "fallback" is the Helm revision to which a failed upgrade is
 * rolled back.
 */

interface ReleaseRun {
  readonly run: AddonsRun;
  readonly chart: RenderedChart;
  readonly name: string;
}

/** One chart in one run. */
interface ChartRun extends ReleaseRun {
  /** The state of the release before the first step. */
  readonly found: ReleaseState;
  /** When to wait for its workloads; `if-revertible` means only if there is a fallback. Otherwise, a later step waits. */
  readonly waits: 'always' | 'if-revertible' | 'never';
  hasStartedHelm?: boolean;
}

/** @throws BootstrapError if the chart cannot continue */
type Step = (chart: ChartRun) => Promise<void>;

interface StateSteps {
  /** Each step records its result in the cluster, so that the next run finds the state that follows from it. */
  readonly steps: readonly Step[];
  /**
   * Whether a failure after Helm has started is rolled back to the fallback. `if-announced`: only if the plan that the user has
   * confirmed mentions the rollback.
   */
  readonly rollback: 'never' | 'always' | 'if-announced';
}

const STATES: Readonly<Record<ChartState, StateSteps>> = {
  ready: { steps: [recordReady], rollback: 'never' },
  // no rollback, because the release may have worked for weeks
  unready: { steps: [awaitWorkloads], rollback: 'never' },
  // no rollback, because uninstalling the release could remove the network plugin
  new: { steps: [upgrade, awaitWorkloads], rollback: 'never' },
  changed: { steps: [upgrade, restartFailingPods, awaitWorkloads], rollback: 'always' },
  interrupted: { steps: [removeUnfinished, upgrade, awaitWorkloads], rollback: 'if-announced' },
  'rolled-back': { steps: [rejectRepeat], rollback: 'never' },
  busy: { steps: [rejectBusy], rollback: 'never' },
};

/** Whether this run works on a release: the plan lists it, or there was no API to compare it with. */
export const isDue = (run: AddonsRun, release: string): boolean =>
  !run.plan || isPlanned(run, 'create', release) || isPlanned(run, 'change', release);

/**
 * Takes a chart from its state to `ready`.
 * @throws BootstrapError `failed`, after a rollback if its state has one
 */
export async function applyChart(run: AddonsRun, chart: RenderedChart, waits: ChartRun['waits']): Promise<void> {
  const name = releaseName(chart);
  const found = await withSafeFallback(run, chart, await releaseState(run, chart));
  if (found.state !== 'ready' && !isDue(run, name)) return;
  if (needsHelm(found.state) && chart.lacksHelm) return run.onHelmMissing(name);

  const { steps } = STATES[found.state];
  const chartRun: ChartRun = { run, chart, name, found, waits };
  try {
    for (const step of steps) await step(chartRun);
  } catch (thrown) {
    if (!(thrown instanceof BootstrapError)) throw thrown;
    const error = redactError(thrown, chart);
    if (found.fallback && shouldRollBack(chartRun)) throw await rollBack(chartRun, found.fallback, error);
    throw error;
  }
}

/**
 * Corrects the fallback of a release. A release that was already broken gets none, and loses the recorded one too, so that a run
 * that resumes this one does not roll back either. A paused Cilium may only return to the revision that its old agents still run
 * (`AddonsRun.pausedCilium`).
 */
async function withSafeFallback(run: AddonsRun, chart: RenderedChart, found: ReleaseState): Promise<ReleaseState> {
  const isBroken = run.plan?.broken.has(releaseName(chart));
  const paused = chart.isCilium ? run.pausedCilium : undefined;
  if (!isBroken && !paused) return found;

  const target = isBroken ? undefined : paused?.fallback;
  if (!target) return { ...found, fallback: undefined, record: { ...found.record, fallback: undefined } };
  if (!found.fallback) return found;

  const stored = found.revisions.find(({ number }) => number === target.revision);
  return { ...found, fallback: await readRelease(run.api, stored), record: { ...found.record, digest: target.digest } };
}

function shouldRollBack({ run, name, found, hasStartedHelm }: ChartRun): boolean {
  // with --timeout 0, the pods have had no time to fail
  const hasUpgradeFailed = hasStartedHelm && !run.signal.aborted && run.seconds > 0;
  if (!hasUpgradeFailed) return false;

  const { rollback } = STATES[found.state];
  if (rollback === 'if-announced') return run.plan?.rollbacks.has(name) === true;
  return rollback === 'always';
}

/** Events of pods can quote secret values. */
function redactError(error: BootstrapError, { secrets }: RenderedChart): BootstrapError {
  const message = withoutSecrets(error.message, secrets);
  if (message === error.message) return error;
  return new BootstrapError(error.code, message, { cause: error, ...(error.hint && { hint: error.hint }) });
}

function updateRecord({ run, chart: { namespace, release, isInstalledOnce }, name }: ReleaseRun, fields: AddonRecord) {
  return writeRecord(run, name, {
    ...run.inventory.records.get(name),
    helm: { namespace, release },
    isInstalledOnce,
    ...fields,
  });
}

/** The fields of a record that only a rollback needs, unset. */
const NO_ROLLBACK: AddonRecord = { fallback: undefined, adopted: undefined, adoptedFromFiles: undefined };

/** Records in the inventory that the release works, so that nothing is awaited or rolled back later. */
function recordReady(chartRun: ReleaseRun): Promise<void> {
  const { publicDigest: digest, version, isStored } = chartRun.chart;
  return updateRecord(chartRun, { ...(isStored && { digest }), version, awaited: undefined, ...NO_ROLLBACK });
}

async function awaitWorkloads(chartRun: ChartRun): Promise<void> {
  const { run, chart, name, found, waits } = chartRun;
  if (waits === 'never' || (waits === 'if-revertible' && !found.fallback)) return;

  const awaited = run.inventory.records.get(name)?.awaited ?? [];
  // new agents need the new operator, which creates their CustomResourceDefinitions. The other workloads may need the new agents
  const operator = awaited.filter((each) => each.name === 'cilium-operator');
  if (chart.isCilium && run.pausedCilium) return awaitReady(run, name, operator);

  await awaitReady(run, name, awaited);
  await recordReady(chartRun);
}

/**
 * Waits for the other workloads of Cilium's release, once its agents are replaced.
 * @throws BootstrapError `failed`, without a rollback
 */
export async function finishCilium(run: AddonsRun, chart: RenderedChart): Promise<void> {
  const name = releaseName(chart);
  const awaited = run.inventory.records.get(name)?.awaited ?? [];
  const daemonSets = awaited.filter((each) => each.kind === 'DaemonSet' && each.name !== CILIUM.name);
  const others = awaited.filter(({ kind }) => kind !== 'DaemonSet');

  try {
    await awaitReady(run, name, others);
    for (const each of daemonSets) await awaitDaemonSet(run, name, each);
  } catch (error) {
    throw error instanceof BootstrapError ? redactError(error, chart) : error;
  }
  await recordReady({ run, chart, name });
}

/**
 * Waits for a DaemonSet. A timeout is only a warning if its rollout still progresses, or only waits for nodes that are
 * down. A failing pod is an error.
 */
async function awaitDaemonSet(run: AddonsRun, name: string, daemonSet: ObjectRef): Promise<void> {
  const { api } = run;
  const countNodesDown = async () => (await listNodes(api)).filter((node) => !isReady(node)).length;
  const readCount = async (field: string) => numberAt(await api.get(objectPath(daemonSet)), 'status', field);

  // while a node is down, the DaemonSet cannot become completely ready, so the wait is shorter
  const seconds = (await countNodesDown()) ? Math.min(run.seconds, scaled(90)) : run.seconds;
  const updatedBefore = await readCount('updatedNumberScheduled');
  await awaitReady({ ...run, seconds }, name, [daemonSet]).catch(async (error: unknown) => {
    if (run.signal.aborted || !seconds) throw error;
    const data = await api.get(objectPath(daemonSet));
    if (!isMap(data) || (await checkRelease(api, [{ ...daemonSet, data }]))) throw error;

    const hasProgressed = (await readCount('updatedNumberScheduled')) > updatedBefore;
    if (!hasProgressed && (await readCount('numberUnavailable')) > (await countNodesDown())) throw error;
    run.warn(`${objectName(daemonSet)} has not reached all nodes yet`);
  });
}

async function restartFailingPods({ run, name }: ChartRun): Promise<void> {
  const broken = run.plan?.broken.get(name);
  if (broken) await replaceFailingPods(run, broken);
}

function removeUnfinished({ run, chart }: ChartRun): Promise<void> {
  return deleteUnfinishedRevisions(run, chart);
}

const workloadsIn = (objects: readonly ClusterObject[]) => objects.filter(workloadKind).map(withoutData);

/** Adds the inventory lines of these objects to a list, without duplicates. */
const addLines = (lines: readonly string[] | undefined, added: readonly { readonly object: ObjectRef }[]) =>
  added.length ? [...new Set([...(lines ?? []), ...added.map(({ object }) => lineOf(object))])] : lines;

async function upgrade(chartRun: ChartRun): Promise<void> {
  const { run, chart, name, found } = chartRun;
  const { api, inventory } = run;
  const { base, fallback, record: before } = found;

  const { objects, hooks } = await dryRunRevision(api, chart, base);
  const comparison = await compareRelease(run, chart, { objects, hooks }, found);
  const { adopted, removed, changes } = comparison;
  rejectUnplanned(chartRun, changes);
  warnOfKept(run, name, removed);

  const adoptedFromAddonFiles = adopted.filter(({ object }) => isInInventory(inventory, object));
  // "Adopted" objects existed before they moved into the release, so a rollback must not delete them. Objects that an
  // interrupted run has created for this release look the same, and are left out.
  const preexisting = adopted.filter(
    (each) => adoptedFromAddonFiles.includes(each) || owningRelease(each.live) !== name,
  );
  await updateRecord(chartRun, {
    isUnfinished: true,
    fallback: fallback ? { revision: fallback.version, digest: before?.digest } : before?.fallback,
    adopted: addLines(before?.adopted, preexisting),
    adoptedFromFiles: addLines(before?.adoptedFromFiles, adoptedFromAddonFiles),
    awaited: workloadsIn(objects),
    rolledBack: undefined,
  });
  chartRun.hasStartedHelm = true;

  run.onPending(name, ['Helm is running']);
  await runUpgrade(run, chart, { ...comparison, objects }).catch(async (error: unknown) => {
    const lines = [errorText(error), ...(await warningEvents(api, hooks))];
    throw new BootstrapError('failed', lines.join('\n'), {
      hint: 'fix this, and run the same command again',
      timedOut: isTimeout(error),
    });
  });

  // objects from addons/ now belong to the release, and must never be pruned
  for (const line of objects.flatMap(inventoryLinesOf)) inventory.objects.delete(line);
  await updateRecord(chartRun, { isUnfinished: undefined, digest: chart.publicDigest, version: chart.version });
  run.onObject(name, base ? 'changed' : 'created');
}

/**
 * Rejects deletions and downgrades that the plan has not shown. That happens if no API server responded during planning, or if Helm's
 * dry run needed something that only this run has created.
 */
function rejectUnplanned({ run, chart, name, found }: ChartRun, changes: readonly ObjectChange[]): void {
  const deleted = changes
    .filter(({ kind, object }) => kind === 'delete' && !isPlanned(run, kind, object))
    .map(({ object }) => object);
  const isDowngrade = !run.plan && found.base && planRelease(chart, found).isDowngrade;
  if (!deleted.length && !isDowngrade) return;

  const what = isDowngrade ? 'be downgraded' : `delete ${listed(deleted, 5)}`;
  throw new BootstrapError('refused', `${name} would ${what}, which the plan could not show`, {
    hint: 'run the same command again, and check its plan',
  });
}

async function rejectRepeat({ chart }: ChartRun): Promise<void> {
  throw new BootstrapError('refused', failedBefore(chart), { hint: RETRY_HINT });
}

async function rejectBusy({ chart, name, found }: ChartRun): Promise<void> {
  throw new BootstrapError('failed', `${name} is ${found.revisions[0]?.status}, which bootstrap did not start`, {
    hint: `wait until that ends. If it was killed, run \`helm rollback --namespace ${chart.namespace} ${chart.release}\``,
  });
}

/**
 * Takes a chart from a failed upgrade to `rolled-back`.
 * @returns the error of the run
 */
async function rollBack(chartRun: ChartRun, target: HelmRelease, cause: BootstrapError): Promise<BootstrapError> {
  const { run, chart, name, found } = chartRun;
  await updateRecord(chartRun, { isUnfinished: true });
  await deleteUnfinishedRevisions(run, chart);

  // no rollback is needed if Helm failed before it changed any object
  const [newest] = await listRevisions(run.api, chart);
  const hasStoppedEarly = newest?.number === target.version || cause.message.includes('pre-upgrade hooks failed');
  const isUnchanged = found.state === 'changed' && hasStoppedEarly && found.base?.version === target.version;
  if (!isUnchanged) {
    run.onPending(name, [`rolling back to revision ${target.version}`]);
    const what = `${cause.message}\nthe rollback to revision ${target.version} failed too`;
    await runRollback(run, chart, target, what);
  }

  const awaited = workloadsIn(await releaseObjects(run.api, chart.namespace, target.manifest));
  await recordRollback(chartRun, target, { digest: found.record?.digest, awaited });

  const hasRecovered = await awaitReady(run, name, awaited).then(
    () => true,
    () => false,
  );
  if (hasRecovered) await updateRecord(chartRun, { awaited: undefined, ...NO_ROLLBACK });

  const outcome = isUnchanged ? 'is unchanged' : `was rolled back to revision ${target.version}`;
  const message = `${cause.message}\n${name} ${outcome}${hasRecovered ? '' : ', but is not ready'}`;
  return new BootstrapError('failed', message, { hint: RETRY_HINT, cause });
}

function recordRollback(releaseRun: ReleaseRun, target: HelmRelease, fields: AddonRecord): Promise<void> {
  const rolledBack = releaseRun.chart.sourceDigest;
  return updateRecord(releaseRun, { ...fields, version: versionOf(target), isUnfinished: undefined, rolledBack });
}

/**
 * Takes a chart whose upgrade has ended to `rolled-back`. The caller waits for the pods.
 * @throws BootstrapError `failed`
 */
export async function rollBackChart(run: AddonsRun, chart: RenderedChart, to: NonNullable<AddonRecord['fallback']>) {
  const releaseRun = { run, chart, name: releaseName(chart) };
  const stored = (await listRevisions(run.api, chart)).find(({ number }) => number === to.revision);
  const target = await readRelease(run.api, stored);
  if (!target) throw new BootstrapError('failed', `Helm no longer has revision ${to.revision}`);

  await updateRecord(releaseRun, { isUnfinished: true });
  await deleteUnfinishedRevisions(run, chart);
  await runRollback(run, chart, target, releaseRun.name);
  await recordRollback(releaseRun, target, { digest: to.digest, awaited: undefined, ...NO_ROLLBACK });
}

/** Uninstalls the releases whose deletion the user has confirmed, in the reverse order of their installation. */
export async function uninstallCharts(run: AddonsRun): Promise<void> {
  for (const { name, removed, blocker, ...release } of (await findUnlistedReleases(run)).toReversed()) {
    if (blocker || !isPlanned(run, 'delete', name)) continue;
    if (!(await hasHelm())) {
      run.onHelmMissing(name);
      continue;
    }

    await runUninstall(run, release, removed);
    await writeRecord(run, name, undefined);
    run.onObject(name, 'deleted');
  }
}
