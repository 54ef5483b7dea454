/** Detects a "move": etcd members whose address in the cluster file differs from the peer address that is stored in their data. */

import type { EtcdMember } from '../../../clients/etcd-client.ts';
import type { NodeFacts } from '../../../machines/node-facts.ts';
import { REVISIONS } from '../../../machines/revisions.ts';
import { etcdSetting, processOf } from '../../../render/manifests/process.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { below, listAt, parseJson, textAt } from '../../../util/json.ts';
import { listed, oneLine } from '../../../util/text.ts';
import { ETCD_MANIFEST, type ManagedNode } from '../../connect/managed-node.ts';
import { type EtcdMemberView, quorumOf } from '../quorum.ts';
import { allEntries, DamagedDatabase, type ReadPart } from './bbolt.ts';
import { lastRevision } from './contents.ts';
import { databaseOf } from './members.ts';

type Member = Pick<EtcdMember, 'name' | 'peerUrls' | 'clientUrls'>;

/** Where the etcd member of a node should be, and where it was. */
export interface MemberAddresses {
  readonly node: string;
  readonly desired: Member;
  /** According to the current revision of the node; undefined without one. */
  readonly confirmed: Member | undefined;
  /** The voters in its database, whose peer URLs etcd uses instead of its flags; empty if it is unreadable or has no objects. */
  readonly stored: readonly Member[];
}

/** Members whose data is for other addresses than those in the cluster file. */
export interface Move {
  /** `from` and `to` are the old and the new peer URLs. */
  readonly members: readonly { readonly node: string; readonly from: string; readonly to: string }[];
  readonly voters: number;
  /** Where clients have reached all members before. */
  readonly clientUrls: readonly string[];
}

const peerText = ({ peerUrls }: Member): string => peerUrls.toSorted().join();

const storedMember = ({ stored, desired }: MemberAddresses) => stored.find(({ name }) => name === desired.name);

/**
 * The members whose desired address differs from the one in their data. Pure.
 * @param seen the members that do not work.
 * @param nodeCount the number of control-plane nodes in the cluster file
 */
export function findMove(seen: readonly MemberAddresses[], nodeCount: number): Move | undefined {
  const members = seen.flatMap((each) => {
    const { node, desired, confirmed, stored } = each;
    const to = peerText(desired);
    // a single member works with any stored peer URL, and `apply` does not update it
    if (stored.length === 1 && peerText(confirmed ?? desired) === to) return [];
    const from = peerText(storedMember(each) ?? confirmed ?? desired);
    return from === to ? [] : [{ node, from, to }];
  });
  if (!members.length) return undefined;

  const known = seen.flatMap(({ stored, confirmed }) => [...stored, ...(confirmed ? [confirmed] : [])]);
  return {
    members,
    voters: Math.max(...seen.map(({ stored }) => stored.length)) || nodeCount,
    clientUrls: [...new Set(known.flatMap(({ clientUrls }) => clientUrls))],
  };
}

/**
 * Whether the members that have kept their address are too few to form a quorum. Changing the peer URL of a member needs a
 * quorum, so the data must then be restored with the new addresses.
 * @param usable the nodes whose data counts for a quorum
 */
export function needsRestore({ members, voters }: Move, usable: readonly string[]): boolean {
  const unmoved = usable.filter((name) => !members.some(({ node }) => node === name));
  return unmoved.length < quorumOf(voters);
}

/** The members whose data an interrupted move has replaced, while their revision still has the old address. Pure. */
export function findBegunMove(seen: readonly MemberAddresses[]): Move | undefined {
  const replaced = seen.filter((each) => {
    const own = storedMember(each);
    return own !== undefined && peerText(own) === peerText(each.desired);
  });
  // With an empty `stored`, `findMove` takes the old address from the node's revision.
  const byRevision = replaced.map((each) => ({ ...each, stored: [] }));
  return findMove(byRevision, seen.length);
}

