import type { ApiClient } from '../../clients/api-client.ts';
import { type ObjectApi, readObject, retryFor } from '../../clients/api-retry.ts';
import { clientSide, listRevisions, type Release, readRelease, runHelm } from '../../clients/helm.ts';
import { type AddonRecord, unreadyIn } from '../../health/addons.ts';
import type { ApiObject } from '../../kubernetes/objects.ts';
import { type AddonObject, readAddon } from '../../render/cluster/addons.ts';
import { type LoadedChart, releaseName } from '../../render/cluster/charts.ts';
import { networkPluginOf } from '../../render/cluster/network-addons.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import type { ObjectChange } from '../plan/types.ts';
import { type InstalledAddons, keyOf, linesOf, NEVER_DELETED } from './addon-run.ts';
import { changeOf, creationOf, deletionOf, differingFields } from './diff-objects.ts';
import { openDiscovery, resolveObject } from './discovery.ts';

/** Helm stores this with the revision, and replaces it at each upgrade, also at one by hand. */
const descriptionOf = ({ digest }: LoadedChart): string => `bootstrap ${digest.slice(0, 32)}`;

export const RETRY_HINT =
  'fix its version or values, or run `bootstrap apply --retry`, if necessary with a longer --timeout';

/** The state of a chart's release in the cluster. `isCurrent`: Helm need not run. `rejection`: why it must not. */
export async function releaseState({ api, inventory }: InstalledAddons, chart: LoadedChart) {
  const record = inventory.records.get(releaseName(chart));
  const revisions = await listRevisions(api, chart);
  const latestDeployed = revisions.find(({ status }) => status === 'deployed');
  const deployed = await readRelease(api, latestDeployed);
  const descriptionIn = async (release: Release | undefined): Promise<string | undefined> => {
    const restored = Number(/^Rollback to (\d+)$/.exec(release?.info.description ?? '')?.[1]);
    if (!release || !(restored < release.version)) return release?.info.description;
    const original = revisions.find(({ number }) => number === restored);
    return descriptionIn(await readRelease(api, original));
  };
  const isSame = revisions[0]?.number === deployed?.version && (await descriptionIn(deployed)) === descriptionOf(chart);
  const wasReady = !record?.isUnfinished && !(await unreadyIn(api, record)).length;
  // the tool that has taken it over may have deleted the release
  const isHandedOver = chart.isInstalledOnce && wasReady && Boolean(deployed ?? record?.digest);
  const isCurrent = isHandedOver || (isSame && !record?.isUnfinished);
  const isRepeat = !isCurrent && record?.rolledBack === chart.sourceDigest && !chart.isRetried;
  const rejection = isRepeat ? `the same upgrade of ${releaseName(chart)} has failed before` : undefined;
  return { record, revisions, deployed, wasReady, isCurrent, rejection };
}

/** Runs `helm upgrade --install`. */
export async function upgradeRelease(
  api: ApiClient,
  chart: LoadedChart,
  options: readonly string[],
  signal?: AbortSignal,
): Promise<Release> {
  const { release, namespace, archive, values, secrets } = chart;
  const what = releaseName(chart);
  const always = ['--install', '--create-namespace', '--reset-values', '--take-ownership', '--output=json'];
  const args = ['upgrade', release, archive, `--namespace=${namespace}`, `--description=${descriptionOf(chart)}`];
  const all = [...args, ...always, ...(await clientSide()), ...options];
  return JSON.parse(await runHelm(all, { what, api, values, secrets, signal })) as Release;
}

/** The objects of a release as the API stores them. Those of unknown kinds have no `resource`. */
export async function releaseObjects(api: ObjectApi, namespace: string, from: string | readonly AddonObject[] = '') {
  const objects = typeof from === 'string' ? readAddon('', 'the output of Helm', Buffer.from(from)).objects : from;
  const find = openDiscovery(api);
  return mapConcurrent(objects, async (each): Promise<ClusterObject> => {
    const placed = { ...each, namespace: each.namespace ?? namespace };
    return (await resolveObject(placed, find).catch(() => undefined)) ?? each;
  });
}

/**
 * Compares the result of a dry run with the deployed revision.
 * @returns also all objects of the new revision, and its hooks
 * @throws BootstrapError `failed` with Helm's error; `refused` if the release would take objects of others
 */
