import { type EtcdMemberView, type EtcdView, quorumOf, reasonsNotToAdd } from '../../health/etcd/quorum.ts';
import type { Replacement } from '../../pki/records/replacement.ts';
import type { DesiredMember } from '../../rules/desired-members.ts';
import { isAt, isOf } from './members.ts';

/**
 * Decides the next change of etcd while a control-plane machine is replaced without SSH. `nodes replace --user-data`
 * prepares: it removes the old member and adds a learner. After the new machine has booted, `apply --objects` promotes
 * that learner.
 */

/** What the decisions about replacing a machine without SSH are based on. */
export interface ReplacementFacts {
  /** The member that the new machine will run. */
  readonly own: DesiredMember;
  /** The members of the other control-plane nodes in the cluster file. */
  readonly others: readonly DesiredMember[];
  /** The replacement that an earlier run has started, of this node or another one. */
  readonly recorded: Replacement | undefined;
  readonly view: EtcdView;
  /** IDs of members to which the leader has no connection. */
  readonly disconnected: readonly string[];
  /** Nodes whose API server is ready. */
  readonly readyApis: ReadonlySet<string>;
  /** Nodes on which all components are healthy. */
  readonly healthyNodes: ReadonlySet<string>;
  /** The machine of this node runs pods with other manifests than the desired ones. */
  readonly hasOutdatedPods: boolean;
}

export interface Blocked {
  readonly kind: 'blocked';
  readonly code: 'no-quorum' | 'other-replacement' | 'members-differ' | 'unsafe';
  readonly reasons: readonly string[];
}

export type PreparationStep =
  | Blocked
  | { readonly kind: 'remove'; readonly member: EtcdMemberView }
  | { readonly kind: 'add' }
  /** etcd has the learner for the new machine. */
  | { readonly kind: 'prepared'; readonly hasStarted: boolean }
  | { readonly kind: 'joined' };

export type PromotionStep =
  | { readonly kind: 'not-prepared'; readonly hasOldMember: boolean }
  | { readonly kind: 'wait'; readonly reasons: readonly string[] }
  | { readonly kind: 'promote'; readonly member: EtcdMemberView }
  | { readonly kind: 'joined' };

/** With fewer control-plane nodes, the remaining members cannot form a quorum. */
export const MIN_NODES_TO_REPLACE = 3;

/** The next change of etcd before the new machine is created. Pure. */
export function nextPreparationStep(facts: ReplacementFacts): PreparationStep {
  const member = findOwnMember(facts);
  const blocked = findBlocker(facts, member);
  if (blocked) return blocked;

  if (!member) return { kind: 'add' };
  // a member at another address cannot be the one for the new machine
  if (!isAt(member, facts.own.peerUrls)) return { kind: 'remove', member };
  if (member.learner) {
    // etcd learns the name of a member when it first starts
    const hasStarted = member.name !== '';
    // the leader remembers the log position of a learner that has started, so a new machine with an empty disk cannot take its place
    if (hasStarted && facts.disconnected.includes(member.id)) return { kind: 'remove', member };
    return { kind: 'prepared', hasStarted };
  }

  // a voting member that differs from the recorded old one is that of the new machine
  const isNew = facts.recorded?.node === facts.own.node && facts.recorded.oldMemberId !== member.id;
  // the replacement is finished only if that member runs, with the desired manifests; otherwise the machine is replaced again
  const isRunning = member.healthy || !facts.disconnected.includes(member.id);
  if (isNew && isRunning && !facts.hasOutdatedPods) return { kind: 'joined' };
  return { kind: 'remove', member };
}

/** The next change of etcd after the new machine was created. Pure. */
export function nextPromotionStep(facts: ReplacementFacts): PromotionStep {
  const { own, view, recorded, disconnected } = facts;
  const wait = (...reasons: readonly string[]) => ({ kind: 'wait', reasons }) as const;
  if (view.leader === undefined) return wait('a quorum of etcd');

  const member = findOwnMember(facts);
  if (!member) return { kind: 'not-prepared', hasOldMember: false };
  if (member.id === recorded?.oldMemberId) return { kind: 'not-prepared', hasOldMember: true };
  if (member.voter) return { kind: 'joined' };
  if (!isAt(member, own.peerUrls)) return { kind: 'not-prepared', hasOldMember: false };

  if (member.name === '') return wait('etcd to start on the new machine');
  if (disconnected.includes(member.id)) return wait('etcd on the new machine to connect to the leader again');

  // the new member cannot be checked before it votes, so the quorum must not depend on it
  const needed = quorumOf(view.members.filter(({ voter }) => voter).length + 1);
  if (view.healthyVoters < needed) return wait(`${needed} other healthy etcd members`);
  return { kind: 'promote', member };
}

/** The etcd member of the node that is replaced: the old one, or the one for its new machine. */
function findOwnMember({ own, others, view, recorded }: ReplacementFacts): EtcdMemberView | undefined {
  const candidates = view.members.filter((member) => !others.some((other) => isOf(other, member)));
  const found = candidates.find((member) => isOf(own, member));
  if (found || recorded?.node !== own.node) return found;

  // an earlier run has added the learner with a different address
  return candidates.find(({ learner, name }) => learner && name === '');
}

function findBlocker(facts: ReplacementFacts, member: EtcdMemberView | undefined): Blocked | undefined {
  const { own, others, view, recorded, readyApis } = facts;
  const blocked = (code: Blocked['code'], reasons: readonly string[]): Blocked => ({ kind: 'blocked', code, reasons });
  const staying = view.members.filter((each) => each !== member);
  const up = staying.filter(({ voter, healthy }) => voter && healthy).length;
  const needed = quorumOf(others.length + 1);
  if (view.leader === undefined) return blocked('no-quorum', ['no quorum of etcd members responds']);

  const missing = others.filter((other) => !staying.some((each) => each.voter && isAt(each, other.peerUrls)));
  const previous = others.find(({ node }) => node === recorded?.node);
  // while the previously replaced node is unhealthy, replacing a working machine could give it the same broken settings
  const spreadsFailure = previous && member?.healthy && !facts.healthyNodes.has(previous.node);
  if (previous && (missing.includes(previous) || spreadsFailure))
    return blocked('other-replacement', [`the replacement of ${previous.node} is not finished`]);

  // the new member only starts if its --initial-cluster lists exactly the members of etcd
  const unknown = staying.filter((each) => !others.some((other) => isOf(other, each)));
  const differences = [
    ...missing.map(({ node, peerUrls }) => `${node} has no voting etcd member at ${peerUrls.join()}`),
    ...unknown.map(({ name, peerUrls }) => `the etcd member ${name || peerUrls.join()} is not in the cluster file`),
  ];
  if (differences.length) return blocked('members-differ', differences);

  const reasons = [...reasonsNotToAdd(view, member?.peerUrls ?? own.peerUrls)];
  if (up < needed) reasons.push(`${needed} other healthy members are needed, but there are ${up}`);
  for (const { name, alarms } of view.members)
    if (alarms.length) reasons.push(`etcd member ${name} has raised the alarm ${alarms.join(', ')}`);
  if (!others.some(({ node }) => readyApis.has(node))) reasons.push('no other apiserver is ready');
  return reasons.length ? blocked('unsafe', reasons) : undefined;
}
