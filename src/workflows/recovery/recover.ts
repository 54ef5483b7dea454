/**
 * `bootstrap recover`: observes etcd, then either rebuilds damaged members (rebuild-steps.ts) or restores data
 * (restore-steps.ts), and ends with an `apply`.
 */

import type { Move } from '../../health/etcd/data/addresses.ts';
import { refreshAll } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import type { ConnectedCluster } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { editTasks, insertAfter } from '../apply/edit-tasks.ts';
import { lockObjects } from '../apply/objects/api-objects.ts';
import type { ApplyResult } from '../apply/run-tasks.ts';
import { instanceIn } from '../backup/instances.ts';
import { rejectMissingAddresses, rejectOldQuorum } from './check-move.ts';
import { stateOf } from './data-state.ts';
import { snapshotRejectedError } from './data-to-restore.ts';
import { decideRecovery, needsData } from './decide.ts';
import { applyUntilHealthy, withoutDelays } from './finish-recovery.ts';
import { readBegunMove } from './move-files.ts';
import { judgeData, observeMembers, startLateMembers } from './observe-data.ts';
import { rebuildFromOtherMembers } from './rebuild-steps.ts';
import { statusesOf } from './restore.ts';
import { restoreLostData } from './restore-steps.ts';
import { isMarkedRestored } from './restored-mark.ts';
import { rejectRolledBackEdit } from './rolled-back.ts';
import { type Found, openRecoverySession, type RecoverRequest, type RecoverySession } from './session.ts';

/**
 * Recovers a cluster whose etcd has lost its quorum, has damaged data, or has new addresses. It uses the other members if they have a
 * quorum, and otherwise the newest intact database or snapshot. If it is interrupted, the same call resumes it. The caller must hold
 * the lock of the cluster directory.
 * @throws BootstrapError `refused` if unreachable machines may have the missing data, or if the given snapshot would not be restored;
 *   `failed` if the control plane is not healthy in the end
 */
export async function recover(run: Run, userRequest: RecoverRequest): Promise<ApplyResult> {
  const tasks = userRequest.retry
    ? userRequest.tasks
    : editTasks(userRequest.tasks, insertAfter(lockObjects, rejectRolledBackEdit));
  // `retry` is always set, so that repairs are repeated: a restart that failed without a quorum may help now. The user's
  // own --retry moves to `repeatsRolledBack`, and decides whether edits that were rolled back are installed again
  const request = { ...userRequest, tasks, retry: true, repeatsRolledBack: userRequest.retry };
  const { workspace, config, from } = request;
  if (config.cluster.etcd.kind === 'external') return recoverWithExternalEtcd(run, request);

  await using session = openRecoverySession(run, request);
  const found = await observe(session, request);
  const { state } = found;
  const { isResumed, rejectedSnapshot, hasBegun } = decideRecovery({
    state,
    from,
    wasRestored: (snapshot) => isMarkedRestored(workspace, snapshot, found.clusterIds),
    members: found.observed.members.length,
    nodes: config.cluster.controlPlaneNodes.length,
  });
  if (isResumed) run.note(`an earlier run has restored ${from}; this one finishes the recovery`);
  if (rejectedSnapshot !== undefined) throw await snapshotRejectedError(run, request, found, rejectedSnapshot, []);
  request.tell(state, found.move ?? found.observed.move);

  const isDown = needsData(state) || hasBegun || found.observed.found.view.etcd.leader === undefined;
  const repairing = isDown ? { ...request, tasks: withoutDelays(tasks) } : request;
  if (needsData(state)) return await restoreLostData(session, repairing, { ...found, state });
  return await rebuildFromOtherMembers(session, repairing, { ...found, state }, hasBegun);
}

function recoverWithExternalEtcd(run: Run, request: RecoverRequest): Promise<ApplyResult> {
  if (request.from === undefined) return applyUntilHealthy(run, request);
  throw new BootstrapError('usage', '--from: the etcd of this cluster is external', {
    hint: `restore the snapshot on its machines, with \`etcdutl snapshot restore\`; then run ${suggest('bootstrap recover')}`,
  });
}

/** Finds out which members have which data. */
async function observe({ run, cluster }: RecoverySession, { config, confirmStart }: RecoverRequest): Promise<Found> {
  const opened = await cluster();
  const { connections } = opened;
  await refreshAll(connections);
  await startLateMembers(run, connections, confirmStart);

  return run.step('checking the etcd data', async () => {
    const observed = await observeMembers(config.cluster, connections);
    const state = await stateOf(observed, () => judgeData(connections, observed));
    const instance = instanceIn([...observed.found.nodes.values()].map(({ facts }) => facts));
    const statuses = observed.members.length ? await statusesOf(connections) : [];
    const move = needsData(state) ? await checkMove(opened, observed) : undefined;
    return { observed, state, move, instance, clusterIds: statuses.map(({ clusterId }) => clusterId) };
  });
}

/**
 * Checks a "move": a recovery that gives the control-plane nodes new addresses.
 * @returns the move that a restore would make or finish.
 * @throws BootstrapError `refused` if the old cluster still has a quorum, or a node lacks its new address
 */
async function checkMove(opened: ConnectedCluster, observed: Found['observed']): Promise<Move | undefined> {
  const { found } = observed;
  const move = observed.move ?? (await readBegunMove(opened.connections.controlPlane, found));
  if (!move) return undefined;

  await rejectOldQuorum(opened, move);
  await rejectMissingAddresses(opened);
  return move;
}
