import { describe, expect, test } from 'vitest';
import { desiredPods } from '../../../src/health/pods/desired.ts';
import type { RuntimePod } from '../../../src/machines/runtime-pods.ts';
import { checkWorkerPods, type WorkerPodsInput } from '../../../src/rollout/workers/check-pods.ts';
import { pendingText } from '../../../src/util/failed-check.ts';
import { bundleOf, hex, running, webFile } from '../../support/worker-fixtures.ts';

const [WEB] = desiredPods(bundleOf('Node01', webFile('web:2')));
if (!WEB) throw new Error('no pod');

/** The pod of `webFile(image)` on Node01, as the container runtime reports it. */
const pod = (image: string, more: Partial<RuntimePod> = {}): RuntimePod => ({
  namespace: 'default',
  name: 'web-node01',
  uid: image,
  configSource: 'file',
  annotations: { 'bootstrap/inputs-digest': hex(''), 'bootstrap/manifest-digest': hex(image) },
  ready: true,
  containers: [running('web')],
  ...more,
});

const judged = (pods: readonly RuntimePod[], more: Partial<WorkerPodsInput> = {}) => {
  const verdict = checkWorkerPods({
    kubelet: undefined,
    pods: [WEB],
    stops: [],
    runtime: { source: 'crictl', pods },
    runs: [],
    before: { pods: [], runs: [] },
    ...more,
  });
  return { ...verdict, checks: verdict.pending, pending: verdict.pending.map(pendingText) };
};

