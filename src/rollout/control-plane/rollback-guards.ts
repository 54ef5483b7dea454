import type { RollbackGuards } from '../../machines/rollback-guards.ts';
import { type Running, runningWith } from '../../rules/running.ts';
import { type ClusterChange, loadOwnKeys } from '../evidence/cluster-change.ts';
import { judgeRollback } from '../evidence/rollback.ts';
import { hasActivationStarted } from '../step.ts';
import { currentRevisionFiles, type PlannedNode } from '../survey.ts';

/**
 * Finds the "guards" of a rollback: the conditions that the node itself checks before it returns to its previous
 * revision, for example that no data is encrypted with a key that this revision lacks.
 */

/**
 * What a node would run after the rollback of its step. That is what it runs now, unless an earlier run has activated a revision
 * without confirming it: then the node returns to its last confirmed revision.
 */
export async function readRollbackTarget(planned: PlannedNode): Promise<Running> {
  const fileSet = hasActivationStarted(planned.plan) ? await currentRevisionFiles(planned) : undefined;
  if (!fileSet) return planned.running;
  return loadOwnKeys(runningWith(fileSet), { agent: planned.node.agent, fileSet, revisions: planned.facts.revisions });
}

/**
 * The conditions that must be checked before a node is rolled back.
 * @param done the nodes that will already have their desired files when this rollback happens
 */
export async function findRollbackGuards(
  change: ClusterChange,
  planned: PlannedNode,
  done: readonly PlannedNode[],
): Promise<RollbackGuards> {
  const { name, node } = planned.node;
  // a new machine or a new cluster has nothing to lose
  if (!change.controlPlane.some((each) => each.node === name)) return {};

  const changed = change.controlPlane.filter((each) => done.some(({ plan }) => plan.node === each.node));
  const updated = new Map(changed.map((each) => [each.node, each.wanted]));
  const guards = await judgeRollback(change, { node: name, previous: await readRollbackTarget(planned), updated });
  // the node searches its etcd data for these prefixes, to find out whether values are already encrypted with the new keys
  return guards.prefixes?.length ? { ...guards, etcdDataDir: node.etcd.dataDir } : guards;
}
