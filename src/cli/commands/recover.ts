import { existsSync } from 'node:fs';
import { renderInMemory } from '../../directory/cluster-directory.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { type Move, moveText } from '../../health/etcd/data/addresses.ts';
import { type DamagedMembers, damageText } from '../../health/etcd/data/damage.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { makeDirectory } from '../../util/atomic-file.ts';
import { markChanged } from '../../util/changed.ts';
import { BootstrapError } from '../../util/errors.ts';
import { capitalized, listed } from '../../util/text.ts';
import { isS3Url, listBackups, snapshotAt } from '../../workflows/backup/bucket.ts';
import { directoryFor, downloadDirectory } from '../../workflows/backup/directory.ts';
import { type ProvenBackup, proofOf, proveBucket, rejectIncomplete } from '../../workflows/backup/prove-backup.ts';
import { checkChange } from '../../workflows/change-cluster-file.ts';
import { moveNodes } from '../../workflows/nodes/change-nodes.ts';
import type { EtcdDataState } from '../../workflows/recovery/data-state.ts';
import { recover as recoverNow } from '../../workflows/recovery/recover.ts';
import { fetchChecked } from '../../workflows/recovery/select-data.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { RECOVER_OPTIONS } from '../definitions/recover.ts';
import { type Io, processIo } from '../io.ts';
import { awaitNewMachines, checkSshOptions } from '../new-machines.ts';
import { confirm, consentFor } from '../rollout/rollout-request.ts';
import { withRun } from '../run.ts';
import { openCluster, withLock, workspaceFor } from '../workspace.ts';
import { applyOpened } from './apply.ts';
import { restoreSummary } from './etcd/restore.ts';

type RecoverOptions = OptionsOf<typeof RECOVER_OPTIONS>;

const COMMAND = 'bootstrap recover';

/** `recover`: repairs a cluster that has lost its etcd quorum or data, without using its API. */
export async function recover(options: RecoverOptions): Promise<number> {
  const { from, address = [] } = options;
  const io = processIo(options);
  const workspace = workspaceFor(options);
  checkSshOptions(options);
  if (options.dryRun) return verifyBackup(io, workspace, options);

  // the cluster directory is lost too: restore it from the bucket first
  if (from !== undefined && isS3Url(from) && !existsSync(workspace.clusterFile)) {
    await makeDirectory(workspace.dir, 0o755);
    await withRun(io, { command: COMMAND, locked: workspace }, (run) => restoreDirectory(run, workspace, from));
  }
  // `--address`: write the new addresses of the machines to the cluster file first
  if (address.length) {
    const change = await checkChange(workspace, { ...options, keepsPods: true }, (input) => moveNodes(input, address));
    await withLock(workspace.dir, COMMAND, io, change.write);
    if (change.isEdit) markChanged();
    io.note(`${change.current.shown}: ${change.summary}`);
  }

  const opened = await openCluster(options, 'keep-pods');
  await awaitNewMachines(opened, options);

  const { cluster } = opened;
  const nodes = cluster.controlPlaneNodes.map(({ name }) => name);
  const consent = consentFor(workspace, cluster, new Set(nodes), options.yes);
  const ask = async (text: string) => {
    io.note(text);
    await confirm(io, 'Continue?', consent);
  };
  return applyOpened(opened, options, (run, request) =>
    recoverNow(run, {
      ...request,
      from,
      tell: (state, move) => io.note((move ? moveLines(state, move) : stateLines(state)).join('\n')),
      confirmStart: (withoutManifest) =>
        ask(
          `The etcd manifest is missing on ${listed(withoutManifest)}, but the data exists. The manifest will be restored, which starts etcd.`,
        ),
      confirmFinish: () =>
        ask('The restored data is in place, and later writes are kept. The control plane is started if necessary.'),
      confirmLoss: (loss, others) => ask(restoreSummary(loss, nodes, others)),
      confirmDiscard: (damaged, waiting) => ask(discardText(damaged, waiting)),
    }),
  );
}

async function restoreDirectory(run: Run, workspace: Workspace, url: string): Promise<void> {
  const listing = await listBackups(run, undefined, url);
  const copy = directoryFor(listing, snapshotAt(listing));
  const missing = await downloadDirectory(run, workspace, listing, copy);
  run.note(`restored the cluster directory from ${copy.url}`);
  if (missing)
    run.warn(`it lacks ${missing}`, 'if the recovery fails, restore these files, then run the same command again');
}