export async function previewRelease({ api, inventory }: InstalledAddons, chart: LoadedChart, deployed?: Release) {
  const next = await upgradeRelease(api, chart, ['--dry-run=server']);
  const event = deployed ? /upgrade$/ : /install$/;
  const running = (next.hooks ?? []).filter(({ events = [] }) => events.some((each) => event.test(each)));
  const objectsIn = (manifest: string | undefined) => releaseObjects(api, chart.namespace, manifest);
  const hooks = await objectsIn(running.map(({ manifest }) => manifest).join('\n---\n'));
  const objects = await objectsIn(next.manifest);
  const before = new Map((await objectsIn(deployed?.manifest)).map((each) => [keyOf(each), each]));
  const foreign: string[] = [];
  const changes = await mapConcurrent(objects, async (each): Promise<readonly ObjectChange[]> => {
    const [object, old] = [objectName(each), before.get(keyOf(each))];
    before.delete(keyOf(each));
    if (old) return changeOf(object, differingFields(old.data, each.data));
    const live = each.resource && (await readObject<ApiObject>(api, objectPath(each), object, retryFor(10)));
    if (!live) return [creationOf(object)];
    const owner = ['namespace', 'name'].map((key) => live.metadata?.annotations?.[`meta.helm.sh/release-${key}`] ?? '');
    // an object without fields, such as a ServiceAccount, has no managers
    const isApplied =
      linesOf(each).some((line) => inventory.objects.has(line)) ||
      live.metadata?.managedFields?.some(({ manager }) => manager === 'bootstrap');
    const isAddon = isApplied && !owner.join('');
    if (!isAddon && owner.join('/') !== `${chart.namespace}/${chart.release}`) foreign.push(object);
    return changeOf(object, ['moves into the release']);
  });
  if (foreign.length) {
    const message = `${releaseName(chart)} would overwrite objects of others: ${listed(foreign.sort(), 5)}`;
    throw new BootstrapError('refused', message, {
      hint: 'use the name and namespace of their release. If they have none, apply them once from addons/, or delete them',
    });
  }
  const removed = deletedByHelm([...before.values()]).map((each) => deletionOf(objectName(each)));
  const started = hooks.map((each) => creationOf(`${objectName(each)} (hook)`));
  return { objects, hooks, changes: [...changes.flat(), ...removed, ...started] };
}

const deletedByHelm = (objects: readonly ClusterObject[]) =>
  objects.filter(({ data }) => textAt(data, 'metadata', 'annotations', 'helm.sh/resource-policy') !== 'keep');

/** The line of a release in the plan, if Helm will run. */
export function releaseChange(chart: LoadedChart, deployed?: Release, record?: AddonRecord): ObjectChange {
  const object = releaseName(chart);
  const from = deployed?.chart.metadata.version.replace(/^v/, '');
  if (from === undefined) return creationOf(object);
  const to = chart.version.replace(/^v/, '');
  const minor = (version: string) => Number(version.split('.')[1]);
  if (chart.isCilium && Math.abs(minor(to) - minor(from)) > 1)
    throw new BootstrapError('refused', `Cilium does not support a change from ${from} to ${to}`, {
      hint: 'change spec.networking.cilium.version by one minor version at a time',
    });
  const what = from === to ? 'chart or values' : `version ${from} → ${to}`;
  return { kind: 'change', object, fields: [record?.isUnfinished ? `${what} (resumed)` : what] };
}

/** Releases that are no longer in the cluster file. `obstacle`: why uninstalling it is left to the user. */
export async function formerReleases({ api, inventory }: InstalledAddons, charts: readonly LoadedChart[]) {
  const former = [...inventory.records].filter(
    ([name, { isInstalledOnce }]) => !isInstalledOnce && !charts.map(releaseName).includes(name),
  );
  const found = await mapConcurrent(former, async ([name, { helm }]) => {
    const release = helm && (await readRelease(api, (await listRevisions(api, helm))[0]));
    if (!helm || !release || release.info.status === 'uninstalled') return [];
    const objects = deletedByHelm(await releaseObjects(api, helm.namespace, release.manifest));
    const precious = objects.find(({ kind }) => NEVER_DELETED.has(kind));
    const isPlugin = objects.some((each) => each.apiVersion === 'apps/v1' && networkPluginOf(each.name));
    const obstacle = isPlugin ? 'it is the network plugin' : precious && `it contains ${objectName(precious)}`;
    return [{ name, ...helm, objects: objects.map(objectName), obstacle }];
  });
  return found.flat();
}
