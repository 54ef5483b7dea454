import compare from 'semver/functions/compare.js';
import valid from 'semver/functions/valid.js';
import type { ApiClient } from '../../clients/api-client.ts';
import { type HelmRelease, listRevisions, readRelease, type StoredRevision } from '../../clients/helm.ts';
import type { AddonRecord } from '../../health/checks/addons.ts';
import { type LoadedChart, releaseName, valuesForHelm } from '../../render/cluster/charts.ts';
import { sameJson } from '../../util/json.ts';
import type { InstalledAddons } from './addon-run.ts';

/**
 * Finds the state of a Helm release from Helm's stored revisions and from bootstrap's own record of it in the addon
 * inventory. The state decides what the plan shows, and which steps `apply-charts.ts` takes.
 */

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

/** Marks a revision as ours, with the digest of its chart and values. Every upgrade, including a manual one, replaces the description. */
export const descriptionOf = ({ digest }: LoadedChart): string => `bootstrap ${digest.slice(0, 32)}`;

export const isPending = ({ status }: StoredRevision): boolean => status.startsWith('pending-');

export const wasInstalled = (revisions: readonly StoredRevision[]): boolean =>
  revisions.some(({ status }) => status === 'deployed' || status === 'superseded');

/** What the state of a release is decided from. */
interface ReleaseFacts extends Pick<ReleaseState, 'record' | 'revisions'> {
  readonly chart: LoadedChart;
  readonly deployed: HelmRelease | undefined;
  /** The deployed revision has the desired chart and values. */
  readonly isDesired: boolean;
}

/**
 * Finds the state of a chart's release without running Helm.
 * @param installed with the result of `currentInventory`
 */
export async function releaseState({ api, inventory }: InstalledAddons, chart: LoadedChart): Promise<ReleaseState> {
  const record = inventory.records.get(releaseName(chart));
  const revisions = await listRevisions(api, chart);
  const deployedRevision = revisions.find(({ status }) => status === 'deployed');
  const deployed = await readRelease(api, deployedRevision);
  const isDesired = deployed !== undefined && (await matchesChart(api, chart, deployed, { revisions, record }));
  const facts = { chart, record, revisions, deployed, isDesired };

  const state = decideState(facts);
  const base = deployed ?? (await readRelease(api, findUndeployedBase(facts)));
  const interrupted = state === 'interrupted' ? await readRelease(api, revisions[0]) : undefined;
  const attempted = interrupted && versionOf(interrupted);
  return { state, record, revisions, base, attempted, fallback: findFallback(facts) };
}

/** The first rule that applies decides. */
function decideState(facts: ReleaseFacts): ChartState {
  if (isLeftToAnotherTool(facts)) return 'ready';
  if (isUpToDate(facts)) return wasSeenReady(facts) ? 'ready' : 'unready';
  if (hasFailedBefore(facts)) return 'rolled-back';
  if (wasInterrupted(facts)) return 'interrupted';
  if (isHelmRunning(facts)) return 'busy';
  return facts.deployed ? 'changed' : 'new';
}

/** A chart with `isInstalledOnce` is only installed by bootstrap. Once it has become ready, another tool updates it. */
function isLeftToAnotherTool(facts: ReleaseFacts): boolean {
  // that tool may have deleted Helm's release, so the digest in our record counts too
  const wasDeployed = Boolean(facts.deployed ?? facts.record?.digest);
  return facts.chart.isInstalledOnce && wasDeployed && wasSeenReady(facts);
}

/** The desired revision is deployed, and no other one was attempted since. */
function isUpToDate(facts: ReleaseFacts): boolean {
  const isNewest = facts.revisions[0]?.number === facts.deployed?.version;
  return facts.isDesired && isNewest && !wasInterrupted(facts);
}

function wasSeenReady(facts: ReleaseFacts): boolean {
  return !wasInterrupted(facts) && !facts.record?.awaited?.length;
}

function hasFailedBefore({ chart, record }: ReleaseFacts): boolean {
  return record?.rolledBack === chart.sourceDigest && !chart.isRetried;
}

function wasInterrupted({ record }: ReleaseFacts): boolean {
  return record?.isUnfinished === true;
}

function isHelmRunning({ revisions: [newest] }: ReleaseFacts): boolean {
  return newest !== undefined && isPending(newest);
}

/** The revision that Helm would upgrade from if none is deployed. */
function findUndeployedBase(facts: ReleaseFacts): StoredRevision | undefined {
  // the revisions of our own failed installation are deleted first
  if (wasInterrupted(facts) && !wasInstalled(facts.revisions)) return undefined;

  const newest = facts.revisions.find((each) => !isPending(each));
  return newest?.status === 'uninstalled' ? undefined : newest;
}

/** The deployed revision, if it is known to have worked, and is not the desired one already. */
function findFallback(facts: ReleaseFacts): HelmRelease | undefined {
  const hasWorked = wasSeenReady(facts) || facts.record?.fallback !== undefined;
  return hasWorked && !facts.isDesired ? facts.deployed : undefined;
}

/**
 * Whether a revision has the desired chart and values: by the digest in its description if possible, otherwise by comparing
 * them.
 */
async function matchesChart(
  api: ApiClient,
  chart: LoadedChart,
  release: HelmRelease,
  { revisions, record }: Pick<ReleaseState, 'revisions' | 'record'>,
): Promise<boolean> {
  if (chart.isStored) {
    const description = await readOriginalDescription(api, release, revisions);
    if (description !== undefined) return description === descriptionOf(chart);
    // Helm keeps ten revisions, so the original one is deleted after five rollbacks
    if (!record?.digest || record.digest !== chart.publicDigest) return false;
  }

  // the digest of the chart or of the release is unknown
  const hasValues = [chart.values, valuesForHelm(chart)].some((values) => sameJson(release.config ?? {}, values));
  return hasValues && !versionChange(versionOf(release), chart.version);
}

/** A rollback has its own description, so this follows rollbacks to the revision that they have restored. */
async function readOriginalDescription(
  api: ApiClient,
  release: HelmRelease,
  revisions: readonly StoredRevision[],
): Promise<string | undefined> {
  const { description } = release.info;
  const target = Number(/^Rollback to (\d+)$/.exec(description ?? '')?.[1]);
  // for any other description, `target` is NaN and the comparison is false
  const isRollback = target < release.version;
  if (!isRollback) return description;

  const restored = revisions.find(({ number }) => number === target);
  const original = await readRelease(api, restored);
  return original && readOriginalDescription(api, original, revisions);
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
