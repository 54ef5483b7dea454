import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { isoSeconds } from '../../src/util/text.ts';
import { chartArchive, deployment } from '../support/charts.ts';
import { hasChartTools, realApi } from '../support/real-api.ts';
import { eventually } from '../world/world.ts';

// @module-tag slow: 90 s

const CONFIG = `apiVersion: v1
kind: ConfigMap
metadata: {name: cilium-config}
data: {routing-mode: "{{ .Values.routingMode }}", mtu: "{{ .Values.MTU }}"}
`;

const CHECKSUM = '{{ include (print $.Template.BasePath "/config.yaml") . | sha256sum }}';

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
        cilium.io/cilium-configmap-checksum: "${CHECKSUM}"
      {{- end }}
    spec:
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{operator: Exists}]
      containers: [{name: cilium-agent, image: cilium, envFrom: [{configMapRef: {name: cilium-config}}]}]
`;

const ENVOY = `{{- if .Values.envoy.enabled }}
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: cilium-envoy}
spec:
  selector: {matchLabels: {k8s-app: cilium-envoy}}
  updateStrategy: {rollingUpdate: {maxUnavailable: 2}}
  template:
    metadata: {labels: {k8s-app: cilium-envoy}}
    spec:
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{operator: Exists}]
      containers: [{name: cilium-envoy, image: "envoy:{{ .Values.envoy.image.tag }}"}]
{{- end }}
`;

/** Cilium's chart if CHARTS has it, otherwise the parts of it that matter here. */
async function ciliumChart(): Promise<Buffer> {
  const dir = process.env['CHARTS'] ?? '';
  const archive = existsSync(dir) && readdirSync(dir).findLast((name) => /^cilium-\d.*\.tgz$/.test(name));
  if (archive) return readFileSync(join(dir, archive));

  return chartArchive('cilium', '1.20.0', {
    'values.yaml':
      'routingMode: tunnel\nMTU: 0\nupdateStrategy: {type: RollingUpdate}\nenvoy: {enabled: true, image: {tag: a}}\noperator: {image: {tag: a}}\n',
    'templates/envoy.yaml': ENVOY,
    'templates/config.yaml': CONFIG,
    'templates/agents.yaml': AGENTS,
    // the real operator also restarts if the ConfigMap changes
    'templates/operator.yaml': deployment('cilium-operator', `operator:{{ .Values.operator.image.tag }}-${CHECKSUM}`),
  });
}

const NODES = ['cp1', 'w1', 'w2'];
const PODS = '/api/v1/namespaces/kube-system/pods';

interface Pod {
  readonly metadata: { name: string; uid: string; deletionTimestamp?: string; labels: Record<string, string> };
  readonly spec: { nodeName?: string; containers: { image: string }[] };
}

describe.runIf(hasChartTools())('Cilium with the real API server, controllers and Helm', { timeout: 300_000 }, () => {
  const { write, setSpec, get, send, apply, plan, interrupt } = realApi({
    controllers: ['daemonset', 'deployment', 'replicaset', 'serviceaccount'],
  });
  const setValues = (values: object) =>
    setSpec({ proxy: { disabled: true }, networking: { plugin: 'cilium', cilium: { chart: 'cilium.tgz', values } } });

  /** The agents in the order of their starts, with the configuration that each has copied. */
  const starts: { node: string; uid: string; config: Record<string, string> }[] = [];
  const startedPods = new Set<string>();
  const agentOn = (node: string) => starts.findLast((each) => each.node === node);
  const nodesStartedSince = (count: number) => starts.slice(count).map(({ node }) => node);

  /** Like the real agent, it crashes with native routing, for which it lacks a range. So does an image with the tag `wrong`. */
  async function start({ metadata: { name, uid, labels }, spec }: Pod): Promise<void> {
    const isAgent = labels['k8s-app'] === 'cilium';
    const config = isAgent ? (await get('/api/v1/namespaces/kube-system/configmaps/cilium-config')).data : {};
    if (isAgent) starts.push({ node: spec.nodeName ?? '', uid, config });
    startedPods.add(uid);

    const ready = config['routing-mode'] !== 'native' && !spec.containers[0]?.image.includes(':wrong');
    const crashed = { state: { waiting: { reason: 'CrashLoopBackOff' } }, lastState: { terminated: { exitCode: 1 } } };
    const state = ready
      ? { state: { running: { startedAt: '2020-01-01T00:00:00Z' } } }
      : { ...crashed, restartCount: 2 };
    const status = {
      phase: 'Running',
      conditions: [{ type: 'Ready', status: ready ? 'True' : 'False' }],
      initContainerStatuses: [
        { name: 'config', ready: true, state: { terminated: { exitCode: 0, finishedAt: isoSeconds(Date.now()) } } },
      ],
      containerStatuses: [{ name: 'main', ready, ...state }],
    };
    await send('PATCH', `${PODS}/${name}/status`, { status });
  }

  let isStalled = false;
  async function runKubelets(signal: AbortSignal): Promise<void> {
    for (; !signal.aborted; await delay(200))
      for (const pod of ((await get(PODS))?.items ?? []) as Pod[]) {
        if (pod.metadata.deletionTimestamp) await send('DELETE', `${PODS}/${pod.metadata.name}?gracePeriodSeconds=0`);
        else if (!isStalled && pod.spec.nodeName && !startedPods.has(pod.metadata.uid)) await start(pod);
      }
  }

  async function reboot(node: string): Promise<void> {
    const { items } = await get(`${PODS}?labelSelector=k8s-app=cilium&fieldSelector=spec.nodeName=${node}`);
    await start(items[0]);
  }

  /** Kills `apply` after Helm has run, before any agent has restarted. */
  async function applyAndKill(values: object): Promise<void> {
    // the API records times in whole seconds
    await delay(1100);
    isStalled = true;
    setValues(values);
    const killed = apply(null);
    await eventually('Helm has ended', async () => {
      const { data } = await get('/api/v1/namespaces/kube-system/configmaps/bootstrap-addons');
      const [record] = Object.values<{ awaited?: unknown; isUnfinished?: true }>(JSON.parse(data.records));
      return record?.awaited !== undefined && !record.isUnfinished;
    });
    interrupt();
    await killed;
    isStalled = false;
  }

  async function newestRevision(): Promise<number> {
    const { items } = await get('/api/v1/namespaces/kube-system/secrets?labelSelector=owner=helm');
    return Math.max(...items.map(({ metadata }: Pod) => Number(metadata.labels['version'])));
  }

  const configs = (key: string) => NODES.map((node) => agentOn(node)?.config[key]);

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

  test('a failing operator is not rolled back to the untested value of a killed run', async () => {
    await applyAndKill({ MTU: 1111 });
    const before = starts.length;

    setValues({ MTU: 1400, operator: { image: { tag: 'wrong' } } });
    expect(await apply(1, '--timeout=5s')).toContain('was rolled back');
    expect(nodesStartedSince(before)).toEqual([]);
    setValues({ MTU: 1400 });
    expect(await plan(0)).toContain('nothing to do');
  });

  test('a rollback repairs an agent that a reboot has given the value of a killed run', async () => {
    await applyAndKill({ MTU: 1400, routingMode: 'native' });
    await reboot('w2');
    expect(agentOn('w2')?.config['routing-mode']).toBe('native');

    expect(await apply(1)).toContain('Cilium was rolled back');
    await eventually('no agent has the value', async () => !configs('routing-mode').includes('native'));
  });

  test('a failing DaemonSet of the release is rolled back while a node is down', async () => {
    await send('POST', '/api/v1/nodes', { metadata: { name: 'down' } });
    setValues({ MTU: 1350, envoy: { image: { tag: 'wrong' } } });
    expect(await apply(1, '--timeout=5s')).toMatch(/cilium-envoy.*Cilium was rolled back/);
    await send('DELETE', '/api/v1/nodes/down');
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

  test('the advised restart of such agents is rolled back to the values that they have read', async () => {
    const before = starts.length;
    setValues({ rollOutCiliumPods: true, routingMode: 'native' });
    expect(await apply(1)).toMatch(/Cilium was rolled back(?!;)/);
    expect(new Set(nodesStartedSince(before)).size).toBe(1);
    expect(configs('routing-mode')).not.toContain('native');

    await delay(1100);
    setValues({ rollOutCiliumPods: false, routingMode: 'native' });
    await apply();
  });

  test('a wrong correction of a broken release is not rolled back, and reaches no working agent', async () => {
    await reboot('w2');
    const before = starts.length;
    const newest = await newestRevision();

    setValues({ routingMode: 'native', MTU: 1200 });
    expect(await apply(1)).toMatch(/is already broken.*could not be rolled back/);
    expect(new Set(nodesStartedSince(before))).toEqual(new Set(['w2']));
    expect(await newestRevision()).toBe(newest + 1);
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
