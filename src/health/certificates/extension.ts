/** Checks the timer with which a node extends the validity of its own certificates (`spec.pki.extendOnNodes`). */

import { oneLine } from '../../util/text.ts';
import { type Finding, finding } from '../causes/table.ts';
import type { NodeState } from '../state/node-state.ts';

/** Warns if a node should extend its certificates, but its timer is missing or stopped, or has failed. */
export function extensionFindings({ node, contact, certificates }: NodeState): readonly Finding[] {
  if (contact.kind !== 'reached') return [];

  const { extension } = contact.facts;
  if (!extension)
    return certificates.some(({ isExtendable }) => isExtendable)
      ? [finding('warning', 'extension-missing', undefined, { node })]
      : [];

  const why = extension.isScheduled ? oneLine(extension.problem, 400) : 'its timer is stopped';
  return why ? [finding('warning', 'extension-failed', { why }, { node })] : [];
}
