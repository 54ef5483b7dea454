import { type Move, moveText, needsRestore, observeMove } from '../../health/etcd/data/addresses.ts';
import { suggest } from '../../util/advice.ts';
import { nothingChanged } from '../../util/changed.ts';
import { BootstrapError } from '../../util/errors.ts';
import { surveyQuorumData } from '../control-plane/quorum-data.ts';
import type { Survey, Surveyed } from '../survey.ts';

/**
 * Detects that the control-plane machines have moved to new addresses, and rejects a move after which etcd has no
 * quorum.
 */

type Nodes = Pick<Surveyed, 'controlPlane' | 'nodes'>;

/** Observes whether the etcd members have new addresses. */
export const surveyMove = ({ controlPlane, nodes }: Nodes, found: Survey): Promise<Move | undefined> =>
  observeMove(controlPlane, (name) => found.nodes.get(name)?.facts, found.view.etcd.members, nodes.length);

/**
 * Whether etcd has no quorum after the move, because too few members have both their old address and undamaged data.
 * @throws BootstrapError if a node cannot be read
 */
export async function lacksQuorumAfter(move: Move, request: Nodes, found: Survey): Promise<boolean> {
  return needsRestore(move, (await surveyQuorumData(request, found)).counted);
}

/** @throws BootstrapError `refused` if so many etcd members have new addresses that they cannot form a quorum */
export async function rejectMovedCluster(request: Nodes, found: Survey): Promise<void> {
  const move = await surveyMove(request, found);
  if (!move || !(await lacksQuorumAfter(move, request, found))) return;
  throw new BootstrapError('refused', `${moveText(move)}; ${nothingChanged('no node')}`, {
    hint: `${suggest('bootstrap recover')} moves the cluster to the new addresses, with its data`,
  });
}
