import { type Move, moveText, needsRestore, observeMove } from '../../health/etcd-data/addresses.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { Survey, Surveyed } from '../survey.ts';

type Nodes = Pick<Surveyed, 'controlPlane' | 'nodes'>;

export const surveyMove = ({ controlPlane, nodes }: Nodes, found: Survey): Promise<Move | undefined> =>
  observeMove(controlPlane, (name) => found.nodes.get(name)?.facts, found.view.etcd.members, nodes.length);

/** @throws BootstrapError `refused` if so many etcd members have new addresses that they cannot form a quorum */
export async function rejectMovedCluster(request: Nodes, found: Survey): Promise<void> {
  const move = await surveyMove(request, found);
  const usable = request.nodes.filter((name) => found.nodes.get(name)?.facts.etcdData.length !== 0);
  if (!move || !needsRestore(move, usable)) return;
  throw new BootstrapError('refused', `${moveText(move)}; no node was changed`, {
    hint: '`bootstrap recover` moves the cluster to the new addresses, with its data',
  });
}
