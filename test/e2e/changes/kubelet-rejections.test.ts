import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { bootstrap, earlierRelease, type Running, startBootstrap } from '../support/bootstrap.ts';
import { addRigSettings, edit, must, waitUntilHealthy } from '../support/cluster.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER } from '../support/places.ts';
import { createObjects } from '../support/probe.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

/** The last release that publishes invalid pods. */
const RELEASE = '5d319f60';
const KUBELET = 'spec.nodes.1.kubelet.config';
const [USED_SYSCTL, UNUSED_SYSCTL] = ['net.core.somaxconn', 'kernel.msgmax'];
const SLEEPER = { name: 'main', image: 'busybox:1.37.0', command: ['sleep', '100000'] };

const podOf = (name: string, spec: object) => ({
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name },
  spec: { terminationGracePeriodSeconds: 1, containers: [SLEEPER], ...spec },
});

function writeStaticPod(name: string, container: string, resources = {}): void {
  const tolerations = [{ operator: 'Exists', effect: 'NoExecute' }];
  const pod = podOf(name, { hostNetwork: true, tolerations, containers: [{ ...SLEEPER, name: container, resources }] });
  writeFileSync(join(CLUSTER, `${name}.yaml`), JSON.stringify(pod));
}

/** The ID of the pod's running container on the worker. */
const containerOf = async (pod: string) =>
  (await inHost('w1', `crictl ps -q --label io.kubernetes.pod.name=${pod}`)).trim() || undefined;

const awaitReady = (pod: string) =>
  until(`${pod} is ready`, () => kubectl('wait', `pod/${pod}`, '--for=condition=Ready', '--timeout=10s'));

/** The settings of the worker's running kubelet. */
const kubeletSettings = async () =>
  JSON.parse(await kubectl('get', '--raw', '/api/v1/nodes/w1/proxy/configz')).kubeletconfig;

async function apply(...options: readonly string[]) {
  const { status, stdout, stderr } = await bootstrap('apply', '--yes', ...options);
  return { status, output: (stdout + stderr).replace(/\s+/g, ' ') };
}

/** Waits until `status` exits with 2 and reports this problem. */
const awaitProblem = (cause: string, what: RegExp) =>
  until(`\`status\` reports ${what}`, async () => {
    const { status, stdout } = await bootstrap('status', '-o', 'json');
    const problems: readonly Record<'cause' | 'what' | 'hint' | 'node', string>[] = JSON.parse(stdout).problems;
    const found = problems.find((each) => each.cause === cause && what.test(each.what));
    if (status !== 2 || !found) throw new Error(`status ${status}: ${JSON.stringify(problems)}`);
    return found;
  });

