/**
 * The steps of `recover` if too few etcd members have intact data for a quorum. Otherwise, it takes those of
 * rebuild-steps.ts.
 *
 * A "move" is a restore that also gives the control-plane nodes new addresses. `kept` maps each node to the place where its
 * previous etcd data was moved.
 */

import { recordMove } from '../../directory/records/copied.ts';
import type { Damage } from '../../health/etcd/data/damage.ts';
import { DATABASE } from '../../health/etcd/data/members.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { GENERATIONS, generationsText } from '../../pki/records/generation.ts';
import { openPkiStore } from '../../pki/store.ts';
import { withoutGates } from '../../rollout/disrupt-node.ts';
import { unconfirmedIn } from '../../rollout/plan/has-changes.ts';
import { refreshAll } from '../../session/connections.ts';
import { openSession } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { removeFiles } from '../../util/atomic-file.ts';
import type { ApplyResult } from '../apply/run-tasks.ts';
import { recordsOn } from '../backup/upload-directory.ts';
import { resolveEndpoints } from '../desired/endpoints.ts';
import { providersOn, unreadable } from '../encryption-status.ts';
import { checkClusterFile } from './check-cluster-file.ts';
import { rejectOldQuorum } from './check-move.ts';
import { isAlive, rejectIfImproved } from './data-state.ts';
import { selectData } from './data-to-restore.ts';
import { decideResume, isInPlace, type Lost, membersToReplace } from './decide.ts';
import { createEmptyCluster } from './empty-cluster.ts';
import { finishRecovery, runFinalApply } from './finish-recovery.ts';
import { warnOfLostNodes } from './lost-nodes.ts';
import { findOldMembers, observeMembers } from './observe-data.ts';
import { restorePointOf } from './prepare-restore.ts';
import { discardDamaged, discardMembers } from './rebuild-members.ts';
import { restore, statusesOf } from './restore.ts';
import { markRestored } from './restored-mark.ts';
import { fetchChecked, type Selected } from './select-data.ts';
import {
  type Found,
  type Kept,
  type RecoverRequest,
  type RecoverySession,
  type RecoveryStep,
  runSteps,
} from './session.ts';

/** `checked` is the snapshot or database that is restored. */
interface Restore extends Selected {
  readonly request: RecoverRequest;
  readonly found: Found<Lost>;
  /** For a move: the files with the new addresses. */
  readonly movedFiles?: readonly NodeFiles[];
  readonly kept: Kept;
  /** The result of creating a new cluster, if that was necessary. */
  readonly first?: ApplyResult;
}

/** What `recover` does between choosing the data to restore and its final `apply`. */
const RESTORE_STEPS: readonly RecoveryStep<Restore>[] = [
  checkEditsBeforeRestore,
  confirmRestore,
  checkAgainAfterPrompt,
  deleteOtherDownloads,
  renderMovedFiles,
  replaceEtcdData,
  recordRestore,
];

/** Restores the newest intact database or snapshot, or the one that the user has named. */
export async function restoreLostData(
  session: RecoverySession,
  request: RecoverRequest,
  found: Found<Lost>,
): Promise<ApplyResult> {
  const initial: Restore = { ...(await selectData(session, request, found)), request, found, kept: new Map() };
  const { checked, kept, first } = await runSteps(session, RESTORE_STEPS, initial);

  // `apply` must follow, because the objects in the snapshot may contain outdated addresses and CAs
  const applied = await runFinalApply(session, request, finishRecovery);
  const { unreached, problems = [] } = applied;
  return { ...(first ?? applied), unreached, problems, restored: checked.file, kept };
}

async function checkEditsBeforeRestore(
  { run }: RecoverySession,
  { request, found, checked }: Restore,
): Promise<undefined> {
  const isMove = found.move !== undefined;
  // edits of the cluster file must not block an interrupted restore, except in a move, which installs them with the data
  if (found.state.kind === 'unfinished' && !isMove) return;

  await checkClusterFile(run, request, { found: found.observed.found, isMove, objects: checked.contents.objects });
}

/** Whether damaged or disputed members still have a quorum, and so accept writes. */
const isServed = ({ state, observed }: Found): boolean => state.kind !== 'unfinished' && isAlive(observed);

async function confirmRestore({ run, disconnect }: RecoverySession, restoring: Restore): Promise<undefined> {
  const { request, found, checked, source, others, lostNodes } = restoring;
  await disconnect();

  run.note(`restoring ${source}`);
  if (isInPlace(found.state, checked.snapshot.sha256)) {
    await request.confirmFinish();
    return;
  }
  const restorePoint = restorePointOf(request.workspace.dir, checked);
  await request.confirmLoss({ ...restorePoint, isServed: isServed(found), lostNodes }, others);
}

/** While the prompt waited, lost machines may have been started, and members that disagree may have accepted writes. */
async function checkAgainAfterPrompt(session: RecoverySession, { found, source }: Restore) {
  if (found.move) await rejectOldQuorum(await session.cluster(), found.move);
  if (found.state.kind === 'unfinished') return undefined;

  const opened = await session.cluster();
  rejectIfImproved(found.observed, await observeMembers(opened.cluster, opened.connections));
  // if the source is the database of a member that still accepts writes, copy it again to include them
  if (!isServed(found) || !source.endsWith(DATABASE)) return undefined;

  return { checked: await fetchChecked(session.run, opened, source, session.downloads) };
}

