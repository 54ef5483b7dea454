import { recordMove } from '../../directory/records/copied.ts';
import { snapshotsIn } from '../../directory/snapshot-files.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { Move } from '../../health/etcd/data/addresses.ts';
import type { Damage } from '../../health/etcd/data/damage.ts';
import { DATABASE } from '../../health/etcd/data/members.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { GENERATIONS, generationsText } from '../../pki/records/generation.ts';
import { openPkiStore } from '../../pki/store.ts';
import { withoutGates } from '../../rollout/disrupt-node.ts';
import { unconfirmedIn } from '../../rollout/plan/has-changes.ts';
import { refreshAll } from '../../session/connections.ts';
import { type ConnectedCluster, withChange, withCluster } from '../../session/open-cluster.ts';
import type { Run } from '../../session/run.ts';
import { removeFiles } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { listed } from '../../util/text.ts';
import { type ApplyClusterRequest, applyCluster } from '../apply/apply.ts';
import { editTasks, insertAfter } from '../apply/edit-tasks.ts';
import { lockObjects } from '../apply/objects/api-objects.ts';
import type { ApplyResult } from '../apply/run-tasks.ts';
import { requireHealthyClusterAtEnd } from '../apply/verify/result.ts';
import { isS3Url, listBackups, noSnapshotAt, snapshotsAt } from '../backup/bucket.ts';
import { type CheckedSnapshot, readSnapshotFile } from '../backup/check-snapshot.ts';
import { choiceLines, type Instance, instanceIn } from '../backup/instances.ts';
import { readNote, takenAt } from '../backup/snapshot.ts';
import { recordsOn } from '../backup/upload-directory.ts';
import { resolveEndpoints } from '../desired/endpoints.ts';
import { providersOn, unreadable } from '../encryption-status.ts';
import { readMembers } from './candidates.ts';
import { type CheckRequest, checkClusterFile } from './check-cluster-file.ts';
import { rejectMissingAddresses, rejectOldQuorum } from './check-move.ts';
import { type EtcdDataState, holdersIn, isAlive, rejectIfImproved, stateOf } from './data-state.ts';
import {
  decideRebuild,
  decideRecovery,
  decideResume,
  isInPlace,
  type Lost,
  membersToReplace,
  needsData,
  type Sufficient,
  type Unfinished,
} from './decide.ts';
import { createEmptyCluster } from './empty-cluster.ts';
import { finishRecovery, withoutDelays, withoutInterimProblems } from './finish-recovery.ts';
import { warnOfLostNodes } from './lost-nodes.ts';
import { readBegunMove } from './move-files.ts';
import { findOldMembers, judgeData, observeMembers, startLateMembers } from './observe-data.ts';
import { restorePointOf } from './prepare-restore.ts';
import { discardDamaged, discardMembers, type RebuildRequest } from './rebuild-members.ts';
import { type RestorePoint, restore, statusesOf } from './restore.ts';
import { isMarkedRestored, markRestored, unmarkRestored } from './restored-mark.ts';
import { rejectRolledBackEdit } from './rolled-back.ts';
import { fetchChecked, type Selected, type Selecting, selectNamed, selectNewest } from './select-data.ts';

export interface RecoverRequest
  extends ApplyClusterRequest,
    Pick<CheckRequest, 'repeatsRolledBack'>,
    Pick<RebuildRequest, 'confirmDiscard'> {
  /** The snapshot to restore, as in `etcd snapshots`, or the database of a member; undefined for the newest data. */
  readonly from: string | undefined;
  /** Called with the state of the data, and with the members that have new addresses. */
  readonly tell: (state: EtcdDataState, move: Move | undefined) => void;
  /**
   * Asks the user before etcd is started on nodes that have its data, but not its manifest.
   * @throws if the answer is no
   */
  readonly confirmStart: (nodes: readonly string[]) => Promise<void>;
  /**
   * Asks the user before a restore is finished whose data is already in place.
   * @throws if the answer is no
   */
  readonly confirmFinish: () => Promise<void>;
  /**
   * Shows what would be lost and which other data exists, and asks the user.
   * @throws if the answer is no
   */
  readonly confirmLoss: (loss: RestorePoint, others: readonly string[]) => Promise<void>;
}

