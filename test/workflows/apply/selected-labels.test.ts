import { expect, test } from 'vitest';
import { warnOfPodsThatNeedOldLabels } from '../../../src/workflows/apply/check/selected-labels.ts';
import type { ApiTaskInput } from '../../../src/workflows/apply/input.ts';

const requirePool = (operator: string, ...values: string[]) => ({
  affinity: {
    nodeAffinity: {
      requiredDuringSchedulingIgnoredDuringExecution: {
        nodeSelectorTerms: [{ matchExpressions: [{ key: 'pool', operator, values }] }],
      },
    },
  },
});

test.each([
  [{ nodeSelector: { pool: 'old' } }, 1],
  [requirePool('NotIn', 'new'), 1],
  [requirePool('In', 'old', 'new'), 0],
  [requirePool('Exists'), 0],
  [{}, 0],
])('a new value of a label, with the pod %j, gives %i warnings', async (spec, count) => {
  const node = { metadata: { name: 'w1', labels: { pool: 'old' } } };
  const marks = { node: 'w1', once: { labels: {}, taints: [] }, always: { labels: { pool: 'new' }, taints: [] } };
  const input = {
    access: 'api',
    api: {
      list: async (path: string) =>
        path.endsWith('/pods') ? [{ metadata: { namespace: 'shop', name: 'web' }, spec }] : [node],
    },
    read: { marks: async () => ({ ofControlPlane: [], ofWorkers: [{ marks }], nodes: new Map([['w1', node]]) }) },
  } as unknown as ApiTaskInput;
  const expected = expect.stringContaining('w1: its new labels do not match shop/web');
  expect((await warnOfPodsThatNeedOldLabels(input))?.warnings).toEqual(Array(count).fill(expected));
});
