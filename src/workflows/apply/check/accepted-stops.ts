import { type ChangeProgress, defineTaskState } from '../change.ts';

/**
 * Passes the pod stops that the plan has announced (`pod-capacity.ts`) to the tests after the change, so that they
 * cause no rollback.
 */

/** The nodes on which the user has accepted that running pods stop. */
interface AcceptedStops<Names = ReadonlySet<string>> {
  /** Their pods no longer fit. */
  readonly overfullNodes: Names;
  /** Their kubelet rejects running pods for their sysctls. */
  readonly rejectingNodes: Names;
}

const accepted = defineTaskState(
  (): AcceptedStops<Set<string>> => ({ overfullNodes: new Set(), rejectingNodes: new Set() }),
);

export function acceptStops(change: ChangeProgress, kind: keyof AcceptedStops, nodes: readonly string[]): void {
  for (const node of nodes) accepted(change)[kind].add(node);
}

export const acceptedStops = (change: ChangeProgress): AcceptedStops => accepted(change);
