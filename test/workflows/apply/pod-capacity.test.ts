import { expect, test } from 'vitest';
import { ProbeError } from '../../../src/clients/probe-error.ts';
import { announceLossOfPods, rejectLossOfPods } from '../../../src/workflows/apply/check/pod-capacity.ts';
import { planTestsForReconfiguredNodes } from '../../../src/workflows/apply/verify/test-plan.ts';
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
  const api = { get: async () => ({ status: { capacity: CAPACITY, allocatable: CAPACITY } }), list };
  return {
    changing: nodes,
    controlPlane: { nodes, plan: { unhealthy: new Set() } },
    workers: [],
    loaded: { cluster },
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