/** What `recover` has found before it changes anything. */
interface Found {
  readonly observed: Awaited<ReturnType<typeof observeMembers>>;
  readonly state: EtcdDataState;
  /** Set if the restore also gives nodes new addresses. */
  readonly move: Move | undefined;
  readonly instance: Instance | undefined;
  /** The etcd cluster IDs of the members that respond. */
  readonly clusterIds: readonly string[];
}

/** By node: where its previous etcd data was moved. */
type Kept = ReadonlyMap<string, string>;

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
  // always retry repairs, because a restart that failed without a quorum may help now. Edits that were rolled back still need `--retry`
  const request = { ...userRequest, tasks, retry: true, repeatsRolledBack: userRequest.retry };
  const { workspace, config, from } = request;
  if (config.cluster.etcd.kind === 'external') return recoverWithExternalEtcd(run, request);

  const found = await observe(run, request);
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
  if (needsData(state)) return restoreAndFinish(run, repairing, found, state);

  const kept = await rebuildFromOtherMembers(run, repairing, found, state);
  const applied = await finish(run, repairing, hasBegun ? finishRecovery : applyUntilHealthy);
  return { ...applied, kept };
}

function recoverWithExternalEtcd(run: Run, request: RecoverRequest): Promise<ApplyResult> {
  if (request.from === undefined) return applyUntilHealthy(run, request);
  throw new BootstrapError('usage', '--from: the etcd of this cluster is external', {
    hint: 'restore the snapshot on its machines, with `etcdutl snapshot restore`; then run `bootstrap recover`',
  });
}

/** Moves damaged data aside, so that the final `apply` adds new members. */
async function rebuildFromOtherMembers(
  run: Run,
  request: RecoverRequest,
  found: Found,
  state: Sufficient,
): Promise<Kept> {
  const { replacesData, startsMembersFirst, discardsDamaged } = decideRebuild(state);
  if (replacesData) await checkClusterFile(run, request, { found: found.observed.found, isMove: false });
  await cancelRestores(run, request, found);

  if (startsMembersFirst) {
    // this `apply` only has to start the intact members. It may well fail, because the damaged ones are still there
    await applyCluster(run, withoutInterimProblems(request)).catch((error: unknown) => {
      if (!isFailure(run, error)) throw error;
    });
  }

  return discardsDamaged ? discardDamaged(run, request) : new Map();
}

async function restoreAndFinish(run: Run, request: RecoverRequest, found: Found, state: Lost): Promise<ApplyResult> {
  const { workspace, config, from } = request;
  const { checked, lostNodes } = await confirmedData(run, request, found, state);

  const { kept, first } = await restoreChosen(run, request, { ...found, state }, checked);
  await recordMove(request);
  warnOfLostNodes(run, config.cluster, lostNodes);
  if (from !== undefined) await markRestored(workspace, from, await runningClusterId(run, request));

  // `apply` must follow, because the objects in the snapshot may contain outdated addresses and CAs
  const applied = await finish(run, request, finishRecovery);
  const { unreached, problems = [] } = applied;
  return { ...(first ?? applied), unreached, problems, restored: checked.file, kept };
}

/** Runs the final `apply`. Once that has succeeded or failed, the same `--from` is a new request, and is not resumed. */
async function finish(run: Run, request: RecoverRequest, apply: typeof finishRecovery): Promise<ApplyResult> {
  const applied = await apply(run, request).catch(async (error: unknown) => {
    if (isFailure(run, error)) await unmarkRestored(request.workspace);
    throw error;
  });
  await unmarkRestored(request.workspace);
  return applied;
}

function applyUntilHealthy(run: Run, request: ApplyClusterRequest): Promise<ApplyResult> {
  return applyCluster(run, { ...request, tasks: requireHealthyClusterAtEnd(request.tasks) });
}

/** False for an interruption, a rejection or a bug. */
function isFailure({ signal }: Run, error: unknown): boolean {
  return !signal.aborted && error instanceof BootstrapError && error.code === 'failed';
}

function observe(run: Run, { workspace, config, confirmStart }: RecoverRequest): Promise<Found> {
  return withChange(run, { workspace, config }, async (opened) => {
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
  });
}

/**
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

/** Stores the certificates for the new addresses in the cluster directory. */
function renderMovedFiles(run: Run, { workspace, config, onKey }: RecoverRequest): Promise<readonly NodeFiles[]> {
  return withChange(run, { workspace, config, rendering: { onKey } }, async (opened) => {
    const { rendered } = await resolveEndpoints(run, { ...opened, chosen: new Set(opened.connections.names) });
    rendered.markApplied?.();
    await recordMove(opened);
    return rendered.fileSets;
  });
}

