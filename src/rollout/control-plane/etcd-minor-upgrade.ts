import { minorsBetween, type Release, releaseOf } from '../../kubernetes/versions/version.ts';
import { mayStart } from '../../rules/etcd-versions.ts';
import { releaseIn } from '../../rules/releases.ts';
import type { Running } from '../../rules/running.ts';
import type { PlannedNode, Survey } from '../survey.ts';
import type { ClusterView } from './observer.ts';
import { readRollbackTarget } from './rollback-guards.ts';

/**
 * Decides whether a node can still be rolled back during a minor upgrade of etcd: a member older than the cluster
 * version does not start.
 */

/** A step that upgrades etcd to a newer minor version. */
export interface EtcdMinorUpgrade {
  /** The version that a rollback would restore. */
  readonly from: Release;
  /** This is the last node to be upgraded: once its new member runs, the old version can no longer start. */
  readonly isLast: boolean;
}

/**
 * Finds the nodes whose etcd is upgraded to a newer minor version, compared with the revision that a rollback would restore.
 * @param nodes in the order of the rollout
 * @param desired the desired configuration of a node
 */
export async function etcdMinorUpgrades(
  { running }: Survey,
  nodes: readonly PlannedNode[],
  desired: (node: PlannedNode) => Running,
): Promise<ReadonlyMap<string, EtcdMinorUpgrade>> {
  const minorUpgrades = await Promise.all(
    nodes.map(async (planned, i) => {
      const from = releaseIn(await readRollbackTarget(planned), 'etcd');
      const to = releaseIn(desired(planned), 'etcd');
      if (!from || !to || minorsBetween(from, to) < 1) return [];

      // once this node and those before it are upgraded, does any member still run the old minor version, or an older one?
      const done = new Set(nodes.slice(0, i + 1).map(({ node }) => node.name));
      const isOldMemberLeft = [...running].some(([other, processes]) => {
        const release = releaseIn(processes, 'etcd');
        return !done.has(other) && release !== undefined && minorsBetween(release, from) >= 0;
      });
      return [[planned.node.name, { from, isLast: !isOldMemberLeft }] as const];
    }),
  );
  return new Map(minorUpgrades.flat());
}

/** Whether the previous version of a node's member could still start in the current etcd cluster. */
export function canDowngradeEtcd({ from }: EtcdMinorUpgrade, node: string, { etcd }: ClusterView): boolean {
  // if no member responds, a downgrade cannot break anything
  if (!etcd.answering.size) return true;

  const others = new Map<string, Release>();
  for (const [name, version] of etcd.versions) {
    const release = releaseOf(version);
    if (release && name !== node) others.set(name, release);
  }
  return mayStart(etcd, others, from);
}
