import { listRevisions, readRelease } from '../../clients/helm.ts';
import type { AddonRecord } from '../../health/checks/addons.ts';
import { deleteCommand } from '../../kubernetes/api/protected-kinds.ts';
import { type LoadedChart, type RenderedChart, releaseName } from '../../render/cluster/charts.ts';
import { networkPluginOf } from '../../render/cluster/network-addons.ts';
import { objectName } from '../../render/cluster/object.ts';
import { suggest } from '../../util/advice.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed, oneLine } from '../../util/text.ts';
import { changeOf, creationOf, deletionOf } from '../objects/diff-objects.ts';
import type { ObjectChange } from '../plan/types.ts';
import type { AddonsContext } from './addon-run.ts';
import {
  compareRelease,
  dryRunRevision,
  isKeptByHelm,
  type NextRevision,
  type Removal,
  releaseObjects,
  removalChange,
  removalsFrom,
  renderedRevision,
} from './compare-release.ts';
import { keptObjectWarning } from './protected-objects.ts';
import { checkRelease } from './release-pods.ts';
import { isPending, type ReleaseState, versionChange, versionOf } from './release-state.ts';

/**
 * The parts of the addon plan (`plan-addons.ts`) that concern Helm releases: installations, upgrades and
 * uninstallations.
 */

export const RETRY_HINT = `fix its version or values, or run ${suggest('bootstrap apply --retry')}, if necessary with a longer --timeout`;

export const notCompared = ({ message }: BootstrapError): string => `not compared: ${oneLine(message)}`;

/**
 * The line of a release in the plan, if Helm will run.
 * @param from the installed version; '' if it is unknown
 * @throws BootstrapError `refused` for a version change that Cilium does not support
 */
function releaseChange(chart: LoadedChart, from: string, remark = ''): ObjectChange {
  const before = from.replace(/^v/, '');
  const after = chart.version.replace(/^v/, '');
  const minor = (version: string) => Number(version.split('.')[1]);
  if (chart.isCilium && Math.abs(minor(after) - minor(before)) > 1)
    throw new BootstrapError('refused', `Cilium does not support a change from ${before} to ${after}`, {
      hint: 'change spec.networking.cilium.version by one minor version at a time',
    });

  const direction = from && versionChange(before, after);
  const isDowngrade = direction === 'downgrade';
  let what = direction ? `version ${before} → ${after}` : 'chart or values';
  if (isDowngrade) what += ' (downgrade)';
  return { kind: 'change', object: releaseName(chart), fields: [what + remark], ...(isDowngrade && { isDowngrade }) };
}

/** With read-only access, Helm's records cannot be read, so a chart is compared with the digest in the addon inventory. */
export function planByDigest(chart: LoadedChart, record: AddonRecord | undefined): readonly ObjectChange[] {
  if (!record?.digest && !record?.isUnfinished) return [creationOf(releaseName(chart))];
  const isSame = !record.isUnfinished && (chart.isInstalledOnce || record.digest === chart.publicDigest);
  return isSame ? [] : [releaseChange(chart, record.version ?? '')];
}

/** The line of a release that Helm must change. */
export function planRelease(chart: LoadedChart, { state, base, attempted, fallback }: ReleaseState): ObjectChange {
  if (!base) return creationOf(releaseName(chart));

  // objects of an interrupted upgrade may already run, so a lower version than the attempted one is a downgrade
  const from = attempted && versionChange(attempted, chart.version) === 'downgrade' ? attempted : versionOf(base);
  if (state !== 'interrupted') return releaseChange(chart, from);

  const rollback = fallback ? `; rolled back to revision ${fallback.version} if it fails or does not become ready` : '';
  return releaseChange(chart, from, ` (resumed${rollback})`);
}

/**
 * The changes of the objects of a release.
 * @param createsBefore this run first creates other objects, such as CustomResourceDefinitions, without which Helm's dry run may fail
 * @throws BootstrapError `refused` as `compareRelease`; `failed` if the chart cannot be rendered
 */
