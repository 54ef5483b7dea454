import { expect, test } from 'vitest';
import { parseTestRecord } from '../../../src/health/checks/smoke-test-record.ts';
import { judgeAdmissionRejection } from '../../../src/workflows/smoke-test/steps/admission.ts';
import { judgeDeploymentWithoutPod, judgeScheduling } from '../../../src/workflows/smoke-test/steps/pod.ts';

test.each([
  ['pods "a" is forbidden: exceeded quota: team, requested: pods=1, used: pods=0, limited: pods=0', 'blocked'],
  ['pods "a" is forbidden: maximum memory usage per Container is 10Mi, but limit is 170Mi', 'blocked'],
  ['admission webhook "validate.example.com" denied the request: no', 'blocked'],
  ["ValidatingAdmissionPolicy 'a' with binding 'a' denied request: no", 'blocked'],
  [
    "ValidatingAdmissionPolicy 'a' denied request: failed to configure policy: failed to find resource referenced by paramKind",
    'delayed',
  ],
  ['Internal error occurred: failed calling webhook "a.example.com": proxyconnect tcp: connection refused', 'failed'],
  ['pods "a" is forbidden: admission control is denying all modifications', 'failed'],
])('the rejection "%s" counts as %s', (message, state) => {
  expect(judgeAdmissionRejection(message).state).toBe(state);
  expect(judgeDeploymentWithoutPod({ status: { conditions: [{ type: 'ReplicaFailure', message }] } }).state).toBe(
    state,
  );
});

const node = (pods: string, ...keys: readonly string[]) => ({
  spec: { taints: keys.map((key) => ({ key, effect: 'NoSchedule' })) },
  status: { allocatable: { pods } },
});

test.each([
  ['users have filled the node', '1 Too many pods', node('110'), 'blocked'],
  ['the change has made the node smaller', '1 Too many pods', node('2'), 'failed'],
  ['users have used up the CPU of a node that has grown', '1 Insufficient cpu', node('200'), 'blocked'],
  ['someone has tainted the node', 'untolerated taint', node('110', 'team'), 'blocked'],
  ['the node is under pressure', 'untolerated taint', node('110', 'node.kubernetes.io/disk-pressure'), 'blocked'],
  ['the node is no longer ready', 'untolerated taint', node('110', 'node.kubernetes.io/not-ready'), 'failed'],
  ['the scheduler rejects all nodes', "didn't match scheduler-enforced node affinity", node('110'), 'failed'],
])('scheduling, if %s', (_, message, now, state) => {
  const pod = { status: { conditions: [{ type: 'PodScheduled', status: 'False', message }] } };
  expect(judgeScheduling(pod, now, node('110').status).state).toBe(state);
});

test('a damaged record only makes the next run look for leftovers', () => {
  const record = parseTestRecord({ metadata: { annotations: { 'bootstrap/smoke-test': '{"failures":' } } });
  expect(record).toEqual({ change: '', nodes: [], passed: [], broken: [], failures: [] });
});
