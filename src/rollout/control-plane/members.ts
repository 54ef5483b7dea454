import { ETCD_MANIFEST, type ManagedNode } from '../../health/connect/managed-node.ts';
import { type EtcdMemberView, quorumOf } from '../../health/etcd/quorum.ts';
import type { NodeFacts } from '../../machines/node-facts.ts';
import { nodeFilesDigest } from '../../node-files/node-files.ts';
import { joining, keepingFirstFlags } from '../../render/etcd/initial-cluster.ts';
import { type DesiredMember, desiredMembers, peerUrlsOf } from '../../rules/desired-members.ts';
import type { Running } from '../../rules/running.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import type { MemberChange } from '../plan/types.ts';
import type { Survey } from '../survey.ts';
import type { RolloutRequest } from './plan.ts';

/**
 * Decides which etcd members must join, leave or get a new address, so that they match the cluster file. Everything
 * here is pure; `change-members.ts` makes the changes.
 */

type DesiredNode = Pick<ManagedNode, 'name' | 'fileSet'>;

/** The parts of a `Survey` that decide about members. */
interface MemberSurvey {
  readonly nodes: ReadonlyMap<
    string,
    { readonly facts: Pick<NodeFacts, 'etcdData'>; readonly running: Pick<Running, 'processes'> }
  >;
  readonly view: { readonly etcd: Pick<Survey['view']['etcd'], 'leader' | 'members' | 'answering'> };
}

interface MemberRequest extends Pick<RolloutRequest, 'nodes' | 'chosen' | 'replaced'> {
  readonly controlPlane: readonly DesiredNode[];
}

/** A control-plane node whose etcd member is not a voter yet. */
export interface PendingMember extends Omit<DesiredMember, 'name'> {
  /** Undefined if it has not been added yet. */
  readonly member: EtcdMemberView | undefined;
  /** The previous member of this node, or of another machine with this name, whose data is lost. */
  readonly replaces: EtcdMemberView | undefined;
}

/** Changes of the etcd membership, in this order. */
export interface MemberChanges {
  /** Unreachable members whose data is on no control-plane node. They are removed before new members are added. */
  readonly dead: readonly EtcdMemberView[];
  readonly joining: readonly PendingMember[];
  /** Healthy members that belong to no control-plane node in the cluster file. They are removed after all new members have joined. */
  readonly leaving: readonly EtcdMemberView[];
  /**
   * Nodes whose member has the desired address, while etcd still lists another one: a change of the address was interrupted and
   * then reverted.
   */
  readonly misplaced: readonly string[];
}

export const NO_MEMBER_CHANGES: MemberChanges = { dead: [], joining: [], leaving: [], misplaced: [] };

/**
 * Compares the etcd members with the control-plane nodes in the cluster file. Returns no changes if etcd has no quorum, because
 * it would reject them.
 * @throws BootstrapError `refused` if a node has the data of a removed member
 */
export function memberChanges(
  { controlPlane, nodes, chosen, replaced }: MemberRequest,
  { nodes: surveyed, view }: MemberSurvey,
): MemberChanges {
  const { etcd } = view;
  if (etcd.leader === undefined) return NO_MEMBER_CHANGES;

  const desired = controlPlane.flatMap((node) => {
    const [desiredMember] = desiredMembers(node);
    const member = desiredMember && etcd.members.find((each) => isOf(desiredMember, each));
    const hasData = Boolean(surveyed.get(node.name)?.facts.etcdData.length);
    return desiredMember ? [{ ...desiredMember, member, hasData }] : [];
  });

  const removed = outsiders(controlPlane, { nodes: surveyed, view }, replaced);
  if (removed.length) throw removedMembersError(removed);

  const joins = desired.flatMap(({ member, hasData, ...own }): readonly PendingMember[] => {
    if (!chosen.has(own.node)) return [];
    const isPresent = hasData || etcd.answering.has(own.node);
    // An earlier run may have added the member already. It can be used if it has never started, which its empty name shows. A
    // learner that has started can only be used if it still has its data: the leader remembers its log position, so an empty
    // disk cannot take its place.
    const isAlreadyAdded = member && (member.name === '' || (member.learner && isPresent));
    if (isAlreadyAdded) return [{ ...own, member, replaces: undefined }];
    // a node with data or a running member needs no change. Any other gets a new member, which replaces its old one, if it had
    // one
    if (isPresent) return [];
    return [{ ...own, member: undefined, replaces: member }];
  });

  // members are removed only if all nodes are connected and chosen: otherwise, an unmatched member may belong to an unreachable node
  const coversAllNodes = controlPlane.length === nodes.length && nodes.every((node) => chosen.has(node));
  const unmatched = coversAllNodes
    ? etcd.members.filter((member) => !desired.some((desiredMember) => isOf(desiredMember, member)))
    : [];
  const isHealthy = ({ healthy, learner }: EtcdMemberView) => healthy && !learner;

  return {
    dead: [...joins.flatMap(({ replaces }) => replaces ?? []), ...unmatched.filter((member) => !isHealthy(member))],
    // members that were already added come first, because they must be in the `--initial-cluster` of the others
    joining: [...joins].sort((a, b) => Number(b.member !== undefined) - Number(a.member !== undefined)),
    leaving: unmatched.filter(isHealthy),
    misplaced: controlPlane
      .filter((node) => chosen.has(node.name) && isMisplaced(node, surveyed, etcd))
      .map(({ name }) => name),
  };
}

/**
 * The nodes that have etcd data, although etcd no longer lists their member.
 * @param replaced a node whose learner was added for a new machine. Until that has started, the data is from the old member
 */
