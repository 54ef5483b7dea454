import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { rolloutOf, type Workload } from '../../../src/health/pods/workload-rollout.ts';
import { restartWorkloads } from '../../../src/rollout/objects/restart-workloads.ts';
import { below, type JsonMap } from '../../../src/util/json.ts';
import { objectsServer } from '../../support/objects-server.ts';

// close to the real time, with which TLS checks the certificates that the server gets
const MINUTE = new Date().toISOString().slice(0, 16);
const NOW = Date.parse(`${MINUTE}:00.250Z`);
const PATH = '/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy';
const proxy: Workload = { kind: 'DaemonSet', namespace: 'kube-system', name: 'kube-proxy' };
const daemonSet = (updated: number, annotations: JsonMap = {}): JsonMap => ({
  metadata: { name: 'kube-proxy', generation: 1 },
  spec: { template: { metadata: { annotations } } },
  status: {
    observedGeneration: 1,
    desiredNumberScheduled: 2,
    updatedNumberScheduled: updated,
    numberAvailable: updated,
  },
});
const options = (onPending: () => void = () => undefined, seconds = 10) => ({
  seconds,
  pauseMs: 5,
  signal: new AbortController().signal,
  since: NOW - 1000,
  onPending,
});
const ANNOTATIONS = ['spec', 'template', 'metadata', 'annotations'];

describe('restarted workloads', () => {
  beforeAll(() => void vi.useFakeTimers({ toFake: ['Date'], now: NOW }));
  afterAll(() => void vi.useRealTimers());

  test('get the annotation of kubectl, and must become ready', async () => {
    const server = await objectsServer();
    server.put(PATH, daemonSet(0));
    const finish = () => server.edit(PATH, ['status'], daemonSet(2)['status'] ?? null, 'controller');
    expect(await restartWorkloads(server.api, [proxy], options(finish))).toEqual({ restarted: [proxy], unready: [] });
    expect(below(server.stored.get(PATH)?.object, ...ANNOTATIONS)).toEqual({
      'kubectl.kubernetes.io/restartedAt': `${MINUTE}:00Z`,
    });
  });

  test('include CoreDNS only when the rollout of kube-proxy has ended, even without success', async () => {
    const server = await objectsServer();
    const dns: Workload = { kind: 'Deployment', namespace: 'kube-system', name: 'coredns' };
    const dnsPath = '/apis/apps/v1/namespaces/kube-system/deployments/coredns';
    server.put(PATH, daemonSet(1));
    server.put(dnsPath, { metadata: { name: 'coredns' }, spec: { replicas: 0 } });
    const isRestarted = () => below(server.stored.get(dnsPath)?.object, ...ANNOTATIONS) !== undefined;
    const meanwhile = new Set<boolean>();
    const { unready } = await restartWorkloads(
      server.api,
      [dns, proxy],
      options(() => void meanwhile.add(isRestarted()), 2),
    );
    expect([[...meanwhile], isRestarted()]).toEqual([[false], true]);
    expect(unready).toEqual(['DaemonSet kube-system/kube-proxy has 1 of 2 new pods']);
  });

  test('are reported if they do not become ready, and skipped if they were deleted', async () => {
    const server = await objectsServer();
    server.put(PATH, daemonSet(1));
    const removed: Workload = { kind: 'Deployment', namespace: 'default', name: 'gone' };
    expect(await restartWorkloads(server.api, [removed, proxy], options(undefined, 0))).toEqual({
      restarted: [proxy],
      unready: ['DaemonSet kube-system/kube-proxy has 1 of 2 new pods'],
    });
  });

  test('do not count as ready or deleted if the API server does not respond', async () => {
    const server = await objectsServer();
    server.put(PATH, daemonSet(0));
    server.beforePatch = () => void server.failures.push(403);
    await expect(restartWorkloads(server.api, [proxy], options())).rejects.toThrow(
      'the apiserver does not return DaemonSet kube-system/kube-proxy (403 Failure)',
    );
  });

  test('are not restarted again when the run is resumed', async () => {
    const server = await objectsServer();
    server.put(PATH, daemonSet(2, { 'kubectl.kubernetes.io/restartedAt': new Date(NOW - 750).toISOString() }));
    expect((await restartWorkloads(server.api, [proxy], options())).restarted).toEqual([proxy]);
    expect(server.requests.filter((line) => line.startsWith('PATCH'))).toEqual([]);
  });
});

describe('a rollout', () => {
  const pending = (kind: Workload['kind'], object: JsonMap) => {
    const seen = rolloutOf(kind, object);
    return seen.kind === 'good' ? 'good' : `${seen.kind}: ${seen.pending.join()}`;
  };
  const deployment = (status: JsonMap, spec: JsonMap = {}) => ({
    metadata: { generation: 2 },
    spec: { replicas: 2, ...spec },
    status: { observedGeneration: 2, replicas: 2, updatedReplicas: 2, availableReplicas: 2, ...status },
  });

  test('a Deployment rollout is finished when only new pods are left and all are ready', () => {
    expect(pending('Deployment', deployment({}))).toBe('good');
    expect(pending('Deployment', deployment({ observedGeneration: 1 }))).toMatch(/^pending: has not been processed/);
    expect(pending('Deployment', deployment({ updatedReplicas: 1 }))).toBe('pending: has 1 of 2 new pods');
    expect(pending('Deployment', deployment({ replicas: 3 }))).toBe('pending: still has 1 old pods');
    expect(pending('Deployment', deployment({ availableReplicas: 0 }))).toBe('pending: has 0 of 2 pods ready');
    const late = { conditions: [{ type: 'Progressing', status: 'False', reason: 'ProgressDeadlineExceeded' }] };
    expect(pending('Deployment', deployment(late))).toMatch(/^failed: its new pods did not become ready/);
    // the status is of the previous rollout
    expect(pending('Deployment', deployment({ ...late, observedGeneration: 1 }))).toMatch(/^pending/);
    expect(pending('Deployment', deployment({}, { paused: true }))).toMatch(/^failed: is paused/);
  });

  test('is not waited for if no controller carries it out', () => {
    const onDelete = { metadata: {}, spec: { updateStrategy: { type: 'OnDelete' } }, status: {} };
    expect(pending('DaemonSet', onDelete)).toMatch(/^failed: only replaces pods/);
    const partly = { metadata: {}, spec: { updateStrategy: { rollingUpdate: { partition: 1 } } }, status: {} };
    expect(pending('StatefulSet', partly)).toMatch(/^failed: does not update some/);
  });

  test('a StatefulSet rollout is judged by the number of ready pods', () => {
    const set = (status: JsonMap) => ({ metadata: {}, spec: { replicas: 1 }, status });
    expect(pending('StatefulSet', set({ updatedReplicas: 1, readyReplicas: 1 }))).toBe('good');
    expect(pending('StatefulSet', set({ updatedReplicas: 1 }))).toBe('pending: has 0 of 1 pods ready');
  });
});