const runningClusterId = (run: Run, { workspace, config }: RecoverRequest): Promise<string> =>
  withCluster(run, { workspace, config }, async ({ connections }) => {
    await refreshAll(connections);
    return (await statusesOf(connections))[0]?.clusterId ?? '';
  });

/** Deletes the leftovers of restores that were interrupted before they replaced any data. */
async function cancelRestores(run: Run, { workspace, config }: RecoverRequest, { observed }: Found): Promise<void> {
  const names = [...observed.facts].filter(([, { restore }]) => restore?.copy !== undefined).map(([name]) => name);
  if (!names.length) return;

  await withChange(run, { workspace, config }, ({ connections }) =>
    Promise.all(
      connections.controlPlane.filter(({ name }) => names.includes(name)).map(({ agent }) => agent.cancelRestore()),
    ),
  );
  run.note(`an interrupted restore had not replaced any data; its copies on ${listed(names)} were deleted`);
}

/**
 * The error for `--from` while members have data, with the commands that would restore it.
 * @param newer the nodes with newer data than the snapshot, if they have no quorum
 */
async function snapshotRejectedError(
  run: Run,
  request: RecoverRequest,
  { instance }: Found,
  from: string,
  newer: readonly string[],
): Promise<BootstrapError> {
  const command = (source: string) => `\`bootstrap etcd restore ${shellQuoted(source)}\``;
  const groups = isS3Url(from) ? snapshotsAt(await listBackups(run, request, from), instance) : [];
  if (isS3Url(from) && !groups.length) return noSnapshotAt(from);

  const commands = groups.length ? choiceLines(groups, ({ url }) => command(url)) : [command(from)];
  const have = newer.length > 1 ? 'have' : 'has';
  const why = newer.length
    ? `${listed(newer)} still ${have} undamaged etcd data`
    : 'etcd has enough undamaged data for its quorum';
  const first = newer.length ? 'Afterwards, this' : 'This';
  const hint = [
    '`bootstrap recover` without --from repairs the cluster with that data.',
    `${first} replaces it by the snapshot:`,
  ].join(' ');
  return new BootstrapError('refused', `${from} was not restored, because ${why}`, {
    hint: [hint, ...commands].join('\n  '),
  });
}

/**
 * The data that the cluster continues with, after the user has confirmed it. Of all files that were copied to the cluster directory to find
 * it, only that one stays.
 */
async function confirmedData(
  run: Run,
  request: RecoverRequest,
  found: Found,
  state: Lost,
): Promise<Pick<Selected, 'checked' | 'lostNodes'>> {
  const { workspace, config } = request;
  const fetched = new Set<string>();
  try {
    const { checked, source, others, lostNodes } = await withChange(run, { workspace, config }, (opened) =>
      selectData(run, request, found, state, { opened, fetched }),
    );

    const { move, observed } = found;
    const isMove = move !== undefined;
    // edits of the cluster file must not block an interrupted restore, except in a move, which installs them with the data
    if (isMove || state.kind !== 'unfinished')
      await checkClusterFile(run, request, { found: observed.found, isMove, objects: checked.contents.objects });

    run.note(`restoring ${source}`);
    const isServed = state.kind !== 'unfinished' && isAlive(found.observed);
    if (isInPlace(state, checked.snapshot.sha256)) await request.confirmFinish();
    else await request.confirmLoss({ ...restorePointOf(workspace.dir, checked), isServed, lostNodes }, others);

    // the old machines may have been started while the prompt waited
    if (move) await withCluster(run, { workspace, config }, (opened) => rejectOldQuorum(opened, move));
    let latest = checked;
    if (state.kind !== 'unfinished') {
      await withCluster(run, { workspace, config }, async (opened) => {
        rejectIfImproved(observed, await observeMembers(config.cluster, opened.connections));
        // members that disagree keep accepting writes while the prompt waits
        if (isServed && source.endsWith(DATABASE)) latest = await fetchChecked(run, opened, source, fetched);
      });
    }

    fetched.delete(latest.file);
    return { checked: latest, lostNodes };
  } finally {
    await removeFiles([...fetched]);
  }
}

