import { describe, expect, onTestFinished, test, vi } from 'vitest';
import type { ApiClient } from '../../../src/clients/api-client.ts';
import type { ManagedNode } from '../../../src/health/connect/managed-node.ts';
import type { NodeClient } from '../../../src/health/connect/node-client.ts';
import { unreachableMember } from '../../../src/health/etcd/etcd-report.ts';
import { type MirrorPod, mirrorPodOf } from '../../../src/health/pods/mirror-pod.ts';
import type { PodRun } from '../../../src/machines/agent.ts';
import type { RuntimePod } from '../../../src/machines/runtime-pods.ts';
import { makeNodeFiles } from '../../../src/node-files/node-files.ts';
import { liveObserver } from '../../../src/rollout/control-plane/live-observer.ts';
import { checkReadiness, type ReadinessInput } from '../../../src/rollout/control-plane/readiness.ts';
import { pendingText } from '../../../src/util/failed-check.ts';
import { fakeCluster, GOOD } from '../../support/control-plane-fixtures.ts';

const NAMES = ['kube-apiserver', 'kube-scheduler'];
const pods = NAMES.map((component) => ({
  component,
  name: `${component}-cp1`,
  digest: 'new',
  containers: [],
}));

const mirror = (digest: string, ready = true): MirrorPod =>
  mirrorPodOf({
    metadata: { annotations: { 'bootstrap/manifest-digest': digest } },
    status: { conditions: [{ type: 'Ready', status: ready ? 'True' : 'False' }] },
  });

const input = (more: Partial<ReadinessInput> = {}): ReadinessInput => ({
  ...GOOD,
  pods,
  mirrors: new Map(pods.map((pod) => [pod.name, mirror('new')])),
  ...more,
});

const pending = (more: Partial<ReadinessInput>): readonly string[] => {
  const seen = checkReadiness(input(more));
  return seen.kind === 'good' ? [] : [seen.kind, ...seen.pending.map(pendingText)];
};

describe('a revision', () => {
  test('is ready only when every pod has been replaced and is ready', () => {
    expect(checkReadiness(input())).toEqual({ kind: 'good' });
    const scheduler = (pod: MirrorPod) => ({
      mirrors: new Map(NAMES.map((name) => [`${name}-cp1`, name === 'kube-scheduler' ? pod : mirror('new')])),
    });
    expect(pending(scheduler(mirror('old')))).toEqual(['pending', 'kube-scheduler: the pod is still the old one']);
    expect(pending(scheduler(mirror('new', false)))).toEqual(['pending', 'kube-scheduler: the pod is not ready yet']);
    expect(pending({ mirrors: undefined })).toHaveLength(3);
    // a component that passes its own health check need not wait for the kubelet to report it
    const late = scheduler({ ...mirror('new', false), startedAt: '2026-12-21T21:52:00Z' });
    expect(pending(late)).toEqual([]);
    expect(pending({ ...late, scheduler: 'hangs up' })).toContain('kube-scheduler: the pod is not ready yet');
  });

  test("a revision that restores another tool's manifest is ready only when bootstrap's pod has terminated", () => {
    const theirs = { pods: pods.map((pod) => ({ ...pod, digest: undefined })) };
    expect(pending(theirs)).toEqual([
      'pending',
      'kube-apiserver: the pod is still the old one',
      'kube-scheduler: the pod is still the old one',
    ]);
    const unmarked = mirrorPodOf({ status: { conditions: [{ type: 'Ready', status: 'True' }] } });
    expect(pending({ ...theirs, mirrors: new Map(pods.map(({ name }) => [name, unmarked])) })).toEqual([]);
  });

  test('is ready only when all removed pods have terminated', () => {
    expect(pending({ lingering: ['etcd-cp1'] })).toEqual([
      'pending',
      'etcd-cp1: the pod is still there, but its manifest is gone',
    ]);
  });

  test('stays pending while its API server is down, whatever the API reported before', () => {
    const stale = new Map(pods.map((pod) => [pod.name, mirror('old')]));
    // what cannot be known now does not count as a failure
    expect(pending({ apiServer: 'connection refused', mirrors: stale })).toEqual([
      'pending',
      'kube-apiserver: connection refused',
    ]);
  });

  test('has failed only if a container has crashed three times and is not healthy', () => {
    const crashes = (times: number) => new Map([['kube-apiserver-cp1', times]]);
    expect(pending({ crashes: crashes(9) })).toEqual([]);
    const down = { apiServer: 'connection refused', mirrors: undefined } as const;
    expect(pending({ ...down, crashes: crashes(2) })[0]).toBe('pending');
    expect(pending({ ...down, crashes: crashes(3) })).toEqual([
      'failed',
      'kube-apiserver: crashes (3 restarts)',
      'kube-apiserver: connection refused',
    ]);
  });

  test('the error of the container runtime replaces the failed connection to a pod', () => {
    const startErrors = new Map([['kube-apiserver-cp1', 'ErrImagePull: kube-apiserver:v9: not found']]);
    const down = { apiServer: 'connection refused', mirrors: undefined, startErrors } as const;
    expect(pending(down)).toEqual(['pending', 'kube-apiserver: ErrImagePull: kube-apiserver:v9: not found']);
    // the error is outdated
    expect(pending({ startErrors })).toEqual([]);
    const killed = new Map([['kube-apiserver-cp1', 'OOMKilled (exit status 137)']]);
    expect(pending({ ...down, startErrors: killed, crashes: new Map([['kube-apiserver-cp1', 3]]) })[1]).toBe(
      'kube-apiserver: crashes (3 restarts): OOMKilled (exit status 137)',
    );
    const stopped = 'does not respond: dial unix /run/containerd/containerd.sock: connect: connection refused';
    expect(pending({ runtime: stopped })).toEqual(['pending', `container runtime: ${stopped}`]);
  });

  test('the missing certificate of a component that does not run is not reported separately', () => {
    const certificates = [
      { component: 'kube-apiserver', code: 'certificate', message: 'shows no certificate' },
      { component: 'etcd', code: 'certificate', message: 'serves another certificate than server.crt' },
    ] as const;
    expect(pending({ apiServer: 'connection refused', certificates })).toEqual([
      'pending',
      'kube-apiserver: connection refused',
      'etcd: serves another certificate than server.crt',
    ]);
  });
});

