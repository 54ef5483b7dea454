import { isoSeconds, oneLine } from '../../util/text.ts';
import { isReached, type NodeState } from '../node-state.ts';
import type { ClusterObservation } from './observe.ts';
import { type NodeStatus, type Problem, problem, type Status } from './status.ts';

/** Problems with the scheduled snapshots of a node. */
export const backupProblems = (status: NodeStatus, observed: NodeState): readonly Problem[] => [
  ...snapshotProblems(status),
  ...restoreProblems(observed),
  ...uploadProblems(status),
];

function uploadProblems({ node, backup }: NodeStatus): readonly Problem[] {
  if (!backup?.upload?.problem) return [];
  const { at, problem: why } = backup.upload;
  const newest =
    at === undefined ? 'the bucket has no snapshot of it' : `its newest snapshot in the bucket is from ${at}`;
  const hint = `it is repeated every five minutes, or now by \`systemctl restart bootstrap-upload\` on ${node}`;
  return [problem('warning', 'backup-upload', `its last upload failed, and ${newest}: ${why}`, hint)];
}

function snapshotProblems({ node, backup }: NodeStatus): readonly Problem[] {
  if (!backup) return [];
  if (backup.problem) {
    const hint = `\`systemctl start bootstrap-backup\` on ${node} takes a new one; \`journalctl -u bootstrap-backup\` there shows details`;
    return [problem('warning', 'backup', `its last etcd snapshot failed: ${backup.problem}`, hint)];
  }
  if (!backup.late) return [];
  const what = `${backup.at === undefined ? 'it has no etcd snapshot yet' : `its newest etcd snapshot is from ${backup.at}`}, and two were due since then`;
  const hint = `\`systemctl status bootstrap-backup.timer bootstrap-backup\` on ${node} shows why; \`systemctl restart bootstrap-backup.timer\` there starts the timer again`;
  return [problem('warning', 'backup', what, hint)];
}

function restoreProblems({ node, contact }: NodeState): readonly Problem[] {
  const why = contact.kind === 'reached' ? contact.facts.unrestorable : undefined;
  if (why === undefined) return [];
  const what = `a snapshot could not be restored there while etcd is down: ${oneLine(why, 600)}`;
  return [problem('warning', 'backup-restore', what, `\`systemctl start bootstrap-backup\` on ${node} tests it again`)];
}

const newest = <T extends { readonly time: number }>(copies: readonly T[]): T | undefined =>
  copies.toSorted((a, b) => b.time - a.time)[0];

/** The copy of the cluster directory in the bucket, according to the nodes that upload there. */
export function directoryStatus({ nodes, generationForBucket }: ClusterObservation): {
  readonly status: Status['uploadedDirectory'];
  readonly problems: readonly Problem[];
} {
  const all = nodes.filter(isReached).flatMap(({ contact: { facts } }) => (facts.upload ? [facts] : []));
  if (generationForBucket === undefined || !all.length) return { status: undefined, problems: [] };
  const copy = newest(all.flatMap(({ directory }) => directory ?? []));
  const pending = newest(all.flatMap(({ pendingDirectory }) => pendingDirectory ?? []));
  const at = copy && isoSeconds(copy.time);
  const result = (what?: string, hint = '`bootstrap apply` uploads it') => ({
    status: { at, current: what === undefined },
    problems: what === undefined ? [] : [problem('warning', 'backup-directory', what, hint)],
  });
  if (pending && pending.time > (copy?.time ?? 0))
    return result(
      `the cluster directory of ${isoSeconds(pending.time)} is not in the bucket: ${oneLine(pending.problem, 400)}`,
      'the nodes repeat the upload every five minutes, and upload no snapshots before it; `bootstrap apply` repeats it now',
    );
  if (!copy) return result('no upload of the cluster directory is recorded, and snapshots are useless without it');
  if (copy.generation !== generationForBucket)
    return result(
      `the cluster directory in the bucket (${at}) has other CAs, keys or control-plane nodes than this one`,
    );
  if (!copy.missing) return result();
  const hint = 'copy these files into the cluster directory, then run `bootstrap apply`';
  return result(`the cluster directory in the bucket lacks ${oneLine(copy.missing, 400)}`, hint);
}
