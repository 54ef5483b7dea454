/**
 * Rows of the table of causes (`table.ts`) about the data, the members and the quorum of etcd. Each row turns the evidence of a check
 * into a message and a hint; `cause.ts` explains the fields.
 */

import { onNode, suggest } from '../../util/advice.ts';
import { bytesInWords, listed } from '../../util/text.ts';
import { slowHint } from '../../util/timeouts.ts';
import { type Move, moveText } from '../etcd/data/addresses.ts';
import { CLUSTER_PARTS, cause, type Part, WHOLE_NODE } from './cause.ts';

interface Database {
  readonly bytes: number;
  readonly bytesInUse: number;
  readonly quota: number;
}

/** Defragmenting helps if the data needs less than this part of the quota. */
const MAX_SHARE_FOR_DEFRAG = 0.7;

const needsLargerQuota = ({ bytesInUse, quota }: Database): boolean => bytesInUse > MAX_SHARE_FOR_DEFRAG * quota;

const RAISE_QUOTA = `raise quota-backend-bytes in spec.etcd.local.extraArgs and run ${suggest('bootstrap apply')}`;

const BROKEN_BY_NEW_ADDRESS = WHOLE_NODE.filter((part) => part !== 'runtime' && part !== 'kubelet');

/** Causes in the data and the members of etcd. */
export const ETCD_CAUSES = {
  'cluster-moved': cause<Pick<Move, 'members'>>({
    code: 'etcd-quorum',
    message: moveText,
    hint: () => `${suggest('bootstrap recover')} moves the cluster to the new addresses, with its data`,
    breaks: [...BROKEN_BY_NEW_ADDRESS, ...CLUSTER_PARTS, 'files'],
  }),
  'node-moved': cause<Pick<Move, 'members'>>({
    code: 'etcd-member',
    message: moveText,
    hint: () => `${suggest('bootstrap apply')} gives the member its new address`,
    action: 'plan',
    breaks: [...BROKEN_BY_NEW_ADDRESS, 'files'],
  }),
  'etcd-damaged': cause<{
    readonly detail: string;
    /** Where intact data can come from: the other members (for one damaged member or for several), or a database or snapshot. */
    readonly source: 'members' | 'members-for-several' | 'best-copy';
    /** It has no write-ahead log at all. */
    readonly isEmpty?: boolean;
  }>({
    code: 'etcd-damaged',
    message: ({ detail, isEmpty }) =>
      isEmpty ? 'it has started without its etcd data, as on a machine that was created again' : detail,
    hint: ({ source, isEmpty }, { node }) => {
      const checkDisk = isEmpty
        ? `check whether its disk is mounted: \`findmnt\` on ${node}. If the data is lost, `
        : '';
      const kept = 'the damaged data is moved aside';
      if (source === 'best-copy')
        return `${checkDisk}${suggest('bootstrap recover')} restores etcd from the newest intact database or snapshot; ${kept}`;

      const command = source === 'members' ? `nodes replace ${node}` : 'recover';
      return `${checkDisk}${suggest(`bootstrap ${command}`)} rebuilds the member from the others, while the pods of ${node} keep running; ${kept}`;
    },
    breaks: ['etcd', 'writes', 'agreement'],
  }),
  'etcd-disputed': cause<{ readonly detail: string }>({
    code: 'etcd-damaged',
    message: ({ detail }) => `${detail}, and no majority shows which of them is right`,
    hint: () => `${suggest('bootstrap recover')} compares all copies, and lets you choose one; do not delete any data`,
    breaks: ['etcd', 'writes', 'agreement'],
  }),
  'etcd-blocked': cause<{ readonly detail: string }>({
    code: 'component',
    message: ({ detail }) => `it does not work, because ${detail}`,
    hint: () => `${suggest('bootstrap recover')} compares the members, and lets those whose data is right continue`,
    breaks: ['etcd'],
    follows: ['agreement'],
  }),
  // `hasRevision`: `bootstrap` has installed files on this machine. Without a revision, the machine is new, or was created again.
  'etcd-data-missing': cause<{
    /** The nodes that do have etcd data. */
    readonly others: readonly string[];
    readonly hasRevision: boolean;
    readonly needsRecovery?: boolean;
  }>({
    code: ({ hasRevision }) => (hasRevision ? 'component' : 'never-applied'),
    message: ({ others, hasRevision }) => {
      const verb = others.length > 1 ? 'do' : 'does';
      const but = others.length ? `, but ${listed(others)} ${verb}` : '';
      return `${hasRevision ? '' : 'it has no revision, and '}it has no etcd data${but}`;
    },
    hint: ({ others, needsRecovery }, { node }) => {
      let stepIfLost = `${suggest('bootstrap apply')} to add it to etcd as a new member`;
      if (!others.length) stepIfLost = `${suggest('bootstrap recover')} to restore a snapshot`;
      else if (needsRecovery)
        stepIfLost = `${suggest('bootstrap recover')}: too few voting members are left for a quorum`;
      return `check whether its disk is mounted: \`findmnt\` on ${node}. If the data is lost, run ${stepIfLost}`;
    },
    action: ({ others, needsRecovery }) => (others.length && !needsRecovery ? 'plan' : undefined),
    breaks: ({ hasRevision }) => {
      const parts: Part[] = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler', 'kube-vip', 'node'];
      // a new machine runs none of the pods that the API still lists for its Node
      if (!hasRevision) parts.push('pod-network', 'services', 'workloads');
      return parts;
    },
  }),
  'etcd-data-left': cause<{ readonly path: string }>({
    code: 'nothing-applied',
    message: ({ path }) => `it has no revision, but etcd data in ${path}`,
    hint: () =>
      `${suggest('bootstrap recover')} continues with the newest intact data of this cluster. For a new cluster, move that data away, and run ${suggest('bootstrap apply')}`,
    breaks: ['files'],
    follows: ['quorum'],
    isOnlyCause: true,
  }),
  'etcd-removed': cause({
    code: 'component',
    message: () => 'it was removed from the etcd cluster, and cannot return with its data',
    hint: (_, { node }) =>
      `${suggest(`bootstrap nodes replace ${node}`)} adds it as a new member; its old data is moved aside`,
    breaks: ['etcd'],
  }),
  'quota-exceeded': cause<{ readonly quota: number | undefined }>({
    code: 'component',
    message: ({ quota }) =>
      `alarm NOSPACE: the database has reached its quota${quota ? ` of ${bytesInWords(quota)}` : ''}, so the cluster accepts no writes`,
    hint: () =>
      `${suggest('bootstrap etcd defrag')} releases space, then ${suggest('bootstrap etcd alarms --disarm')} enables writes again. If too little is released, ${RAISE_QUOTA}, which also clears the alarm`,
    breaks: ['etcd', 'writes'],
    leavesBackOff: true,
    mayBeCausedBySettings: true,
  }),
  'alarm-orphaned': cause<{ readonly alarm: string }>({
    code: 'etcd-member',
    message: ({ alarm }) => `the alarm ${alarm} of a removed member is still active, so the cluster accepts no writes`,
    hint: () => `${suggest('bootstrap etcd alarms --disarm')} clears it`,
    breaks: ['writes'],
    leavesBackOff: true,
  }),
  'quota-near': cause<Database>({
    code: 'etcd-member',
    message: ({ bytes, quota }) =>
      `its database has ${bytesInWords(bytes)}, ${Math.floor((100 * bytes) / quota)} % of its quota of ${bytesInWords(quota)}; at the quota, the cluster accepts no writes`,
    hint: (database) =>
      needsLargerQuota(database)
        ? `delete objects that you no longer need, or ${RAISE_QUOTA}`
        : `${suggest('bootstrap etcd defrag')} releases its free space, one member at a time`,
  }),
  'etcd-silent': cause<{ readonly why: string; readonly isSlow: boolean }>({
    code: 'etcd-quorum',
    message: ({ why, isSlow }) => `${isSlow ? 'members are slow or hang' : 'no member responds'}: ${why}`,
    hint: ({ isSlow }) =>
      `${isSlow ? slowHint() : 'check that the control-plane nodes are running'}; never delete their data`,
    breaks: ['quorum', 'writes'],
    follows: ['etcd'],
  }),
  'no-quorum': cause<{ readonly healthy: number; readonly voters: number; readonly needed: number }>({
    code: 'etcd-quorum',
    message: ({ healthy, voters, needed }) =>
      `quorum lost: ${healthy} of ${voters} members healthy, ${needed} needed: the API serves neither reads nor writes`,
    hint: () => 'check that the control-plane nodes can connect to each other; do not remove members or data',
    breaks: ['quorum', 'writes'],
    follows: ['etcd'],
  }),
  'members-moved': cause<{ readonly serving: readonly string[]; readonly voters: number; readonly isSlow: boolean }>({
    code: 'etcd-quorum',
    message: ({ serving, voters, isSlow }) => {
      const have = serving.length === 1 ? 'has' : 'have';
      const state = isSlow ? 'are slow or hang' : 'cannot be found at their addresses in the cluster file';
      return `${listed(serving)} ${have} a quorum, but ${voters - serving.length} of ${voters} members ${state}`;
    },
    hint: ({ isSlow }) =>
      isSlow
        ? `${slowHint()}; never delete their data`
        : 'if addresses of nodes were changed in the cluster file, restore the old ones; then replace one machine at a time',
    breaks: ['etcd'],
  }),
  'no-leader': cause({
    code: 'etcd-quorum',
    message: () => 'it has no leader, so the API serves neither reads nor writes',
    hint: () =>
      `an election takes a second: run ${suggest('bootstrap status')} again; if there is still no leader, check the network between the control-plane nodes`,
    breaks: ['quorum', 'writes'],
    follows: ['etcd'],
  }),
  'member-isolated': cause<{ readonly detail: string }>({
    code: 'component',
    message: ({ detail }) => detail,
    hint: (_, { node }) =>
      `check the network between ${node} and the other control-plane nodes; \`crictl logs $(crictl ps -aq --name etcd | head -1)\` ${onNode(node)} shows its errors`,
    // without 'etcd': an isolated member is not the cause of a lost quorum
    breaks: ['kube-apiserver'],
    follows: ['etcd', 'quorum', 'peers'],
  }),
  'members-disagree': cause<{ readonly disagreements: readonly string[] }>({
    code: 'etcd-member',
    message: ({ disagreements }) => listed(disagreements),
    hint: () => `this may be temporary after an election: run ${suggest('bootstrap status')} again`,
    follows: ['etcd', 'kube-apiserver'],
    isTransient: true,
  }),
  'member-unknown': cause<{ readonly name: string; readonly id: string }>({
    code: 'etcd-member',
    message: ({ name, id }) =>
      name
        ? `member ${name} (${id}) is not in the cluster file, but counts for the quorum`
        : `a new member has never started (${id})`,
    hint: () => `${suggest('bootstrap apply')} removes it from etcd`,
    action: 'plan',
  }),
  fragmented: cause<{ readonly members: readonly (Omit<Database, 'quota'> & { readonly name: string })[] }>({
    code: 'etcd-member',
    message: ({ members }) => {
      const sizes = members.map(
        ({ name, bytes, bytesInUse }) => `${name} ${bytesInWords(bytes - bytesInUse)} of ${bytesInWords(bytes)}`,
      );
      return `much of the database is free space: ${listed(sizes, 5)}`;
    },
    hint: () => `${suggest('bootstrap etcd defrag')} releases it, one member at a time`,
  }),
};
