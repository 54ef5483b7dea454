import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { Damage } from '../health/etcd-damage.ts';
import { renderInMemory } from '../operation/cluster-directory.ts';
import { refreshAll } from '../operation/connections.ts';
import type { Workspace } from '../operation/load-cluster.ts';
import { type ConnectedCluster, withChange } from '../operation/open-cluster.ts';
import type { Run } from '../operation/run.ts';
import { type ResourceEncryption, readAlso } from '../pki/encryption.ts';
import { GENERATIONS, generationsText } from '../pki/generation.ts';
import { openPkiStore } from '../pki/store.ts';
import { unconfirmedIn } from '../rollout/plan/has-changes.ts';
import { removeFiles, writeFileAtomic } from '../util/atomic-file.ts';
import { BootstrapError } from '../util/errors.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import { listed } from '../util/text.ts';
import { withSlowHint } from '../util/timeouts.ts';
import { rejectSkippedCharts } from './apply/addons.ts';
import { APPLY, type ApplyClusterRequest, applyCluster } from './apply/apply.ts';
import { createCoreDns, updateCoreDns } from './apply/coredns.ts';
import { startEarlyObjects } from './apply/early-objects.ts';
import { controlPlaneTask, recordGeneration, updateControlPlane } from './apply/node-tasks.ts';
import { installMissingPackages, installNewPackages, upgradeInstalledPackages } from './apply/packages.ts';
import { awaitFirstPods } from './apply/pod-network.ts';
import { verifyCluster } from './apply/result.ts';
import type { Applied } from './apply/run-tasks.ts';
import { always, replaceTasks, type Task, type TasksFor } from './apply/task.ts';
import { isS3Url, listBackups, noSnapshotAt, snapshotsAt } from './backup/bucket.ts';
import { availableSnapshots, fetchChecked, firstUsable, newestSnapshot } from './backup/choose-snapshot.ts';
import { byInstance, choiceLines, type Instance, instanceIn } from './backup/instances.ts';
import { checkForEarlierCluster, instanceTask, planBucketTest, recordInstance, testBucket } from './backup/tasks.ts';
import { recordsOn } from './backup/upload-directory.ts';
import { providersOn, unreadable } from './encryption-status.ts';
import { removeSaved, saveBestMember } from './etcd/best-member.ts';
import { type CheckedSnapshot, noteOf, readSnapshotFile } from './etcd/check-snapshot.ts';
import { type EtcdDataState, etcdDataState, startLateMembers } from './etcd/data-state.ts';
import { discardDamaged, discardMembers, type RebuildRequest } from './etcd/rebuild-members.ts';
import { findUnfinishedRestore, type RestorePoint, restore } from './etcd/restore.ts';
import { makeFolderOf, readNote, SNAPSHOT_FOLDERS, snapshotsIn, takenAt, timeInName } from './etcd/snapshot.ts';
import { preflightTask, runPreflightChecks } from './preflight.ts';
import { withVerifiedRepair } from './repaired.ts';

export interface RecoverRequest extends ApplyClusterRequest, Pick<RebuildRequest, 'confirmDiscard'> {
  /** The snapshot to restore, as in `etcd snapshots`; undefined for the newest one. */
  readonly from: string | undefined;
  /** Called with the state of the data. */
  readonly tell: (state: EtcdDataState) => void;
  /** Asks the user before etcd is started on nodes that have its data, but not its manifest. @throws if the answer is no */
  readonly confirmStart: (nodes: readonly string[]) => Promise<void>;
  /** Shows what would be lost and asks the user. @throws if the answer is no */
  readonly confirmLoss: (loss: RestorePoint) => Promise<void>;
}

/** What `recover` has found before it changes anything. */
interface Found {
  readonly state: EtcdDataState;
  readonly instance: Instance | undefined;
}

type Kept = ReadonlyMap<string, string>;

