import { deleteObject } from '../../clients/api-retry.ts';
import { clientSide, listRevisions, runHelm, type StoredRevision } from '../../clients/helm.ts';
import { type AddonRecord, warningEvents, workloadKind } from '../../health/addons.ts';
import { type LoadedChart, releaseName } from '../../render/cluster/charts.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';
import { type AddonsRun, awaitReady, isPlanned, linesOf, withoutData, writeRecord } from './addon-run.ts';
import { formerReleases, previewRelease, RETRY_HINT, releaseState, upgradeRelease } from './plan-charts.ts';

/**
 * Installs or upgrades a chart and waits until it is ready. Each step is recorded in the cluster first, so that the next run resumes.
 * @param awaitsNew whether to wait if there is no revision to roll back to
 * @throws BootstrapError `failed`; an upgrade has been rolled back then, and a new release is kept
 */
export async function applyChart(run: AddonsRun, chart: LoadedChart, awaitsNew: boolean): Promise<void> {
  const name = releaseName(chart);
  const { namespace, release, isInstalledOnce } = chart;
  const record = () => run.inventory.records.get(name);
  const update = (fields: AddonRecord) =>
    writeRecord(run, name, { ...record(), helm: { namespace, release }, isInstalledOnce, ...fields });
  const awaitRecorded = () => awaitReady(run, name, record()?.awaited ?? []);
  const { record: before, revisions, deployed, wasReady, isCurrent, rejection } = await releaseState(run, chart);
  const fallback = wasReady && deployed ? { revision: deployed.version, digest: before?.digest } : before?.fallback;
  if (rejection) throw new BootstrapError('refused', rejection, { hint: RETRY_HINT });
  if (!isCurrent) await removeUnfinished(run, chart, revisions);
  const preview = isCurrent ? undefined : await previewRelease(run, chart, deployed);
  try {
    if (preview) {
      const awaited = preview.objects.filter(workloadKind).map(withoutData);
      await update({ isUnfinished: true, fallback, awaited, rolledBack: undefined });
      run.onPending(name, ['Helm is running']);
      await upgradeRelease(run.api, chart, [timeoutOf(run)], run.signal).catch(async (error: unknown) => {
        const lines = [errorText(error), ...(await warningEvents(run.api, preview.hooks))];
        throw new BootstrapError('failed', lines.join('\n'), { hint: 'fix this, and run the same command again' });
      });
      // objects from addons/ now belong to the release, and must never be pruned
      for (const line of preview.objects.flatMap(linesOf)) run.inventory.objects.delete(line);
      await update({ isUnfinished: undefined });
      run.onObject(name, deployed ? 'changed' : 'created');
    }
    await update({ digest: chart.publicDigest });
    if (!fallback && !awaitsNew) return;
    await awaitRecorded();
  } catch (error) {
    // with --timeout 0, the pods have had no time to fail
    if (!fallback || run.signal.aborted || !run.seconds || !(error instanceof BootstrapError)) throw error;
    await update({ isUnfinished: true });
    // nothing has changed then, and Helm cannot roll back from a revision that lacks one of the current objects
    const isUntouched = wasReady && error.message.includes('pre-upgrade hooks failed');
    if (!isUntouched) await rollBack(run, chart, fallback.revision, error);
    const { digest } = fallback;
    await update({ isUnfinished: undefined, fallback: undefined, digest, rolledBack: chart.sourceDigest });
    const isReady = await awaitRecorded().then(
      () => true,
      () => false,
    );
    await update(isReady ? { awaited: undefined } : {});
    const outcome = isUntouched ? 'is unchanged' : `was rolled back to revision ${fallback.revision}`;
    const message = `${error.message}\n${name} ${outcome}${isReady ? '' : ', but is not ready'}`;
    throw new BootstrapError('failed', message, { hint: RETRY_HINT });
  }
  await update({ awaited: undefined, fallback: undefined });
}

const timeoutOf = ({ seconds }: AddonsRun): string => `--timeout=${Math.ceil(seconds) || 300}s`;

/**
 * Deletes Helm's records of a killed operation, which block all others, and of a failed installation, so that its hooks run again. No
 * object of the release is deleted.
 */
async function removeUnfinished(run: AddonsRun, chart: LoadedChart, revisions: readonly StoredRevision[]) {
  const name = releaseName(chart);
  const isPending = ({ status }: StoredRevision) => status.startsWith('pending-');
  if (!run.inventory.records.get(name)?.isUnfinished) {
    if (!revisions.slice(0, 1).some(isPending)) return;
    throw new BootstrapError('failed', `${name} is ${revisions[0]?.status}, which bootstrap did not start`, {
      hint: `wait until that ends. If it was killed, run \`helm rollback --namespace ${chart.namespace} ${chart.release}\``,
    });
  }
  const wasInstalled = revisions.some(({ status }) => status === 'deployed' || status === 'superseded');
  for (const each of wasInstalled ? revisions.filter(isPending) : revisions)
    await deleteObject(run.api, each.path, `revision ${each.number} of ${name}`, run.retry);
}

async function rollBack(run: AddonsRun, chart: LoadedChart, revision: number, cause: BootstrapError): Promise<void> {
  const { api, signal } = run;
  const { namespace, release, secrets } = chart;
  run.onPending(releaseName(chart), [`rolling back to revision ${revision}`]);
  await removeUnfinished(run, chart, await listRevisions(api, chart));
  const args = ['rollback', release, String(revision), `--namespace=${namespace}`, timeoutOf(run)];
  const what = `${cause.message}\nthe rollback to revision ${revision} failed too`;
  await runHelm([...args, ...(await clientSide())], { what, api, secrets, signal });
}

/** Uninstalls the releases whose deletion the user has confirmed, in the reverse order of their installation. */
export async function uninstallCharts(run: AddonsRun): Promise<void> {
  const { api, signal, charts } = run;
  for (const { name, namespace, release, obstacle } of (await formerReleases(run, charts)).toReversed()) {
    if (obstacle || !isPlanned(run, 'delete', name)) continue;
    await runHelm(['uninstall', release, `--namespace=${namespace}`, timeoutOf(run)], { what: name, api, signal });
    await writeRecord(run, name, undefined);
    run.onObject(name, 'deleted');
  }
}
