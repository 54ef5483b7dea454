/** Reads the damage reports and the databases of the etcd members from their nodes, for the decision in `verdict.ts`. */

import { readSnapshot } from '../../../clients/etcd-client.ts';
import type { Take } from '../../../pki/age/stream.ts';
import { BootstrapError, errorTextOn } from '../../../util/errors.ts';
import type { ManagedNode } from '../../connect/managed-node.ts';
import type { NodeClient } from '../../connect/node-client.ts';
import type { EtcdMemberView } from '../quorum.ts';
import { DamagedDatabase, HEAD_BYTES } from './bbolt.ts';
import { type Copy, type ReadData, readDataOf, withHashes } from './compare.ts';
import { readContents } from './contents.ts';
import { CORRUPT, type Report, reportIn } from './damage.ts';
import { type DataVerdict, judgeMembers, needsComparison } from './verdict.ts';

/** The control-plane nodes, as far as they are connected. */
export interface MemberAccess {
  readonly controlPlane: readonly ManagedNode[];
  readonly nodeClients: ReadonlyMap<string, NodeClient>;
  readonly signal: AbortSignal;
}

/** Timeout in seconds between two chunks of a snapshot. */
export const PIECE_SECONDS = 30;

export const DATABASE = '/snap/db';

export const databaseOf = ({ node }: Pick<ManagedNode, 'node'>): string => `${node.etcd.dataDir}/member${DATABASE}`;

/** The name of a member's data in messages and for `recover --from`. */
const sourceOfMember = (node: ManagedNode): string => `${node.name}:${databaseOf(node)}`;

/** How often a database file is read if it changes meanwhile: a member that keeps crashing writes to it at each start. */
const ATTEMPTS = 3;

/**
 * Reads a database on a node: as a snapshot if its member responds, otherwise from the file. Even a running member may not respond,
 * if it was restarted without a quorum.
 * @param consume processes the data, which `produce` streams to it. It is called again if the file has changed during the read.
 * @throws BootstrapError if it cannot be read, and what `consume` throws
 */
export async function readDatabase<T>(
  { nodeClients, signal }: Pick<MemberAccess, 'nodeClients' | 'signal'>,
  node: ManagedNode,
  path: string,
  consume: (produce: (take: Take) => Promise<void>, isSnapshot: boolean) => Promise<T>,
): Promise<T> {
  const { name, agent } = node;
  const client = path === databaseOf(node) ? nodeClients.get(name) : undefined;
  const { status } = (await client?.etcd('answers')) ?? {};
  if (client && status && !status.isLearner) {
    const etcd = await client.etcdClient();
    return consume((take) => readSnapshot(etcd, take, { seconds: PIECE_SECONDS, signal }), true);
  }

  const copy = async (take: Take) => {
    for await (const piece of agent.giveSnapshot(path)) await take(piece);
  };
  for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
    const before = await agent.readPart(path, 0, HEAD_BYTES);
    if (!before.length) throw new DamagedDatabase('it is missing or empty');

    // An error of `consume` is held back: if the file has changed during the read, the error may only come from that change.
    const [result] = await Promise.allSettled([consume(copy, false)]);
    // each transaction changes the head of the file
    const after = await agent.readPart(path, 0, HEAD_BYTES);
    if (!before.equals(after)) continue;
    if (result.status === 'rejected') throw result.reason;
    return result.value;
  }
  throw new BootstrapError('refused', 'its database keeps changing while it is read', { node: name });
}

/**
 * Reads the data of a member, and stores nothing.
 * @throws only if interrupted
 */
export async function readMember(
  access: MemberAccess,
  node: ManagedNode,
  path = databaseOf(node),
): Promise<Copy<ReadData>> {
  const read = async (): Promise<ReadData> => {
    try {
      return readDataOf(await readDatabase(access, node, path, readContents));
    } catch (error) {
      if (error instanceof DamagedDatabase) return { kind: 'damaged', why: error.message };
      if (access.signal.aborted || !(error instanceof BootstrapError)) throw error;
      return { kind: 'unreadable', why: errorTextOn(node.name, error) };
    }
  };
  return { source: sourceOfMember(node), member: node.name, data: await read() };
}

/**
 * What etcd and its files report about a member. A member that is only slow reports nothing.
 * @returns one `[node, report]` entry, or none if there is no sign of damage
 * @throws BootstrapError if the node cannot be read
 */
export async function reportOf(
  { name, node, agent }: ManagedNode,
  members: readonly EtcdMemberView[],
): Promise<readonly (readonly [string, Report])[]> {
  const member = members.find(({ endpointNode }) => endpointNode === name);
  const hasResponded = member?.version !== undefined;
  if (!hasResponded) {
    const report = reportIn(await agent.damage(node.etcd.dataDir));
    if (report) return [[name, report]];
  }

  if (member?.alarms.includes(CORRUPT)) return [[name, { kind: 'different', evidence: `alarm ${CORRUPT}` }]];
  return [];
}

/**
 * Finds the members whose data is damaged. If one reports a disagreement, this reads the databases of all of them.
 * @param holders the nodes that have etcd data or are unreachable
 */
export async function findDamage(
  access: MemberAccess,
  holders: readonly string[],
  reports: ReadonlyMap<string, Report>,
): Promise<DataVerdict> {
  const read = async (name: string): Promise<Copy<ReadData>> => {
    const node = access.controlPlane.find((each) => each.name === name);
    if (node) return readMember(access, node);
    return { source: name, member: name, data: { kind: 'unreadable', why: 'its node is not connected' } };
  };

  const copies = needsComparison(reports) ? withHashes(await Promise.all(holders.map(read))) : [];
  const hasNodeWithoutData = access.controlPlane.some(({ name }) => !holders.includes(name));
  return judgeMembers(reports, copies, hasNodeWithoutData);
}