async function selectData(
  run: Run,
  request: RecoverRequest,
  found: Found,
  state: Lost,
  { opened, fetched }: Pick<Selecting, 'opened' | 'fetched'>,
): Promise<Selected> {
  const { workspace, from } = request;
  const { observed, instance } = found;
  if (state.kind === 'unfinished') {
    const source = from ?? workspace.show(await unfinishedSnapshot(workspace, state));
    const checked = await fetchChecked(run, opened, source, fetched);
    const replacesQuorum = isAlive(observed) && state.restore.state !== 'awaited';
    if (replacesQuorum && checked.snapshot.sha256 !== state.restore.sha256)
      throw await snapshotRejectedError(run, request, found, source, []);
    return { checked, source, others: [], lostNodes: [] };
  }

  await refreshAll(opened.connections);
  const holders = holdersIn(observed);
  const sound = state.kind === 'quorum' ? state.holders.filter((name) => !state.disputed.includes(name)) : [];
  const silent = sound.filter((name) => !observed.found.view.etcd.answering.has(name));
  const selecting = {
    opened,
    fetched,
    instance,
    members: await readMembers(run, opened, { holders, silent }, instance),
  };
  if (from === undefined) return selectNewest(run, selecting);

  const named = await selectNamed(run, selecting, from, sound);
  if ('newer' in named) throw await snapshotRejectedError(run, request, found, from, named.newer);
  return named;
}

async function unfinishedSnapshot(
  { dir, ageIdentities }: Workspace,
  { begun, restore: { sha256, time } }: Unfinished,
): Promise<string> {
  for (const file of snapshotsIn(dir).toSorted((a, b) => takenAt(b).localeCompare(takenAt(a)))) {
    const sum =
      readNote(file)?.sha256 ?? (await readSnapshotFile(file, file, ageIdentities).catch(() => undefined))?.sha256;
    if (sum === sha256) return file;
  }

  const message = `the snapshot that was being restored (${time}) is not in the cluster directory`;
  const hint = `specify it with \`bootstrap recover --from FILE\`. ${listed([...begun.keys()])} may have it as /var/lib/bootstrap/snapshots/${sha256}/db`;
  throw new BootstrapError('refused', message, { hint });
}

/** @returns `first`: the result of creating a new cluster, if that was necessary */
async function restoreChosen(
  run: Run,
  request: RecoverRequest,
  { state, move }: Found & { readonly state: Lost },
  checked: CheckedSnapshot,
): Promise<{ kept: Kept; first?: ApplyResult }> {
  const { workspace, config } = request;
  const { file, snapshot, unread, newer } = checked;
  const restoreRequest = { workspace, config, file, snapshot, acceptsUnknown: false, confirm: async () => {} };
  const movedFiles = move ? await renderMovedFiles(run, request) : undefined;

  const resumed = decideResume(state, { sha256: snapshot.sha256, isMove: move !== undefined });
  if (resumed) {
    const { nodes, isAnew, discardsDamaged } = resumed;
    const kept = nodes.size ? (await restore(run, { ...restoreRequest, nodes, isAnew, movedFiles })).kept : [];
    const discarded = discardsDamaged ? await discardDamaged(run, request) : [];
    return { kept: new Map([...kept, ...discarded]) };
  }

  const replaced = membersToReplace(state);
  const kept = replaced.size ? await discardUnlessRestorable(run, request, checked, { replaced, move }) : new Map();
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
      '`bootstrap encryption rotate --apply` rewrites them',
    );
  await restore(run, restoreRequest);
  return { kept, first };
}

/**
 * Restoring in place keeps the workloads running, because kubelets never see an empty cluster. That is impossible if the API servers
 * need old keys first, or a node has a removed etcd CA or no confirmed revision: no change can be confirmed without etcd. Then the data is
 * moved aside.
 * @returns by node: where its data was moved; undefined if nothing was moved, because the snapshot can be restored in place
 */
function discardUnlessRestorable(
  run: Run,
  { workspace, config }: RecoverRequest,
  checked: CheckedSnapshot,
  { replaced, move }: Pick<Found, 'move'> & { readonly replaced: ReadonlyMap<string, Damage> },
): Promise<Kept | undefined> {
  return withChange(run, { workspace, config, needed: new Set(replaced.keys()) }, async ({ rendered, connections }) => {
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
  });
}
