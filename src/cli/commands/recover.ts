import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { makeDirectory } from '../../util/atomic-file.ts';
import { listed } from '../../util/text.ts';
import { downloadSnapshot, isS3Url } from '../../workflows/backup/bucket.ts';
import { downloadDirectory } from '../../workflows/backup/directory.ts';
import { checkChange } from '../../workflows/change-cluster-file.ts';
import { moveNodes } from '../../workflows/nodes/change-nodes.ts';
import { type EtcdDataState, recover as recoverNow } from '../../workflows/recover.ts';
import { processIo } from '../io.ts';
import { awaitNewMachines, checkSshOptions, type SshOptions } from '../new-machines.ts';
import { type ApplyOptions, confirm, consentFor } from '../rollout/rollout-request.ts';
import { withRun } from '../run.ts';
import { unlockCopies } from '../unlock.ts';
import { openCluster, withLock, workspace } from '../workspace.ts';
import { applyOpened } from './apply.ts';
import { restoreSummary } from './etcd/restore.ts';

interface RecoverOptions extends ApplyOptions, SshOptions {
  readonly from?: string;
  /** `NAME=ADDRESS`. */
  readonly address?: readonly string[];
}

/** `recover`: repairs a cluster that has lost its etcd quorum or data, without using its API. */
export async function recover(options: RecoverOptions): Promise<number> {
  const { from, address = [] } = options;
  const [io, space] = [processIo(options), workspace(options)];
  const url = isS3Url(from) ? from : undefined;
  checkSshOptions(options);
  if (url && !existsSync(space.clusterFile)) {
    await makeDirectory(space.dir, 0o755);
    // selects the user's identities
    await unlockCopies(io, space, []);
    await withRun(io, { command: 'bootstrap recover', locked: space }, (run) => downloadDirectory(run, space, url));
  }
  if (address.length) {
    const change = await checkChange(space, options, (input) => moveNodes(input, address));
    await withLock(space.dir, 'bootstrap recover', io, change.write);
    io.note(`${change.current.shown}: ${change.said}`);
  }
  const opened = await openCluster(options);
  await awaitNewMachines(opened, options);
  const { cluster } = opened;
  const nodes = cluster.controlPlaneNodes.map(({ name }) => name);
  const consent = consentFor(space, cluster, new Set(nodes), options.yes);
  return applyOpened(opened, options, async (run, request) =>
    recoverNow(run, {
      ...request,
      from: url ? await downloadSnapshot(run, opened, url) : from && resolve(from),
      tell: (damage, snapshot) => io.note(damageLines(damage, snapshot && space.show(snapshot)).join('\n')),
      confirmLoss: async (loss) => {
        io.note(restoreSummary(loss, nodes));
        await confirm(io, 'Continue?', consent);
      },
    }),
  );
}

function damageLines(damage: EtcdDataState, snapshot: string | undefined): readonly string[] {
  switch (damage.kind) {
    case 'quorum': {
      const { holders, lost, elsewhere } = damage;
      const gone = lost.length ? `${listed(lost)} ${lost.length === 1 ? 'has' : 'have'} no data, ` : '';
      const others = `etcd also has the members ${listed(elsewhere)}, whose machines are not in the cluster file and were not checked. If they may still be running, shut them down first.`;
      return [
        `etcd has lost its quorum: ${gone}${listed(holders)} still ${holders.length === 1 ? 'has' : 'have'} data.`,
        ...(elsewhere.length ? [others] : []),
        'A new etcd cluster starts with the most up-to-date data, and the other nodes join it. Removed members must never return: keep their old machines off, or reset them.',
      ];
    }
    case 'all': {
      const backups = `There are snapshots on ${listed(damage.backups)}. If they are newer, copy one to this machine and use it with --from.`;
      return [
        'No control-plane node has etcd data. First check that their disks are mounted.',
        ...(damage.backups.length ? [backups] : []),
        ...(snapshot === undefined ? [] : [`A new etcd cluster is created, and ${snapshot} is restored to it.`]),
      ];
    }
    case 'unfinished': {
      const { time, state } = damage.restore;
      return [
        `An earlier run was interrupted while it restored etcd on ${listed([...damage.begun.keys()])} (${time}).`,
        ...(state === 'awaited' ? ['The cluster is empty until the restore is complete.'] : []),
        ...(snapshot === undefined ? [] : [`This run continues with ${snapshot}.`]),
      ];
    }
    default:
      return ['etcd has enough data for its quorum: `bootstrap apply` repairs the rest.'];
  }
}
