/**
 * Keeps `recover` from installing an edit of the cluster file again that has failed on a node before, and was rolled
 * back there.
 */

import { ETCD_MANIFEST } from '../../health/connect/managed-node.ts';
import { keepingFirstFlags } from '../../render/etcd/initial-cluster.ts';
import { hasSameSettings } from '../../rollout/renewals.ts';
import { userPaths } from '../../rollout/renewed-files.ts';
import { currentRevisionFiles, type PlannedNode } from '../../rollout/survey.ts';
import type { Rejection } from '../../rules/rejection.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { describeRollbackOfSameChange, ROLLED_BACK_HINT, rejectRolledBackChange } from '../apply/check/rolled-back.ts';
import type { NodeToUpdate } from '../apply/input.ts';
import type { Task } from '../apply/task.ts';

/**
 * Like `rejectRolledBackChange` in `apply`, but only for edits of the cluster file. A repair or a new member that was rolled back while
 * etcd had no quorum may work now.
 */
export const rejectRolledBackEdit: Task = async (input) => {
  const isRolledBackEdit = async (each: NodeToUpdate) => {
    const seen = input.surveyed.get(each.node.name);
    return seen !== undefined && (await findRolledBackEdit({ ...seen, ...each })).length > 0;
  };
  const areEdits = await mapConcurrent(input.changing, isRolledBackEdit, MACHINES_AT_ONCE);
  return rejectRolledBackChange({ ...input, changing: input.changing.filter((_, i) => areEdits[i]) });
};

/** Returns a rejection if the cluster file still has settings that this node has rolled back. It needs no API. */
export async function findRolledBackEdit(planned: PlannedNode): Promise<readonly Rejection[]> {
  const { node, facts } = planned;
  const current = facts.reverted && (await currentRevisionFiles(planned));
  if (!current) return [];

  const fileSet = keepingFirstFlags(node.fileSet, current.files.find(({ path }) => path === ETCD_MANIFEST)?.content);
  // the desired settings are those that the node already has, so no edit is pending
  if (hasSameSettings(current, fileSet, userPaths(node))) return [];

  const message = await describeRollbackOfSameChange(facts, { ...planned, node: { ...node, fileSet } });
  return message ? [{ field: 'spec', message, hint: ROLLED_BACK_HINT }] : [];
}
