import { addLearner, disarmWhere, promoteMember, removeMember, updateMember } from '../../clients/etcd-client.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import type { EtcdMemberView } from '../../health/etcd/quorum.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { type CheckResult, checkResult, waitFor } from '../../util/wait.ts';
import { waitAtGate } from './gates.ts';
import { movedMember, type PendingMember } from './members.ts';
import type { ApplyContext, Observer } from './observer.ts';

/**
 * Adds, promotes, moves and removes etcd members in a running cluster. `members.ts` decides which of these changes are
 * needed.
 */

/** Adds the etcd member of a node as a learner. A learner does not count for the quorum. */
export async function addMember(context: ApplyContext, { node, peerUrls }: PendingMember): Promise<void> {
  const { observer, onEvent } = context;
  // the member may already exist: added by an earlier run, or by a request whose response was lost
  if (await memberAt(observer, peerUrls)) return;

  const pending = await waitAtGate(context, node, () => tryChange(observer, (etcd) => addLearner(etcd, peerUrls)));
  if (pending.length) throw new BootstrapError('failed', `${node} cannot join etcd: ${pending.join('; ')}`);
  onEvent({ kind: 'member', node, state: 'learner' });
}

async function memberAt(observer: Observer, peerUrls: readonly string[]): Promise<EtcdMemberView | undefined> {
  const { members } = (await observer.cluster()).etcd;
  return members.find((member) => member.peerUrls.some((url) => peerUrls.includes(url)));
}

/**
 * Attempts a membership change, and reports it as pending if etcd responds with "unhealthy cluster". etcd gives that response
 * until all voters have been connected for 5 s, for example after a restart (etcd, server.go: HealthInterval).
 */
async function tryChange(observer: Observer, change: Parameters<Observer['changeMembers']>[0]): Promise<CheckResult> {
  try {
    await observer.changeMembers(change);
    return checkResult([]);
  } catch (error) {
    if (!(error instanceof BootstrapError) || !error.message.includes('unhealthy cluster')) throw error;
    return checkResult([error.message]);
  }
}

/**
 * Promotes the learner of a node if it has caught up. Call it repeatedly until then.
 * @returns whether it is a voter
 */
export async function promoteWhenReady({ observer, onEvent }: ApplyContext, joining: PendingMember): Promise<boolean> {
  const member = await memberAt(observer, joining.peerUrls);
  if (!member) return false;
  const isPromotable = member.learner && member.healthy;
  if (!isPromotable) return member.voter;

  try {
    await observer.changeMembers((etcd) => promoteMember(etcd, member.id));
    onEvent({ kind: 'member', node: joining.node, state: 'voter' });
    return true;
  } catch (error) {
    // the leader rejects the promotion while the learner is behind; the readiness check reports that it is still a learner
    if (!(error instanceof BootstrapError)) throw error;
    return false;
  }
}

/**
 * Promotes the learner of a node that has got all its files from user-data, and waits for its API server.
 * @throws BootstrapError `failed` after the timeout
 */
export async function promoteRunningLearner(context: ApplyContext, joining: PendingMember): Promise<void> {
  const { observer, onEvent, signal, readySeconds } = context;
  const { node } = joining;

  const check = async () => {
    if (!(await promoteWhenReady(context, joining))) return checkResult(['its etcd learner to catch up']);
    return checkResult((await observer.cluster()).readyApis.has(node) ? [] : ['its apiserver']);
  };
  const onPending = (pending: readonly string[]) => onEvent({ kind: 'readiness', node, pending });
  const [awaited] = await waitFor(check, { seconds: readySeconds, signal, onPending });
  if (awaited === undefined) return;

  throw new BootstrapError('failed', `timed out waiting for ${awaited}`, {
    node,
    hint: `${suggest('bootstrap status')} shows why`,
  });
}

/**
 * Updates the peer URLs of a node's member in etcd if they have changed. Flags set them only for new members, not for members
 * with data (etcd, op-guide/runtime-configuration).
 * @returns a function that reverts the update
 */
export async function moveMember({ observer }: ApplyContext, node: ManagedNode): Promise<() => Promise<void>> {
  const moved = movedMember(node, (await observer.cluster()).etcd.members);
  if (!moved) return async () => {};

  const { member, to } = moved;
  const setPeerUrls = (peerUrls: readonly string[]) =>
    observer.changeMembers((etcd) => updateMember(etcd, member.id, peerUrls));
  await setPeerUrls(to);
  return () => setPeerUrls(member.peerUrls);
}

/**
 * If this node's member is the leader, transfers the leadership to another one. Otherwise, stopping it would cause an election,
 * during which etcd is unavailable.
 */
export async function transferLeadership({ observer, onEvent }: ApplyContext, node: string): Promise<void> {
  const to = await observer.moveLeader(node);
  if (to !== undefined) onEvent({ kind: 'leader-moved', node, to });
}

/**
 * Permanently removes a member from etcd.
 * @param member its state when the removal was planned
 * @throws BootstrapError `refused` if the other members would have no quorum, or if the member was dead and is healthy again
 */
export async function removeEtcdMember(context: ApplyContext, member: EtcdMemberView): Promise<void> {
  const { id, name, peerUrls } = member;
  const { observer, onEvent } = context;
  const node = name || peerUrls.join();

  const check = async () => checkResult((await observer.cluster()).etcd.mayNotRemove(id));
  const pending = await waitAtGate(context, node, check);
  if (pending.length)
    throw new BootstrapError(
      'refused',
      `removing the etcd member ${node} would endanger the cluster: ${pending.join('; ')}`,
    );

  // a member that was dead in the plan may have recovered during the confirmation prompt, for example because its disk was mounted
  const { members } = (await observer.cluster()).etcd;
  const hasRecovered = !member.healthy && members.some((now) => now.id === id && now.healthy);
  if (hasRecovered)
    throw new BootstrapError('refused', `the etcd member ${node} is healthy again since this was planned`, {
      hint: 'run the command again: it creates a new plan',
    });

  await transferLeadership(context, node);
  // etcd keeps the alarms of removed members, and would stay read-only
  if (member.alarms.length)
    await observer.changeMembers((etcd) => disarmWhere(etcd, ({ memberId }) => memberId === id));

  const [why] = await waitAtGate(context, node, () => tryChange(observer, (etcd) => removeMember(etcd, id)));
  if (why !== undefined) throw new BootstrapError('failed', why);
  onEvent({ kind: 'member', node, state: 'removed' });
}
