import { expect, test } from 'vitest';
import { judgePodStop, type StopKind, summarizePod } from '../../../src/health/pods/stopped.ts';
import type { ApiEvent, Pod } from '../../../src/kubernetes/api/objects.ts';

const [START, LATER] = ['2027-01-01T10:00:00Z', '2027-01-01T11:00:00Z'];
const pod = (status: Pod['status'] = {}): Pod => ({
  spec: { containers: [{ name: 'web', image: 'web:1' }] },
  status: {
    phase: 'Running',
    podIP: '10.0.0.1',
    containerStatuses: [{ state: { running: { startedAt: START } } }],
    ...status,
  },
});
const failed = (reason: string, message = '') => pod({ phase: 'Failed', reason, message });
const exited = (reason: string, finishedAt = LATER) =>
  pod({ containerStatuses: [{ lastState: { terminated: { reason, finishedAt } } }] });
const event = (reason: string, message = 'text', lastTimestamp = LATER) => ({ reason, message, lastTimestamp });
const KILL = event('Killing', 'Stopping container web');
const SANDBOX = event('SandboxChanged');
const FULL_VOLUME = 'Usage of EmptyDir volume "a" exceeds the limit "1Mi". ';

test.each<[string, Pod | undefined, ApiEvent[], StopKind | undefined]>([
  ['no longer fits', failed('OutOfmemory', 'Pod was rejected'), [], 'displaced'],
  ['gives way to a static pod', pod(), [event('Preempting'), KILL], 'displaced'],
  ['is rejected for a new reason', failed('Other', 'Pod was rejected: no'), [], 'rejected'],
  ['is rejected, and deleted by its DaemonSet', undefined, [event('SysctlForbidden')], 'rejected'],
  ['is evicted under pressure', failed('Evicted', 'The node was low on resource: memory. '), [], 'evicted'],
  ['is being killed by the kubelet', pod(), [KILL], 'recreated'],
  ['has lost its sandbox', exited('OOMKilled', START), [SANDBOX], 'recreated'],
  ['has a new address', pod({ podIP: '10.0.0.2' }), [], 'recreated'],
  ['had lost its sandbox earlier', pod(), [event('SandboxChanged', 'text', START)], undefined],
  ['was deleted', undefined, [KILL], undefined],
  ['is being deleted', { ...pod(), metadata: { deletionTimestamp: LATER } }, [KILL], undefined],
  ['crashes', exited('Error'), [event('BackOff')], undefined],
  [
    'fails its probe',
    exited('Error'),
    [event('Killing', 'Container web failed liveness probe, will be restarted')],
    undefined,
  ],
  ['finishes', pod({ phase: 'Succeeded' }), [SANDBOX, event('Killing', 'Stopping container sidecar')], undefined],
  ['exceeds its memory limit', exited('OOMKilled'), [SANDBOX], undefined],
  ['has filled its volume', failed('Evicted', FULL_VOLUME), [KILL], undefined],
  ['is being evicted for that', pod(), [event('Evicted', FULL_VOLUME), KILL], undefined],
  ['exceeds its deadline', failed('DeadlineExceeded'), [KILL], undefined],
  [
    'gets a new image',
    { ...pod(), spec: { containers: [{ name: 'web', image: 'web:2' }] } },
    [event('Killing', 'Container web definition changed, will be restarted')],
    undefined,
  ],
])('whether a restart has stopped a pod that %s', (_, now, events, kind) =>
  expect(judgePodStop(summarizePod(pod()), now, events)?.kind).toBe(kind),
);
