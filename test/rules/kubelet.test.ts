import { expect, test } from 'vitest';
import { findRejections } from '../../src/rules/rules.ts';
import type { JsonMap } from '../../src/util/json.ts';

async function mayStopPods(now: JsonMap, desired: JsonMap, flagDiff: string): Promise<boolean> {
  const recoveredKubelet = { node: 'cp1', now, desired, flagDiff, hasStaleState: false, isEditedOnNode: false };
  return (await findRejections('apply', { recoveredKubelet })).length > 0;
}

const reserves = (memory: string) => ({ systemReserved: { memory } });

test.each([
  ['the same settings', reserves('1Gi'), '', false],
  ['a smaller reservation', reserves('500Mi'), '', false],
  ['a larger reservation', reserves('2Gi'), '', true],
  ['another CPU manager policy', { ...reserves('1Gi'), cpuManagerPolicy: 'static' }, '', true],
  ['a flag for fewer pods', reserves('1Gi'), '-  --max-pods=90 \\\n+  --max-pods=50 \\', true],
  ['a flag for more pods', reserves('1Gi'), '-  --max-pods=50 \\\n+  --max-pods=90 \\', false],
])('a recovery judges whether a kubelet with %s may stop pods', async (_, desired, flags, expected) => {
  expect(await mayStopPods(reserves('1Gi'), desired, flags)).toBe(expected);
});

test('a recovery notices a threshold that is larger only on small nodes', async () => {
  const evictsAt = (threshold: string) => ({ evictionHard: { 'memory.available': threshold } });
  expect(await mayStopPods(evictsAt('5%'), evictsAt('2Gi'), '')).toBe(true);
});