/** `--dry-run`: checks a backup without any machine. */
async function verifyBackup(io: Io, workspace: Workspace, options: RecoverOptions): Promise<number> {
  const { from } = options;
  if (from === undefined)
    throw new BootstrapError('usage', '--dry-run checks a backup, and needs --from', {
      hint: `${suggest('bootstrap etcd snapshots')} lists the backups; ${suggest('bootstrap status')} shows whether the cluster must be recovered`,
    });

  // `opener` opens the copy of the cluster directory that is downloaded with a backup
  const optionsFor = (dir: string) => ({ ...options, dir, file: undefined });
  const opener = {
    workspace: (dir: string) => workspaceFor({ ...optionsFor(dir), profile: [] }),
    cluster: (dir: string) => openCluster(optionsFor(dir), 'keep-pods'),
  };
  // a backup in a bucket can be checked without a local cluster directory
  const opened = isS3Url(from) && !existsSync(workspace.clusterFile) ? undefined : await openCluster(options, 'keep');
  const backups = await withRun(io, { command: COMMAND }, async (run): Promise<readonly ProvenBackup[]> => {
    if (!opened || isS3Url(from)) return proveBucket(run, opened, from, opener);
    const rendered = await renderInMemory(opened);
    const shown = workspace.show(workspace.dir) || '.';
    rejectIncomplete(rendered, 'the cluster directory');
    return [proofOf(rendered, await fetchChecked(run, rendered, from), from, shown)];
  });

  io.result({ dryRun: true, backups }, () =>
    backups.flatMap(({ snapshot, directory, revision, keys, notChecked }) => [
      `${snapshot} can be restored: revision ${revision}, ${keys} keys`,
      `  with the cluster directory ${directory}`,
      ...notChecked.map((what) => `  not checked: ${what}`),
    ]),
  );
  return 0;
}

const damageLines = (damaged: DamagedMembers) =>
  [...damaged].map(([node, damage]) => `${node}: etcd: ${damageText(damage)}`);

/**
 * What happens to damaged members while the others have a quorum.
 * @param waiting the nodes with correct data whose etcd must start again
 */
export function discardText(damaged: DamagedMembers, waiting: readonly string[]): string {
  const lines = damageLines(damaged);
  lines.push(
    damaged.size
      ? 'That data is moved aside, and a new member on the same machine gets the data of the others. Pods keep running.'
      : 'No member has different data now. The alarm CORRUPT is cleared if it is active.',
  );
  if (waiting.length)
    lines.push(`etcd starts again on ${listed(waiting)}, whose data is right. Until then, the API may be unavailable.`);
  return lines.join('\n');
}

/** Describes a recovery in which the control-plane nodes have new addresses. */
function moveLines(state: EtcdDataState, move: Move): readonly string[] {
  const what =
    state.kind === 'unfinished' ? 'The cluster is moving to new addresses.' : `${capitalized(moveText(move))}.`;
  if (state.kind === 'none') return [what, ...stateLines(state)];

  const isOnlyMoved =
    state.kind === 'quorum' &&
    !state.damaged.size &&
    !state.lost.length &&
    !state.disputed.length &&
    !state.elsewhere.length;
  return [
    what,
    ...(isOnlyMoved ? [] : stateLines(state)),
    'No quorum responds at the old addresses. If these machines are clones, the originals must stay off.',
    'etcd is restored at the new addresses, and its previous data is kept. The control-plane nodes get all changes of the cluster file at the same time.',
  ];
}

/** Describes the state of the etcd data. Its kind names what is lost (the `quorum`, `all` usable data, or `none`), or is `unfinished`. */
function stateLines(state: EtcdDataState): readonly string[] {
  switch (state.kind) {
    case 'quorum':
      return lostQuorumLines(state);
    case 'all':
      return state.damaged.size
        ? [
            ...damageLines(state.damaged),
            'No member can continue with its data, so the newest intact database or snapshot is restored. The damaged data is moved aside.',
          ]
        : [
            'No control-plane node has etcd data. First check that their disks are mounted.',
            'A new etcd cluster is created, and a snapshot is restored to it.',
          ];
    case 'unfinished': {
      const { time, state: step } = state.restore;
      return [
        `An earlier run was interrupted while it restored etcd on ${listed([...state.begun.keys()])} (${time}).`,
        ...(step === 'awaited' ? ['The cluster is empty until the restore is complete.'] : []),
      ];
    }
    default:
      return ['etcd has enough data for its quorum, so no snapshot is needed.'];
  }
}

function lostQuorumLines(state: Extract<EtcdDataState, { kind: 'quorum' }>): readonly string[] {
  const { holders, nonVoters, disputed, lost, elsewhere, damaged } = state;
  const have = (nodes: readonly string[]) => (nodes.length === 1 ? 'has' : 'have');

  const lines = damageLines(damaged);
  if (disputed.length) {
    lines.push(`The etcd members disagree, and no majority shows whether the data of ${listed(disputed, 5)} is right.`);
  } else {
    const gone = lost.length ? `${listed(lost)} ${have(lost)} no data, ` : '';
    lines.push(`etcd has lost its quorum: ${gone}${listed(holders)} still ${have(holders)} data.`);
  }

  if (nonVoters)
    lines.push(`The data of ${listed(nonVoters)} does not count for a quorum: it is not from a voting member.`);
  if (elsewhere.length)
    lines.push(
      `etcd also has the members ${listed(elsewhere)}, whose machines are not in the cluster file and were not checked. If they may still be running, shut them down first.`,
    );
  lines.push(
    'A new etcd cluster starts with the newest intact data, and the other nodes join it. Removed members must never return: keep their old machines off, or reset them.',
  );
  return lines;
}