describe('a pod that a step starts or replaces', () => {
  test('is ready if its sandbox has the digests of the manifest and all its containers run', () => {
    expect(judged([pod('web:2')])).toMatchObject({ pending: [], hasFailed: false, unchecked: [] });
    expect(judged([]).checks).toEqual([{ component: 'default/web', code: 'starting', message: 'does not run yet' }]);
    expect(judged([pod('web:1')]).pending).toEqual(['default/web: the pod is still the old one']);
    expect(judged([pod('web:2', { ready: false })]).pending).toEqual(['default/web: its sandbox is not up yet']);
    expect(judged([pod('web:2', { containers: [] })]).pending).toEqual([
      'default/web: its container web does not exist yet',
    ]);
    expect(judged([pod('web:2', { containers: [running('web', { state: 'created' })] })]).pending).toEqual([
      'default/web: its container web has not started yet',
    ]);
  });

  test('is not ready before the old one has stopped', () => {
    expect(judged([pod('web:2'), pod('web:1')]).pending).toEqual(['default/web: its old pod has not terminated yet']);
    const ended = pod('web:1', { ready: false, containers: [running('web', { state: 'exited' })] });
    expect(judged([pod('web:2'), ended]).pending).toEqual([]);
  });

  test('a pod that crashes repeatedly counts as failed after its third restart', () => {
    const ended = (restarts: number) =>
      judged([pod('web:2', { containers: [running('web', { state: 'exited', restarts })] })]);
    expect(ended(0)).toMatchObject({ pending: ['default/web: its container web has exited'], hasFailed: false });
    expect(ended(1)).toMatchObject({ pending: ['default/web: crashes (1 restart)'], hasFailed: false });
    expect(ended(3)).toMatchObject({ pending: ['default/web: crashes (3 restarts)'], hasFailed: true });
  });

  test('a pod that waits for an init container is reported, and the retries do not count as a failure', () => {
    const setup = running('setup', { state: 'exited', restarts: 3 });
    expect(judged([pod('web:2', { containers: [setup] })])).toMatchObject({
      pending: [
        'default/web: its container web does not exist yet',
        'default/web: its container setup crashes (3 restarts)',
      ],
      hasFailed: false,
    });
    expect(judged([pod('web:2', { containers: [setup, running('web')] })]).pending).toEqual([]);
  });

  test('is not blamed for crashes of the old one that is not replaced yet', () => {
    const old = pod('web:1', { containers: [running('web', { state: 'exited', restarts: 9 })] });
    expect(judged([old])).toMatchObject({ pending: ['default/web: the pod is still the old one'], hasFailed: false });
  });

  test('has a different signature after a restart', () => {
    const again = pod('web:2', { containers: [running('web', { restarts: 1 })] });
    expect(judged([again]).signature).not.toBe(judged([pod('web:2')]).signature);
    expect(judged([pod('web:2')]).signature).toBe(judged([pod('web:2')]).signature);
  });

  test('is not confused with one of the same name from a URL', () => {
    expect(judged([pod('web:2', { configSource: 'http' })]).pending).toEqual(['default/web: does not run yet']);
  });

  test('is recognized by its UID if only cgroups are available', () => {
    const seen = { namespace: 'default', name: 'web-node01', configSource: undefined, annotations: {}, ready: true };
    const old = { ...seen, uid: 'a', containers: [running('web')] };
    const runtime = (...pods: readonly RuntimePod[]) => ({ runtime: { source: 'cgroup' as const, pods } });
    const before = { pods: [old], runs: [] };
    expect(judged([], { ...runtime(old), before }).pending).toEqual(['default/web: the pod is still the old one']);
    expect(judged([], { ...runtime({ ...old, uid: 'b' }), before }).pending).toEqual([]);
    const blind = { ...old, uid: 'b', containers: [running('web', { state: 'unknown' })] };
    expect(judged([], { ...runtime(blind), before })).toMatchObject({
      pending: [],
      unchecked: [
        'default/web: the pod runs, but its container web could not be checked (crictl is not installed on the node)',
      ],
    });
  });

  test('must at least have written a log if nothing else can be checked', () => {
    const runtime = { source: 'none', pods: [], problem: 'permission denied' } as const;
    const run = (restarts: number, uid = 'a') => ({ pod: 'default/web-node01', uid, restarts });
    const before = { pods: [], runs: [run(0)] };
    expect(judged([], { runtime, before, runs: [run(0)] }).pending).toEqual(['default/web: has written no log yet']);
    expect(judged([], { runtime, before, runs: [run(0), run(0, 'b')] })).toMatchObject({
      pending: [],
      unchecked: ['default/web: it has written a log, but could not be checked (crictl: permission denied)'],
    });
    // after a stop and start it has its old UID and a new log
    expect(judged([], { runtime, before, runs: [run(1)] }).pending).toEqual([]);
    expect(judged([], { runtime, before, runs: [run(3, 'b')] })).toMatchObject({ hasFailed: true });
  });
});

describe('a pod that a step ends', () => {
  const stops = ['default/web-node01'];
  const ends = (...pods: readonly RuntimePod[]) => judged(pods, { pods: [], stops }).pending;

  test('is gone when none of its containers runs', () => {
    expect(ends(pod('web:1'))).toEqual(['default/web-node01: the pod still runs, although its manifest was removed']);
    expect(ends(pod('web:1', { containers: [running('web', { state: 'exited' })] }))).toEqual([]);
    expect(ends()).toEqual([]);
  });

  test('may continue to run from a URL with the same name', () => {
    expect(ends(pod('web:1', { configSource: 'http' }))).toEqual([]);
  });
});

test('the kubelet must be healthy in any case', () => {
  expect(judged([pod('web:2')], { kubelet: 'not ready: syncloop' }).pending).toEqual(['kubelet: not ready: syncloop']);
});

test('sidecars are the only init containers that keep running', () => {
  const text = `kind: Pod
metadata: {name: web}
spec:
  initContainers:
    - {name: setup}
    - {name: mesh, restartPolicy: Always}
  containers:
    - {name: web}
    - {name: log}
`;
  const file = { ...webFile('web:1'), content: Buffer.from(text) };
  expect(desiredPods(bundleOf('node01', file))[0]?.containers).toEqual(['mesh', 'web', 'log']);
});
