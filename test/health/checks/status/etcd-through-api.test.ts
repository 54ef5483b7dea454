import { expect, test } from 'vitest';
import { finding } from '../../../../src/health/causes/table.ts';
import type { ClusterObservation } from '../../../../src/health/checks/status/observe.ts';
import { statusOf } from '../../../../src/health/checks/status/status-of.ts';
import type { EtcdMemberView } from '../../../../src/health/etcd/quorum.ts';
import { member } from '../../../support/member-fixtures.ts';
import { etcdOf, NAMES, NOW, nodeOf, wellCluster } from '../../../support/status-fixtures.ts';

const SILENT = { healthy: false, version: undefined, problem: 'the port-forward to its pod fails' };

const queried = (name: string, change: Partial<EtcdMemberView> = {}) => member(name, { version: '3.6.5', ...change });

/** All pods are ready. */
function statusWith(members: readonly EtcdMemberView[], more: Partial<ClusterObservation> = {}) {
  const nodes = NAMES.map((name) => nodeOf(name, { contact: { kind: 'api', isKnown: true } }));
  return statusOf(wellCluster({ nodes, etcd: { ...etcdOf(members), isThroughApi: true }, ...more }), [], NOW);
}

test('members without a port-forward are unknown, and no lost quorum is reported for them', () => {
  const { etcd, problems } = statusWith([queried('cp1'), queried('cp2', SILENT), queried('cp3', SILENT)]);
  expect(etcd).toMatchObject({ healthyVoters: 1, unknownVoters: 2 });
  expect(problems).toMatchObject([
    { node: 'cp2', severity: 'warning' },
    { node: 'cp3', severity: 'warning' },
  ]);
});

test('an alarm is a problem, although the pod is ready', () => {
  const { problems } = statusWith([queried('cp1'), queried('cp2'), queried('cp3', { alarms: ['NOSPACE'] })]);
  expect(problems).toMatchObject([{ node: 'cp3', severity: 'error' }]);
});

test('a large database is not reported if its quota is unknown', () => {
  const large = { dbSize: 3e9, dbSizeInUse: 3e9, dbSizeQuota: undefined };
  expect(statusWith(NAMES.map((name) => queried(name, large))).problems).toEqual([]);
});

test('the learner of a replacement is not reported as a member to remove', () => {
  const learner = queried('cp3', { ...SILENT, name: '', learner: true, voter: false });
  const findings = [finding('error', 'node-down', { hasEtcdMember: true, isReplaced: true }, { node: 'cp3' })];
  const { problems } = statusWith([queried('cp1'), queried('cp2'), learner], { findings });
  expect(new Set(problems.map(({ node }) => node))).toEqual(new Set(['cp3']));
});
