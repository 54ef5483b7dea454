import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { timeInWords } from '../../../util/text.ts';
import { fetchSnapshot } from '../../../workflows/backup/fetch-snapshot.ts';
import { type RestorePoint, restoreCluster } from '../../../workflows/recovery/restore.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { ETCD_RESTORE_OPTIONS } from '../../definitions/etcd.ts';
import { awaitNewMachines } from '../../new-machines.ts';
import { keptLines } from '../../output/apply-text.ts';
import { confirm, consentFor, rejectIfCannotAsk } from '../../rollout/rollout-request.ts';
import { withRun } from '../../run.ts';
import { openCluster } from '../../workspace.ts';

/** `etcd restore`: restores a snapshot on all control-plane nodes. */
export async function etcdRestore(options: OptionsOf<typeof ETCD_RESTORE_OPTIONS>, source = ''): Promise<number> {
  const { io, workspace, config, cluster } = await openCluster(options, 'keep-pods');
  if (cluster.etcd.kind === 'external') {
    throw new BootstrapError('usage', 'the etcd of this cluster is external', {
      hint: 'restore the snapshot on its machines, with `etcdutl snapshot restore`',
    });
  }

  const nodes = cluster.controlPlaneNodes.map(({ name }) => name);
  const consent = consentFor(workspace, cluster, new Set(nodes), options.yes);
  rejectIfCannotAsk(io, consent);
  await awaitNewMachines({ io, cluster }, options, nodes);

  const saying = 'stopping; run the same command again to resume; press Ctrl-C again to exit immediately';
  const command = 'bootstrap etcd restore';
  const file = await withRun(io, { command }, (run) => fetchSnapshot(run, { workspace, config }, source));
  const kept = await withRun(io, { command, locked: workspace, saying }, (run) =>
    restoreCluster(run, {
      workspace,
      config,
      file,
      acceptsUnknown: options.acceptUnknown === true,
      confirm: async (restorePoint) => {
        io.note(restoreSummary(restorePoint, nodes));
        await confirm(io, 'Continue?', consent);
      },
    }),
  );

  io.result({ restored: file, kept: Object.fromEntries(kept) }, () =>
    [`Restored ${workspace.show(file)} on ${nodes.join(', ')}.`, ...keptLines(kept)].join('\n'),
  );
  io.note(
    `${suggest('bootstrap plan')} shows API objects that were applied after that snapshot; ${suggest('bootstrap apply')} applies them again`,
  );
  return 0;
}

/**
 * What the user confirms before a restore: the state that returns, and what is lost.
 * @param others a line for each snapshot or database that was not chosen
 */
export function restoreSummary(
  { time, revision, keys, currentRevision, isServed, lostNodes = [] }: RestorePoint,
  nodes: readonly string[],
  others: readonly string[] = [],
): string {
  const lines = [`The cluster returns to its state at ${timeText(time)}: revision ${revision}, ${keys} keys.`];
  if (others.length) lines.push('Other data, which is not used:', ...others.map((line) => `  ${line}`));

  if (currentRevision === undefined) lines.push('Later changes are lost, if there were any.');
  else lines.push(`Later changes are lost; the current revision is ${currentRevision}.`);
  if (lostNodes.length)
    lines.push(
      `These Nodes have joined later, and are lost: ${lostNodes.join(', ')}.`,
      'Those in the cluster file register again. On the others, run `systemctl restart kubelet` afterwards.',
    );
  if (isServed)
    lines.push(
      'etcd may still accept writes. The database of a member is copied again after you confirm, but writes from then until etcd stops are lost.',
    );

  lines.push(`etcd and the API servers on ${nodes.join(', ')} stop for about half a minute; pods keep running.`);
  return lines.join('\n');
}

function timeText(time: string | undefined): string {
  if (time === undefined) return 'an unknown time';
  const age = timeInWords(Date.now() - Date.parse(time));
  return `${time.replace('T', ' ').replace('Z', ' UTC')}, ${age} ago`;
}
