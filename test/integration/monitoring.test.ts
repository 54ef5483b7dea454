import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { describe, expect, test } from 'vitest';
import { parse, stringify } from 'yaml';
import { metricsText } from '../../src/cli/output/status-metrics.ts';
import { statusOf } from '../../src/health/checks/status/status-of.ts';
import { listAt, textAt } from '../../src/util/json.ts';
import { emptyDir } from '../support/cli.ts';
import { BUNDLES, NOW, wellCluster } from '../support/status-fixtures.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 15 s

const inDocs = (name: string) => fileURLToPath(new URL(`../../docs/monitoring/${name}`, import.meta.url));
const ALERTS = inDocs('alerts.yaml');
const DASHBOARD = inDocs('dashboard.json');

const DAY = 86_400;
const FSYNC = 'etcd_disk_wal_fsync_duration_seconds_bucket{cluster="prod",instance="cp1",le=';
const status = (name: string, labels = '') => `bootstrap_status_${name}{cluster="prod"${labels}}`;
const problems = (code: string, severity: string) =>
  status('problems', `,node="cp1",severity="${severity}",code="${code}"`);
const certificate = (name: string, ca: boolean) =>
  status('certificate_not_after_seconds', `,node="cp1",name="${name}",ca="${ca}"`);
const component = (name: string) => status('component_ok', `,node="cp1",component="${name}"`);
const up = (job: string) => `up{cluster="prod",instance="10-0-0-11",job="${job}"}`;
const down = (name: string) => ({
  [component(name)]: '0x12000',
  [up(name)]: '0x12000',
  [problems('component', 'error')]: '1x12000',
});
const onSecondNode = (series: string) => series.replace('cp1', 'cp2');

/** The series of a healthy cluster, with a value for each minute in promtool's notation; time starts at 0. */
const HEALTHY: Readonly<Record<string, string>> = {
  [status('timestamp_seconds')]: '0+60x12000',
  [status('etcd_healthy_voters')]: '3x12000',
  [status('etcd_voters')]: '3x12000',
  [status('etcd_quorum')]: '2x12000',
  [certificate('apiserver', false)]: `${100 * DAY}x12000`,
  [certificate('ca', true)]: `${3000 * DAY}x12000`,
  [status('drifted_files', ',node="cp1"')]: '0x12000',
  [status('upgrade_unfinished')]: '0x12000',
  [status('rotation_unfinished')]: '0x12000',
  [status('directory_outdated')]: '0x12000',
  [component('etcd')]: '1x12000',
  [component('kube-scheduler')]: '1x12000',
  [up('etcd')]: '1x12000',
  [up('kube-apiserver')]: '1x12000',
  [up('kube-scheduler')]: '1x12000',
  [`${FSYNC}"0.008"}`]: '0+60x12000',
  [`${FSYNC}"1.024"}`]: '0+60x12000',
  [`${FSYNC}"+Inf"}`]: '0+60x12000',
};

/** For each alert: the series that differ, and the minutes after which it must fire: a multiple of the evaluation interval. */
const FAULTS: Readonly<Record<string, readonly [Readonly<Record<string, string>>, number]>> = {
  StatusOutdated: [{ [status('timestamp_seconds')]: '0x12000' }, 90],
  ClusterProblem: [{ [problems('etcd-quorum', 'error')]: '1x12000' }, 20],
  ComponentDown: [down('kube-scheduler'), 20],
  EtcdQuorumAtRisk: [
    {
      ...down('etcd'),
      ...down('kube-apiserver'),
      [up('kube-scheduler')]: '0x12000',
      [status('etcd_healthy_voters')]: '2x12000',
    },
    20,
  ],
  CertificateExpires: [
    {
      [certificate('apiserver', false)]: `${10 * DAY}x12000`,
      [onSecondNode(certificate('apiserver', false))]: `${10 * DAY}x12000`,
      [problems('certificate-ending', 'warning')]: '1x12000',
    },
    70,
  ],
  AuthorityExpires: [
    { [certificate('ca', true)]: `${100 * DAY}x12000`, [onSecondNode(certificate('ca', true))]: `${100 * DAY}x12000` },
    70,
  ],
  BackupOverdue: [{ [problems('backup', 'warning')]: '1x12000' }, 70],
  OffSiteBackupOld: [{ [status('backup_uploaded_timestamp_seconds', ',node="cp1"')]: '0x12000' }, 51 * 60],
  UploadFailed: [{ [problems('backup-upload', 'warning')]: '1x12000' }, 70],
  DirectoryNotUploaded: [
    { [status('directory_uploaded_ok')]: '0x12000', [problems('backup-directory', 'warning')]: '1x12000' },
    70,
  ],
  RestoreWouldFail: [{ [problems('backup-restore', 'warning')]: '1x12000' }, 70],
  FilesChanged: [{ [status('drifted_files', ',node="cp1"')]: '2x12000' }, 70],
  UpgradeUnfinished: [{ [status('upgrade_unfinished')]: '1x12000' }, 7 * 1440 + 10],
  RotationUnfinished: [{ [status('rotation_unfinished')]: '1x12000' }, 3 * 1440 + 10],
  DirectoryOutdated: [{ [status('directory_outdated')]: '1x12000', [problems('outdated', 'error')]: '1x12000' }, 20],
  MetricsMissing: [{ [up('etcd')]: '0x12000' }, 20],
  EtcdDiskSlow: [{ [`${FSYNC}"0.008"}`]: '0x12000' }, 30],
};

