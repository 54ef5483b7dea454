/**
 * Tells apart the backups of clusters that were created from the same cluster directory, so that a recovery restores
 * the right data.
 */

import { factsRequest, type ManagedNode, readReachable } from '../../health/connect/managed-node.ts';
import type { NodeFacts } from '../../machines/node-facts.ts';
import { groupByKey, isoSeconds } from '../../util/text.ts';

/**
 * One cluster directory can create several clusters, its instances: a new, empty one after the machines were lost, or a recovered
 * one, possibly only as a test (a drill). An instance is named by how and when it began: `created20261229T064209`,
 * `recovered20270104T101500`. Control-plane nodes record that name. '' is a cluster from before instances were recorded.
 */
export type Instance = string;

export const newInstance = (how: 'created' | 'recovered', now: number): Instance =>
  how + isoSeconds(now).replace(/[-:Z]/g, '');

/** Whether it began without data. */
export const beganEmpty = (instance: Instance): boolean => instance.startsWith('created');

const startOf = (instance: Instance): string => instance.replace(/^[a-z]+/, '');
const byStart = (a: Instance, b: Instance): number => startOf(a).localeCompare(startOf(b));

/** Whether `one` began before `other`. */
export const isEarlier = (one: Instance, other: Instance): boolean => byStart(one, other) < 0;

/**
 * Whether a snapshot is of a cluster that the user has removed.
 * @param lastReset ISO 8601
 */
export function wasRemoved({ instance, time }: Dated, lastReset: string | undefined): boolean {
  if (lastReset === undefined) return false;
  return instance ? isEarlier(instance, newInstance('created', Date.parse(lastReset))) : time <= lastReset;
}

/** `created empty at 2026-12-29 06:42 UTC`. */
function instanceText(instance: Instance): string {
  if (!instance) return 'the first one';

  const time = startOf(instance).replace(/^(....)(..)(..)T(..)(..)..$/, '$1-$2-$3 $4:$5 UTC');
  return beganEmpty(instance) ? `created empty at ${time}` : `recovered at ${time}, possibly in a drill`;
}

/**
 * The newest instance that these nodes have recorded. '' if they run, but have recorded none; undefined if all of them are new.
 */
export function instanceIn(nodes: readonly Pick<NodeFacts, 'instance' | 'current'>[]): Instance | undefined {
  const recorded = nodes.flatMap(({ instance }) => instance ?? []).sort(byStart);
  if (recorded.length) return recorded.at(-1);

  const hasRun = nodes.some(({ current }) => current !== undefined);
  return hasRun ? '' : undefined;
}

/** Like `instanceIn`; unreachable nodes are left out. */
export async function instanceOn(nodes: readonly ManagedNode[]): Promise<Instance | undefined> {
  const { found } = await readReachable(nodes, (node) => node.agent.facts(factsRequest(node)));
  return instanceIn(found);
}

/** The cluster that a backup belongs to. */
export interface BackupOrigin {
  /** See `clusterIdOf`. */
  readonly clusterId: string;
  readonly instance: Instance;
}

/** The part of a backup's name between its beginning and its time, as nodes write it (templates/node/parts/backup.sh). */
export const originText = ({ instance, clusterId }: BackupOrigin): string =>
  [instance, clusterId].filter(Boolean).join('-');

/** The end of a backup's name: `[-INSTANCE]-CLUSTER_ID-TIME.db`, or `.tar.gz`, and optionally `.age`. */
const NAME = /(?:-((?:created|recovered)\d{8}T\d{6}))?-([0-9a-f]{8})-[\dT-]{17}Z\.(?:db|tar\.gz)(?:\.age)?$/;

export function originIn(name: string): BackupOrigin | undefined {
  const [, instance = '', clusterId] = NAME.exec(name) ?? [];
  return clusterId === undefined ? undefined : { clusterId, instance };
}

interface Dated {
  /** ISO 8601. */
  readonly time: string;
  readonly instance: Instance;
  /** It was taken with this copy of the cluster directory. */
  readonly isLocal?: boolean;
}

/** The snapshots of one instance, newest first. */
type Group<T> = readonly [newest: T, ...older: T[]];

/**
 * Selects the instances whose newest snapshot the user may mean. The newest instance is not always right: it may be empty, or a drill.
 * @param preferred the only result, if it has snapshots
 * @returns the snapshots of each selected instance, newest first. If there are several instances, the user must choose
 */
export function byInstance<T extends Dated>(
  snapshots: readonly T[],
  preferred: Instance | undefined,
): readonly Group<T>[] {
  const groups = groupByInstance(snapshots);
  const preferredGroup = groups.find(([newest]) => newest.instance === preferred);
  if (preferredGroup) return [preferredGroup];

  const candidates = groups.filter((group, i) => !wasOutlived(group, groups.slice(0, i)));
  const latest = candidates.at(-1);
  return latest && isRealRecovery(latest) ? [latest] : candidates;
}

/** In the order in which the instances began. */
function groupByInstance<T extends Dated>(snapshots: readonly T[]): readonly Group<T>[] {
  // snapshots with the same time keep their order, so the first is preferred
  const newestFirst = snapshots.toSorted((a, b) => b.time.localeCompare(a.time));

  const groups: Group<T>[] = [];
  for (const [newest, ...older] of groupByKey(newestFirst.map((each) => [each.instance, each])).values()) {
    if (newest) groups.push([newest, ...older]);
  }
  return groups.sort(([a], [b]) => byStart(a.instance, b.instance));
}

/** An instance was only a drill if an earlier one has a newer snapshot. */
const wasOutlived = ([newest]: Group<Dated>, earlier: readonly Group<Dated>[]): boolean =>
  earlier.some(([other]) => other.time > newest.time);

/** A drill uses a separate cluster directory, so it has no local snapshots. */
const isRealRecovery = (group: Group<Dated>): boolean =>
  !beganEmpty(group[0].instance) && group.some(({ isLocal }) => isLocal);

/** A line for each choice of `byInstance`. */
export const choiceLines = <T extends Dated>(groups: readonly Group<T>[], text: (newest: T) => string) =>
  groups.map(([newest]) => `${text(newest)} (${instanceText(newest.instance)})`);
