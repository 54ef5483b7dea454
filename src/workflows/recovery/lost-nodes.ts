/**
 * Finds the Nodes that have joined after a snapshot was taken. Restoring it deletes them, and their kubelets do not
 * register again.
 */

import { keysBelow } from '../../clients/etcd-client.ts';
import { type Cluster, nodeNames } from '../../config/cluster.ts';
import type { Copy, IntactData } from '../../health/etcd/data/compare.ts';
import { nodesIn } from '../../health/etcd/data/contents.ts';
import { DATABASE, type MemberAccess, readMember } from '../../health/etcd/data/members.ts';
import type { Run } from '../../session/run.ts';
import type { ConnectedCluster } from '../../session/session.ts';
import { BootstrapError, ignoreBootstrapError } from '../../util/errors.ts';
import { oneLine } from '../../util/text.ts';
import { type Instance, instanceOn } from '../backup/instances.ts';
import { rootOf, servingEtcd } from '../encryption-status.ts';
import { withSnapshots } from './candidates.ts';

const MAX_NAME_LENGTH = 253;

/** The names of the Nodes at a revision of etcd. */
type NodesAt = Pick<IntactData, 'revision' | 'nodes'>;

/** The Nodes that the newest of the other copies has, but the restored one lacks. Those of older copies were deleted on purpose. Pure. */
export function findLostNodes(restored: NodesAt, others: readonly NodesAt[]): readonly string[] {
  const [newest] = [restored, ...others].sort((a, b) => b.revision - a.revision);
  const kept = new Set(restored.nodes);
  return (newest?.nodes ?? []).filter((name) => !kept.has(name)).map((name) => oneLine(name, MAX_NAME_LENGTH));
}

export const intactIn = (
  copies: readonly Copy<({ kind: 'intact' } & NodesAt) | { kind: 'damaged' | 'unreadable' }>[],
) => copies.flatMap(({ data }): readonly NodesAt[] => (data.kind === 'intact' ? [data] : []));

/** The Nodes in etcd; without a quorum, those in the databases of its members. */
async function readCurrentNodes({ cluster, connections }: ConnectedCluster): Promise<readonly NodesAt[]> {
  try {
    // Kubernetes stores Nodes under their historical name, "minions"
    const keys = await keysBelow(await servingEtcd(connections.nodeClients), `${rootOf(cluster)}/minions/`);
    // the running etcd counts as newer than any snapshot
    return [{ revision: Infinity, nodes: nodesIn(keys) }];
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return intactIn(await Promise.all(connections.controlPlane.map((node) => readMember(connections, node))));
  }
}

/**
 * The Nodes that `etcd restore` would lose.
 * @param instance which of the clusters of this directory the snapshot is from (../backup/instances.ts); undefined if unknown
 */
export async function readLostNodes(
  run: Run,
  opened: ConnectedCluster,
  restored: NodesAt,
  instance: Instance | undefined,
) {
  const current = await readCurrentNodes(opened);
  const own = await instanceOn(opened.connections.controlPlane);
  const lost = findLostNodes(restored, current);
  const isSameCluster = instance === undefined || instance === own;
  if (current.length && isSameCluster) return lost;

  // without a member of the same cluster, only later snapshots show which Nodes have joined since
  const snapshots = await withSnapshots(run, opened, [], instance ?? own, new Set()).catch(ignoreBootstrapError);
  return [...new Set([...lost, ...findLostNodes(restored, intactIn(snapshots ?? []))])];
}

/**
 * The Nodes in the data that a restore has replaced.
 * @param kept by node: the directory to which the restore has moved that data
 */
export async function readKeptNodes(
  access: MemberAccess,
  kept: ReadonlyMap<string, string>,
): Promise<readonly NodesAt[]> {
  const holders = access.controlPlane.filter(({ name }) => kept.has(name));
  return intactIn(await Promise.all(holders.map((node) => readMember(access, node, kept.get(node.name) + DATABASE))));
}

/** Warns about lost Nodes that the cluster file does not list. `resetNetwork` registers the listed ones again. */
export function warnOfLostNodes(run: Run, cluster: Cluster, lost: readonly string[]): void {
  const listed = new Set(nodeNames(cluster).map((name) => name.toLowerCase()));
  const others = lost.filter((name) => !listed.has(name));
  if (!others.length) return;

  run.warn(
    `the restore has lost Nodes that are not in the cluster file: ${others.join(', ')}`,
    'run `systemctl restart kubelet` on their machines, or replace these: a kubelet registers only at startup',
  );
}
