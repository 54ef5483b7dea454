import { expect, test } from 'vitest';
import { ProbeError } from '../../../src/clients/probe-error.ts';
import { createChangeProgress } from '../../../src/workflows/apply/change.ts';
import { announceLossOfPods, rejectLossOfPods } from '../../../src/workflows/apply/check/pod-capacity.ts';
import { listUnannouncedStops, planTestsForReconfiguredNodes } from '../../../src/workflows/apply/verify/test-plan.ts';
import { listCanaryCandidates } from '../../../src/workflows/smoke-test/canaries.ts';
import { planKubeletChange } from '../../support/kubelet-changes.ts';

const CAPACITY = { cpu: '2', memory: '4Gi', 'ephemeral-storage': '20Gi', pods: '110' };

const POD = {
  metadata: { namespace: 'shop', name: 'web' },
  spec: { containers: [{ resources: { requests: { memory: '3Gi' } } }] },
  status: { phase: 'Running' },
};

/** The input for reserving this memory on nodes that each run the pod. */
async function reserving(memory: string, origin: 'applied' | 'edited', list = async () => [POD]) {
  const { nodes, cluster } = await planKubeletChange({}, { systemReserved: { memory } }, origin);
  const get = async () => ({ status: { capacity: CAPACITY, allocatable: CAPACITY } });
  const api = { get, list, request: async () => ({ status: 503 }) };
  return {
    changing: nodes,
    controlPlane: { nodes, plan: { unhealthy: new Set() } },
    workers: [],
    config: { cluster },
    read: { anyApi: async () => api },
  } as never;
}

test.each(['applied', 'edited'] as const)(
  'a pod must still fit when %s kubelet settings are replaced',
  async (origin) => {
    expect((await rejectLossOfPods(await reserving('2Gi', origin)))?.check).toThrow(
      'cp1: shop/web would no longer fit',
    );
    expect(await rejectLossOfPods(await reserving('500Mi', origin))).toEqual({ warnings: [] });
  },
);

test('a pod that waits for a resize counts with its allocated resources', async () => {
  const status = { ...POD.status, containerStatuses: [{ allocatedResources: { memory: '1Gi' } }] };
  const list = async () => [{ ...POD, status }];
  expect(await rejectLossOfPods(await reserving('2Gi', 'applied', list))).toEqual({ warnings: [] });
  expect((await rejectLossOfPods(await reserving('3Gi', 'applied', list)))?.check).toThrow('1024Mi requested');
});

test('a pod that did not fit before does not count', async () => {
  const list = async () => [POD, { ...POD }];
  expect(await rejectLossOfPods(await reserving('500Mi', 'applied', list))).toEqual({ warnings: [] });
});

test('a recovery names the pods that no longer fit, and continues', async () => {
  const task = await announceLossOfPods(await reserving('2Gi', 'applied'));
  expect(task?.part?.rows[0]).toContain('shop/web');
  expect(task?.check).not.toThrow();
});

test('pods that cannot be listed are reported as not checked', async () => {
  const list = () => Promise.reject(new ProbeError('the API', 'timeout', 'no answer'));
  const task = await rejectLossOfPods(await reserving('2Gi', 'applied', list));
  expect(task?.warnings?.[0]).toContain('not checked: whether the pods on cp1, cp2 and cp3 still fit');
});

test.each([
  ['applied', ['cp1']],
  ['edited', ['cp1', 'cp2', 'cp3']],
] as const)('when %s thresholds are replaced, %j are watched for pressure', async (origin, canaries) => {
  const planned = planTestsForReconfiguredNodes(await reserving('500Mi', origin));
  expect(listCanaryCandidates(planned).map(([first]) => first)).toEqual(canaries);
});

/** The task for a change of kubelets whose pod sets this sysctl. */
async function planWithSysctl(name: string, now: object, desired: object, { onWorkers = false, force = false } = {}) {
  const { nodes, cluster } = await planKubeletChange(now, desired, 'applied');
  const pod = { ...POD, spec: { securityContext: { sysctls: [{ name, value: '1' }] } } };
  return rejectLossOfPods({
    changing: nodes,
    workers: onWorkers ? nodes : [],
    surveyed: new Map([['cp1', { facts: { cpus: { hasOneNumaNode: true } } }]]),
    config: { cluster },
    read: { anyApi: async () => ({ get: async () => ({}), list: async () => [pod] }) },
    force,
  } as never);
}

const allowing = (...allowedUnsafeSysctls: readonly string[]) => ({ allowedUnsafeSysctls });

test.each(['net.core.somaxconn', 'net/core/somaxconn'])('%s must stay allowed while a pod sets it', async (name) => {
  const task = await planWithSysctl(name, allowing('net.*'), allowing('net.ipv6.*'));
  expect(task?.check).toThrow('cp1: shop/web sets net.core.somaxconn, which would no longer be allowed');
});

test.each([
  ['is still allowed', 'net.ipv6.conf.all.forwarding'],
  ['is safe', 'net.ipv4.tcp_syncookies'],
  ['was not allowed by these settings', 'kernel.msgmax'],
])("sysctls can be removed if the pod's sysctl %s", async (_, name) => {
  expect(await planWithSysctl(name, allowing('net.*'), allowing('net.ipv6.*'))).toEqual({ warnings: [] });
});

test('a change of an addon does not save its pods, because addons are applied after the workers', async () => {
  const task = await planWithSysctl('kernel.msgmax', allowing('kernel.msgmax'), {}, { onWorkers: true });
  const changing = (kind: string) => () => task?.check?.({ objects: [{ kind: 'change', ref: { kind } }] } as never);
  expect(changing('DaemonSet')).toThrow('shop/web sets kernel.msgmax');
  expect(changing('ConfigMap')).toThrow('shop/web sets kernel.msgmax');
});

test.each([true, false])('a pod that loses its sysctl rolls its node back, unless forced: %s', async (force) => {
  const task = await planWithSysctl('kernel.msgmax', allowing('kernel.msgmax'), {}, { onWorkers: true, force });
  const change = createChangeProgress();
  await task?.run?.({ change } as never);
  const stops = listUnannouncedStops({ machine: { name: 'cp1' }, restarted: ['kubelet'] } as never, change);
  expect(stops.includes('rejected')).toBe(!force);
});

test('a stricter topology policy gets a warning, except on machines with one NUMA node', async () => {
  const task = await planWithSysctl('', {}, { topologyManagerPolicy: 'restricted' });
  expect(task).toEqual({ warnings: [expect.stringMatching(/^cp2 and cp3: the stricter topology manager/)] });
});
