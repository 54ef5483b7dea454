import { earlierMembers, encryption } from '../../changes/etcd.ts';
import { ownKeys } from '../../changes/own-keys.ts';
import { onceConfirmed, onceServed, PROCESS_RULES } from '../../changes/reject-changes.ts';
import type { Rejection, Rule } from '../../changes/rejection.ts';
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

/** Rules that need more than the configuration of the processes, such as the state of etcd or the encryption keys. */
const RULES = [
  etcdMembership,
  earlierMembers,
  encryption,
  ownKeys,
  onceConfirmed(ownBalancers),
  onceServed(networks),
  onceConfirmed(noEtcdAlarms),
  onceServed(etcdQuota),
  onceConfirmed(readableObjects),
];

/** Finds all changes that would harm a running cluster. Rollbacks pass the same rules. */
export async function rejectionsOf(change: ClusterChange): Promise<readonly Rejection[]> {
  return (await Promise.all([...PROCESS_RULES, ...RULES].map((rule) => rule(change)))).flat();
}
