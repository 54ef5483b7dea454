import { deleteObject, readObject, requestWithRetry } from '../../clients/api-retry.ts';
import {
  clientSide,
  type HelmRelease,
  listRevisions,
  type ReleaseRef,
  readRelease,
  runHelmOnCluster,
} from '../../clients/helm.ts';
import type { HelmGuard } from '../../clients/helm-proxy.ts';
import { CILIUM } from '../../health/checks/network/pods.ts';
import { type ApiObject, PATHS } from '../../kubernetes/api/objects.ts';
import { isDefinition, isHook } from '../../render/cluster/addons.ts';
import { type LoadedChart, mergeValues, releaseName } from '../../render/cluster/charts.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { applyOne } from '../objects/server-side-apply.ts';
import { type AddonsRun, addToInventory, keyOf, refIn, releaseAnnotations } from './addon-run.ts';
import { losesFields, unchangedObjectsWarning, WOULD_LOSE_FIELDS } from './chart-definitions.ts';
import {
  type compareRelease,
  type NextRevision,
  type Removal,
  readLiveObject,
  releaseObjects,
  upgradeRelease,
} from './compare-release.ts';
import { noLongerContains } from './plan-charts.ts';
import { keptObjectWarning, openProtection } from './protected-objects.ts';
import { isPending, wasInstalled } from './release-state.ts';

/** The Helm commands that change a cluster. Each runs behind a guard, so that none deletes a protected object. */

/**
 * Builds the guard for the proxy through which Helm connects to the API (src/clients/helm-proxy.ts).
 * @param spared other objects that Helm must not delete
 */
function guardFor(run: AddonsRun, release: string, spared: readonly ClusterObject[]): HelmGuard {
  const protection = openProtection(run.api);
  const keys = new Set(spared.map(keyOf));
  return {
    beforeChange: run.holdLock,
    keeps: async (data) => {
      const { apiVersion = '', kind = '', metadata: { namespace, name = '' } = {} } = data as ApiObject;
      const object = { apiVersion, kind, namespace, name, data };
      if (keys.has(keyOf(object))) return true;

      const protectedObject = await protection(object);
      const why = isHook(object) ? `Helm would delete it as a hook of ${release}` : noLongerContains(release);
      if (protectedObject) run.warn(...keptObjectWarning(object, protectedObject, why));
      return protectedObject !== undefined;
    },
  };
}

/**
 * Transfers the objects that move from a release to a file: adds them to the inventory, and removes Helm's annotations.
 * @returns all objects that are not deleted
 */
async function handOverAndListSpared(run: AddonsRun, removed: readonly Removal[]): Promise<readonly ClusterObject[]> {
  const toFiles = removed
    .filter((each) => each.fate === 'moved' && each.isToFile && each.object.resource)
    .map(({ object }) => object);
  await addToInventory(run, toFiles);

  const patch = {
    body: { metadata: { annotations: releaseAnnotations() } },
    contentType: 'application/merge-patch+json',
  };
  await mapConcurrent(toFiles, (each) => requestWithRetry(run.api, 'PATCH', objectPath(each), patch, run.retry));

  return removed.filter(({ fate }) => fate !== 'deleted').map(({ object }) => object);
}

const HELM_DEFAULT_SECONDS = 300;

const timeoutOf = ({ seconds }: AddonsRun): string => `--timeout=${Math.ceil(seconds) || HELM_DEFAULT_SECONDS}s`;

type Upgrade = Awaited<ReturnType<typeof compareRelease>> & Pick<NextRevision, 'objects'>;

