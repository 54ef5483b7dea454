import { bytesInWords, listed, oneLine } from '../../util/text.ts';
import { slowHint } from '../../util/timeouts.ts';
import { type EtcdMemberView, etcdView, quorumOf } from '../quorum.ts';
import type { ClusterObservation } from './observe.ts';
import { type EtcdStatus, type MemberStatus, type Problem, problem } from './status.ts';

/** The members, and how many of them may fail. Undefined with an external etcd. */
export function etcdStatus({ etcd, members, nodes }: ClusterObservation): EtcdStatus | undefined {
  if (etcd.kind === 'external' || etcd.kind === 'none') return undefined;
  // without a member that responds, its pods may still show how many are ready
  const view = etcd.kind === 'seen' ? etcd.view : etcdView([]);
  const unreached = new Set(nodes.filter(({ contact }) => contact.kind === 'unreachable').map(({ node }) => node));
  const voting = view.members.filter(({ voter }) => voter);
  const voters = etcd.kind === 'seen' ? voting.length : members.length;
  const healthyVoters = etcd.kind === 'pods' ? etcd.ready.length : view.healthyVoters;
  const needed = quorumOf(voters);
  return {
    members: view.members.map((member) => memberStatus(member, members)),
    voters,
    healthyVoters,
    unknownVoters: voting.filter(({ name, healthy }) => !healthy && unreached.has(name)).length,
    needed,
    spare: healthyVoters - needed,
    leader: view.leader && oneLine(view.leader, 60),
    disagreements: view.disagreements.map((each) => oneLine(each)),
    silent: etcd.kind === 'silent' ? oneLine(etcd.why) : undefined,
    ...(etcd.kind === 'silent' && Boolean(etcd.slow?.size) && { isSlow: true }),
  };
}

function memberStatus(member: EtcdMemberView, nodes: readonly string[]): MemberStatus {
  return {
    ...member,
    name: oneLine(member.name, 60),
    id: oneLine(member.id, 40),
    alarms: member.alarms.map((alarm) => oneLine(alarm, 40)),
    foreign: !nodes.includes(member.name),
  };
}

const EXPIRED =
  'certificates have expired: members connect again when they have new ones; do not remove members or data';

/**
 * Problems of etcd as a whole; a single unhealthy member is a problem of its node.
 * @param expired whether certificates have expired
 * @param damaged the number of members with damaged data
 */
export function etcdProblems(etcd: EtcdStatus, anyReached: boolean, expired: boolean, damaged = 0): readonly Problem[] {
  const recover = damaged ? 'run `bootstrap recover`' : undefined;
  const lost = (what: string, hint: string) => problem('error', 'etcd-quorum', what, hint, { component: 'etcd' });
  const odd = (what: string, hint: string) => problem('warning', 'etcd-member', what, hint, { component: 'etcd' });
  const foreign = etcd.members
    .filter((member) => member.foreign)
    .map(({ name, id }) => {
      const unknown = `member ${name} (${id}) is not in the cluster file, but counts for the quorum`;
      return odd(name ? unknown : `a new member has never started (${id})`, '`bootstrap apply` removes it from etcd');
    });
  if (etcd.silent !== undefined) {
    const isSlow = !expired && etcd.isSlow;
    const what = `${isSlow ? 'members are slow or hang' : 'no member responds'}: ${etcd.silent}`;
    const restart = 'if the control-plane nodes are running, `bootstrap apply` starts all members in parallel';
    const hint = expired ? EXPIRED : `${recover ?? (isSlow ? slowHint() : restart)}; never delete their data`;
    return anyReached && etcd.voters > 1 ? [lost(what, hint), ...foreign] : foreign;
  }
  const { healthyVoters, unknownVoters, voters, needed } = etcd;
  if (voters > 1 && healthyVoters + unknownVoters < needed) {
    // these members have a quorum: recovering the missing ones would create a second cluster
    const readers = etcd.members.filter(({ healthy, learner }) => healthy && !learner).map(({ name }) => name);
    if (readers.length) {
      const seen = `${listed(readers)} ${readers.length === 1 ? 'has' : 'have'} a quorum, but ${voters - readers.length} of ${voters} members cannot be found at their addresses in the cluster file`;
      const moved =
        'if addresses of nodes were changed in the cluster file, restore the old ones; then replace one machine at a time';
      return [lost(seen, moved), ...foreign];
    }
    const what = `quorum lost: ${healthyVoters} of ${voters} members healthy, ${needed} needed: etcd is read-only`;
    const repair = recover ?? 'repair the members as described for their nodes';
    const hint = expired ? EXPIRED : `${repair}; do not remove members or data`;
    return [lost(what, hint), ...foreign];
  }
  // with pods as the only source, the leader is unknown
  if (etcd.members.length && etcd.leader === undefined && healthyVoters >= needed) {
    const hint =
      'an election takes a second: run `bootstrap status` again; if there is still no leader, check the network between the control-plane nodes';
    return [lost('it has no leader, so it is read-only', hint), ...foreign];
  }
  if (etcd.disagreements.length) {
    const hint =
      'this may be temporary after an election: run `bootstrap status` again; `apply` changes nothing in this state';
    return [odd(listed(etcd.disagreements), hint), ...foreign];
  }
  // the database file never shrinks automatically, and is read completely at startup; OpenShift uses the same limits
  const loose = etcd.members.filter(
    ({ dbSize = 0, dbSizeInUse = dbSize }) => dbSize > 100 * 1024 ** 2 && dbSize - dbSizeInUse > 0.45 * dbSize,
  );
  if (!loose.length) return foreign;
  const sizes = loose.map(
    ({ name, dbSize = 0, dbSizeInUse = 0 }) =>
      `${name} ${bytesInWords(dbSize - dbSizeInUse)} of ${bytesInWords(dbSize)}`,
  );
  const hint = '`bootstrap etcd defrag` releases it, one member at a time';
  return [odd(`much of the database is free space: ${listed(sizes, 5)}`, hint), ...foreign];
}
