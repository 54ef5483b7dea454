import { earlierMembers } from '../../changes/etcd.ts';
import { onceConfirmed, onceServed } from '../../changes/reject-changes.ts';
import type { Rejection, Rule } from '../../changes/rejection.ts';
import { findRejections } from '../../changes/rules.ts';
import type { ClusterChange } from './cluster-change.ts';
import { networks, ownBalancers } from './network-objects.ts';
import { etcdQuota } from './quota.ts';
import { noEtcdAlarms, readableObjects } from './upgrade.ts';

/** Rejects turning a node with an etcd member into a worker: its static pods would keep running. */
const etcdMembership: Rule<ClusterChange> = ({ etcd, workers }) =>
  etcd.members
    .filter(({ name }) => workers.includes(name))
    .map(({ name, id }) => ({
      field: 'spec.nodes[].role',
      // etcdctl prints and reads member IDs in this format
      what: `${name} is a control-plane node with an etcd member (ID ${BigInt(id).toString(16)})`,
    }));

/** Rules that query etcd or the API. The others are in src/changes/rules.ts. */
const RULES = [
  etcdMembership,
  earlierMembers,
  onceConfirmed(ownBalancers),
  onceServed(networks),
  onceConfirmed(noEtcdAlarms),
  onceServed(etcdQuota),
  onceConfirmed(readableObjects),
];

/** Finds all changes that would harm a running cluster. Rollbacks pass the same rules. */
export async function rejectionsOf(change: ClusterChange): Promise<readonly Rejection[]> {
  const ofTable = findRejections('apply', { processes: change, keys: change });
  return (await Promise.all([ofTable, ...RULES.map((rule) => rule(change))])).flat();
}