describe('pods and settings that Kubernetes rejects', () => {
  let earlier: typeof bootstrap;
  let server: Running | undefined;

  beforeAll(async () => {
    await rig('down');
    earlier = earlierRelease(RELEASE);
    await rig('up', '1');
    await rig('fresh', 'w1');
    await rig('start', 'w1');
    await inHost('w1', 'echo net.ipv4.ip_forward=1 >/etc/sysctl.d/90-e2e.conf && sysctl -qw net.ipv4.ip_forward=1');

    rmSync(CLUSTER, { recursive: true, force: true });
    mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
    must(await earlier('init', '--profile', 'single', '--node', 'cp1=10.99.0.11'));
    addRigSettings();
    writeStaticPod('valid', 'main');
    const config = {
      cpuManagerPolicy: 'static',
      kubeReserved: { cpu: '500m' },
      allowedUnsafeSysctls: [USED_SYSCTL, UNUSED_SYSCTL],
    };
    edit({
      'spec.nodes.1': { name: 'w1', role: 'worker', addresses: ['10.99.0.101'], kubelet: { config } },
      'spec.networking.serviceSubnet': '10.32.0.0/16',
      'spec.dns': { disabled: true },
      'spec.serve': { endpoint: '10.99.0.1:8443', httpCheckFrequency: '2s' },
      'spec.staticPods': [{ source: 'valid.yaml', via: 'http', nodes: ['w1'] }],
    });
    must(await earlier('apply', '--yes'));
    server = startBootstrap('serve');
    await awaitReady('valid-w1');
  });
  afterAll(() => server?.kill());

  test(`after a reboot, \`status\` explains the invalid pod that ${RELEASE} has published, and its advice works`, async () => {
    writeStaticPod('exporter', 'node_exporter');
    // the other tests need a valid cluster file
    onTestFinished(() => writeStaticPod('exporter', 'node-exporter'));
    edit({ 'spec.staticPods.1': { source: 'exporter.yaml', via: 'http', nodes: ['w1'] } });
    must(await earlier('render', '--publish'));
    await until('the kubelet rejects the list', () => inHost('w1', 'journalctl -u kubelet | grep node_exporter'));
    await rig('kill', 'w1');
    await rig('start', 'w1');

    const { node, hint } = await awaitProblem('static-pod-down', /default\/exporter: .*invalid pod.*node_exporter/);
    expect(node).toBe('w1');
    expect(hint).toMatch(/ config validate`.* apply`/);
    expect([await containerOf('valid-w1'), await containerOf('exporter-w1')]).toEqual([undefined, undefined]);

    const { status, stdout, stderr } = await bootstrap('config', 'validate');
    expect(stdout + stderr).toMatch(/exporter\.yaml.*node_exporter/s);
    expect(status).toBe(65);
    writeStaticPod('exporter', 'node-exporter');
    must(await bootstrap('apply', '--yes'));
    for (const pod of ['valid-w1', 'exporter-w1']) {
      await until(`${pod} runs`, () => containerOf(pod));
      await awaitReady(pod);
    }
    await waitUntilHealthy();
  });

  test('`status` quotes why the kubelet does not admit a pod that is too large', async () => {
    onTestFinished(async () => {
      writeStaticPod('exporter', 'node-exporter');
      must(await bootstrap('render', '--publish'));
      await until('the pod runs again', () => containerOf('exporter-w1'));
    });
    writeStaticPod('exporter', 'node-exporter', { requests: { memory: '10Ti' } });
    must(await bootstrap('render', '--publish'));

    await awaitProblem('static-pod-down', /default\/exporter: .*memory/);
    expect(await containerOf('valid-w1')).toBeDefined();
  });

  test('`status` names a LimitRange that keeps a mirror pod out', async () => {
    const inSystem = (...args: readonly string[]) => kubectl('-n', 'kube-system', ...args);
    onTestFinished(async () => void (await inSystem('delete', 'limitrange', 'large', '--ignore-not-found')));
    // the scheduler requests 100m
    const spec = { limits: [{ type: 'Container', min: { cpu: '150m' } }] };
    await createObjects({
      apiVersion: 'v1',
      kind: 'LimitRange',
      metadata: { namespace: 'kube-system', name: 'large' },
      spec,
    });
    await inSystem('delete', 'pod', 'kube-scheduler-cp1', '--wait=false');

    const { hint } = await awaitProblem('mirror-rejected', /kube-scheduler runs.*minimum cpu usage/);
    expect(hint).toContain('-n kube-system delete limitrange large');
    expect(await inSystem('get', 'pod', 'kube-scheduler-cp1', '--ignore-not-found')).toBe('');

    await inSystem('delete', 'limitrange', 'large');
    await until('the mirror pod is back', () => inSystem('wait', 'pod/kube-scheduler-cp1', '--for=condition=Ready'));
  });

  test('a sysctl that no pod sets can be removed; one that a pod sets needs --force', async () => {
    const securityContext = { sysctls: [{ name: USED_SYSCTL, value: '1024' }] };
    await createObjects(podOf('tuned', { nodeName: 'w1', securityContext }));
    onTestFinished(async () => void (await kubectl('delete', 'pod/tuned', '--now')));
    await awaitReady('tuned');
    const container = await containerOf('tuned');

    edit({ [`${KUBELET}.allowedUnsafeSysctls`]: [USED_SYSCTL] });
    must(await bootstrap('apply', '--yes'));
    expect((await kubeletSettings()).allowedUnsafeSysctls).toEqual([USED_SYSCTL]);

    edit({ [`${KUBELET}.allowedUnsafeSysctls`]: undefined });
    expect(await apply()).toEqual({ status: 76, output: expect.stringContaining(`default/tuned sets ${USED_SYSCTL}`) });
    expect((await kubeletSettings()).allowedUnsafeSysctls).toEqual([USED_SYSCTL]);
    expect(await containerOf('tuned')).toBe(container);

    expect(await apply('--force')).toEqual({ status: 0, output: expect.stringContaining('pods stop on w1') });
    expect((await kubeletSettings()).allowedUnsafeSysctls).toBeUndefined();
    await kubectl('wait', 'pod/tuned', '--for=jsonpath={.status.reason}=SysctlForbidden');
  });

  test('the kubelet runs after it has reserved a CPU that a pod had for itself', async () => {
    const labels = { app: 'pinned' };
    const containers = [{ ...SLEEPER, resources: { limits: { cpu: '1', memory: '64Mi' } } }];
    const { spec } = podOf('pinned', { nodeSelector: { 'kubernetes.io/hostname': 'w1' }, containers });
    await createObjects({
      apiVersion: 'apps/v1',
      kind: 'Deployment',
      metadata: { name: 'pinned' },
      spec: { selector: { matchLabels: labels }, template: { metadata: { labels }, spec } },
    });
    await kubectl('rollout', 'status', 'deployment/pinned', '--timeout=120s');
    const [{ metadata }] = (await kubeJson('get', 'pods', '-l', 'app=pinned')).items;
    const readState = () => inHost('w1', 'cat /var/lib/kubelet/cpu_manager_state');
    expect(await readState()).toContain(metadata.uid);

    // with two CPUs, the next pod of the Deployment stays pending
    edit({ [`${KUBELET}.kubeReserved.cpu`]: '1500m' });
    expect(await apply()).toEqual({ status: 0, output: expect.stringContaining('w1 is drained') });
    expect((await kubeletSettings()).kubeReserved).toEqual({ cpu: '1500m' });
    expect(await readState()).not.toContain(metadata.uid);
    expect((await kubeJson('get', 'node', 'w1')).spec.unschedulable).toBeUndefined();

    await kubectl('delete', 'deployment/pinned');
    await waitUntilHealthy();
  });
});
