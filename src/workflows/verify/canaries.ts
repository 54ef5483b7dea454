import type { ManagedNode } from '../../health/managed-node.ts';
import { groupByKey } from '../../util/text.ts';

/**
 * The nodes that get the smoke test: the first control-plane node, and the first worker of each group.
 * @param changes in the order of the rollout. Nodes with a different `kind` of change do not vouch for each other
 */
export function chooseCanaries(changes: readonly { readonly machine: ManagedNode; readonly kind: string }[]) {
  const groups = groupByKey(
    changes.map(({ machine: { name, node }, kind }) => [[node.role, node.group, kind].join(), name]),
  );
  return [...groups.values()].flatMap((names) => names.slice(0, 1));
}
