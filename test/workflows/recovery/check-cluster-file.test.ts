import { expect, test } from 'vitest';
import { mayStopPods } from '../../../src/changes/kubelet.ts';
import { findCapacityChange } from '../../../src/workflows/recovery/check-cluster-file.ts';
import { planKubeletChange } from '../../support/kubelet-changes.ts';

const reserves = (memory: string) => ({ systemReserved: { memory } });

test.each([
  ['the same settings', reserves('1Gi'), '', false],
  ['a smaller reservation', reserves('500Mi'), '', false],
  ['a larger reservation', reserves('2Gi'), '', true],
  ['another CPU manager policy', { ...reserves('1Gi'), cpuManagerPolicy: 'static' }, '', true],
  ['a flag for fewer pods', reserves('1Gi'), '-  --max-pods=90 \\\n+  --max-pods=50 \\', true],
  ['a flag for more pods', reserves('1Gi'), '-  --max-pods=50 \\\n+  --max-pods=90 \\', false],
])('a recovery judges whether a kubelet with %s may stop pods', (_, desired, flags, expected) => {
  expect(mayStopPods(reserves('1Gi'), desired, flags)).toBe(expected);
});

test('a recovery notices a threshold that is larger only on small nodes', () => {
  const evictsAt = (threshold: string) => ({ evictionHard: { 'memory.available': threshold } });
  expect(mayStopPods(evictsAt('5%'), evictsAt('2Gi'), '')).toBe(true);
});

test.each([
  ['applied', 'keep the previous values'],
  ['edited', 'edited on cp1: copy them from /var/lib/kubelet/config.yaml'],
] as const)('a recovery says how to keep %s kubelet settings, and accepts the result', async (origin, way) => {
  const rejectionsOf = async (maxPods: number) => {
    const { nodes } = await planKubeletChange({ maxPods: 200 }, { maxPods }, origin);
    return findCapacityChange(nodes[0] as never);
  };
  expect(await rejectionsOf(100)).toMatchObject([{ way: expect.stringContaining(way) }]);
  expect(await rejectionsOf(200)).toEqual([]);
});