/**
 * Recovers a cluster whose etcd has lost its quorum or has damaged data: from the other members if they have a quorum, else from the
 * most up-to-date undamaged member, else from a snapshot. If it is interrupted, the same call resumes it. The caller must hold the lock
 * of the cluster directory.
 * @throws BootstrapError `refused` if unreachable machines may have the missing data, or if the given snapshot would not be restored;
 *   `failed` if the control plane is not healthy in the end
 */
export async function recover(run: Run, request: RecoverRequest): Promise<Applied> {
  const { space, loaded, from } = request;
  const finish = () => applyCluster(run, { ...request, tasks: withVerifiedRepair(request.tasks) });
  if (loaded.cluster.etcd.kind === 'external') {
    if (from === undefined) return finish();
    throw new BootstrapError('usage', '--from: the etcd of this cluster is external', {
      hint: 'restore the snapshot on its machines, with `etcdutl snapshot restore`; then run `bootstrap recover`',
    });
  }
  const found = await withChange(run, { space, loaded }, async ({ connections }): Promise<Found> => {
    await refreshAll(connections);
    await startLateMembers(run, connections, request.confirmStart);
    const state = await run.step('checking the etcd data', () => etcdDataState(loaded.cluster, connections));
    return { state, instance: instanceIn([...(await recordsOn(connections.controlPlane)).values()]) };
  });
  const { state } = found;
  const isResumed = state.kind === 'none' && from !== undefined && restoredLately(space) === from;
  if (isResumed) run.note(`an earlier run has restored ${from}; this one finishes the recovery`);
  else if (from !== undefined && (state.kind === 'none' || state.kind === 'quorum'))
    throw await restoresNothing(run, request, found, from);
  request.tell(state);
  if (state.kind === 'none') {
    // the undamaged members may only need to be started; the damaged ones fail
    if (state.damaged.size && !state.hasQuorum) await applyCluster(run, request).catch(ignoreFailure(run));
    const kept = state.hasQuorum || state.damaged.size ? await discardDamaged(run, request) : new Map();
    const applied = await finish();
    await removeFiles([markOf(space)]);
    return { ...applied, kept };
  }
  const checked = await chooseData(run, request, found, state);
  run.note(`restoring ${space.show(checked.file)}`);
  const { kept, first } = await restoreChosen(run, request, state, checked);
  if (from !== undefined) await markRestored(space, from);
  // the objects in the snapshot can name other addresses and CAs
  const applied = await finish();
  await removeFiles([markOf(space)]);
  return { ...(first ?? applied), unreached: applied.unreached, restored: checked.file, kept };
}

const ignoreFailure = (run: Run) => (error: unknown) => {
  if (run.signal.aborted || !(error instanceof BootstrapError) || error.code !== 'failed') throw error;
};

/** Between the restore and the end of `recover --from`, this file has the snapshot: the same command must resume, and not fail. */
const markOf = ({ dir }: Workspace): string => join(dir, SNAPSHOT_FOLDERS[0], '.restored');

/** Milliseconds after which the same command is a new request. */
const RESUMED_MS = 864e5;

async function markRestored(space: Workspace, from: string): Promise<void> {
  await makeFolderOf(markOf(space), space.dir);
  await writeFileAtomic(markOf(space), from, 0o600);
}