describe('the checks of a running node', () => {
  /** A node whose bundle contains a kubelet configuration and an API server; tests define the responses. */
  function node() {
    const state = {
      lease: '2030-01-01T00:00:00Z',
      kubelet: 'ok',
      runs: [] as PodRun[],
      apiServer: 'ok',
      ready: 'True',
      pods: [] as RuntimePod[],
    };
    const health = (seen: string) => ({ ok: seen === 'ok', failing: [], seen });
    const file = (path: string, text: string, effect: 'kubelet' | 'manifest') => ({
      path,
      content: Buffer.from(text),
      mode: 0o600,
      owner: 'root:root',
      sensitive: false,
      effect:
        effect === 'kubelet' ? ({ kind: 'kubelet' } as const) : ({ kind: 'manifest', pod: 'kube-apiserver' } as const),
    });
    const [base] = fakeCluster(['cp1']).controlPlane;
    if (!base) throw new Error('no control-plane node');
    const controlPlaneNode: ManagedNode = {
      ...base,
      fileSet: makeNodeFiles(
        'cp1',
        [],
        [
          file(
            '/etc/kubernetes/manifests/kube-apiserver.yaml',
            'metadata: {name: kube-apiserver, namespace: kube-system}\n',
            'manifest',
          ),
          file('/var/lib/kubelet/config.yaml', 'healthzPort: 10999\n', 'kubelet'),
        ],
      ),
      agent: {
        ...base.agent,
        pods: async () => state.runs,
        runtimePods: async () => ({ source: 'crictl', pods: state.pods }),
      },
      kubeletHealth: async (port) => health(port === 10_999 ? state.kubelet : `port ${port}`),
    };
    const api = {
      get: async (path: string) =>
        path.includes('/leases/')
          ? { spec: { renewTime: state.lease } }
          : { metadata: { annotations: {} }, status: { conditions: [{ type: 'Ready', status: state.ready }] } },
    } as unknown as ApiClient;
    const nodeClient = {
      node: 'cp1',
      learn: () => {},
      api: async () => api,
      health: async () => health(state.apiServer),
      etcd: async () => unreachableMember('cp1', 'x'),
    } as unknown as NodeClient;
    const observer = liveObserver(new Map([['cp1', nodeClient]]), ['cp1']);
    const poll = async () => {
      const seen = checkReadiness(await observer.readiness(controlPlaneNode));
      return seen.kind === 'good' ? [] : seen.pending.map(pendingText);
    };
    return { state, observer, controlPlaneNode, poll };
  }

  test('require a heartbeat from a kubelet that was restarted', async () => {
    const { state, observer, controlPlaneNode, poll } = node();
    await observer.begin(controlPlaneNode, { stops: [], changed: [], heartbeat: true });
    expect(await poll()).toEqual(['kubelet: has not renewed its Lease since its restart']);
    expect(await poll()).toEqual(['kubelet: has not renewed its Lease since its restart']);
    state.lease = '2030-01-01T00:00:10Z';
    expect(await poll()).toEqual(['kubelet: is healthy; that must last 5 s']);
    state.lease = '2030-01-01T00:00:20Z';
    expect(await poll()).toEqual([]);
    await observer.begin(controlPlaneNode, { stops: [], changed: [], heartbeat: false });
    expect(await poll()).toEqual([]);
  });

  test('accept the first heartbeat of a restarted kubelet once it has been healthy for five seconds in a row', async () => {
    vi.useFakeTimers({ toFake: ['performance'] });
    onTestFinished(() => void vi.useRealTimers());
    const { state, observer, controlPlaneNode, poll } = node();
    await observer.begin(controlPlaneNode, { stops: [], changed: [], heartbeat: true });
    const checkIn = (seconds: number, kubelet: string) => {
      vi.advanceTimersByTime(seconds * 1000);
      state.kubelet = kubelet;
      return poll();
    };
    expect(await checkIn(0, 'connection refused')).toEqual(['kubelet: connection refused']);
    state.lease = '2030-01-01T00:00:01Z';
    expect(await checkIn(1, 'ok')).toEqual(['kubelet: is healthy; that must last 5 s']);
    expect(await checkIn(2, 'connection refused')).toEqual(['kubelet: connection refused']);
    expect(await checkIn(10, 'ok')).toEqual(['kubelet: is healthy; that must last 5 s']);
    expect(await checkIn(5, 'ok')).toEqual([]);
  });

  test('fail for a kubelet that is active in systemd, but does not pass its own health check', async () => {
    const { state, observer, controlPlaneNode, poll } = node();
    await observer.begin(controlPlaneNode, { stops: [], changed: [], heartbeat: false });
    state.kubelet = 'connection refused';
    expect(await poll()).toEqual(['kubelet: connection refused']);
    state.kubelet = 'ok';
    expect(await poll()).toEqual([]);
  });

  test('do not wait for the status of a new mirror pod if the container runtime runs only that pod', async () => {
    const { state, poll } = node();
    const container = {
      name: 'kube-apiserver',
      id: 'c',
      image: '',
      state: 'running',
      restarts: 0,
      startedAt: '2030-01-01T00:00:00Z',
    } as const;
    const name = { namespace: 'kube-system', name: 'kube-apiserver-cp1', configSource: 'file' } as const;
    const fresh = { ...name, uid: 'new', annotations: {}, ready: true, containers: [container] };
    const old = { ...fresh, uid: 'old', annotations: { 'bootstrap/manifest-digest': 'old' } };
    const exited = { ...fresh, containers: [{ ...container, state: 'exited' as const }] };
    state.ready = 'False';
    for (const pods of [[], [old], [fresh, old], [exited]]) {
      state.pods = pods;
      expect(await poll()).toEqual(['kube-apiserver: the pod is not ready yet']);
    }
    state.pods = [fresh];
    expect(await poll()).toEqual([]);
    state.apiServer = 'connection refused';
    expect(await poll()).toEqual(['kube-apiserver: connection refused']);
  });

  test.each([
    { isFirstBoot: true, seconds: 10, restarts: 0, isReported: false },
    { isFirstBoot: true, seconds: 30, restarts: 0, isReported: true },
    { isFirstBoot: true, seconds: 10, restarts: 1, isReported: true },
    { isFirstBoot: false, seconds: 10, restarts: 0, isReported: true },
  ])('ask the container runtime for a reason, unless a new cluster is still starting: %j', async (row) => {
    vi.useFakeTimers({ toFake: ['performance'] });
    onTestFinished(() => void vi.useRealTimers());
    const { state, observer, controlPlaneNode, poll } = node();
    vi.spyOn(controlPlaneNode.agent, 'runtimePods').mockResolvedValue({ source: 'cgroup', pods: [], problem: 'EOF' });
    const firstBoot = row.isFirstBoot ? { isFirstBoot: true, startSeconds: 30 } : {};
    await observer.begin(controlPlaneNode, { stops: [], changed: [], heartbeat: false, ...firstBoot });
    state.apiServer = 'connection refused';
    await poll();

    state.runs = [{ pod: 'kube-apiserver-cp1', uid: 'u', restarts: row.restarts }];
    vi.advanceTimersByTime(row.seconds * 1000);
    const pending = await poll();

    expect(pending).toContain('kube-apiserver: connection refused');
    expect(pending.includes('container runtime: does not respond: EOF')).toBe(row.isReported);
  });

  test('ignore earlier restarts, but count those of a re-created pod', async () => {
    const { state, observer, controlPlaneNode } = node();
    const run = (restarts: number) => [{ pod: 'kube-apiserver-cp1', uid: 'u', restarts }];
    state.runs = run(4);
    await observer.begin(controlPlaneNode, { stops: [], changed: [], heartbeat: false });
    const crashes = async () => (await observer.readiness(controlPlaneNode)).crashes.get('kube-apiserver-cp1');
    expect(await crashes()).toBe(0);
    state.runs = run(6);
    expect(await crashes()).toBe(2);
    state.runs = run(3);
    expect(await crashes()).toBe(3);
  });
});
