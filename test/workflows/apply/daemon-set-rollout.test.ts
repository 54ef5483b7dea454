import { expect, onTestFinished, test, vi } from 'vitest';
import { buildApi } from '../../../src/clients/api-client.ts';
import type { Cluster } from '../../../src/config/cluster.ts';
import { ownWorkloads } from '../../../src/health/checks/network/pods.ts';
import type { JsonMap } from '../../../src/util/json.ts';
import {
  awaitAllPods,
  awaitHeartbeats,
  type PodRolloutInput,
  readUpdatedNodes,
} from '../../../src/workflows/apply/objects/workloads/pods.ts';

const [own] = ownWorkloads({ proxy: {}, networking: {}, dns: {} } as Cluster);
const buildStatus = (isReady: boolean) => ({ conditions: [{ type: 'Ready', status: isReady ? 'True' : 'Unknown' }] });

/** w1 has failed, and w2 has a working old pod, which is replaced as soon as it is deleted. */
async function roll(
  wait: typeof awaitAllPods,
  w1: { hash: string; isReady?: boolean; taint?: string; renews?: boolean },
) {
  vi.useFakeTimers({ toFake: ['performance'] });
  onTestFinished(() => void vi.useRealTimers());
  const nodes = [
    { name: 'w1', isReady: false, ...w1 },
    { name: 'w2', isReady: true, hash: 'old', taint: '' },
  ];
  const label = (hash: string) => ({ 'controller-revision-hash': hash });
  const api = buildApi('the API', async (method, path) => {
    vi.advanceTimersByTime(20_000);
    for (const node of nodes) if (method === 'DELETE' && path.endsWith(node.name)) node.hash = 'new';
    const lists: Record<string, readonly JsonMap[]> = {
      controllerrevisions: [{ metadata: { labels: label('new'), ownerReferences: [{ controller: true, uid: 'a' }] } }],
      nodes: nodes.map(({ name, isReady, taint = '' }) => ({
        metadata: { name },
        spec: { taints: [{ key: taint }] },
        status: buildStatus(isReady),
      })),
      pods: nodes.map(({ name, isReady, hash }) => ({
        metadata: { name, labels: label(hash) },
        spec: { nodeName: name },
        status: buildStatus(isReady),
      })),
      leases: [{ metadata: { name: 'w1' }, spec: { renewTime: String(w1.renews && performance.now()) } }],
    };
    const items = lists[path.split('/').at(-1) ?? ''] ?? [];
    return { status: 200, text: '', body: { items, metadata: { uid: 'a' }, status: { desiredNumberScheduled: 2 } } };
  });
  const run = { signal: new AbortController().signal, onEvent() {}, warn() {}, note() {} };
  const check = await wait({
    run,
    api,
    own,
    workingNodes: new Set(['w1', 'w2']),
    readySeconds: 0,
  } as unknown as PodRolloutInput);
  return [check?.verdict, nodes[1]?.hash];
}

test.each([
  ['stops at a node that fails with its new pod', { hash: 'new' }, ['roll-back', 'old']],
  ['skips a node that has died with its old pod', { hash: 'old' }, [undefined, 'new']],
  [
    'skips a node that an autoscaler removes',
    { hash: 'new', taint: 'ToBeDeletedByClusterAutoscaler' },
    [undefined, 'new'],
  ],
])('the rollout of a DaemonSet %s', async (_, w1, expected) => expect(await roll(awaitAllPods, w1)).toEqual(expected));

test.each([
  [true, undefined],
  [false, 'roll-back'],
])('a node that looks ready must renew its Lease: %s', async (renews, verdict) => {
  expect(await roll((job) => awaitHeartbeats(job, ['w1']), { hash: 'new', isReady: true, renews })).toEqual([
    verdict,
    'old',
  ]);
});

test('only a node with a new pod counts as changed', async () => {
  await roll(async (job) => void expect(await readUpdatedNodes(job)).toEqual(['w1']), { hash: 'new' });
});
