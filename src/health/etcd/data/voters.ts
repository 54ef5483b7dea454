/** Decides whether enough voting etcd members still have their data to form a quorum. */

import { ignoreBootstrapError } from '../../../util/errors.ts';
import type { ManagedNode } from '../../connect/managed-node.ts';
import { type EtcdMemberView, quorumOf } from '../quorum.ts';
import { desiredMember, readVoters } from './addresses.ts';
import type { ReadPart } from './bbolt.ts';
import { lastRevision } from './contents.ts';
import { databaseOf } from './members.ts';

/** What is known about the members of etcd. */
export interface Membership {
  /** All control-plane nodes in the cluster file. */
  readonly nodes: readonly string[];
  /** Empty if no member returns the list. */
  readonly members: readonly EtcdMemberView[];
  /** If no member returns the list: the nodes that vote according to the newest database. */
  readonly storedVoters?: readonly string[] | undefined;
}

interface QuorumData {
  /** The voting nodes that have usable data. */
  readonly counted: readonly string[];
  /** They can form a quorum. Otherwise, only a restore helps. */
  readonly isEnough: boolean;
}

/**
 * Decides whose data counts for a quorum. A learner and a removed member have data too, but no vote. Pure.
 * @param usable the nodes that have undamaged data, or may have it
 */
export function dataForQuorum({ nodes, members, storedVoters }: Membership, usable: readonly string[]): QuorumData {
  const liveVoters = members.filter(({ voter }) => voter).map(({ endpointNode, name }) => endpointNode ?? name);
  const voters = members.length ? liveVoters : (storedVoters ?? nodes);
  const votersWithData = usable.filter((node) => voters.includes(node));
  const needed = quorumOf(voters.length);
  if (members.length) return { counted: votersWithData, isEnough: votersWithData.length >= needed };

  // Voters that are not in the cluster file are assumed to run: if they do, a restore would create a second cluster.
  const votersOutsideFile = voters.filter((node) => !nodes.includes(node));
  // The stored list may lack members that were promoted last, so a majority of the cluster file's nodes is required too.
  const isMajority = usable.length >= quorumOf(nodes.length);
  return {
    counted: votersWithData,
    isEnough: isMajority && votersWithData.length + votersOutsideFile.length >= needed,
  };
}

/**
 * Returns the member list that etcd has reported. If no member has returned one, the voters are read from the newest database
 * instead. A learner never returns the list, and a member that has restarted without a quorum may not.
 */
export async function readMembership(
  controlPlane: readonly ManagedNode[],
  nodes: readonly string[],
  members: readonly EtcdMemberView[],
): Promise<Membership> {
  if (members.length) return { nodes, members };

  const databases = await Promise.all(controlPlane.map((node) => readStoredList(node).catch(ignoreBootstrapError)));
  // at the same revision, the shorter list is newer: the removal of a member does not raise the revision
  const [newest] = databases
    .flatMap((each) => each ?? [])
    .sort((a, b) => b.revision - a.revision || a.names.length - b.names.length);

  const nodeOf = (member: string) => controlPlane.find((node) => desiredMember(node)?.name === member)?.name ?? member;
  return { nodes, members, storedVoters: newest?.names.map(nodeOf) };
}

async function readStoredList(node: ManagedNode) {
  const readPart: ReadPart = (offset, bytes) => node.agent.readPart(databaseOf(node), offset, bytes);
  // A name can appear twice, because a restore with etcd 3.4 keeps the previous members in the database.
  const names = [...new Set((await readVoters(readPart)).map(({ name }) => name))];
  const revision = names.length ? await lastRevision(readPart) : undefined;
  return revision === undefined ? undefined : { names, revision };
}
