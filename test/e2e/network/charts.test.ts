import { execFileSync } from 'node:child_process';
import { copyFileSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { chartArchive } from '../../support/charts.ts';
import { EXAMPLES } from '../../support/examples.ts';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, NODE_ADDRESSES, newHosts, reinstallHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER, HOME, PROGRAM, RIG } from '../support/places.ts';
import { admin, startRig } from '../support/rig.ts';
import { until } from '../support/until.ts';
import { ADDRESS, longestOutage } from '../support/virtual-ip.ts';
import { WEB } from '../support/web.ts';
import { newHost } from '../support/worker.ts';

const SCENARIO = 'charts in a cloud';
const DIR = join(HOME, 'charts');
const BUNDLE = join(DIR, 'bundle.tar');
const REPOSITORY = 'http://10.99.0.1:8091';
const UNINITIALIZED = 'node.cloudprovider.kubernetes.io/uninitialized';

/** The examples of the documentation, from a repository in the rig. */
const [STORAGE, METRICS] = ['Local storage', 'metrics-server'].map((heading) => {
  const [chart] = EXAMPLES.get(heading)?.spec.charts ?? [];
  return { ...chart, chart: basename(chart.chart), repository: REPOSITORY };
});

const CLAIM = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, annotations: {volume.kubernetes.io/selected-node: cp1}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
`;

/** Deleting it would delete its claim. */
const DATABASE = `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: db, image: "busybox:1.37.0", command: [sleep, "3600"], volumeMounts: [{name: data, mountPath: /data}]}]
`;

/** Stands in for a cloud controller: like k8s.io/cloud-provider's node controller, it sets the ID and removes the taint. */
async function initializeNodes(): Promise<void> {
  for (const { metadata, spec } of (await kubeJson('get', 'nodes')).items) {
    const taints = (spec.taints ?? []).filter(({ key }: { key: string }) => key !== UNINITIALIZED);
    const patch = { spec: { taints, providerID: spec.providerID ?? `fake://found-${metadata.name}` } };
    await kubectl('patch', 'node', metadata.name, '--type=merge', '-p', JSON.stringify(patch));
  }
}

const providerIds = async () =>
  (await kubectl('get', 'nodes', '-o', 'jsonpath={.items[*].spec.providerID}')).split(' ');
const topResponds = () =>
  until(
    '`kubectl top nodes` responds',
    async () => (await kubectl('top', 'nodes')).match(/^cp\d +\d+m/gm)?.length === 3 || undefined,
    180,
  );
const setNodes = (id: string) =>
  edit({
    'spec.nodes': NAMES.map((name) => ({
      name,
      addresses: [NODE_ADDRESSES[name]],
      taints: [],
      ...(name === 'cp3' && { providerID: id }),
    })),
  });