export function outsiders(
  controlPlane: readonly DesiredNode[],
  { nodes, view: { etcd } }: MemberSurvey,
  replaced?: string,
): readonly string[] {
  if (etcd.leader === undefined) return [];

  const isListed = (desiredMember: DesiredMember) =>
    etcd.members.some(
      (member) => isOf(desiredMember, member) && (member.name !== '' || desiredMember.node !== replaced),
    );
  return controlPlane
    .flatMap(desiredMembers)
    .filter((desiredMember) => nodes.get(desiredMember.node)?.facts.etcdData.length && !isListed(desiredMember))
    .map(({ node }) => node);
}

function isMisplaced(
  node: DesiredNode,
  surveyed: MemberSurvey['nodes'],
  { members }: MemberSurvey['view']['etcd'],
): boolean {
  const moved = movedMember(node, members);
  // only if the member already runs with the desired address; otherwise, the step that changes its manifest also updates etcd
  const now = surveyed.get(node.name)?.running.processes.get('etcd');
  return moved !== undefined && now !== undefined && sameUrls(peerUrlsOf(now), moved.to);
}

/** The member of a node and its desired peer URLs, if etcd lists other ones. */
export function movedMember(node: DesiredNode, members: readonly EtcdMemberView[]) {
  const [desiredMember] = desiredMembers(node);
  const member = desiredMember && members.find(({ name }) => name === desiredMember.name);
  // a single member has no peers
  return member && members.length > 1 && !isAt(member, desiredMember.peerUrls)
    ? { member, to: desiredMember.peerUrls }
    : undefined;
}

const sameUrls = (one: readonly string[], other: readonly string[]) =>
  one.toSorted().join() === other.toSorted().join();

/** Whether these are the member's peer URLs in etcd. */
export const isAt = ({ peerUrls }: EtcdMemberView, urls: readonly string[]): boolean => sameUrls(peerUrls, urls);

/** Whether an existing member is this desired one: it has the same name, or one of its peer URLs. */
export const isOf = ({ name, peerUrls }: DesiredMember, member: EtcdMemberView): boolean =>
  member.name === name || member.peerUrls.some((url) => peerUrls.includes(url));

function removedMembersError(nodes: readonly string[]): BootstrapError {
  const [has, is, its] = nodes.length === 1 ? ['has', 'is', 'its'] : ['have', 'are', 'their'];
  const message = `${listed(nodes)} ${has} etcd data, but ${is} no longer a member: a removed member cannot return with ${its} old data`;
  const command = nodes.length === 1 ? `nodes replace ${nodes.join()}` : 'recover';
  const hint = `${suggest(`bootstrap ${command}`)} moves that data aside, and adds ${nodes.length === 1 ? 'a new member' : 'new members'}`;
  return new BootstrapError('refused', message, { hint });
}

/**
 * Sets startup flags such as `--initial-cluster`. Members with data keep their original flags, since a change would restart them
 * needlessly. New members get the list of members at the time when they join.
 */
export function withInitialClusterFlags(
  controlPlane: readonly ManagedNode[],
  { dead, joining: joins }: MemberChanges,
  { nodes, view }: Pick<Survey, 'nodes' | 'view'>,
): readonly ManagedNode[] {
  const staying = view.etcd.members.filter(
    (member) => !dead.includes(member) && !joins.some((one) => one.member === member),
  );
  const before = staying.flatMap(({ name, peerUrls }) => peerUrls.map((url) => `${name}=${url}`));

  return controlPlane.map((node) => {
    const turn = joins.findIndex((one) => one.node === node.name);
    const join = joins[turn];
    // the new members that etcd lists when this node starts: those up to and including its turn, and those that were already added
    const others = joins.filter((one, i) => i <= turn || one.member !== undefined);

    // etcd learns the name of a member when it first starts
    const isUnstarted = join && !join.member?.name;
    const fileSet = isUnstarted
      ? joining(node.fileSet, [...before, ...others.flatMap(({ entries }) => entries)])
      : keepingFirstFlags(node.fileSet, nodes.get(node.name)?.contents.get(ETCD_MANIFEST));
    return { ...node, fileSet, digest: nodeFilesDigest(fileSet) };
  });
}

/** The sequence of membership changes, with the quorum after each. */
export function memberSteps(changes: MemberChanges, members: readonly EtcdMemberView[]): readonly MemberChange[] {
  let voters = members.filter(({ voter }) => voter).length;
  let up = members.filter(({ voter, healthy }) => voter && healthy).length;
  const after = (kind: MemberChange['kind'], name: string, why: string): MemberChange => ({
    kind,
    name,
    why,
    voters,
    needed: quorumOf(voters),
    up,
  });

  const replaced = new Set(changes.joining.flatMap(({ replaces }) => replaces ?? []));
  return [
    ...changes.misplaced.map((name) => after('moves', name, 'etcd still lists its previous address')),
    ...changes.dead.map((member) => {
      if (member.voter) voters -= 1;
      const why = replaced.has(member) ? 'its data is lost' : 'it is not in the cluster file, and does not respond';
      return after('leaves', member.name || member.peerUrls.join(), why);
    }),
    ...changes.joining.map(({ node, member }) => {
      voters += 1;
      up += 1;
      return after('joins', node, member ? 'it was already added' : 'it is not a member yet');
    }),
    ...changes.leaving.map(({ name }) => {
      voters -= 1;
      up -= 1;
      return after('leaves', name, 'it is not in the cluster file');
    }),
  ];
}
