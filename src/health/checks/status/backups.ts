/** The findings of `status` about scheduled etcd snapshots, and about the copy of the cluster directory in the bucket. */

import type { NodeFacts } from '../../../machines/node-facts.ts';
import { isoSeconds, oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { isReached, type ReachedNode } from '../../state/node-state.ts';
import type { ClusterObservation } from './observe.ts';
import type { NodeStatus, Status } from './status.ts';

/** Problems with the scheduled snapshots of a node. */
export function backupFindings({ backup }: NodeStatus, { contact }: ReachedNode): readonly Finding[] {
  const { unrestorable } = contact.facts;
  const upload = backup?.upload;

  const found: Finding[] = [];
  if (backup?.problem) found.push(finding('warning', 'snapshot-failed', { why: backup.problem }));
  else if (backup?.late) found.push(finding('warning', 'snapshot-late', { at: backup.at }));
  if (unrestorable !== undefined)
    found.push(finding('warning', 'snapshot-unrestorable', { why: oneLine(unrestorable, 600) }));
  if (upload?.problem) found.push(finding('warning', 'upload-failed', { at: upload.at, why: upload.problem }));
  return found;
}

const newest = <T extends { readonly time: number }>(copies: readonly T[]): T | undefined =>
  copies.toSorted((a, b) => b.time - a.time)[0];

/**
 * The state of the copy of the cluster directory in the bucket, according to the nodes that upload there. A "generation"
 * identifies the CAs, keys and control-plane nodes of a directory; `generationForBucket` is the one that the copy should have.
 */
export function directoryStatus({ nodes, generationForBucket }: ClusterObservation): {
  readonly status: Status['uploadedDirectory'];
  readonly findings: readonly Finding[];
} {
  const uploaders = nodes
    .filter(isReached)
    .map(({ contact }) => contact.facts)
    .filter(({ upload }) => upload);
  if (generationForBucket === undefined || !uploaders.length) return { status: undefined, findings: [] };

  const uploaded = newest(uploaders.flatMap(({ directory }) => directory ?? []));
  const pending = newest(uploaders.flatMap(({ pendingDirectory }) => pendingDirectory ?? []));
  const found = directoryFinding(uploaded, pending, generationForBucket);
  return { status: { at: uploaded && isoSeconds(uploaded.time), current: !found }, findings: found ? [found] : [] };
}

function directoryFinding(
  uploaded: NodeFacts['directory'],
  pending: NodeFacts['pendingDirectory'],
  generation: string,
): Finding | undefined {
  if (pending && pending.time > (uploaded?.time ?? 0))
    return finding('warning', 'directory-pending', {
      at: isoSeconds(pending.time),
      why: oneLine(pending.problem, 400),
    });
  if (!uploaded) return finding('warning', 'directory-missing', undefined);
  if (uploaded.generation !== generation)
    return finding('warning', 'directory-outdated', { at: isoSeconds(uploaded.time) });
  if (uploaded.missing) return finding('warning', 'directory-incomplete', { files: oneLine(uploaded.missing, 400) });
  return undefined;
}