/** Undefined with an external etcd. */
export const desiredMember = ({ fileSet }: ManagedNode): Member | undefined =>
  memberIn(fileSet.files.find(({ path }) => path === ETCD_MANIFEST)?.content);

export function moveText({ members }: Pick<Move, 'members'>): string {
  const shown = (urls: string) => oneLine(urls.replace(/https?:\/\/|:2380\b/g, ''));
  const moves = members.map(({ node, from, to }) => `${node} (${shown(from)} → ${shown(to)})`);
  return `the cluster file has other addresses than the etcd data for ${listed(moves, 7)}`;
}

type Facts = Pick<NodeFacts, 'current' | 'etcdData'>;

/**
 * Finds the members whose address has changed. Reads nothing from members that work.
 * @param facts returns the facts of a node; undefined if they are unknown
 * @throws BootstrapError if a node cannot be read
 */
export async function observeMove(
  controlPlane: readonly ManagedNode[],
  facts: (node: string) => Facts | undefined,
  members: readonly EtcdMemberView[],
  nodeCount: number,
): Promise<Move | undefined> {
  const hasLeader = members.some(({ leader }) => leader);
  // A member that is not healthy, but reports its version while the cluster has a leader, also counts as working.
  const working = members.filter(({ healthy, version }) => healthy || (hasLeader && version !== undefined));
  const notWorking = controlPlane.filter(({ name }) => !working.some(({ endpointNode }) => endpointNode === name));

  const addresses = await Promise.all(notWorking.map((node) => readAddresses(node, facts(node.name))));
  return findMove(addresses.flat(), nodeCount);
}

/** Empty if the node has no etcd data. */
export async function readAddresses(node: ManagedNode, facts: Facts | undefined): Promise<readonly MemberAddresses[]> {
  const { name, agent } = node;
  if (!facts?.etcdData.length) return [];
  const desired = desiredMember(node);
  if (!desired) return [];

  const path = `${REVISIONS}/${facts.current}/files${ETCD_MANIFEST}`;
  const confirmed = facts.current === undefined ? undefined : memberIn((await agent.read([path])).get(path));

  const readPart: ReadPart = (offset, bytes) => agent.readPart(databaseOf(node), offset, bytes);
  const stored = await readVoters(readPart);
  // A failed first boot leaves a database with members but no objects, and no revision on the node. It has nothing to restore.
  const isEmpty = !confirmed && stored.length > 0 && (await lastRevision(readPart)) === undefined;
  return [{ node: name, desired, confirmed, stored: isEmpty ? [] : stored }];
}

function memberIn(manifest: Buffer | undefined): Member | undefined {
  const etcd = manifest && processOf(manifest.toString(), 'etcd');
  if (!etcd || typeof etcd === 'string') return undefined;

  const urls = (flag: string) => etcdSetting(etcd, flag)?.match(/[^,\s]+/g) ?? [];
  return {
    name: etcdSetting(etcd, 'name') ?? 'default',
    peerUrls: urls('initial-advertise-peer-urls'),
    clientUrls: urls('advertise-client-urls'),
  };
}

/**
 * The voting members in a database, whose bucket `members` contains JSON (etcd, server/storage/schema/membership.go).
 * Empty if the database cannot be read: other checks report that.
 */
export async function readVoters(readPart: ReadPart): Promise<readonly Member[]> {
  const entries = await allEntries(readPart, 'members', (_, value) => parseJson(value.toString())).catch(
    (error: unknown) => {
      if (error instanceof DamagedDatabase || (error instanceof BootstrapError && error.code === 'failed')) return [];
      throw error;
    },
  );

  return entries
    .filter((each) => below(each, 'isLearner') !== true)
    .map((each) => ({
      name: textAt(each, 'name'),
      peerUrls: listAt(each, 'peerURLs').map(String),
      clientUrls: listAt(each, 'clientURLs').map(String),
    }));
}
