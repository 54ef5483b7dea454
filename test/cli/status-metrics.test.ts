import { expect, test } from 'vitest';
import { metricsText } from '../../src/cli/output/status-metrics.ts';
import type { ClusterObservation } from '../../src/health/checks/status/observe.ts';
import { statusOf } from '../../src/health/checks/status/status-of.ts';
import {
  BUNDLES,
  certificate,
  healthWith,
  NAMES,
  NOW,
  nodeOf,
  REFUSED,
  reached,
  wellCluster,
  withMember,
} from '../support/status-fixtures.ts';

/** Series without the cluster label → value. */
function metricsOf(observed: ClusterObservation): Readonly<Record<string, number>> {
  const lines = metricsText(statusOf(observed, BUNDLES, NOW), NOW).split('\n');
  const series = lines.filter((line) => !line.startsWith('#')).map((line) => line.split(/ (?=\S+$)/));
  expect(new Set(series.map(([name]) => name)).size, 'each series is unique').toBe(series.length);
  const short = (name = '') =>
    name
      .replace(/^bootstrap_status_/, '')
      .replace(/cluster="prod",?/, '')
      .replace('{}', '');
  return Object.fromEntries(series.map(([name, value]) => [short(name), Number(value)]));
}

test('the metrics of a healthy cluster report no problem', () => {
  const metrics = metricsOf(wellCluster());
  expect(metrics).toMatchObject({
    ok: 1,
    timestamp_seconds: NOW / 1000,
    directory_outdated: 0,
    upgrade_unfinished: 0,
    rotation_unfinished: 0,
    etcd_voters: 3,
    etcd_healthy_voters: 3,
    etcd_quorum: 2,
    'node_up{node="cp3"}': 1,
    'component_ok{node="cp1",component="kube-apiserver"}': 1,
    'drifted_files{node="cp2"}': 0,
    'certificate_not_after_seconds{node="cp1",name="apiserver",ca="false"}': NOW / 1000 + 364.5 * 86_400,
    'certificate_not_after_seconds{node="cp1",name="ca",ca="true"}': NOW / 1000 + 3649.5 * 86_400,
  });
  expect(Object.keys(metrics).filter((name) => name.startsWith('problems'))).toEqual([]);
});

test('the metrics show failed members and components, drift, snapshots, and what is not finished', () => {
  const taken = NOW - 3_600_000;
  const change = { path: '/etc/kubernetes/admin.conf', what: 'changed', detail: 'content changed' } as const;
  const broken = nodeOf('cp3', {
    health: healthWith({ 'kube-apiserver': REFUSED }),
    drift: [change],
    contact: reached({ backup: { taken, bytes: 1, due: taken, problem: 'disk full' } }, 'cp3'),
    // a rotation: both CAs are in one bundle
    certificates: [certificate('cp3', 'ca-bundle', 20, 3650), certificate('cp3', 'ca-bundle', 3000, 3650)],
  });
  const observed = wellCluster({
    nodes: NAMES.map((name) => (name === 'cp3' ? broken : nodeOf(name))),
    ...withMember('cp3', { healthy: false }),
    upgradedFrom: 'v1.35.6',
    rotation: { subjects: ['etcd'], phase: 'trust', since: '2026-11-20T09:00:00Z' },
  });
  expect(metricsOf(observed)).toMatchObject({
    ok: 0,
    upgrade_unfinished: 1,
    rotation_unfinished: 1,
    etcd_healthy_voters: 2,
    'component_ok{node="cp3",component="kube-apiserver"}': 0,
    'drifted_files{node="cp3"}': 1,
    'backup_timestamp_seconds{node="cp3"}': taken / 1000,
    'certificate_not_after_seconds{node="cp3",name="ca-bundle",ca="true"}': NOW / 1000 + 20.5 * 86_400,
    'problems{node="cp3",severity="error",code="drift"}': 1,
    'problems{node="cp3",severity="warning",code="backup"}': 1,
  });
});
