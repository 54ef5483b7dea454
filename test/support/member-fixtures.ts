import type { EndpointStatus, EtcdMember } from '../../src/clients/etcd-client.ts';
import { type MemberReport, unreachableMember } from '../../src/health/etcd/etcd-report.ts';
import type { EtcdMemberView } from '../../src/health/etcd/quorum.ts';

/** What `status` does not show of a member. */
export const UNTOLD = {
  out: false,
  dbSizeInUse: undefined,
  dbSizeQuota: undefined,
  version: undefined,
  storageVersion: undefined,
  isDowngrading: false,
  endpointNode: undefined,
  problem: undefined,
  peerUrls: [],
  clientUrls: [],
} as const;

export function member(name: string, change: Partial<EtcdMemberView> = {}): EtcdMemberView {
  return {
    name,
    id: `8e9e05c52164694${name.at(-1)}`,
    healthy: true,
    voter: true,
    learner: false,
    leader: name === 'cp1',
    lag: 0,
    dbSize: 24 * 1024 ** 2,
    alarms: [],
    ...UNTOLD,
    ...change,
  };
}

/** What a member really is, and how it looks from here. */
export const STATES = ['healthy', 'dead', 'apart', 'hidden', 'lost', 'learner', 'unstarted'] as const;
export type State = (typeof STATES)[number];
// apart: alive without a leader. hidden: a healthy voter that does not answer us. lost: dead, and we cannot tell.

const nameOf = (i: number) => `cp${i + 1}`;

/** The reports that members in these states give. */
export function reports(states: readonly State[], change: Partial<EndpointStatus> = {}): readonly MemberReport[] {
  const voters = states.filter((state) => state !== 'learner').length;
  const working = states.filter((state) => state === 'healthy' || state === 'hidden').length;
  const hasQuorum = working >= Math.floor(voters / 2) + 1;
  const leader = hasQuorum ? states.findIndex((state) => state === 'healthy' || state === 'hidden') : -1;
  const members: readonly EtcdMember[] = states.map((state, i) => ({
    id: `${i + 1}`,
    name: state === 'unstarted' ? '' : nameOf(i),
    peerUrls: [`https://10.0.0.${i + 1}:2380`],
    clientUrls: [],
    isLearner: state === 'learner',
  }));
  return states.map((state, i): MemberReport => {
    const silent = unreachableMember(nameOf(i), 'no answer within 5 s');
    if (state === 'unstarted' || state === 'dead') return { ...silent, isDead: true, problem: 'connection refused' };
    if (state === 'hidden' || state === 'lost') return silent;
    const follows = state !== 'apart' && hasQuorum;
    return {
      ...silent,
      status: {
        clusterId: '7',
        memberId: `${i + 1}`,
        leaderId: follows ? `${leader + 1}` : '0',
        isLearner: state === 'learner',
        raftIndex: 5000,
        raftAppliedIndex: 5000,
        raftTerm: 3,
        revision: 4000,
        dbSize: 1,
        dbSizeInUse: 1,
        dbSizeQuota: undefined,
        version: '3.6.8',
        storageVersion: '3.6.0',
        isDowngrading: false,
        errors: [],
        ...(i === 0 ? change : {}),
      },
      members,
      serves: follows && state === 'healthy',
      problem: follows ? undefined : 'it has no leader',
    };
  });
}
