import type { EtcdMemberView } from '../../../health/etcd/quorum.ts';
import { bytesInWords, oneLine } from '../../../util/text.ts';
import type { CommonOptions } from '../../command-parts.ts';
import { pick } from '../../io.ts';
import { table } from '../../output/format.ts';
import { onEtcd } from './connect.ts';

/** `etcd members`: lists the members with their role, health and database size. */
export function etcdMembers(options: CommonOptions): Promise<number> {
  return onEtcd(
    options,
    'etcd members',
    { isChange: false, fallsBackToApi: true },
    async (_run, { readView }, { io }) => {
      const { members } = await readView();
      io.result(members.map(memberData), () =>
        table(['MEMBER', 'ID', 'ROLE', 'STATE', 'LAG', 'DATABASE', 'IN USE', 'VERSION'], members.map(memberRow)),
      );
      return 0;
    },
  );
}

const hexId = (id: string): string => BigInt(id).toString(16);

function role({ leader, learner }: EtcdMemberView): string {
  if (leader) return 'leader';
  return learner ? 'learner' : 'follower';
}

const memberData = (member: EtcdMemberView) => ({
  name: member.name,
  id: hexId(member.id),
  ...pick(member, 'learner', 'leader', 'healthy', 'problem', 'lag'),
  databaseBytes: member.dbSize,
  databaseBytesInUse: member.dbSizeInUse,
  ...pick(member, 'version', 'alarms', 'peerUrls'),
});

function memberRow(member: EtcdMemberView): readonly string[] {
  const { name, id, healthy, problem, lag, dbSize, dbSizeInUse, version, alarms } = member;
  const size = (bytes: number | undefined) => (bytes === undefined ? '?' : bytesInWords(bytes));
  const health = healthy ? 'healthy' : oneLine(problem ?? 'unhealthy', 60);

  return [
    name || '(never started)',
    hexId(id),
    role(member),
    [health, ...alarms.map((each) => `alarm ${each}`)].join(', '),
    lag === undefined ? '?' : String(lag),
    size(dbSize),
    size(dbSizeInUse),
    version ?? '?',
  ];
}
