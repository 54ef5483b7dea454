import { expect, test } from 'vitest';
import type { Rollout } from '../../../src/health/checks/work/rollout.ts';
import { isReady } from '../../../src/kubernetes/api/objects.ts';
import { listPendingNodes } from '../../../src/workflows/apply/objects/network-policy/pods.ts';

const status = (ready: boolean) => ({ conditions: [{ type: 'Ready', status: ready ? 'True' : 'False' }] });
const node = (name: string, ready = true) => ({ metadata: { name }, status: status(ready) });
const pod = (nodeName: string, ready = true) => ({ spec: { nodeName }, status: status(ready) });
const daemonSet = (desiredNumberScheduled: number, generation = 1) => ({
  metadata: { generation },
  status: { observedGeneration: 1, desiredNumberScheduled },
});

test.each<[string, Partial<Rollout>, string[]]>([
  ['all pods are ready', { current: [pod('a'), pod('b')] }, []],
  ['the controller has not seen the change', { live: daemonSet(2, 2), current: [pod('a'), pod('b')] }, ['a', 'b']],
  ['a pod is not ready', { current: [pod('a'), pod('b', false)] }, ['b']],
  ['an old pod still runs', { outdated: [pod('b')] }, ['b']],
  ['a new pod does not exist yet', {}, ['b']],
  ['the DaemonSet excludes a node', { live: daemonSet(1) }, []],
  ['a node is down', { outdated: [pod('b')], nodes: [node('a'), node('b', false)] }, []],
])('turning NetworkPolicies on or off waits for the right nodes if %s', (_, changes, pending) => {
  const rollout = { live: daemonSet(2), nodes: [node('a'), node('b')], current: [pod('a')], outdated: [], ...changes };
  expect(listPendingNodes(rollout, isReady)).toEqual(pending);
});
