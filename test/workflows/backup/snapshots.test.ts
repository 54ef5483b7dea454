import { expect, test } from 'vitest';
import { type MemberReport, unreachableMember } from '../../../src/health/etcd/etcd-report.ts';
import { generationsText } from '../../../src/pki/records/generation.ts';
import { rejectOtherCluster } from '../../../src/workflows/backup/check-snapshot.ts';
import { sourceOf } from '../../../src/workflows/backup/snapshot.ts';
import { rejectOthers } from '../../../src/workflows/recovery/prepare-restore.ts';

const member = (node: string, id: number, index: number, serves: boolean, leader = 1): MemberReport => ({
  ...unreachableMember(node, ''),
  serves,
  status: {
    clusterId: '7',
    memberId: String(id),
    leaderId: serves ? String(leader) : '0',
    isLearner: false,
    raftIndex: index,
    raftAppliedIndex: index,
    raftTerm: 3,
    revision: index,
    dbSize: 1,
    dbSizeInUse: 1,
    dbSizeQuota: undefined,
    version: '3.6.8',
    storageVersion: '3.6.0',
    isDowngrading: false,
    errors: [],
  },
});

test('a snapshot is taken from a follower, without a quorum from the most up-to-date member, and fails if no member responds', () => {
  const dead = unreachableMember('cp3', 'connection refused');
  expect(sourceOf([member('cp1', 1, 9, true), member('cp2', 2, 8, true), dead]).node).toBe('cp2');
  expect(sourceOf([member('cp1', 1, 9, true), member('cp2', 2, 10, false), dead]).node).toBe('cp1');
  expect(sourceOf([member('cp1', 1, 9, false), member('cp2', 2, 10, false), dead]).node).toBe('cp2');
  expect(() => sourceOf([dead])).toThrow('no member of etcd answers (cp3: connection refused)');
});

test('a restore is rejected if members that are no longer in the cluster file could continue by themselves', () => {
  const known = (name: string, host: string) => ({ name, id: '7', peerUrls: [`https://${host}:2380`], voter: true });
  const [own, second] = ['1', '2'].map((n) => {
    return { member: `cp${n}`, peerUrls: `https://10.0.0.1${n}:2380`, dataDir: '/var/lib/etcd' };
  });
  if (!own || !second) throw new Error('no members');
  const [cp1, cp2, cp3] = [known('cp1', '10.0.0.11'), known('cp2', '10.0.0.12'), known('cp3', '10.0.0.13')];
  expect(() => rejectOthers([cp1, cp2, cp3], [own])).toThrow('cp2 and cp3 are etcd members, but not in the cluster');
  expect(() => rejectOthers([cp1], [own])).not.toThrow();
  // a dead machine that cannot be removed from etcd without a quorum
  expect(() => rejectOthers([cp1, cp2, cp3], [own, second])).not.toThrow();
  // if no member responds
  expect(() => rejectOthers([], [own])).not.toThrow();
});

const [first, second, third] = ['a', 'b', 'c'].map((digit, i) => ({
  id: digit.repeat(32),
  since: `2026-12-2${i}T08:00:00Z`,
  by: 'ann@desk',
  what: 'rotation',
}));
const generations = [first, second].flatMap((each) => each ?? []);
const own = {
  rendered: { trust: { generations, trust: new Set<string>() } },
  config: { cluster: { controlPlaneNodes: [] } },
};
const holding = (identity: string) => ({ identity, values: new Map() });
const note = (generation: string | null) => ({ generation, time: '2026-12-20T08:00:00Z' });

test('a snapshot is matched to its cluster by its content or its metadata; if both are missing, it must be accepted explicitly', () => {
  const text = generationsText(generations.slice(0, 1));
  // the length of a text precedes it, and may look like one of its characters
  for (const identity of [
    `k8s\0\n\x02v1\x12\tConfigMap\n\x0bgenerations\x12a${text}\x1a\0`,
    JSON.stringify({ data: { text } }),
  ])
    expect(() => rejectOtherCluster(own, holding(identity), note('d'.repeat(32)), false)).not.toThrow();
  expect(() => rejectOtherCluster(own, holding(''), note('b'.repeat(32)), false)).not.toThrow();
  expect(() => rejectOtherCluster(own, holding(''), note('d'.repeat(32)), true)).toThrow('is from another cluster');
  expect(() => rejectOtherCluster(own, holding('k8s:enc:aescbc:v1:…'), undefined, false)).toThrow(
    'neither the snapshot nor its metadata',
  );
  expect(() => rejectOtherCluster(own, holding(''), undefined, true)).not.toThrow();
  const newer = generationsText([...generations, ...(third ? [third] : [])]);
  expect(() => rejectOtherCluster(own, holding(newer), undefined, false)).toThrow('which is out of date');
});