/** Installs or upgrades a release. */
export async function runUpgrade(
  run: AddonsRun,
  chart: LoadedChart,
  { objects, removed, adopted, stale, frozen }: Upgrade,
) {
  const { api, retry, signal } = run;
  const { namespace } = chart;
  const metadata = { annotations: releaseAnnotations(chart), labels: { 'app.kubernetes.io/managed-by': 'Helm' } };
  const applyForRelease = async (toApply: readonly ClusterObject[]) => {
    for (const each of toApply) {
      const marked = { ...each, data: mergeValues(each.data, { metadata }) };
      const { kept } = await applyOne(api, marked, retry, { overrides: 'helm' });
      run.onKept(kept);
    }
  };

  // If the chart contains its own namespace, that is created here. Otherwise Helm would first create it for its records, and
  // then fail to create the chart's copy.
  const ownNamespace = objects.find(({ kind, name }) => kind === 'Namespace' && name === namespace);
  if (ownNamespace && !(await readObject(api, PATHS.namespaces.named(namespace), objectName(ownNamespace), retry)))
    await applyForRelease([ownNamespace]);

  // Helm ignores the live state of custom resources and their definitions, and applies only the difference between two revisions.
  // So those that differ are applied here: the definitions before Helm runs, the resources afterwards
  const differing = [...adopted.map(({ object }) => object), ...stale].filter((each) => !frozen.includes(each));
  // the API group of a custom resource or definition always contains a dot
  const custom = differing.filter(({ apiVersion }) => apiVersion.includes('.'));
  await applyForRelease(custom.filter(isDefinition));

  // definitions that would lose fields are hidden from Helm, so that it does not change them
  const hidden = frozen.map(objectPath);
  const paused = chart.isCilium && run.pausedCilium ? objectPath(CILIUM) : undefined;
  const guard = { ...guardFor(run, releaseName(chart), await handOverAndListSpared(run, removed)), hidden, paused };
  const { manifest } = await upgradeRelease(api, chart, { change: { guard, timeoutOption: timeoutOf(run) }, signal });

  const resources = new Set(custom.filter((each) => !isDefinition(each)).map(keyOf));
  if (!resources.size) return;

  // use the installed manifest, because a chart with random values renders differently than in the dry run
  const installed = await releaseObjects(api, namespace, manifest);
  await applyForRelease(installed.filter((each) => resources.has(keyOf(each))));
}

/**
 * Deletes the revision records that an earlier run has left: pending ones, which block all Helm operations, or all of them after a
 * failed first installation, so that the install hooks run again. No object of the release is deleted.
 */
export async function deleteUnfinishedRevisions({ api, retry }: AddonsRun, chart: LoadedChart): Promise<void> {
  const revisions = await listRevisions(api, chart);
  const unfinished = wasInstalled(revisions) ? revisions.filter(isPending) : revisions;
  for (const each of unfinished)
    await deleteObject(api, each.path, `revision ${each.number} of ${releaseName(chart)}`, retry);
}

/**
 * Runs `helm rollback` to the `target` revision. Objects that existed before the upgrade are not deleted.
 * @param what the start of the error message if Helm fails
 */
export async function runRollback(
  run: AddonsRun,
  chart: LoadedChart,
  target: HelmRelease,
  what: string,
): Promise<void> {
  const { api, signal } = run;
  const { namespace, release, secrets } = chart;

  const revisions = await listRevisions(api, chart);
  const newest = await readRelease(api, revisions[0]);
  const installed = await releaseObjects(api, namespace, newest?.manifest);
  const current = new Set(installed.map(keyOf));
  const objects = (await releaseObjects(api, namespace, target.manifest)).filter(({ resource }) => resource);
  // objects that the rollback adds to the release again are hidden from Helm. If one still exists, Helm 3 would fail, and Helm 4
  // would overwrite it even if it has moved to a file or another chart
  const returning = objects.filter((each) => !current.has(keyOf(each)));

  const lossy = await mapConcurrent(objects.filter(isDefinition), async (each) =>
    losesFields((await readLiveObject(api, each)) ?? {}, each.data) ? [each] : [],
  );
  const frozen = lossy.flat();
  if (frozen.length) run.warn(unchangedObjectsWarning(chart, frozen.map(objectName), WOULD_LOSE_FIELDS));
  const hidden = [...returning, ...frozen].map(objectPath);

  const record = run.inventory.records.get(releaseName(chart));
  const kept = new Set(objects.map(keyOf));
  // the upgrade has adopted these objects, and the target revision lacks them. They existed before, so they are not deleted
  const leaving = (lines: readonly string[] = []) => lines.map(refIn).filter((each) => !kept.has(keyOf(each)));
  await addToInventory(run, leaving(record?.adoptedFromFiles));
  const adoptedKeys = new Set(leaving(record?.adopted).map(keyOf));
  const adopted = installed.filter((each) => adoptedKeys.has(keyOf(each)));

  const protection = openProtection(api);
  // protected objects are left out here: the guard keeps them anyway, and then also prints a warning
  const spared = await mapConcurrent(adopted, async (each) => ((await protection(each)) ? [] : [each]));
  const guard = { ...guardFor(run, releaseName(chart), spared.flat()), hidden };

  const args = ['rollback', release, String(target.version), `--namespace=${namespace}`, timeoutOf(run)];
  await runHelmOnCluster([...args, ...(await clientSide())], { what, api, guard, secrets, signal });
}

export async function runUninstall(run: AddonsRun, ref: ReleaseRef, removed: readonly Removal[]): Promise<void> {
  const { api, signal } = run;
  const what = releaseName(ref);
  const guard = guardFor(run, what, await handOverAndListSpared(run, removed));
  await runHelmOnCluster(['uninstall', ref.release, `--namespace=${ref.namespace}`, timeoutOf(run)], {
    what,
    api,
    guard,
    signal,
  });
}
