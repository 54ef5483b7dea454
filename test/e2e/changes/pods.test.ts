import { cpSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap, type Running, startBootstrap } from '../support/bootstrap.ts';
import { addRigSettings, edit, ensureCluster, must, NAMES } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER, HOME } from '../support/places.ts';
import { admin, inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'pods';
const HOST = 'w1';
const MIRROR = 'static-web-node01';

/** The pod of the Kubernetes tutorial with the image of the rig, in the host's network, so that requests from the host reach it. */
const manifest = (label: string, more = '') => `apiVersion: v1
kind: Pod
metadata:
  name: static-web
  labels: {role: ${label}}
spec:
  hostNetwork: true
  terminationGracePeriodSeconds: 2
${more}  containers:
    - name: web
      image: nginx
      imagePullPolicy: IfNotPresent
      ports: [{name: web, containerPort: 80, hostPort: 80}]
`;
/** The kubelet adds this toleration only to pods from files, not to pods by URL. */
const TOLERATION = '  tolerations: [{operator: Exists, effect: NoExecute}]\n';
/** Another pod, in the pod network. */
const SECOND = manifest('second', TOLERATION)
  .replace('name: static-web', 'name: second')
  .replace('  hostNetwork: true\n', '')
  .replace(/ {6}ports: .*\n/, '');

const write = (name: string, text: string) => writeFileSync(join(CLUSTER, name), text);
const served = () => inHost(HOST, 'curl -fsS --max-time 2 http://127.0.0.1:80/ || true');
const serves = (isThere: boolean) => async () => (await served()).includes('nginx') === isThere || undefined;
const onHost = async (name: string) =>
  (await inHost(HOST, `crictl ps -q --name '^web$' --label io.kubernetes.pod.name=${name}-node01`)).trim();
const rows = async () => JSON.parse((await bootstrap('pods', 'list', '-o', 'json')).stdout);

/** Starts a host with an empty disk, without anything from earlier scenarios. */
async function freshHost(): Promise<void> {
  await rig('fresh', HOST);
  await rig('start', HOST);
  await inHost(HOST, 'sysctl -qw net.ipv4.ip_forward=1');
}

async function timed(what: string, work: () => Promise<unknown>): Promise<void> {
  const began = performance.now();
  await work();
  figure(SCENARIO, what, (performance.now() - began) / 1000, 's');
}

const NODE = { name: 'node01', role: 'worker', hostname: HOST, addresses: ['10.99.0.101'] };

/** Tests that are the same with and without an API server. */
function tutorial(): void {
  test('runs, and restarts when its process is killed', async () => {
    write('static-web.yaml', manifest('myrole'));
    await timed('`pods add`, with its health check', async () =>
      must(await bootstrap('pods', 'add', 'static-web.yaml', '--node', 'node01', '--yes')),
    );
    expect(await served()).toContain('nginx');
    expect((await bootstrap('pods', 'list')).stdout).toMatch(/static-web +node01 +in place +[\d.]+ s/);
    const before = await onHost('static-web');
    await inHost(HOST, `crictl stop ${before}`);
    await timed('from a killed process until the pod responds again', () => until('it responds again', serves(true)));
    expect(await onHost('static-web')).not.toBe(before);
  });

  test('is moved out of the manifests directory and back', async () => {
    await timed('`pods stop`', async () => must(await bootstrap('pods', 'stop', 'static-web', '--yes')));
    await until('it is stopped', serves(false));
    expect(await inHost(HOST, 'ls /etc/kubernetes/manifests')).toBe('');
    expect(await inHost(HOST, 'ls /etc/kubernetes/stopped-pods')).toBe('default_static-web.yaml\n');
    expect((await bootstrap('pods', 'list')).stdout).toMatch(/static-web +node01 +.*stopped/);
    must(await bootstrap('pods', 'start', 'static-web', '--yes'));
    expect(await served()).toContain('nginx');
    await inHost(HOST, 'curl -fsS http://127.0.0.1:80/asked-by-e2e || true');
    const { stdout } = must(await bootstrap('pods', 'logs', 'static-web'));
    expect(stdout).toContain('/asked-by-e2e');
    expect((await bootstrap('pods', 'list', '-o', 'json')).status).toBe(0);
  });
}

/** Tests the same pod by URL. */
function byUrl(): void {
  let server: Running | undefined;
  afterAll(() => server?.kill());

  test('is also served by URL, updated, and stopped when it is removed', async () => {
    must(await bootstrap('pods', 'remove', 'static-web', '--yes'));
    await until('it is stopped', serves(false));
    edit({ 'spec.serve': { endpoint: '10.99.0.1:8443', httpCheckFrequency: '5s' } });
    write('web.yaml', manifest('url', TOLERATION));
    must(await bootstrap('pods', 'add', 'web.yaml', '--node', 'node01', '--via', 'http', '--yes'));
    server = startBootstrap('serve');
    await timed('from the start of `serve` until a pod by URL responds', () => until('it responds', serves(true)));

    write('second.yaml', SECOND);
    must(await bootstrap('pods', 'add', 'second.yaml', '--node', 'node01', '--via', 'http', '--yes'));
    await until('the second pod is running', async () => (await onHost('second')) || undefined, 60);
    const before = await onHost('static-web');
    write('web.yaml', manifest('changed', TOLERATION));
    must(await bootstrap('apply', '--yes'));
    await timed('from `apply` until the kubelet has replaced a changed pod by URL', () =>
      until('it has a new container', async () => {
        const now = await onHost('static-web');
        return (now && now !== before) || undefined;
      }),
    );
    must(await bootstrap('pods', 'remove', 'second', '--yes'));
    await until('the second pod is stopped', async () => (await onHost('second')) === '' || undefined, 60);
    expect(await served()).toContain('nginx');
  });

  test('keeps running while `serve` is down, and stops when it is removed', async () => {
    server?.kill();
    await server?.ended;
    await inHost(HOST, 'sleep 11');
    expect(await served()).toContain('nginx');
    server = startBootstrap('serve');
    must(await bootstrap('pods', 'remove', 'static-web', '--yes'));
    await until('it is stopped', serves(false), 60);
    expect(await inHost(HOST, 'grep -c staticPodURL /var/lib/kubelet/config.yaml || true')).toBe('0\n');
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
  });
}

describe('static-web on node01, a host without an API server', { timeout: 15 * 60_000 }, () => {
  beforeAll(async () => {
    await rig('down');
    await rig('up', '3');
    await freshHost();
    rmSync(CLUSTER, { recursive: true, force: true });
    mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
    must(await bootstrap('init', '--host', 'node01=10.99.0.101'));
    addRigSettings();
    edit({ 'spec.nodes.0': NODE });
  });

  tutorial();
  byUrl();
});

describe('static-web on node01, a node of a cluster', { timeout: 25 * 60_000 }, () => {
  beforeAll(async () => {
    rmSync(CLUSTER, { recursive: true, force: true });
    await ensureCluster();
    await freshHost();
    edit({ [`spec.nodes.${NAMES.length}`]: NODE });
    must(await bootstrap('apply', '--yes'));
  });
  afterAll(() => kubectl('delete', 'node', 'node01', '--ignore-not-found').catch(() => undefined));

  tutorial();

  test('has a mirror pod with its labels, and keeps running when the mirror pod is deleted', async () => {
    const { metadata } = await until('its mirror pod exists', () => kubeJson('get', 'pod', MIRROR));
    expect(metadata.labels).toMatchObject({ role: 'myrole' });
    expect(metadata.annotations).toMatchObject({ 'kubernetes.io/config.source': 'file' });
    const before = await onHost('static-web');
    await kubectl('delete', 'pod', MIRROR, '--wait=false');
    await until('it has a new mirror pod', async () => {
      const now = (await kubeJson('get', 'pod', MIRROR)).metadata;
      return (now.uid !== metadata.uid && !now.deletionTimestamp) || undefined;
    });
    expect(await onHost('static-web')).toBe(before);
    expect(await rows()).toBeDefined();
  });

  byUrl();
});

describe('static-web by URL while the cluster CA is rotated', { timeout: 15 * 60_000 }, () => {
  const HOSTS = { cp1: 'cp1', node01: HOST };
  const ROTATE = ['certs', 'rotate-ca', 'kubernetes', '--apply', '--yes', '--settle', '5s'];
  const [copy, old] = [join(HOME, 'served'), join(HOME, 'old-pki')];
  const copyServed = () => cpSync(join(CLUSTER, 'serve'), copy, { recursive: true });
  const containers = () => Promise.all(Object.values(HOSTS).map((host) => inHost(host, "crictl ps -q --name '^web$'")));
  const replaced = (before: readonly string[]) =>
    until('each node runs a new container', async () => {
      const now = await containers();
      return now.every((id, i) => id && id !== before[i]) ? now : undefined;
    });
  let server: Running;
  let first: readonly string[];

  /** Waits until each kubelet has got its list once more. */
  async function polled(): Promise<void> {
    const from = server.stdout().length;
    const hasPolled = (node: string) => new RegExp(`GET /v1/nodes/${node}/pods 200`).test(server.stdout().slice(from));
    await until('each kubelet gets its list', async () => Object.keys(HOSTS).every(hasPolled) || undefined, 30);
  }

  beforeAll(async () => {
    await rig('down');
    await rig('up', '1');
    await freshHost();
    for (const dir of [CLUSTER, copy, old]) rmSync(dir, { recursive: true, force: true });
    mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
    must(await bootstrap('init', '--profile', 'single', '--node', 'cp1=10.99.0.11'));
    addRigSettings();
    write('web.yaml', manifest('url', TOLERATION));
    edit({
      'spec.nodes.1': NODE,
      'spec.networking.serviceSubnet': '10.32.0.0/16',
      'spec.dns': { disabled: true },
      'spec.serve': { endpoint: '10.99.0.1:8443', httpCheckFrequency: '2s' },
      'spec.staticPods': [{ source: 'web.yaml', via: 'http' }],
    });
    must(await bootstrap('apply', '--yes'));
    // a rotation waits for minutes if pods use the API
    await kubectl('delete', 'daemonset', 'kube-proxy', '-n', 'kube-system');
    edit({ 'spec.proxy': { disabled: true } });
    must(await bootstrap('apply', '--yes'));
    cpSync(join(CLUSTER, 'pki'), old, { recursive: true });
    copyServed();
    server = startBootstrap('serve', '--from', copy);
    first = await replaced([]);
  });
  afterAll(() => server?.kill());

  test('keeps running; the old CA stays trusted until the copy of serve/ is updated', async () => {
    const { status, stderr } = await bootstrap(...ROTATE);
    expect(status, stderr).toBe(76);
    expect(stderr).toMatch(/phase "distrust" was not started[\s\S]*cp1\s+and\s+node01[\s\S]*copy\s+serve\/\s+there/);
    await polled();
    copyServed();
    must(await bootstrap(...ROTATE));
    await polled();
    expect(await containers()).toEqual(first);
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
  });

  test('is updated by the same server process, which gives nothing to a client of the old CA', async () => {
    write('web.yaml', manifest('changed', TOLERATION));
    must(await bootstrap('apply', '--yes'));
    copyServed();
    await replaced(first);
    const pair = ['--cert', join(old, 'nodes/node01/kubelet.crt'), '--key', join(old, 'nodes/node01/kubelet.key')];
    const url = 'https://10.99.0.1:8443/v1/nodes/node01/pods';
    const curl = (pki: string) => admin('curl', '-sS', '--noproxy', '*', '--cacert', join(pki, 'ca.crt'), ...pair, url);
    expect(await curl(join(CLUSTER, 'pki'))).toBe('unauthorized\n');
    await expect(curl(old)).rejects.toThrow('status 60');
  });
});
