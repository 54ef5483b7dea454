import { reportOf } from '../../health/etcd/data/members.ts';
import { isDisagreement } from '../../health/etcd/data/verdict.ts';
import { dataForQuorum, readMembership } from '../../health/etcd/data/voters.ts';
import type { Survey, Surveyed } from '../survey.ts';

/**
 * Finds out whether enough control-plane nodes still have etcd data for a quorum. Otherwise the cluster needs
 * `recover`.
 */

/**
 * Finds the nodes with usable etcd data, and whether they are enough for a quorum. An unreachable node is assumed to have data.
 * @throws BootstrapError if a node cannot be read
 */
export async function surveyQuorumData(
  { controlPlane, nodes }: Pick<Surveyed, 'controlPlane' | 'nodes'>,
  found: Survey,
) {
  const { members } = found.view.etcd;
  const reports = (await Promise.all(controlPlane.map((node) => reportOf(node, members)))).flat();
  // a report that the data of two members differs does not show which one is wrong, so it does not count as damage
  const damaged = reports.filter(([, report]) => !isDisagreement(report)).map(([name]) => name);

  const usable = nodes.filter((name) => found.nodes.get(name)?.facts.etcdData.length !== 0 && !damaged.includes(name));
  return dataForQuorum(await readMembership(controlPlane, nodes, members), usable);
}

/** Whether some nodes have no etcd data, and the others cannot form a quorum. */
export async function lacksDataForQuorum(request: Surveyed, found: Survey): Promise<boolean> {
  const { nodes, etcd } = found.situation;
  const nodesWithData = nodes.filter(({ facts }) => facts.etcdData.length);
  // no recovery is needed if etcd is external or has a quorum, if no node has data (a new cluster), or if all nodes have data
  if (!etcd || etcd.healthy.size || !nodesWithData.length || nodesWithData.length === nodes.length) return false;

  return !(await surveyQuorumData(request, found)).isEnough;
}
