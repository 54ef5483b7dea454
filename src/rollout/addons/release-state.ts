import compare from 'semver/functions/compare.js';
import valid from 'semver/functions/valid.js';
import { type HelmRelease, listRevisions, readRelease, type StoredRevision } from '../../clients/helm.ts';
import type { AddonRecord } from '../../health/checks/addons.ts';
import { type LoadedChart, releaseName } from '../../render/cluster/charts.ts';
import { sameJson } from '../../util/json.ts';
import type { InstalledAddons } from './addon-run.ts';

export type ChartState =
  /** The release matches the cluster file, or was left to another tool. */
  | 'ready'
  /** It matches, but its workloads have not been seen ready since Helm changed them. */
  | 'unready'
  /** No revision is deployed. */
  | 'new'
  /** Another chart or other values are deployed. */
  | 'changed'
  /** An earlier run started Helm, and was killed or failed. */
  | 'interrupted'
  /** The same upgrade was rolled back before. */
  | 'rolled-back'
  /** Another user's Helm is running, or was killed. */
  | 'busy';

/** Whether Helm installs or upgrades the release in this state. */
export const runsHelm = (state: ChartState): boolean =>
  state === 'new' || state === 'changed' || state === 'interrupted';

/** Whether the release differs from the cluster file. */
export const needsHelm = (state: ChartState): boolean => state !== 'ready' && state !== 'unready';

export interface ReleaseState {
  readonly state: ChartState;
  readonly record: AddonRecord | undefined;
  /** Newest first. */
  readonly revisions: readonly StoredRevision[];
  /** The revision that Helm would upgrade from: the deployed one, or a failed one if none is deployed. */
  readonly base: HelmRelease | undefined;
  /** The chart version of an interrupted upgrade: its objects may be running. */
  readonly attempted: string | undefined;
  /** The deployed revision, if rolling back to it could undo a failed upgrade. */
  readonly fallback: HelmRelease | undefined;
}

/** Helm stores this with the revision, and replaces it at each upgrade, also at a manual one. */
export const descriptionOf = ({ digest }: LoadedChart): string => `bootstrap ${digest.slice(0, 32)}`;

export const isPending = ({ status }: StoredRevision): boolean => status.startsWith('pending-');

export const wasInstalled = (revisions: readonly StoredRevision[]): boolean =>
  revisions.some(({ status }) => status === 'deployed' || status === 'superseded');

/**
 * Finds the state of a chart's release without running Helm.
 * @param installed with the result of `currentInventory`
 */
export async function releaseState({ api, inventory }: InstalledAddons, chart: LoadedChart): Promise<ReleaseState> {
  const record = inventory.records.get(releaseName(chart));
  const revisions = await listRevisions(api, chart);
  const [newest] = revisions;
  const deployed = await readRelease(
    api,
    revisions.find(({ status }) => status === 'deployed'),
  );
  const descriptionIn = async (release: HelmRelease): Promise<string | undefined> => {
    const restored = Number(/^Rollback to (\d+)$/.exec(release.info.description ?? '')?.[1]);
    if (!(restored < release.version)) return release.info.description;
    const original = await readRelease(
      api,
      revisions.find(({ number }) => number === restored),
    );
    return original && descriptionIn(original);
  };
  const isDesired = async (release: HelmRelease) =>
    chart.isStored
      ? (await descriptionIn(release)) === descriptionOf(chart)
      : !versionChange(versionOf(release), chart.version) && sameJson(release.config ?? {}, chart.values);
  const isDeployed = deployed !== undefined && (await isDesired(deployed));
  const isUnfinished = record?.isUnfinished === true;
  const isReady = !isUnfinished && !record?.awaited?.length;

  const state = ((): ChartState => {
    // the tool that has taken it over may have deleted the release
    if (chart.isInstalledOnce && isReady && (deployed ?? record?.digest)) return 'ready';
    if (isDeployed && !isUnfinished && newest?.number === deployed.version) return isReady ? 'ready' : 'unready';
    if (record?.rolledBack === chart.sourceDigest && !chart.isRetried) return 'rolled-back';
    if (isUnfinished) return 'interrupted';
    if (newest && isPending(newest)) return 'busy';
    return deployed ? 'changed' : 'new';
  })();

  // the revisions of our own failed installation are deleted first
  const remaining = isUnfinished && !wasInstalled(revisions) ? [] : revisions.filter((each) => !isPending(each));
  const base = deployed ?? (await readRelease(api, remaining[0]?.status === 'uninstalled' ? undefined : remaining[0]));
  const hasWorked = isReady || record?.fallback !== undefined;
  const last = state === 'interrupted' ? await readRelease(api, newest) : undefined;
  const attempted = last && versionOf(last);
  return { state, record, revisions, base, attempted, fallback: hasWorked && !isDeployed ? deployed : undefined };
}

export const versionOf = ({ chart }: HelmRelease): string => chart.metadata.version;

/** Undefined for the same version. */
export function versionChange(from: string, to: string): 'upgrade' | 'downgrade' | undefined {
  if (from.replace(/^v/, '') === to.replace(/^v/, '')) return undefined;
  return valid(from) && valid(to) && compare(to, from) < 0 ? 'downgrade' : 'upgrade';
}

/** Whether the chart is newer than everything that its release has deployed now. */
export const isUpgrade = ({ base }: ReleaseState, { version }: LoadedChart): boolean =>
  !base || versionChange(versionOf(base), version) === 'upgrade';
