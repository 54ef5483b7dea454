import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { isoSeconds } from '../../src/util/text.ts';
import { chartArchive, deployment } from '../support/charts.ts';
import { hasChartTools, realApi } from '../support/real-api.ts';
import { eventually } from '../world/world.ts';

// @module-tag slow: 150 s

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

const MASQUERADING = `{{- if .Values.ipMasqAgent }}
{apiVersion: v1, kind: ConfigMap, metadata: {name: ip-masq-agent}, data: {config: '{{ toJson .Values.ipMasqAgent.config }}'}}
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
    'templates/masquerading.yaml': MASQUERADING,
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
  const { dir, write, setSpec, get, send, apply, plan, interrupt } = realApi({
    controllers: ['daemonset', 'deployment', 'replicaset', 'serviceaccount'],
  });
  const setValues = (values: object) =>
    setSpec({ proxy: { disabled: true }, networking: { plugin: 'cilium', cilium: { chart: 'cilium.tgz', values } } });

  /** The agents in the order of their starts, with the configuration that each has copied. */
  const starts: { node: string; uid: string; config: Record<string, string> }[] = [];
  const startedPods = new Set<string>();
  const agentOn = (node: string) => starts.findLast((each) => each.node === node);
  const nodesStartedSince = (count: number) => starts.slice(count).map(({ node }) => node);

  const never = (_: Pod, _config?: Record<string, string>) => false;
  /** Faults that last for one test. */
  const faults = { crashes: never, isDelayed: never };
  afterEach(() => void Object.assign(faults, { crashes: never, isDelayed: never }));
  const appOf = (pod: Pod) => pod.metadata.labels['k8s-app'];

  /** Like the real agent, it crashes with native routing, for which it lacks a range. So does an image with the tag `wrong`. */
  async function start(pod: Pod): Promise<void> {
    const { metadata, spec } = pod;
    const { name, uid } = metadata;
    const isAgent = appOf(pod) === 'cilium';
    const config = isAgent ? (await get('/api/v1/namespaces/kube-system/configmaps/cilium-config')).data : {};
    if (isAgent) starts.push({ node: spec.nodeName ?? '', uid, config });
    startedPods.add(uid);

    const isWrong = config['routing-mode'] === 'native' || spec.containers[0]?.image.includes(':wrong');
    const ready = !isWrong && !faults.crashes(pod, config);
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
        else if (!isStalled && !faults.isDelayed(pod) && pod.spec.nodeName && !startedPods.has(pod.metadata.uid))
          await start(pod);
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

  test('a DaemonSet of the release is rolled back if its last pod fails after the others have started', async () => {
    setValues({ MTU: 1400 });
    await apply();
    const before = starts.length;
    let envoys = 0;
    faults.isDelayed = (pod) => appOf(pod) === 'cilium-envoy';
    faults.crashes = ({ spec }) => spec.containers[0]?.image.includes(':late') === true && ++envoys === NODES.length;

    setValues({ MTU: 1360, envoy: { image: { tag: 'late' } } });
    const applying = apply(1, '--timeout=25s');
    await eventually('all agents have restarted', async () => starts.length >= before + NODES.length, 200);
    await delay(12_000);
    faults.isDelayed = never;
    expect(await applying).toMatch(/cilium-envoy.*Cilium was rolled back/);
  });

  test('a rollback returns an object that has moved into the release to addons/', async () => {
    const path = '/api/v1/namespaces/kube-system/configmaps/ip-masq-agent';
    const metadata = { name: 'ip-masq-agent', namespace: 'kube-system' };
    write('addons/masquerading.yaml', JSON.stringify({ apiVersion: 'v1', kind: 'ConfigMap', metadata }));
    setValues({ MTU: 1400 });
    await apply();
    const { uid } = (await get(path)).metadata;

    rmSync(join(dir, 'addons/masquerading.yaml'));
    setValues({ MTU: 1400, routingMode: 'native', ipMasqAgent: { enabled: true, config: { masqLinkLocal: true } } });
    expect(await apply(1)).toContain('Cilium was rolled back');
    expect((await get(path))?.metadata.uid).toBe(uid);

    // only objects of addons/ are pruned, and only if that folder has a file
    write('addons/other.yaml', '{apiVersion: v1, kind: ConfigMap, metadata: {name: other, namespace: default}}');
    setValues({ MTU: 1400 });
    await apply(0, '--prune');
    expect(await get(path)).toBeUndefined();
  });

  test('agents that have read the value of a killed run restart one at a time', async () => {
    await applyAndKill({ MTU: 1222 });
    await delay(1100);
    for (const node of NODES) await reboot(node);
    const agents = async () => (await get(`${PODS}?labelSelector=k8s-app=cilium`)).items as Pod[];
    const countRunning = async () => (await agents()).filter(({ metadata }) => startedPods.has(metadata.uid)).length;
    faults.isDelayed = (pod) => appOf(pod) === 'cilium';

    setValues({ MTU: 1400 });
    const applying = apply();
    await eventually('an agent is deleted', async () => (await countRunning()) < NODES.length, 200);
    await delay(3000);
    const running = await countRunning();
    faults.isDelayed = never;
    await applying;
    expect(running).toBe(NODES.length - 1);
    expect(configs('mtu')).toEqual(['1400', '1400', '1400']);
  });

  test('a node that fails long after an unfinished run does not cause a rollback', async () => {
    const setReady = (status: string, lastTransitionTime: string) =>
      send('PATCH', '/api/v1/nodes/w2/status', {
        status: { conditions: [{ type: 'Ready', status, lastTransitionTime }] },
      });
    write('addons/app.yaml', deployment('app', 'app:wrong', 'kube-system'));
    setValues({ MTU: 1370 });
    await apply(1, '--timeout=5s');
    await eventually('all agents have the value', async () => configs('mtu').every((mtu) => mtu === '1370'));

    rmSync(join(dir, 'addons/app.yaml'));
    await setReady('Unknown', isoSeconds(Date.now() + 3_600_000));
    const output = await apply(0, '--timeout=5s');
    await setReady('True', isoSeconds(Date.now()));
    expect(output).not.toContain('rolled back');
    expect(configs('mtu')).toEqual(['1370', '1370', '1370']);

    setValues({ MTU: 1400 });
    await apply();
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

  test('a rollback to the strategy OnDelete repairs the tested agent', async () => {
    setValues({ MTU: 1400 });
    await apply();
    await delay(1100);
    setValues({ MTU: 1400, updateStrategy: { type: 'OnDelete', rollingUpdate: null } });
    await apply();

    setValues({ MTU: 1400, routingMode: 'native' });
    expect(await apply(1)).toMatch(/Cilium was rolled back(?!;)/);
    expect(configs('routing-mode')).not.toContain('native');
  });

  test('a value that only one rebooted agent has read is not the target of a rollback', async () => {
    setValues({ rollOutCiliumPods: false });
    await apply();
    await delay(1100);
    faults.crashes = ({ spec }, config) => config?.['mtu'] === '9000' && spec.nodeName !== 'w2';
    setValues({ rollOutCiliumPods: false, MTU: 9000 });
    await apply();
    await delay(1100);
    await reboot('w2');

    setValues({ rollOutCiliumPods: true, MTU: 9000 });
    expect(await apply(1)).toMatch(/only 1 of 3 agents.*Cilium was rolled back(?!;)/);
    expect(configs('mtu')).not.toContain('9000');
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
