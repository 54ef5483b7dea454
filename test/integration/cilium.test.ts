import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { chartArchive, deployment } from '../support/charts.ts';
import { hasChartTools, realApi } from '../support/real-api.ts';
import { eventually } from '../world/world.ts';

// @module-tag slow: 60 s

const CONFIG = `apiVersion: v1
kind: ConfigMap
metadata: {name: cilium-config}
data: {routing-mode: "{{ .Values.routingMode }}", mtu: "{{ .Values.MTU }}"}
`;

const AGENTS = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: cilium}
spec:
  selector: {matchLabels: {k8s-app: cilium}}
  updateStrategy: {{ toJson .Values.updateStrategy }}
  template:
    metadata:
      labels: {k8s-app: cilium}
      {{- if .Values.rollOutCiliumPods }}
      annotations:
        cilium.io/cilium-configmap-checksum: {{ include (print $.Template.BasePath "/config.yaml") . | sha256sum | quote }}
      {{- end }}
    spec:
      tolerations: [{operator: Exists}]
      containers: [{name: cilium-agent, image: cilium, envFrom: [{configMapRef: {name: cilium-config}}]}]
`;

/** Cilium's chart if CHARTS has it, otherwise the parts of it that matter here. */
async function ciliumChart(): Promise<Buffer> {
  const dir = process.env['CHARTS'] ?? '';
  const archive = existsSync(dir) && readdirSync(dir).findLast((name) => /^cilium-\d.*\.tgz$/.test(name));
  if (archive) return readFileSync(join(dir, archive));

  return chartArchive('cilium', '1.20.0', {
    'values.yaml': 'routingMode: tunnel\nMTU: 0\nupdateStrategy: {type: RollingUpdate}\n',
    'templates/config.yaml': CONFIG,
    'templates/agents.yaml': AGENTS,
    'templates/operator.yaml': deployment('cilium-operator', '{{ .Values.operator.image | toJson | sha256sum }}'),
  });
}

const NODES = ['cp1', 'w1', 'w2'];
const PODS = '/api/v1/namespaces/kube-system/pods';

interface Pod {
  readonly metadata: { name: string; uid: string; deletionTimestamp?: string; labels: Record<string, string> };
  readonly spec: { nodeName?: string };
}

describe.runIf(hasChartTools())('Cilium with the real API server, controllers and Helm', { timeout: 300_000 }, () => {
  const { write, setSpec, get, send, apply, plan, history } = realApi({
    controllers: ['daemonset', 'deployment', 'replicaset', 'serviceaccount'],
  });
  const setValues = (values: object) =>
    setSpec({ proxy: { disabled: true }, networking: { plugin: 'cilium', cilium: { chart: 'cilium.tgz', values } } });

  /** The agents in the order of their starts, with the configuration that each has copied. */
  const starts: { node: string; uid: string; config: Record<string, string> }[] = [];
  const startedPods = new Set<string>();
  const agentOn = (node: string) => starts.findLast((each) => each.node === node);
  const nodesStartedSince = (count: number) => starts.slice(count).map(({ node }) => node);

  /** Like the real agent, it crashes with native routing, for which it lacks a range. */
  async function start({ metadata: { name, uid, labels }, spec }: Pod): Promise<void> {
    const isAgent = labels['k8s-app'] === 'cilium';
    const config = isAgent ? (await get('/api/v1/namespaces/kube-system/configmaps/cilium-config')).data : {};
    if (isAgent) starts.push({ node: spec.nodeName ?? '', uid, config });
    startedPods.add(uid);

    const ready = config['routing-mode'] !== 'native';
    const crashed = { state: { waiting: { reason: 'CrashLoopBackOff' } }, lastState: { terminated: { exitCode: 1 } } };
    const state = ready
      ? { state: { running: { startedAt: '2020-01-01T00:00:00Z' } } }
      : { ...crashed, restartCount: 2 };
    const status = {
      phase: 'Running',
      conditions: [{ type: 'Ready', status: ready ? 'True' : 'False' }],
      containerStatuses: [{ name: 'main', ready, ...state }],
    };
    await send('PATCH', `${PODS}/${name}/status`, { status });
  }

  async function runKubelets(signal: AbortSignal): Promise<void> {
    for (; !signal.aborted; await delay(200))
      for (const pod of ((await get(PODS))?.items ?? []) as Pod[]) {
        if (pod.metadata.deletionTimestamp) await send('DELETE', `${PODS}/${pod.metadata.name}?gracePeriodSeconds=0`);
        else if (pod.spec.nodeName && !startedPods.has(pod.metadata.uid)) await start(pod);
      }
  }

  async function reboot(node: string): Promise<void> {
    const { items } = await get(`${PODS}?labelSelector=k8s-app=cilium&fieldSelector=spec.nodeName=${node}`);
    await start(items[0]);
  }

  const stopped = new AbortController();
  let kubelets: Promise<void> | undefined;
  beforeAll(async () => {
    const allocatable = { pods: '110', cpu: '8', memory: '8Gi' };
    for (const name of NODES) {
      const labels = { 'kubernetes.io/os': 'linux', 'kubernetes.io/hostname': name };
      await send('POST', '/api/v1/nodes', { metadata: { name } });
      await send('PATCH', `/api/v1/nodes/${name}`, { metadata: { labels }, spec: { taints: [] } });
      const status = { allocatable, capacity: allocatable, conditions: [{ type: 'Ready', status: 'True' }] };
      await send('PATCH', `/api/v1/nodes/${name}/status`, { status });
    }
    write('cilium.tgz', await ciliumChart());
    kubelets = runKubelets(stopped.signal);
  });
  afterAll(() => {
    stopped.abort();
    return kubelets;
  });

  test('a changed value restarts one agent of each kind, and then the others', async () => {
    setValues({});
    await apply();
    const before = starts.length;

    setValues({ MTU: 1400 });
    expect(await apply()).toContain('Cilium: its agents restart');
    expect(nodesStartedSince(before).sort()).toEqual(NODES);
    expect(NODES.map((node) => agentOn(node)?.config['mtu'])).toEqual(['1400', '1400', '1400']);
    const { spec } = await get('/apis/apps/v1/namespaces/kube-system/daemonsets/cilium');
    expect(spec.updateStrategy.type).toBe('RollingUpdate');
    expect(await plan(0)).toContain('nothing to do');
  });

  test('a value with which the agent crashes reaches one node, is rolled back, and is not repeated', async () => {
    const before = starts.length;
    setValues({ MTU: 1400, routingMode: 'native' });
    expect(await apply(1)).toMatch(/the change breaks Cilium: .*crashes.*Cilium was rolled back(?!;)/);

    const [canary = ''] = nodesStartedSince(before);
    expect(nodesStartedSince(before)).toEqual([canary, canary]);
    expect(agentOn(canary)?.config['routing-mode']).toBe('tunnel');
    expect(await apply(76)).toContain('has failed before');

    setValues({ MTU: 1400 });
    expect(await plan(0)).toContain('nothing to do');
  });

  test('a value that the agents do not read restarts none', async () => {
    const before = starts.length;
    setValues({ MTU: 1400, operator: { image: { tag: 'other' } } });
    expect(await apply()).not.toContain('agents restart');
    expect(nodesStartedSince(before)).toEqual([]);
  });

  test('with the update strategy OnDelete, no agent restarts, and the plan says so', async () => {
    const before = starts.length;
    setValues({ MTU: 1300, updateStrategy: { type: 'OnDelete', rollingUpdate: null } });
    expect(await apply()).toContain('no pod of DaemonSet kube-system/cilium restarts');
    expect(nodesStartedSince(before)).toEqual([]);
  });

  test('with `rollOutCiliumPods: false`, no agent restarts, and the plan says so', async () => {
    setValues({ rollOutCiliumPods: false });
    await apply();
    const before = starts.length;
    // the API records the time of a change in whole seconds
    await delay(1100);

    setValues({ rollOutCiliumPods: false, routingMode: 'native' });
    expect(await apply()).toContain('no pod of DaemonSet kube-system/cilium restarts');
    expect(nodesStartedSince(before)).toEqual([]);
  });

  test('a wrong correction of a broken release is not rolled back, and reaches no working agent', async () => {
    await reboot('w2');
    const before = starts.length;
    const revisions = history('kube-system', 'cilium').length;

    setValues({ routingMode: 'native', MTU: 1200 });
    expect(await apply(1)).toMatch(/is already broken.*could not be rolled back/);
    expect(new Set(nodesStartedSince(before))).toEqual(new Set(['w2']));
    expect(history('kube-system', 'cilium')).toHaveLength(revisions + 1);
  });

  test('a correction repairs the failing agent, and then reaches the others', async () => {
    const before = starts.length;
    setValues({ MTU: 1200 });
    await apply();
    expect(nodesStartedSince(before)[0]).toBe('w2');
    expect(NODES.map((node) => agentOn(node)?.config['mtu'])).toEqual(['1200', '1200', '1200']);
    expect(await plan(0)).toContain('nothing to do');
  });

  test('a correction reaches a failing agent although it changes only the ConfigMap', async () => {
    setValues({ rollOutCiliumPods: false });
    await apply();
    setValues({ rollOutCiliumPods: false, routingMode: 'native' });
    await apply();
    await reboot('w1');
    await eventually('the DaemonSet is not ready', async () => {
      return (await get('/apis/apps/v1/namespaces/kube-system/daemonsets/cilium')).status.numberReady === 2;
    });
    const before = starts.length;

    setValues({ rollOutCiliumPods: false });
    expect(await apply()).toContain('Its failing pods restart');
    expect(nodesStartedSince(before)).toEqual(['w1']);
    expect(agentOn('w1')?.config['routing-mode']).toBe('tunnel');
  });
});
