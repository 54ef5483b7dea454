import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, ensureCluster, must, NODE_ADDRESSES } from '../support/cluster.ts';
import { installExpiringKubeletCertificate } from '../support/expired-certificates.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson, staticPods } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER, HOME, RIG, ROOT } from '../support/places.ts';
import { admin, inHost, rig, tryRig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'monitoring';
const DIR = join(HOME, 'monitoring');
const DOCS = join(ROOT, 'docs/monitoring');
/** The machine with the cluster directory, the timer and node_exporter. It is not a node. */
const ADMIN = { host: 'w1', address: '10.99.0.101' };
const TEXTFILES = '/var/lib/prometheus/node-exporter';
const PORTS = {
  etcd: 2382,
  'kube-apiserver': 6443,
  'kube-controller-manager': 10257,
  'kube-proxy': 10349,
  'kube-scheduler': 10259,
  kubelet: 10250,
};
/** All hosts share one disk, which really is slow if the machine is busy. */
const CAUSED = 'alertname!="EtcdDiskSlow"';

const firedAlerts = (labels: string) => `count_over_time(ALERTS{alertstate="firing",${labels}}[1h])`;

const inDocs = (name: string) => readFileSync(join(DOCS, name), 'utf8');

/** Runs Prometheus in a pod, with the files of docs/monitoring. All alerts wait for 30 s instead of minutes or days. */
async function startPrometheus(): Promise<void> {
  const config = `global: {scrape_interval: 10s, evaluation_interval: 5s}
rule_files: [alerts.yaml]
${inDocs('scrape.yaml')}- job_name: node
  static_configs: [{targets: ['${ADMIN.address}:9100']}]
`;
  const data = { 'prometheus.yaml': config, 'alerts.yaml': inDocs('alerts.yaml').replaceAll(/ for: .*/g, ' for: 30s') };
  const metadata = { name: 'prometheus', namespace: 'monitoring' };
  const container = {
    name: 'prometheus',
    image: 'docker.io/prom/prometheus:v3.5.0',
    command: ['prometheus', '--config.file=/config/prometheus.yaml', '--storage.tsdb.path=/tmp/data'],
    volumeMounts: [{ name: 'config', mountPath: '/config' }],
  };
  const volumes = [{ name: 'config', configMap: { name: 'prometheus' } }];
  const items = [
    { kind: 'Namespace', metadata: { name: 'monitoring' } },
    { kind: 'ServiceAccount', metadata },
    { kind: 'ConfigMap', metadata, data },
    {
      kind: 'Pod',
      metadata,
      spec: { nodeName: 'cp1', serviceAccountName: 'prometheus', containers: [container], volumes },
    },
  ].map((item) => ({ apiVersion: 'v1', ...item }));
  writeFileSync(join(DIR, 'objects.json'), JSON.stringify({ apiVersion: 'v1', kind: 'List', items }));
  await kubectl('apply', '-f', join(DIR, 'objects.json'));
}

/** Installs `bootstrap`, the cluster directory, node_exporter and the unchanged units of docs/monitoring. */
async function startTimer(): Promise<void> {
  const { host } = ADMIN;
  await rig('fresh', host);
  await rig('start', host);
  const archive = join(DIR, 'files.tar');
  const program = ['dist', 'package.json', 'profiles', 'templates'].map((name) => join(ROOT, name));
  execFileSync('tar', ['cPf', archive, ...program, CLUSTER, join(RIG, 'id_ed25519'), join(RIG, 'run/known_hosts')]);
  const exporter = execFileSync('sh', ['-c', 'command -v prometheus-node-exporter'], { encoding: 'utf8' }).trim();
  await rig('push', host, archive, '/root/files.tar');
  await rig('push', host, process.execPath, '/usr/local/bin/node');
  await rig('push', host, exporter, '/usr/local/bin/node_exporter');
  for (const unit of ['bootstrap-status.service', 'bootstrap-status.timer'])
    await rig('push', host, join(DOCS, unit), `/etc/systemd/system/${unit}`);
  await inHost(
    host,
    `set -e; tar xPf /root/files.tar; mkdir -p ${TEXTFILES}; ln -s ${CLUSTER} /srv/prod
    ln -s ${ROOT}/dist/bootstrap.cjs /usr/local/bin/bootstrap; chmod 755 /usr/local/bin/node* /usr/local/bin/bootstrap
    systemd-run -p User=nobody node_exporter --collector.disable-defaults --collector.textfile --collector.textfile.directory=${TEXTFILES}
    systemctl enable --now bootstrap-status.timer`,
  );
}

async function query(expression: string, ...labels: readonly string[]): Promise<readonly string[]> {
  const path = '/api/v1/namespaces/monitoring/pods/prometheus:9090/proxy/api/v1/query';
  // not through the rig's load balancer, which keeps using an API server that has lost its etcd member
  const server = `--server=https://${NODE_ADDRESSES.cp1}:6443`;
  const { data } = JSON.parse(await kubectl(server, 'get', '--raw', `${path}?query=${encodeURIComponent(expression)}`));
  const series: readonly { readonly metric: Readonly<Record<string, string>> }[] = data.result;
  return series.map(({ metric }) => labels.flatMap((label) => metric[label] ?? []).join(' ')).sort();
}

/** Waits until exactly these alerts fire and none is pending. Runs `status` instead of waiting for the timer. */
async function untilAlerts(...expected: readonly string[]): Promise<void> {
  await until(
    `the alerts are [${expected}]`,
    async () => {
      const found = await query(`ALERTS{${CAUSED}}`, 'alertstate', 'alertname', 'node');
      if (found.map((alert) => alert.replace(/^\w+ /, '')).join() !== expected.join())
        await inHost(ADMIN.host, 'systemctl start bootstrap-status');
      expect(found).toEqual(expected.map((alert) => `firing ${alert}`));
      return true;
    },
    // after a long outage of its member, an API server can need more than four minutes to connect again
    480,
  );
}

describe('Prometheus in the cluster', { timeout: 20 * 60_000 }, () => {
  beforeAll(async () => {
    needNetworkImages(['prometheus', 'kube-rbac-proxy']);
    await ensureCluster();
    mkdirSync(DIR, { recursive: true });
  });
  afterAll(async () => {
    await tryRig('kill', ADMIN.host);
    await kubectl('delete', 'namespace', 'monitoring', '--wait=false').catch(() => '');
  });

  test('`spec.monitoring` restarts neither etcd nor the API servers', async () => {
    const containers = async () =>
      (await staticPods()).flatMap(({ name, container }) => (/^(etcd|kube-apiserver)/.test(name) ? container : []));
    const before = await containers();
    edit({
      'spec.monitoring': { serviceAccounts: ['monitoring/prometheus'] },
      'spec.etcd.backup': { schedule: 'daily' },
    });
    const { seconds } = must(await bootstrap('apply', '--yes'));
    figure(SCENARIO, '`apply` that adds `spec.monitoring`', seconds, 's');
    expect(await containers()).toEqual(before);
    must(await bootstrap('plan'));
  });

  test('all targets are up, the timer writes the status, and no alert fires', async () => {
    await startTimer();
    await startPrometheus();
    const instances = Object.values(NODE_ADDRESSES).map((address) => address.replaceAll('.', '-'));
    const targets = Object.keys(PORTS).flatMap((job) => instances.map((each) => `kubernetes ${job} ${each}`));
    await until('all targets are up', async () => {
      const up = await query('up == 1', 'cluster', 'job', 'instance');
      expect(up).toEqual([...targets, `node ${ADMIN.address}:9100`].sort());
      expect(await query('bootstrap_status_ok == 1', 'cluster')).toEqual(['kubernetes']);
      return true;
    });
    figure(SCENARIO, 'targets in the cluster that are up', targets.length);
    await untilAlerts();
  });

  test('all graphs of the dashboard have data', async () => {
    const { panels } = JSON.parse(inDocs('dashboard.json').replaceAll('$cluster', 'kubernetes'));
    const queries: readonly string[] = panels.map((panel: { targets: [{ expr: string }] }) => panel.targets[0].expr);
    for (const expression of queries.filter((each) => !each.includes('bootstrap_status')))
      await until(expression, async () => (await query(expression)).length || undefined, 60);
  });

  test('other clients get no metrics, and Prometheus gets nothing else', async () => {
    const token = async (name: string) => (await kubectl('create', 'token', '-n', 'monitoring', name)).trim();
    const [own, other] = [await token('prometheus'), await token('default')];
    const status = (port: number, path: string, bearer?: string) =>
      admin(
        ...['curl', '-sk', '--noproxy', '*', '-o', '/dev/null', '-w', '%{http_code}'],
        ...(bearer ? ['-H', `Authorization: Bearer ${bearer}`] : []),
        `https://${NODE_ADDRESSES.cp2}:${port}${path}`,
      );
    for (const [job, port] of Object.entries(PORTS)) {
      expect(await status(port, '/metrics', own), job).toBe('200');
      expect(await status(port, '/metrics'), job).toMatch(/^40[13]$/);
      expect(await status(port, '/metrics', other), job).toBe('403');
      expect(await status(port, '/debug/pprof/', own), job).toMatch(/^40[34]$/);
    }
    expect(await status(6443, '/api/v1/secrets', own)).toBe('403');
  });

  test('a changed file triggers only its alert', async () => {
    const file = '/etc/kubernetes/manifests/kube-scheduler.yaml';
    await inHost('cp1', `cp -p ${file} /root/ && echo '# changed' >>${file}`);
    await untilAlerts('FilesChanged cp1');
    await inHost('cp1', `cat /root/kube-scheduler.yaml >${file}`);
  });

  test('a certificate that expires in ten days triggers only its alert', async () => {
    const restore = await installExpiringKubeletCertificate('cp2');
    await untilAlerts('CertificateExpires');
    await restore();
  });

  test('a missed snapshot triggers only its alert', async () => {
    // instead of waiting for two days, move the deadline that the node has recorded into the past
    const overdue = `sed -i -E "s/^([0-9]+\\t[0-9]+\\t)[0-9]+/\\1$(($(date +%s) - 60))/" /var/lib/bootstrap/backup`;
    await inHost('cp2', `systemctl stop bootstrap-backup.timer && ${overdue}`);
    await untilAlerts('BackupOverdue cp2');
    await inHost('cp2', 'systemctl start bootstrap-backup.timer bootstrap-backup');
  });

  test('a stopped etcd member triggers its alert, and none for the components of its node', async () => {
    // another process takes its peer port, so that it cannot start again although no file has changed
    await inHost(
      'cp3',
      `set -e; systemctl stop kubelet; crictl stop $(crictl ps -q --name '^etcd$')
      systemd-run --unit other-server --socket-property ListenStream=${NODE_ADDRESSES.cp3}:2380 sleep infinity
      systemctl start kubelet`,
    );
    // the API server of cp3 is not ready either, and `status` reports that the rig's load balancer still uses it
    await untilAlerts('ClusterProblem', 'EtcdQuorumAtRisk');
    // on a busy machine, single scrapes of other targets can fail
    await until('only targets on its node were down for a minute', async () => {
      const down = await query('max_over_time(up[1m]) == 0', 'job', 'instance');
      expect(down).toContain('etcd 10-99-0-13');
      expect(down.filter((target) => !target.endsWith('10-99-0-13'))).toEqual([]);
      return true;
    });
    expect(await query(firedAlerts('alertname="ComponentDown"'), 'node', 'component')).toEqual([]);
    await inHost(
      'cp3',
      'systemctl stop other-server.socket; systemctl stop other-server.service; systemctl restart kubelet',
    );
    await untilAlerts();
  });

  test('no other alert has fired at any time', async () => {
    // after etcd has returned, the components of cp3 can need more than the 30 s that replace the alert's 15 minutes
    const recovering = firedAlerts('alertname="ComponentDown",node="cp3"');
    figure(SCENARIO, 'components that were reported while they recovered', (await query(recovering)).length);
    const fired = await query(`${firedAlerts(CAUSED)} unless ${recovering}`, 'alertname');
    expect(fired).toEqual([
      'BackupOverdue',
      'CertificateExpires',
      'ClusterProblem',
      'EtcdQuorumAtRisk',
      'FilesChanged',
    ]);
    const slow = await query(firedAlerts('alertname="EtcdDiskSlow"'));
    figure(SCENARIO, 'etcd members whose disk was reported as slow', slow.length);
  });

  test('removing `spec.monitoring` deletes the objects and closes the ports', async () => {
    edit({ 'spec.monitoring': undefined, 'spec.etcd.backup': undefined });
    const { seconds } = must(await bootstrap('apply', '--yes'));
    figure(SCENARIO, '`apply` that removes it', seconds, 's');
    await until('all objects are deleted', async () => {
      const { items } = await kubeJson('get', 'all,sa,clusterroles,clusterrolebindings', '-n', 'kube-system');
      return (
        !items.some((item: { metadata: { name: string } }) => item.metadata.name.startsWith('bootstrap-metrics')) ||
        undefined
      );
    });
    expect(await inHost('cp2', 'ss -Hltn')).not.toMatch(/10\.99\.0\.12\]?:(2382|10349|10257|10259)/);
    must(await bootstrap('plan'));
  });
});