async function deleteOtherDownloads({ downloads }: RecoverySession, { checked }: Restore): Promise<undefined> {
  downloads.delete(checked.file);
  await removeFiles([...downloads]);
  downloads.clear();
}

/** For a move: stores the certificates for the new addresses in the cluster directory. */
async function renderMovedFiles({ run, reconnect }: RecoverySession, { request, found }: Restore) {
  if (!found.move) return undefined;

  const opened = await reconnect({ rendering: { onKey: request.onKey } });
  const { rendered } = await resolveEndpoints(run, { ...opened, chosen: new Set(opened.connections.names) });
  rendered.markApplied?.();
  await recordMove(opened);
  return { movedFiles: rendered.fileSets };
}

/** Records the result in the cluster directory, so that the same command resumes after this point. */
async function recordRestore({ run }: RecoverySession, { request, lostNodes }: Restore): Promise<undefined> {
  const { workspace, config, from } = request;
  await recordMove(request);
  warnOfLostNodes(run, config.cluster, lostNodes);
  if (from === undefined) return;

  // record which snapshot was restored (restored-mark.ts). `openSession` does not reject an outdated directory, which must
  // not prevent this
  await using restored = await openSession(run, { workspace, config });
  await refreshAll(restored.connections);
  const [status] = await statusesOf(restored.connections);
  await markRestored(workspace, from, status?.clusterId ?? '');
}

/** Resumes an interrupted restore, restores in place, or creates an empty cluster and restores into it. */
async function replaceEtcdData(session: RecoverySession, restoring: Restore): Promise<Pick<Restore, 'kept' | 'first'>> {
  const { run } = session;
  const { request, checked, movedFiles } = restoring;
  const { state, move } = restoring.found;
  const { workspace, config } = request;
  const { file, snapshot, unread, newer } = checked;
  const restoreRequest = { workspace, config, file, snapshot, acceptsUnknown: false, confirm: async () => {} };
  await session.disconnect();

  const resumed = decideResume(state, { sha256: snapshot.sha256, isMove: move !== undefined });
  if (resumed) {
    const { nodes, isAnew, discardsDamaged } = resumed;
    const kept = nodes.size ? (await restore(run, { ...restoreRequest, nodes, isAnew, movedFiles })).kept : [];
    const discarded = discardsDamaged ? await discardDamaged(run, request) : [];
    return { kept: new Map([...kept, ...discarded]) };
  }

  const replaced = membersToReplace(state);
  const kept = replaced.size ? await discardUnlessRestorable(session, restoring, replaced) : new Map();
  await session.disconnect();
  // undefined means that nothing was moved aside, because the snapshot can be restored in place
  if (!kept) {
    const inPlace = await restore(run, {
      ...restoreRequest,
      nodes: new Set(replaced.keys()),
      isAnew: true,
      movedFiles,
    });
    return { kept: inPlace.kept };
  }

  // adopt the snapshot's newer PKI generations: workers may have them too, and this directory would then count as outdated
  if (newer) await openPkiStore(workspace.dir).write([{ path: GENERATIONS, content: generationsText(newer) }]);
  const first = await createEmptyCluster(run, request, snapshot.sha256, unread);
  if (unread.length)
    run.warn(
      'the snapshot contains objects that are encrypted differently than the cluster file requires',
      `${suggest('bootstrap encryption rotate --apply')} rewrites them`,
    );
  await restore(run, restoreRequest);
  return { kept, first };
}

/**
 * Moves the data of these members aside, unless the snapshot can be restored in place. In place is better: the kubelets
 * never see an empty cluster, so the workloads keep running.
 *
 * It is impossible if the nodes need other files first, because a change of files cannot be confirmed without etcd. That is
 * the case if the API servers lack keys for the snapshot, or a node has certificates from a removed etcd CA, or has no
 * confirmed revision.
 * @returns by node: where its data was moved; undefined if nothing was moved, because the snapshot can be restored in place
 */
async function discardUnlessRestorable(
  { run, reconnect }: RecoverySession,
  { checked, found: { move } }: Restore,
  replaced: ReadonlyMap<string, Damage>,
): Promise<Kept | undefined> {
  const { workspace, config, rendered, connections } = await reconnect({ needed: new Set(replaced.keys()) });
  const nodes = connections.controlPlane.filter(({ name }) => replaced.has(name));
  const unread = await unreadable(config.cluster, rendered, checked.snapshot, await providersOn(nodes));
  const facts = [...(await recordsOn(nodes)).values()];
  const lacksConfirmedRevision = facts.some((each) => each.current === undefined || (!move && unconfirmedIn(each)));
  const oldMembers = move ? [] : await findOldMembers(nodes, workspace);
  if (!unread.length && !lacksConfirmedRevision && !oldMembers.length) return undefined;

  run.warn(
    'the nodes need other files first, so a new etcd cluster is created; pods may restart until the snapshot is restored to it',
  );
  return discardMembers(run, connections, replaced, withoutGates('restore'));
}