function restoredLately(space: Workspace): string | undefined {
  const since = statSync(markOf(space), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  return Date.now() - since < RESUMED_MS ? readFileSync(markOf(space), 'utf8') : undefined;
}

/** The error for `--from` while members have data, with the commands that would restore it. */
async function restoresNothing(
  run: Run,
  request: RecoverRequest,
  { state, instance }: Found,
  from: string,
): Promise<BootstrapError> {
  const command = (source: string) => `\`bootstrap etcd restore ${shellQuoted(source)}\``;
  const groups = isS3Url(from) ? snapshotsAt(await listBackups(run, request, from), instance) : [];
  if (isS3Url(from) && !groups.length) return noSnapshotAt(from);
  const commands = groups.length ? choiceLines(groups, ({ url }) => command(url)) : [command(from)];
  const [why, first] =
    state.kind === 'quorum'
      ? [
          `${listed(state.holders)} still ${state.holders.length > 1 ? 'have' : 'has'} undamaged etcd data`,
          'Afterwards, this',
        ]
      : ['etcd has enough undamaged data for its quorum', 'This'];
  const hint = [
    '`bootstrap recover` without --from repairs the cluster with that data.',
    `${first} replaces it by the snapshot:`,
  ].join(' ');
  return new BootstrapError('refused', `${from} was not restored, because ${why}`, {
    hint: [hint, ...commands].join('\n  '),
  });
}

type Lost = Exclude<EtcdDataState, { kind: 'none' }>;

/** The data that the cluster continues with, as a snapshot that has passed the checks. */
async function chooseData(
  run: Run,
  request: RecoverRequest,
  { instance }: Found,
  state: Lost,
): Promise<CheckedSnapshot> {
  const { space, loaded, from } = request;
  const own = await renderInMemory({ space, loaded });
  if (from !== undefined) return fetchChecked(run, own, from);
  if (state.kind === 'all') return newestSnapshot(run, own, instance);
  if (state.kind === 'unfinished') return fetchChecked(run, own, await unfinishedSnapshot(space, state));
  const backups = (await availableSnapshots(run, own)).filter((each) => each.instance === (instance ?? ''));
  const best = await withChange(run, { space, loaded }, async (opened: ConnectedCluster) => {
    await refreshAll(opened.connections);
    return saveBestMember(run, opened, state.holders, instance ?? '');
  });
  // the member may have been off for days, or its disk may be from an older snapshot of its machine
  const backup = await firstUsable(run, own, byInstance(backups, instance)[0]?.slice(0, 1) ?? []).catch(
    (error: unknown) => {
      if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;
      run.warn(
        `the newest snapshot could not be compared with the data of the members: ${error.message}`,
        withSlowHint(error.timedOut),
      );
    },
  );
  if (!backup || backup.contents.revision <= best.revision) return fetchChecked(run, own, best.file);
  run.note(`the data of ${listed(state.holders)} (revision ${best.revision}) is older than the newest snapshot`);
  await removeSaved([best]);
  return backup;
}

async function unfinishedSnapshot(
  { dir }: Workspace,
  { begun, restore: { sha256, time } }: Extract<Lost, { kind: 'unfinished' }>,
): Promise<string> {
  for (const file of snapshotsIn(dir).toSorted((a, b) => takenAt(b).localeCompare(takenAt(a)))) {
    const sum = readNote(file)?.sha256 ?? (await readSnapshotFile(file, file).catch(() => undefined))?.sha256;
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
  state: Lost,
  checked: CheckedSnapshot,
): Promise<{ kept: Kept; first?: Applied }> {
  const { space, loaded, confirmLoss: confirm } = request;
  const { file, snapshot, unread, newer } = checked;
  const restored = { space, loaded, file, snapshot, acceptsUnknown: false, confirm };
  if (state.kind === 'unfinished' && state.restore.state !== 'awaited') {
    const isAnew = state.isShort || !findUnfinishedRestore([...state.begun.values()], snapshot.sha256);
    // restoring only some of the members would create a second cluster
    const nodes = new Set([...state.begun.keys(), ...(isAnew ? state.holders : [])]);
    return { kept: await restore(run, { ...restored, nodes, isAnew }) };
  }
  const outdated = state.kind === 'quorum' ? state.holders.map((name) => [name, OUTDATED] as const) : [];
  const replaced = new Map([...outdated, ...(state.kind === 'unfinished' ? [] : state.damaged)]);
  const kept = replaced.size ? await discardUnlessRestorable(run, request, checked, replaced) : new Map();
  if (!kept) return { kept: await restore(run, { ...restored, nodes: new Set(replaced.keys()), isAnew: true }) };
  if (!replaced.size) await confirm(restorePointOf(space, checked));
  // workers may have these too
  if (newer) await openPkiStore(space.dir).write([{ path: GENERATIONS, content: generationsText(newer) }]);
  const first = await createEmptyCluster(run, request, snapshot.sha256, unread);
  if (unread.length)
    run.warn(
      'the snapshot contains objects that are encrypted differently than the cluster file requires',
      '`bootstrap encryption rotate --apply` rewrites them',
    );
  await restore(run, { ...restored, confirm: async () => undefined });
  return { kept, first };
}

const OUTDATED: Damage = { kind: 'outdated', evidence: 'there is a newer snapshot' };

/**
 * Restoring in place keeps the workloads running, because kubelets never see an empty cluster. That is impossible if the API servers
 * need old keys first, or a revision is not confirmed: no change can be confirmed without etcd. Then the data is moved aside.
 * @returns undefined if the snapshot can be restored in place
 */
function discardUnlessRestorable(
  run: Run,
  { space, loaded, confirmLoss }: RecoverRequest,
  checked: CheckedSnapshot,
  replaced: ReadonlyMap<string, Damage>,
): Promise<Kept | undefined> {
  return withChange(run, { space, loaded, needed: new Set(replaced.keys()) }, async ({ rendered, connections }) => {
    const nodes = connections.controlPlane.filter(({ name }) => replaced.has(name));
    const unread = await unreadable(loaded.cluster, rendered, checked.snapshot, await providersOn(nodes));
    const facts = [...(await recordsOn(nodes)).values()];
    if (!unread.length && !facts.some(unconfirmedIn)) return undefined;
    run.warn(
      'the nodes need other files first, so a new etcd cluster is created; pods may restart until the snapshot is restored to it',
    );
    await confirmLoss(restorePointOf(space, checked));
    return discardMembers(run, connections, replaced);
  });
}

/** While no etcd member runs. */
const restorePointOf = ({ dir }: Workspace, { file, snapshot, contents }: CheckedSnapshot): RestorePoint => ({
  time: noteOf(dir, file, snapshot.sha256)?.time ?? (takenAt(file) || undefined),
  revision: contents.revision,
  keys: contents.values.size,
  living: undefined,
});

/** Like `apply`, for a new etcd cluster that will get the data of a snapshot. @param sha256 of the snapshot */
function emptyClusterTasks(sha256: string): TasksFor {
  // recorded on the nodes until the snapshot is restored
  const awaitRestore: Task = ({ connections }) => ({
    when: always,
    run: () =>
      Promise.all(connections.controlPlane.map(({ agent }) => agent.awaitRestore(sha256, timeInName(Date.now())))),
  });
  return replaceTasks(
    APPLY,
    [runPreflightChecks, (input) => preflightTask(input, true)],
    [testBucket, (input) => planBucketTest(input, true)],
    [checkForEarlierCluster],
    [installNewPackages, installMissingPackages],
    [recordInstance, instanceTask('recovered')],
    [recordGeneration, awaitRestore, recordGeneration],
    [updateControlPlane, controlPlaneTask({ createsNewEtcd: true })],
    [upgradeInstalledPackages],
    // the data is restored first
    [startEarlyObjects],
    [createCoreDns],
    [updateCoreDns],
    [awaitFirstPods],
    [verifyCluster],
    [rejectSkippedCharts],
  );
}

/** Creates an empty cluster that can decrypt the content of the snapshot. */
async function createEmptyCluster(
  run: Run,
  request: RecoverRequest,
  sha256: string,
  unread: readonly ResourceEncryption[],
) {
  const forget = await readAlso(openPkiStore(request.space.dir), unread);
  let isDecided = false;
  const onConfirmed = async () => {
    isDecided = true;
    await request.onConfirmed?.();
  };
  try {
    return await applyCluster(run, { ...request, tasks: emptyClusterTasks(sha256), onConfirmed });
  } catch (error) {
    // old keys are copied to the nodes only for this purpose
    if (!isDecided) await forget();
    throw error;
  }
}
