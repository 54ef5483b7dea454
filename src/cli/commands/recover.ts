import { resolve } from 'node:path';
import { listed } from '../../util/text.ts';
import { type EtcdDataState, recover as recoverNow } from '../../workflows/recover.ts';
import { type ApplyOptions, confirm, consentFor } from '../rollout/rollout-request.ts';
import { openCluster } from '../workspace.ts';
import { applyOpened } from './apply.ts';
import { restoreSummary } from './etcd/restore.ts';

/** `recover`: repairs a cluster that has lost its etcd quorum or data, without using its API. */
export async function recover(options: ApplyOptions & { readonly from?: string }): Promise<number> {
  const opened = await openCluster(options);
  const { io, space, cluster } = opened;
  const nodes = cluster.controlPlaneNodes.map(({ name }) => name);
  const consent = consentFor(space, cluster, new Set(nodes), options.yes);
  return applyOpened(opened, options, (run, request) =>
    recoverNow(run, {
      ...request,
      from: options.from === undefined ? undefined : resolve(options.from),
      tell: (damage, snapshot) => io.note(damageText(damage, snapshot && space.show(snapshot))),
      confirmLoss: async (loss) => {
        io.note(restoreSummary(loss, nodes));
        await confirm(io, 'Continue?', consent);
      },
    }),
  );
}

const othersText = (members: readonly string[]) =>
  `etcd also has the members ${listed(members)}, whose machines are not in the cluster file and were not checked. If they may still be running, shut them down first.`;

const backupsText = (nodes: readonly string[]) =>
  `There are snapshots on ${listed(nodes)}. If they are newer, copy one to this machine and use it with --from.`;

function damageText(damage: EtcdDataState, snapshot: string | undefined): string {
  switch (damage.kind) {
    case 'quorum': {
      const { holders, lost, elsewhere } = damage;
      const gone = lost.length ? `${listed(lost)} ${lost.length === 1 ? 'has' : 'have'} no data, ` : '';
      return [
        `etcd has lost its quorum: ${gone}${listed(holders)} still ${holders.length === 1 ? 'has' : 'have'} data.`,
        ...(elsewhere.length ? [othersText(elsewhere)] : []),
        'A new etcd cluster starts with the most up-to-date data, and the other nodes join it. Removed members must never return: keep their old machines off, or reset them.',
      ].join('\n');
    }
    case 'all':
      return [
        'No control-plane node has etcd data. First check that their disks are mounted.',
        ...(damage.backups.length ? [backupsText(damage.backups)] : []),
        ...(snapshot === undefined ? [] : [`A new etcd cluster is created, and ${snapshot} is restored to it.`]),
      ].join('\n');
    case 'unfinished': {
      const { time, state } = damage.restore;
      return [
        `An earlier run was interrupted while it restored etcd on ${listed([...damage.begun.keys()])} (${time}).`,
        ...(state === 'awaited' ? ['The cluster is empty until the restore is complete.'] : []),
        ...(snapshot === undefined ? [] : [`This run continues with ${snapshot}.`]),
      ].join('\n');
    }
    default:
      return 'etcd has enough data for its quorum: `bootstrap apply` repairs the rest.';
  }
}
