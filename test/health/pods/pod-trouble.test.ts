import { describe, expect, test } from 'vitest';
import { hasOwnLog, lastKubeletError, podStartErrors } from '../../../src/health/pods/problems.ts';
import { judgePod } from '../../../src/health/pods/verdict.ts';
import type { ContainerEnd, RuntimePod, RuntimePods } from '../../../src/machines/runtime-pods.ts';

const ETCD = { name: 'etcd-cp1', digest: 'new', containers: ['etcd'] };

const pod = (digest: string, more: Partial<RuntimePod> = {}): RuntimePod => ({
  namespace: 'kube-system',
  name: 'etcd-cp1',
  uid: `uid-${digest}`,
  configSource: 'file',
  annotations: { 'bootstrap/manifest-digest': digest },
  ready: true,
  createdAt: '2026-12-21T04:00:00Z',
  containers: [],
  ...more,
});
const container = (state: 'running' | 'exited', restarts = 0) => [
  { name: 'etcd', id: 'c', image: '', state, restarts },
];

/** As the kubelet writes it (klog, Go's quoting). */
const complaint = (time: string, uid: string, error: string, file = 'pod_workers.go:1324'): string =>
  `E1221 ${time}.000001   22071 ${file}] "Error syncing pod, skipping" err=${JSON.stringify(error)} pod="kube-system/etcd-cp1" podUID="${uid}"`;
const failed = (what: string, reason: string, error: string): string =>
  `failed to "${what}" for "etcd" with ${reason}: ${JSON.stringify(error)}`;

const NOT_FOUND = failed(
  'StartContainer',
  'ErrImagePull',
  'rpc error: code = NotFound desc = failed to pull and unpack image "registry.k8s.io/etcd:9.9.9": failed to resolve reference "registry.k8s.io/etcd:9.9.9": registry.k8s.io/etcd:9.9.9: not found',
);
const NO_SANDBOX = failed(
  'CreatePodSandbox',
  'CreatePodSandboxError',
  'Failed to create sandbox for pod "etcd-cp1_kube-system(uid-new)": rpc error: code = Unknown desc = failed to setup network for sandbox "c0ffee": plugin type="bridge" failed (add): no address left',
);

async function startErrorOf(pods: readonly RuntimePod[], log: readonly string[], ends: readonly ContainerEnd[] = []) {
  const runtime: RuntimePods = { source: 'crictl', pods };
  const agent = {
    logs: async () => log.join('\n'),
    ends: async (uids: readonly string[]) => ends.filter(({ uid }) => uids.includes(uid)),
  };
  return (await podStartErrors(agent, [ETCD], runtime)).get('etcd-cp1');
}

describe('the message of the container runtime', () => {
  test('is shown if the image of a pod cannot be pulled, or its sandbox cannot be created', async () => {
    expect(await startErrorOf([pod('new')], [complaint('04:00:10', 'uid-new', NOT_FOUND)])).toBe(
      'ErrImagePull: registry.k8s.io/etcd:9.9.9: not found',
    );
    expect(await startErrorOf([], [complaint('04:00:10', 'uid-new', NO_SANDBOX)])).toBe(
      'CreatePodSandboxError: plugin type="bridge" failed (add): no address left',
    );
  });

  test('is shown if a container ran out of memory, or could not be started', async () => {
    const end = { uid: 'uid-new', container: 'etcd', exitCode: 137, reason: 'OOMKilled', message: '' };
    const crashing = [pod('new', { containers: container('exited', 2) })];
    expect(await startErrorOf(crashing, [], [end])).toBe('OOMKilled (exit status 137)');
    expect(
      await startErrorOf(crashing, [], [{ ...end, reason: 'StartError', message: 'exec: "etcdd": not found' }]),
    ).toBe('StartError: exec: "etcdd": not found');
    // of any other end its own log tells more
    expect(await startErrorOf(crashing, [], [{ ...end, exitCode: 1, reason: 'Error' }])).toBeUndefined();
  });

  test('is not shown if it belongs to an older pod with the same name', async () => {
    const old = complaint('04:00:10', 'uid-old', NOT_FOUND);
    expect(await startErrorOf([pod('new')], [old])).toBeUndefined();
    expect(await startErrorOf([pod('old', { ready: false })], [old])).toBeUndefined();
    const end = { uid: 'uid-old', container: 'etcd', exitCode: 137, reason: 'OOMKilled', message: '' };
    expect(await startErrorOf([pod('old', { containers: container('exited') })], [], [end])).toBeUndefined();
    // one that has left nothing else behind
    const later = 'I1221 04:02:00.000001   22071 kubelet.go:1] "SyncLoop UPDATE"';
    expect(await startErrorOf([], [complaint('04:00:10', 'uid-gone', NOT_FOUND), later])).toBeUndefined();
  });

  test('is not shown if the pod is running', async () => {
    const log = [complaint('04:00:10', 'uid-new', NOT_FOUND)];
    expect(await startErrorOf([pod('new', { containers: container('running') })], log)).toBeUndefined();
  });
});

test('errors about mirror pods and back-off messages are not reported as the cause', async () => {
  const mirror = complaint('04:00:11', 'uid-new', 'connection refused', 'kubelet.go:3305');
  const waits = complaint('04:00:12', 'uid-new', failed('StartContainer', 'CrashLoopBackOff', 'back-off 10s'));
  expect(await startErrorOf([pod('new')], [complaint('04:00:10', 'uid-new', NOT_FOUND), mirror, waits])).toMatch(
    /^ErrImagePull/,
  );
  expect(lastKubeletError(mirror, 'etcd-cp1')).toBe('connection refused');
});

test('recent errors of the kubelet are found around New Year', () => {
  const on = (day: string, time: string, text: string) =>
    complaint(time, 'uid-new', text).replace(/^E\d{4}/, `E${day}`);
  const [old, recent] = [on('1231', '20:00:00', 'old'), on('1231', '23:59:59', 'recent')];
  const now = 'I0101 00:00:01.000000     812 kubelet.go:1] "SyncLoop"';
  expect(lastKubeletError([old, now].join('\n'), 'etcd-cp1')).toBe('');
  expect(lastKubeletError([old, recent, now].join('\n'), 'etcd-cp1')).toBe('recent');
  expect(lastKubeletError([old, on('0101', '00:00:00', 'new')].join('\n'), 'etcd-cp1')).toBe('new');
});

test('control characters are removed', async () => {
  const startError = await startErrorOf([pod('new')], [complaint('04:00:10', 'uid-new', 'no\u001b[2J\nway')]);
  expect(startError).toBe('no way');
});

test('a log only belongs to a pod that has a container', () => {
  const spoken = (pods: readonly RuntimePod[]) => hasOwnLog(judgePod(ETCD, { runtime: { source: 'crictl', pods } }));
  expect(spoken([pod('new', { containers: container('exited') })])).toBe(true);
  expect(spoken([pod('new')])).toBe(false);
  expect(spoken([pod('old', { containers: container('exited') })])).toBe(false);
  expect(hasOwnLog(judgePod(ETCD, { runtime: { source: 'none', pods: [] } }))).toBe(true);
});
