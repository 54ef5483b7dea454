import { isoSeconds, oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { isReached, type ReachedNode } from '../../state/node-state.ts';
import type { ClusterObservation } from './observe.ts';
import type { NodeStatus, Status } from './status.ts';

/** Problems with the scheduled snapshots of a node. */
export function backupFindings({ backup }: NodeStatus, { contact }: ReachedNode): readonly Finding[] {
  const { unrestorable } = contact.facts;
  const upload = backup?.upload;
  return [
    ...(backup?.problem ? [finding('warning', 'snapshot-failed', { why: backup.problem })] : []),
    ...(backup?.late && !backup.problem ? [finding('warning', 'snapshot-late', { at: backup.at })] : []),
    ...(unrestorable === undefined
      ? []
      : [finding('warning', 'snapshot-unrestorable', { why: oneLine(unrestorable, 600) })]),
    ...(upload?.problem ? [finding('warning', 'upload-failed', { at: upload.at, why: upload.problem })] : []),
  ];
}

const newest = <T extends { readonly time: number }>(copies: readonly T[]): T | undefined =>
  copies.toSorted((a, b) => b.time - a.time)[0];

/** The copy of the cluster directory in the bucket, according to the nodes that upload there. */
export function directoryStatus({ nodes, generationForBucket }: ClusterObservation): {
  readonly status: Status['uploadedDirectory'];
  readonly findings: readonly Finding[];
} {
  const all = nodes.filter(isReached).flatMap(({ contact: { facts } }) => (facts.upload ? [facts] : []));
  if (generationForBucket === undefined || !all.length) return { status: undefined, findings: [] };

  const copy = newest(all.flatMap(({ directory }) => directory ?? []));
  const pending = newest(all.flatMap(({ pendingDirectory }) => pendingDirectory ?? []));
  const at = copy && isoSeconds(copy.time);
  const result = (found?: Finding) => ({ status: { at, current: !found }, findings: found ? [found] : [] });
  if (pending && pending.time > (copy?.time ?? 0))
    return result(
      finding('warning', 'directory-pending', { at: isoSeconds(pending.time), why: oneLine(pending.problem, 400) }),
    );
  if (!copy) return result(finding('warning', 'directory-missing', undefined));
  if (copy.generation !== generationForBucket)
    return result(finding('warning', 'directory-outdated', { at: isoSeconds(copy.time) }));
  return result(
    copy.missing ? finding('warning', 'directory-incomplete', { files: oneLine(copy.missing, 400) }) : undefined,
  );
}
