import { expect, test } from 'vitest';
import { flagsIn } from '../../src/kubernetes/flags/command-line.ts';
import type { ClusterChange } from '../../src/rollout/evidence/cluster-change.ts';
import { resolvesNoSpaceAlarm } from '../../src/rollout/evidence/quota.ts';
import { etcdQuota } from '../../src/rules/etcd.ts';
import type { LiveChange } from '../../src/rules/rejection.ts';
import type { Running } from '../../src/rules/running.ts';

const GIB = 1024 ** 3;

const withQuota = (gib: number | undefined) => {
  const flags = flagsIn(gib === undefined ? [] : [`--quota-backend-bytes=${gib * GIB}`]);
  return { processes: new Map([['etcd', { flags, env: new Map() }]]) } as unknown as Running;
};

const etcdWith = (alarms: readonly string[]) =>
  ({ members: [{ endpointNode: 'cp1', dbSize: 3 * GIB, alarms }] }) as unknown as ClusterChange['etcd'];

test.each([
  [8, 2, true],
  [8, undefined, true],
  [2, 3, true],
  [8, 4, false],
  [8, -1, false],
  [2, 2, false],
])('with a database of 3 GiB, a change of the quota from %s to %s GiB is rejected: %s', (from, to, isRejected) => {
  const controlPlane = [{ node: 'cp1', now: withQuota(from), wanted: withQuota(to) }];
  expect(etcdQuota({ controlPlane, etcd: etcdWith([]) } as unknown as LiveChange).length > 0).toBe(isRejected);
});

test.each([
  [['NOSPACE'], 4, true],
  [['NOSPACE'], 2, false],
  [['CORRUPT'], 4, false],
  [[], 4, false],
])('with the alarms %j, a quota of %i instead of 2 GiB ends the alarm: %s', (alarms, to, expected) =>
  expect(resolvesNoSpaceAlarm(etcdWith(alarms), withQuota(undefined), withQuota(to))).toBe(expected),
);
