/**
 * The state of the Nodes that the cluster file does not list. Most belong to a pool: workers that boot from the same user-data, and that
 * are replaced instead of changed when their settings are outdated.
 */

import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { conditionOf, isReady, type Node } from '../../../kubernetes/api/objects.ts';
import { releaseOf } from '../../../kubernetes/versions/version.ts';
import {
  comparesVersion,
  type DesiredPool,
  kubeletVersionOf,
  OUTDATED_REASONS,
  type OutdatedReason,
  poolOf,
  reasonsText,
  replaceAdvice,
  replaceCommand,
  type WorkerState,
  workerState,
} from '../../../rules/pools.ts';
import { suggest } from '../../../util/advice.ts';
import { compareTexts, count, groupByKey, listed, oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { withoutPodNetwork } from '../network/probe.ts';

/** A Node that the cluster file does not list. */
export interface UnlistedNode {
  readonly name: string;
  /** Undefined if it has joined with kubeadm, or with user-data of an earlier release. */
  readonly pool: string | undefined;
  readonly isReady: boolean;
  readonly state: WorkerState;
  readonly object: Node;
}

export interface PoolStatus {
  readonly name: string;
  readonly workers: readonly UnlistedNode[];
  readonly outdated: readonly UnlistedNode[];
  /** Why the outdated workers are outdated, without duplicates. */
  readonly reasons: readonly OutdatedReason[];
  /** Undefined if the cluster directory is out of date, so that nothing was compared. */
  readonly desired: DesiredPool | undefined;
  /**
   * Set if its workers were created from a newer git checkout than this one, so that nothing was compared: a text that says so,
   * and what to do.
   */
  readonly newer?: string | undefined;
}

export interface UnlistedNodes {
  readonly nodes: readonly UnlistedNode[];
  /** Sorted by name. */
  readonly pools: readonly PoolStatus[];
}

/** Compares the Nodes that the cluster file does not list with their pools. Pure. */
export function judgeUnlisted(objects: readonly Node[], desired: ReadonlyMap<string, DesiredPool>): UnlistedNodes {
  const nodes = objects.map((object): UnlistedNode => {
    const pool = poolOf(object);
    const state = workerState(object, desired.get(pool ?? ''));
    return { name: nameOf(object), pool, isReady: isReady(object), state, object };
  });

  const byPool = groupByKey(nodes.flatMap((node) => (node.pool === undefined ? [] : [[node.pool, node] as const])));
  const pools = [...byPool].map(([name, workers]): PoolStatus => {
    const outdated = workers.filter(({ state }) => state.kind === 'outdated');
    const found = new Set(outdated.flatMap(reasonsOf));
    const reasons = OUTDATED_REASONS.filter((reason) => found.has(reason));
    return { name, workers, outdated, reasons, desired: desired.get(name) };
  });
  return { nodes, pools: pools.sort((a, b) => compareTexts(a.name, b.name)) };
}

export const reasonsOf = ({ state }: UnlistedNode): readonly OutdatedReason[] =>
  state.kind === 'outdated' ? state.reasons : [];

const countReady = (nodes: readonly UnlistedNode[]): number => nodes.filter((node) => node.isReady).length;

const countUnknown = (nodes: readonly UnlistedNode[]): number =>
  nodes.filter(({ state }) => state.kind === 'unknown').length;

/** A pool for `-o json`. */
export const poolData = ({ name, workers, outdated, reasons }: PoolStatus) => ({
  name,
  workers: workers.length,
  ready: countReady(workers),
  outdated: outdated.length,
  unknown: countUnknown(workers),
  reasons,
});

/** `pool1: 3 of 3 ready, 2 outdated (kubelet settings)`. */
export function poolText({ name, workers, outdated, reasons }: PoolStatus): string {
  const unknown = countUnknown(workers);
  const parts = [`${countReady(workers)} of ${workers.length} ready`];
  if (outdated.length) parts.push(`${outdated.length} outdated (${reasonsText(reasons)})`);
  if (unknown) parts.push(`${unknown} with unknown settings`);
  if (!outdated.length && !unknown) parts.push('all current');
  return `${name}: ${parts.join(', ')}`;
}

/** The Nodes that are in no pool; undefined if there are none. */
export function otherNodesText({ nodes }: UnlistedNodes): string | undefined {
  const others = nodes.filter(({ pool }) => pool === undefined);
  if (!others.length) return undefined;

  const names = listed(others.map(({ name }) => name));
  return `${names}: ${countReady(others)} of ${others.length} ready, settings unknown (in no pool, and not in the cluster file)`;
}

/** What to do about the workers of a pool, as sentences without a final period; empty if nothing. */
export function poolAdvice(pool: PoolStatus): readonly string[] {
  const { name, outdated, reasons, desired } = pool;
  if (pool.newer) return [pool.newer];
  if (!desired) return [];

  const advice: string[] = [];
  if (outdated.length) {
    const needsImage = reasons.includes('version') && !desired.installsKubelet;
    const image = needsImage ? `. Without spec.packages, their image must have kubelet ${desired.values.version}` : '';
    advice.push(`to update ${name}, ${replaceAdvice(desired)}${image}`);
  }
  if (desired.isUpgrading)
    advice.push(
      `${name} keeps its kubelet version until ${suggest('bootstrap upgrade --finish')}. Afterwards, replace its workers with ${suggest(replaceCommand(name))}`,
    );
  return [...advice, ...otherKubeletAdvice(pool, desired)];
}

/** Workers whose user-data was for the current version, but whose kubelet has another minor version. New user-data would not help. */
function otherKubeletAdvice({ name, workers }: PoolStatus, desired: DesiredPool): readonly string[] {
  if (!comparesVersion(desired)) return [];

  const { values } = desired;
  const desiredMinor = releaseOf(values.version ?? '')?.minor;
  const versions = workers
    .filter(({ state }) => state.kind === 'current')
    .map(({ object }) => kubeletVersionOf(object))
    .filter((version) => (releaseOf(version)?.minor ?? desiredMinor) !== desiredMinor);
  if (!versions.length) return [];

  const running = listed([...new Set(versions)].map((version) => oneLine(version, 40)));
  return [
    `${name} has ${count(versions.length, 'worker')} with kubelet ${running} from the machine's image, not ${values.version}. Update the image, and change a label in spec.nodeGroups.${name}, so that \`nodes replace\` selects them`,
  ];
}

/** For commands that change the cluster: a text for each pool whose workers must be replaced, with the command for that. */
export function leftBehindTexts(pools: readonly PoolStatus[]): readonly string[] {
  return pools.flatMap((pool) => {
    const advice = poolAdvice(pool);
    if (!advice.length) return [];
    return (pool.outdated.length ? [poolText(pool), ...advice] : advice).join('; ');
  });
}

/** Kubernetes evicts the pods of a Node after the same time. Shorter outages are normal while machines boot, reboot or are replaced. */
const NOT_READY_MS = 5 * 60_000;

/**
 * One finding for all unlisted Nodes that have not been ready for five minutes. Only `status` reports it, so it cannot stop a change.
 * @param now milliseconds since the epoch
 */
export function unlistedFindings({ nodes, pools }: UnlistedNodes, now: number): readonly Finding[] {
  const downMs = ({ object }: UnlistedNode) =>
    now - Date.parse(conditionOf(object, 'Ready')?.lastTransitionTime ?? object.metadata?.creationTimestamp ?? '');
  // a missing pod network is reported separately
  const down = nodes
    .filter((node) => !node.isReady && downMs(node) >= NOT_READY_MS && !withoutPodNetwork([node.object]).length)
    .sort((a, b) => downMs(b) - downMs(a));
  const [first] = down;
  if (!first) return [];

  const outdatedPools = new Set(down.filter(({ state }) => state.kind === 'outdated').map(({ pool }) => pool));
  const evidence = {
    nodes: down.map(({ name }) => name),
    pools: [...new Set(down.flatMap(({ pool }) => pool ?? []))],
    shortestMs: downMs(down.at(-1) ?? first),
    message: oneLine(conditionOf(first.object, 'Ready')?.message || 'the kubelet has not reported its state'),
    outdatedPool: pools.find(({ name }) => outdatedPools.has(name))?.name,
  };
  return [finding('error', 'unlisted-not-ready', evidence, { node: down.length > 1 ? undefined : first.name })];
}