/** Other situations, with the only alert that must fire after 90 minutes; `_` is a missing value. */
const OTHERS: readonly (readonly [alert: string, series: Readonly<Record<string, string>>])[] = [
  // short-lived certificates whose renewal is not due
  ['', { [certificate('apiserver', false)]: `${10 * DAY}x12000` }],
  // one of five members
  [
    'ComponentDown',
    {
      ...down('etcd'),
      [status('etcd_voters')]: '5x12000',
      [status('etcd_healthy_voters')]: '4x12000',
      [status('etcd_quorum')]: '3x12000',
    },
  ],
  ['StatusOutdated', { [status('timestamp_seconds')]: '_x12000' }],
  ['MetricsMissing', { [up('kube-apiserver')]: '_x12000' }],
];

const alerts = listAt(parse(readFileSync(ALERTS, 'utf8')), 'groups').flatMap((group) => listAt(group, 'rules'));
const panels = listAt(JSON.parse(readFileSync(DASHBOARD, 'utf8')), 'panels').flatMap((panel) =>
  listAt(panel, 'targets').map((target) => textAt(target, 'expr')),
);

/** Runs promtool with a temporary file. */
function promtool(command: string, file: unknown) {
  const path = join(emptyDir(), 'file.yaml');
  writeFileSync(path, stringify(file));
  const { status: code, stdout, stderr } = spawnSync('promtool', [...command.split(' '), path], { encoding: 'utf8' });
  return { code, said: `${stdout}${stderr}` };
}

test('alerts and dashboard use only metrics that `status -o prometheus` prints', () => {
  const printed = metricsText(statusOf(wellCluster(), BUNDLES, NOW), NOW);
  // these only exist with problems, scheduled snapshots or a bucket
  const known = `${printed} bootstrap_status_problems bootstrap_status_backup_timestamp_seconds bootstrap_status_backup_uploaded_timestamp_seconds bootstrap_status_directory_uploaded_ok`;
  const used = [...alerts.map((alert) => textAt(alert, 'expr')), ...panels].join(' ').match(/bootstrap_status_\w+/g);
  expect([...new Set(used)].filter((name) => !new RegExp(`${name}\\b`).test(known))).toEqual([]);
});

describe.runIf(needTool('promtool'))('promtool', () => {
  test('each alert fires once and only for its fault, and none in a healthy cluster', () => {
    expect(Object.keys(FAULTS)).toEqual(alerts.map((alert) => textAt(alert, 'alert')));
    const others = OTHERS.map(([name, series]) => [name, [series, 90]] as const);
    const tests = [...Object.entries(FAULTS), ...others, ['', [{}, 1000]] as const].map(([name, [fault, minutes]]) => ({
      interval: '1m',
      input_series: Object.entries({ ...HEALTHY, ...fault }).map(([series, values]) => ({ series, values })),
      promql_expr_test: [
        {
          expr: 'count by (alertname) (ALERTS{alertstate="firing"})',
          eval_time: `${minutes}m`,
          exp_samples: name ? [{ labels: `{alertname="${name}"}`, value: 1 }] : [],
        },
      ],
    }));
    const { code, said } = promtool('test rules', { rule_files: [ALERTS], evaluation_interval: '10m', tests });
    expect(code, said).toBe(0);
  });

  test('accepts the scrape configuration', () => {
    const { code, said } = promtool('check config --syntax-only', parse(readFileSync(inDocs('scrape.yaml'), 'utf8')));
    expect(code, said).toBe(0);
  });

  test('accepts the queries of the dashboard', () => {
    const rules = panels.map((expr, i) => ({ record: `panel_${i}`, expr }));
    const { code, said } = promtool('check rules', { groups: [{ name: 'dashboard', rules }] });
    expect(code, said).toBe(0);
  });
});
