import { type Move, moveText, needsRestore, observeMove } from '../../health/etcd/data/addresses.ts';
import { reportOf } from '../../health/etcd/data/members.ts';
import { isDisagreement } from '../../health/etcd/data/verdict.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { Survey, Surveyed } from '../survey.ts';

type Nodes = Pick<Surveyed, 'controlPlane' | 'nodes'>;

export const surveyMove = ({ controlPlane, nodes }: Nodes, found: Survey): Promise<Move | undefined> =>
  observeMove(controlPlane, (name) => found.nodes.get(name)?.facts, found.view.etcd.members, nodes.length);

/** Whether too few members have both their old address and undamaged data. @throws BootstrapError if a node cannot be read */
export async function lacksQuorumAfter(move: Move, { controlPlane, nodes }: Nodes, found: Survey): Promise<boolean> {
  const reports = (await Promise.all(controlPlane.map((node) => reportOf(node, found.view.etcd.members)))).flat();
  // a disagreement does not show which member is wrong
  const damaged = reports.filter(([, report]) => !isDisagreement(report)).map(([name]) => name);
  const usable = nodes.filter((name) => found.nodes.get(name)?.facts.etcdData.length !== 0 && !damaged.includes(name));
  return needsRestore(move, usable);
}

/** @throws BootstrapError `refused` if so many etcd members have new addresses that they cannot form a quorum */
export async function rejectMovedCluster(request: Nodes, found: Survey): Promise<void> {
  const move = await surveyMove(request, found);
  if (!move || !(await lacksQuorumAfter(move, request, found))) return;
  throw new BootstrapError('refused', `${moveText(move)}; no node was changed`, {
    hint: '`bootstrap recover` moves the cluster to the new addresses, with its data',
  });
}
