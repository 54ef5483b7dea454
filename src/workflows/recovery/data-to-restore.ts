/**
 * The entry to the choice of data in `recover`: the snapshot of an interrupted restore, the one of `--from`, or the
 * newest (select-data.ts).
 */

import { snapshotsIn } from '../../directory/snapshot-files.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { refreshAll } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { listed } from '../../util/text.ts';
import { isS3Url, listBackups, noSnapshotAt, snapshotsAt } from '../backup/bucket.ts';
import { readSnapshotFile } from '../backup/check-snapshot.ts';
import { choiceLines } from '../backup/instances.ts';
import { readNote, takenAt } from '../backup/snapshot.ts';
import { readMembers } from './candidates.ts';
import { holdersIn, isAlive } from './data-state.ts';
import type { Lost, Unfinished } from './decide.ts';
import { fetchChecked, type Selected, selectNamed, selectNewest } from './select-data.ts';
import type { Found, RecoverRequest, RecoverySession } from './session.ts';

/**
 * The error for `--from` while members have data, with the commands that would restore it.
 * @param newer the nodes with newer data than the snapshot, if they have no quorum
 */
export async function snapshotRejectedError(
  run: Run,
  request: RecoverRequest,
  { instance }: Found,
  from: string,
  newer: readonly string[],
): Promise<BootstrapError> {
  const command = (source: string) => suggest(`bootstrap etcd restore ${shellQuoted(source)}`);
  const groups = isS3Url(from) ? snapshotsAt(await listBackups(run, request, from), instance) : [];
  if (isS3Url(from) && !groups.length) return noSnapshotAt(from);

  const commands = groups.length ? choiceLines(groups, ({ url }) => command(url)) : [command(from)];
  const have = newer.length > 1 ? 'have' : 'has';
  const why = newer.length
    ? `${listed(newer)} still ${have} undamaged etcd data`
    : 'etcd has enough undamaged data for its quorum';
  const first = newer.length ? 'Afterwards, this' : 'This';
  const hint = [
    `${suggest('bootstrap recover')} without --from repairs the cluster with that data.`,
    `${first} replaces it by the snapshot:`,
  ].join(' ');
  return new BootstrapError('refused', `${from} was not restored, because ${why}`, {
    hint: [hint, ...commands].join('\n  '),
  });
}

/** Chooses the data that the cluster continues with, and copies it to the cluster directory. */
export async function selectData(
  session: RecoverySession,
  request: RecoverRequest,
  found: Found<Lost>,
): Promise<Selected> {
  const { run, downloads: fetched } = session;
  const { workspace, from } = request;
  const { observed, instance, state } = found;
  const opened = await session.cluster();

  if (state.kind === 'unfinished') {
    const source = from ?? workspace.show(await unfinishedSnapshot(workspace, state));
    const checked = await fetchChecked(run, opened, source, fetched);
    // a running quorum may only be replaced by the snapshot that was being restored. The state `awaited` is exempt: that
    // quorum is the empty cluster that was created for the restore
    const replacesQuorum = isAlive(observed) && state.restore.state !== 'awaited';
    if (replacesQuorum && checked.snapshot.sha256 !== state.restore.sha256)
      throw await snapshotRejectedError(run, request, found, source, []);
    return { checked, source, others: [], lostNodes: [] };
  }

  await refreshAll(opened.connections);
  const holders = holdersIn(observed);
  // members whose data is neither damaged nor disputed, and (`silent`) those of them that do not respond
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

/** Finds the file of the snapshot that an interrupted run was restoring, by its checksum. */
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
  const hint = `specify it with ${suggest('bootstrap recover --from FILE')}. ${listed([...begun.keys()])} may have it as /var/lib/bootstrap/snapshots/${sha256}/db`;
  throw new BootstrapError('refused', message, { hint });
}