export async function planReleaseObjects(
  context: AddonsContext,
  chart: RenderedChart,
  found: ReleaseState,
  createsBefore: boolean,
): Promise<readonly ObjectChange[]> {
  const { api, warn } = context;
  const { state, base, revisions } = found;
  const name = releaseName(chart);
  if (state === 'rolled-back') warn(`${failedBefore(chart)}, so the rollout will stop at it`, RETRY_HINT);

  const rendered = await renderedRevision(api, chart, base);
  const listAsNotCompared = (error: BootstrapError) => changeOf(`objects of ${name}`, [notCompared(error)]);
  const compare = async (next: NextRevision) => {
    const { changes, removed } = await compareRelease(context, chart, next, found);
    warnOfKept(context, name, removed);
    return changes;
  };

  // Helm's dry run has failed, so the result of `helm template` is compared instead. `chart.failure` means that this has failed
  // too. Both failures can be harmless if the chart needs objects that this run creates first.
  const planWithoutDryRun = async (error: BootstrapError) => {
    if (chart.failure) {
      const mayRenderLater = chart.needsCluster && createsBefore;
      if (mayRenderLater) return listAsNotCompared(error);
      throw error;
    }

    const changes = await compare(rendered);
    const isUnexpected = base !== undefined && !createsBefore;
    return isUnexpected ? [...changes, ...listAsNotCompared(error)] : changes;
  };

  // while an operation is pending, Helm would reject even a dry run
  if (revisions[0] && isPending(revisions[0]))
    return chart.failure ? listAsNotCompared(chart.failure) : compare(rendered);

  let next: NextRevision;
  try {
    next = await dryRunRevision(api, chart, base);
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return planWithoutDryRun(error);
  }

  // the dry run may omit objects whose kind the API does not have yet; this run may create their definitions first
  const later = rendered.objects.filter(({ resource }) => createsBefore && !resource);
  return compare({ ...next, objects: [...next.objects, ...later] });
}

/**
 * Finds out whether a release fails before its upgrade, and warns about that. This is not checked later, because other steps of the
 * run can disturb its pods. After an interrupted upgrade, the pods show nothing about the deployed revision.
 */
export async function findExistingFailure(
  { api, warn }: AddonsContext,
  chart: LoadedChart,
  { state, base }: ReleaseState,
) {
  if (state !== 'changed') return undefined;
  const broken = await checkRelease(api, await releaseObjects(api, chart.namespace, base?.manifest));
  if (!broken) return undefined;

  const pods = broken.failing.map(({ name }) => name);
  const restarts = pods.length ? `. Its failing pods restart: ${listed(pods, 5)}` : '';
  warn(
    `${releaseName(chart)} is already broken: ${broken.why}`,
    `the change is kept even if it does not help${restarts}`,
  );
  return broken;
}

export const failedBefore = (chart: LoadedChart): string =>
  `the same upgrade of ${releaseName(chart)} has failed before`;

export const noLongerContains = (release: string): string => `${release} no longer contains it`;

export function warnOfKept({ warn }: AddonsContext, release: string, removed: readonly Removal[]): void {
  for (const each of removed)
    if (each.fate === 'protected')
      warn(...keptObjectWarning(each.object, each.protectedObject, noLongerContains(release)));
}

/** Installed releases that the cluster file does not list. `blocker`: why one is not uninstalled, and what the user can do. */
export async function findUnlistedReleases(context: AddonsContext) {
  const { api, inventory, charts } = context;
  const former = [...inventory.records].filter(
    ([name, { isInstalledOnce }]) => !isInstalledOnce && !charts.map(releaseName).includes(name),
  );

  const found = await mapConcurrent(former, async ([name, { helm }]) => {
    if (!helm) return [];
    const [newest] = await listRevisions(api, helm);
    const release = await readRelease(api, newest);
    if (!release || release.info.status === 'uninstalled') return [];

    const removed = await removalsFrom(context, name, await releaseObjects(api, helm.namespace, release.manifest));
    return [{ name, ...helm, removed, blocker: blockerIn(removed, `--namespace ${helm.namespace} ${helm.release}`) }];
  });
  return found.flat();
}

/** Why a release must not be uninstalled: it is the network plugin, or it contains data, which its hooks could delete. */
function blockerIn(removed: readonly Removal[], helmArguments: string): string | undefined {
  const isPlugin = ({ fate, object }: Removal) =>
    fate === 'deleted' && object.apiVersion === 'apps/v1' && networkPluginOf(object.name);
  if (removed.some(isPlugin))
    return `it is the network plugin, so only you can uninstall it: \`helm uninstall ${helmArguments}\``;

  const dataObjects = removed
    .filter(({ fate, object }) => fate === 'protected' && !isKeptByHelm(object))
    .map(({ object }) => object);
  if (!dataObjects.length) return undefined;

  const commands = dataObjects.map((each) => `\n    ${deleteCommand(each)}`).join('');
  return `it contains ${listed(dataObjects.map(objectName), 2)}. If your cluster file is up to date and you want to delete the data, run this, and then ${suggest('bootstrap apply --prune')}:${commands}`;
}

/** Plans `uninstallCharts`, and warns about the releases that are kept. */
export async function planUninstalls(context: AddonsContext): Promise<readonly ObjectChange[]> {
  return (await findUnlistedReleases(context)).flatMap(({ name, removed, blocker }) => {
    if (!blocker && context.prunes(name)) {
      warnOfKept(context, name, removed);
      return [deletionOf(name), ...removed.flatMap(removalChange)];
    }

    const hint = blocker ?? `if your cluster file is up to date, ${suggest('bootstrap apply --prune')} uninstalls it`;
    context.warn(`${name} is kept, although it is no longer in the cluster file`, hint);
    return [];
  });
}
