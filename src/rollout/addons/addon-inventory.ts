import type { ApiClient } from '../../clients/api-client.ts';
import { retryFor } from '../../clients/api-retry.ts';
import { listRevisions } from '../../clients/helm.ts';
import { type AddonInventory, readAddonInventory, unready } from '../../health/checks/addons.ts';
import { releaseName } from '../../render/cluster/charts.ts';
import { objectName } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { type DesiredAddons, lineOf } from './addon-run.ts';
import { conflictingCharts, fileWith } from './chart-definitions.ts';

/**
 * The addon inventory is a ConfigMap in which `apply` records the objects and Helm releases that it has installed as
 * addons.
 */

/**
 * Reads the inventory and updates it in memory: it drops manually uninstalled releases, stops awaiting workloads that have become
 * ready, and converts the format of earlier versions.
 * @returns the inventory, and `isOutdated` if the stored inventory differs from it
 */
export async function currentInventory(api: ApiClient, desired: DesiredAddons) {
  const inventory = await readAddonInventory(api);
  const { records } = inventory;
  const serialize = () => JSON.stringify([[...inventory.objects], [...records]]);
  const stored = serialize();

  await mapConcurrent([...records], async ([name, record]) => {
    const { helm, awaited, isUnfinished, isInstalledOnce } = record;
    // A release that is no longer in the cluster file, and that Helm no longer has, was uninstalled manually. A release with
    // `isInstalledOnce` was handed over to another tool, so its record is kept.
    const isUnwantedRelease = helm && !isInstalledOnce && !desired.charts.map(releaseName).includes(name);
    if (isUnwantedRelease && !(await listRevisions(api, helm)).length) {
      records.delete(name);
      return;
    }

    // after an interrupted Helm run (`isUnfinished`), ready workloads do not show that the upgrade is complete
    if (!awaited || isUnfinished) return;
    const pending = await unready(api, awaited, retryFor(0)).catch(ignoreBootstrapError);
    const hasBecomeReady = pending?.length === 0;
    if (!hasBecomeReady) return;

    // a Helm release keeps its record; the record of a file in addons/ exists only to list the awaited workloads
    if (helm) records.set(name, { ...record, awaited: undefined, fallback: undefined });
    else records.delete(name);
  });

  assignDefinitions(inventory, desired);
  return { inventory, isOutdated: serialize() !== stored };
}

/**
 * Moves objects from a chart's `crds/` to the record of its release. Inventories from earlier releases list them among
 * the objects of files.
 */
function assignDefinitions({ objects, records }: AddonInventory, desired: DesiredAddons): void {
  for (const chart of desired.charts) {
    const record = records.get(releaseName(chart));
    // skip charts that are not installed or are already converted, and those whose definitions are unknown without Helm
    if (!record || record.crds || chart.lacksHelm) continue;

    const owned = chart.definitions.filter(
      (each) =>
        objects.has(lineOf(each)) && !fileWith(desired, each) && !conflictingCharts(desired, chart, each).length,
    );
    for (const each of owned) objects.delete(lineOf(each));
    records.set(releaseName(chart), { ...record, crds: owned.map(objectName) });
  }
}
