/** Judges the etcd member of one node by what etcd reports, for `components.ts`. `etcd.ts` judges the etcd cluster. */

import { listed, oneLine } from '../../../util/text.ts';
import { damageText } from '../../etcd/data/damage.ts';
import type { DataVerdict } from '../../etcd/data/verdict.ts';
import { type EtcdMemberView, type EtcdView, MAX_LAG_ENTRIES } from '../../etcd/quorum.ts';
import type { NodeState } from '../../state/node-state.ts';
import { type ComponentVerdict, failing, hangsOrSlow, OK, starting, unknown } from './component-verdict.ts';
import type { EtcdObservation } from './observe.ts';

/**
 * The failure of a member according to the comparison of all members' data; undefined if that has found nothing for this node.
 */
export function dataVerdict(node: string, { damaged, blocked, disputed }: DataVerdict): ComponentVerdict | undefined {
  const damage = damaged.get(node);
  if (damage) return failing(damageText(damage), 'etcd-damaged');
  if (disputed.includes(node)) return failing('the members disagree on their data', 'etcd-disputed');
  return blocked.includes(node) ? failing('another member has or had different data', 'etcd-blocked') : undefined;
}

/** The state of the etcd member of one node; undefined if etcd runs elsewhere. */
export function etcdVerdict(seen: NodeState, etcd: EtcdObservation): ComponentVerdict | undefined {
  const { node } = seen;
  if (etcd.kind === 'silent') {
    const timeout = etcd.slow?.get(node);
    return timeout === undefined
      ? failing('no etcd member responds')
      : failing(`its member is slow or hangs: ${oneLine(timeout, 120)}`, 'slow');
  }
  if (etcd.kind !== 'seen') return undefined;

  const member = etcd.view.members.find(({ name }) => name === node);
  if (!member)
    return failing(
      'it is not a member of the etcd cluster',
      wasRemoved(seen, etcd.view) ? 'etcd-removed' : 'unhealthy',
    );

  const { alarms, healthy, problem, version } = member;
  if (alarms.length)
    return failing(
      `alarm ${listed(alarms.map((alarm) => oneLine(alarm, 40)))}`,
      alarms.includes('NOSPACE') ? 'quota-exceeded' : 'unhealthy',
    );
  if (etcd.isThroughApi && version === undefined)
    return unknown(`its member does not respond: ${oneLine(problem ?? '', 120)}`);
  return healthy ? judgeHealthyMember(member) : judgeUnhealthyMember(member, seen, etcd.view);
}

/**
 * A node with data was removed if a cluster with a leader has no member that could be its own. A member without a name has not
 * started yet, and could be that of any node.
 */
function wasRemoved({ node, contact }: NodeState, { members, leader }: EtcdView): boolean {
  const hasData = contact.kind === 'reached' && contact.facts.etcdData.length > 0;
  const mayBeListed = members.some(({ name, endpointNode }) => name === '' || endpointNode === node);
  return hasData && leader !== undefined && !mayBeListed;
}

function judgeHealthyMember({ learner, voter, lag = 0 }: EtcdMemberView): ComponentVerdict {
  if (learner || !voter) return starting('its member is still a learner');
  return lag > MAX_LAG_ENTRIES ? starting(`its member is ${lag} entries behind`) : OK;
}

function judgeUnhealthyMember(
  { problem, version }: EtcdMemberView,
  seen: NodeState,
  { slowNodes }: EtcdView,
): ComponentVerdict {
  const detail = problem ? `its member is unhealthy: ${oneLine(problem, 120)}` : 'its member is unhealthy';
  const hasResponded = version !== undefined;
  if (hasResponded) return failing(detail, 'member-isolated');
  return failing(detail, slowNodes.includes(seen.node) ? hangsOrSlow(seen) : 'unhealthy');
}