describe('a cluster with a cloud provider and charts', { timeout: 20 * 60_000 }, () => {
  let server: ReturnType<typeof startRig>;
  beforeAll(async () => {
    needNetworkImages(['kube-vip', 'metrics-server', 'local-path-provisioner']);
    await newHosts('--endpoint', ADDRESS, '--load-balancer', 'kube-vip');
    rmSync(DIR, { recursive: true, force: true });
    mkdirSync(join(DIR, '.config/containers'), { recursive: true });
    for (const { chart, version } of [STORAGE, METRICS])
      copyFileSync(
        join(process.env['CHARTS'] ?? '/opt/charts', `${chart}-${version}.tgz`),
        join(DIR, `${chart}-${version}.tgz`),
      );
    execFileSync('helm', ['repo', 'index', DIR]);
    server = startRig(['admin', 'python3', '-m', 'http.server', '8091', '--bind', '10.99.0.1', '--directory', DIR]);
    await until('the repository responds', () => admin('curl', '-sf', `${REPOSITORY}/index.yaml`));
    // skopeo copies the images from the registry of the rig
    const mirror = (host: string) =>
      `[[registry]]\nprefix = "${host}"\nlocation = "10.99.0.1:5000/${host}"\ninsecure = true\n`;
    writeFileSync(
      join(DIR, '.config/containers/registries.conf'),
      ['registry.k8s.io', 'docker.io', 'ghcr.io'].map(mirror).join(''),
    );
    vi.stubEnv('HOME', DIR);
    setNodes('fake://3');
    edit({
      'spec.cloudProvider': 'external',
      'spec.kubelet.serverCertificates': true,
      'spec.charts': [STORAGE, METRICS],
    });
    must(await bootstrap('bundle', 'create', BUNDLE));
    server.kill();
    await admin('kill', readFileSync(join(RIG, 'run/registry.dpid'), 'utf8').trim());
    copyFileSync(BUNDLE, join(CLUSTER, 'bundle.tar'));
    edit({ 'spec.bundle': { file: 'bundle.tar' } });
  });
  afterAll(() => {
    vi.unstubAllEnvs();
    server?.kill();
  });

  test('is installed from a bundle, and `status` names the cloud controller until the nodes are initialized', async () => {
    const applying = startBootstrap('apply', '--yes');
    await applying.line(/Helm release \S+ created/);
    const codes = async () =>
      JSON.parse((await bootstrap('status', '-o', 'json')).stdout).problems.map(({ code }: { code: string }) => code);
    await until('kube-proxy runs', async () => !(await codes()).includes('service-network') || undefined);
    expect(await codes()).toEqual(['cloud-provider', 'addon']);
    await initializeNodes();
    figure(SCENARIO, '`apply` with two charts from a bundle', must(await applying.ended).seconds, 's');
    expect(await providerIds()).toEqual(['fake://found-cp1', 'fake://found-cp2', 'fake://3']);
    await topResponds();
    writeFileSync(join(DIR, 'claim.yaml'), CLAIM);
    await kubectl('apply', '-f', join(DIR, 'claim.yaml'));
    await kubectl('wait', 'pvc/data', '--for=jsonpath={.status.phase}=Bound', '--timeout=120s');
    figure(SCENARIO, '`plan` without changes', must(await bootstrap('plan')).seconds, 's');
    await waitUntilHealthy();
  });

  test('rolls back a chart with a bad image, and shows the events', async () => {
    edit({ 'spec.charts': [STORAGE, { ...METRICS, values: { image: { tag: 'missing' } } }] });
    must(await bootstrap('kubeconfig', 'ann', '--out', 'ann.conf'));
    expect((await bootstrap('plan', '--kubeconfig', 'ann.conf')).stdout).toContain(
      '~ Helm release kube-system/metrics-server',
    );
    const { status, stderr } = await bootstrap('apply', '--yes', '--timeout', '30s');
    expect([status, stderr]).toEqual([1, expect.stringMatching(/Failed to pull image.*rolled back to revision 1\n/s)]);
    edit({ 'spec.charts': [STORAGE, METRICS] });
    await topResponds();
    must(await bootstrap('plan'));
    must(await bootstrap('plan', '--kubeconfig', 'ann.conf'));
  });

  test('keeps the volume of a StatefulSet in a downgrade, and keeps a run without SSH out meanwhile', async () => {
    const use = async (version: string, template: string) => {
      writeFileSync(join(CLUSTER, 'db.tgz'), await chartArchive('db', version, { 'templates/db.yaml': template }));
      edit({ 'spec.charts': [STORAGE, METRICS, { name: '30-db', chart: 'db.tgz', version, namespace: 'default' }] });
    };
    await use('2.0.0', DATABASE);
    const applying = startBootstrap('apply', '--yes');
    await applying.line(/API objects to apply/);
    // with --frozen, the lock of the directory plays no part
    expect(await bootstrap('apply', '--objects', '--frozen', '--yes')).toMatchObject({
      status: 75,
      stderr: expect.stringContaining('the API objects of this cluster are locked'),
    });
    must(await applying.ended);
    const claim = async () => (await kubeJson('get', 'pvc', 'data-db-0')).metadata;
    const { uid } = await until(
      'the StatefulSet owns its claim',
      async () => (await claim()).ownerReferences && claim(),
    );
    await use('1.0.0', '');
    const { stderr } = must(await bootstrap('apply', '--yes'));
    expect([await claim()].map((each) => [each.uid, each.deletionTimestamp])).toEqual([[uid, undefined]]);
    const [, command = ''] = /StatefulSet default\/db is kept.*?`kubectl (.*?)`/s.exec(stderr) ?? [];
    await kubectl(...command.split(' '));
    await kubectl('wait', 'pvc/data-db-0', '--for=delete', '--timeout=120s');
    edit({ 'spec.charts': [STORAGE, METRICS] });
    must(await bootstrap('apply', '--yes', '--prune'));
  });

  test('gets new certificates from a machine without Helm', async () => {
    const served = () =>
      admin(
        'sh',
        '-c',
        `openssl s_client -connect ${NODE_ADDRESSES.cp1}:6443 </dev/null 2>/dev/null | openssl x509 -noout -text`,
      );
    edit({ 'spec.apiServer.certSANs': ['without-helm.example.com'] });
    const path = (process.env['PATH'] ?? '').split(':').filter((dir) => !existsSync(join(dir, 'helm')));
    const output = await admin(
      'sh',
      '-c',
      `cd ${CLUSTER} && PATH=${path.join(':')} "$@" apply --yes 2>&1`,
      'sh',
      ...PROGRAM,
    );
    expect(output).toContain('not checked, because helm is not installed');
    await until('the new certificate is served', async () => (await served()).includes('without-helm') || undefined);
    must(await bootstrap('plan'));
  });

  test('gives a Service an address with kube-vip', async () => {
    mkdirSync(join(CLUSTER, 'addons'));
    const service =
      'metadata: {name: web, annotations: {kube-vip.io/loadbalancerIPs: 10.99.0.21}}\nspec: {type: LoadBalancer, selector';
    writeFileSync(join(CLUSTER, 'addons/web.yaml'), WEB.replace('metadata: {name: web}\nspec: {selector', service));
    edit({ 'spec.loadBalancer.services': true });
    const away = await longestOutage(6443, async () => must(await bootstrap('apply', '--yes')));
    figure(SCENARIO, 'longest outage of the API while kube-vip gets Services', away.api, 's');
    expect(await until('the Service responds', () => admin('curl', '-sf', '-m2', 'http://10.99.0.21/health'), 90)).toBe(
      'OK',
    );
    expect((await kubeJson('get', 'service', 'web')).status.loadBalancer.ingress[0].ip).toBe('10.99.0.21');
    must(await bootstrap('plan'));
  });

  test('rejects a changed provider ID, and replaces a node with a new one', async () => {
    setNodes('fake://4');
    expect(await bootstrap('plan')).toMatchObject({
      status: 76,
      stderr: expect.stringContaining('cannot be changed to fake://4'),
    });
    setNodes('fake://3');
    await reinstallHosts('cp3');
    expect((await bootstrap('nodes', 'replace', 'cp3', '--yes')).stderr).toContain('--provider-id');
    must(await bootstrap('nodes', 'replace', 'cp3', '--provider-id', 'fake://4', '--yes'));
    await initializeNodes();
    expect(await providerIds()).toContain('fake://4');
    await waitUntilHealthy();
  });

  test('gets the chart of `plugin: cilium` before a new worker, from a saved plan', async () => {
    // a stand-in, because the rig has no images of Cilium
    const map =
      'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: cilium-config}\ndata: {api: "{{ .Values.k8sServiceHost }}"}\n';
    const store = async (text: string) =>
      writeFileSync(
        join(CLUSTER, 'cilium.tgz'),
        await chartArchive('cilium', '1.19.5', { 'templates/map.yaml': text }),
      );
    await store(map);
    await newHost('w2');
    must(await bootstrap('nodes', 'add', 'w2=10.99.0.102', '--role', 'worker', '--no-apply'));
    edit({ 'spec.networking.plugin': 'cilium', 'spec.networking.cilium': { chart: 'cilium.tgz', version: '1.19.5' } });
    must(await bootstrap('render'));
    expect((await bootstrap('plan', '--out', 'plan.json')).status).toBe(2);
    await store(map.replace('api:', 'other:'));
    expect((await bootstrap('apply', 'plan.json')).status).toBe(76);
    await store(map);
    expect(must(await bootstrap('apply', 'plan.json')).stderr).toMatch(
      /Helm release kube-system\/cilium created.*^w2 .*✓/ms,
    );
    expect((await kubeJson('get', 'configmap', 'cilium-config', '-n', 'kube-system')).data.api).toBe(ADDRESS);
  });

  test('gives the flag of the cloud provider to workers from user-data', async () => {
    must(
      await bootstrap(
        'user-data',
        '--workers',
        'pool',
        '--format',
        'tar',
        '--out',
        'pool',
        '--set',
        'spec.bundle=null',
      ),
    );
    const flags = execFileSync('sh', ['-c', 'tar -xOf pool/*.tar* | grep -a -e --cloud-provider'], { cwd: CLUSTER });
    expect(String(flags)).toContain('--cloud-provider=external');
  });
});
