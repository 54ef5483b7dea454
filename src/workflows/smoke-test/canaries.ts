/** Chooses the canaries: the few nodes that run the test pod, each for a group of nodes that get the same change. */

import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { groupByKey } from '../../util/text.ts';

const MAX_CANDIDATES = 3;

/**
 * The nodes that may become a canary, which runs the test pod on behalf of its group. A group has the nodes with the same role,
 * node group and kind of change. Its first candidate that accepts the pod is used.
 * @param changes in the order of the rollout
 */
export function listCanaryCandidates(
  changes: readonly { readonly machine: ManagedNode; readonly kind: string }[],
  perGroup = MAX_CANDIDATES,
): readonly (readonly string[])[] {
  const groups = groupByKey(
    changes.map(({ machine: { name, node }, kind }) => [[node.role, node.group, kind].join(), name]),
  );
  return [...groups.values()].map((names) => names.slice(0, perGroup));
}

/** The next candidate in the group of a canary that can no longer run the test pod. */
export function findSubstitute(
  candidates: readonly (readonly string[])[],
  tested: readonly string[],
  canary: string,
): string | undefined {
  return candidates
    .filter((group) => group.includes(canary))
    .flat()
    .find((node) => !tested.includes(node));
}
