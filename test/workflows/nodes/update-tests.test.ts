import { expect, test } from 'vitest';
import { hasFailedUpdateTest } from '../../../src/workflows/nodes/update-tests.ts';

const failedBy = (change: string) => [{ key: 'cp1 start', text: 'no', change }];

test.each([
  ['a failed update', true, { failures: failedBy('updates') }],
  ['a failure that no change is blamed for', true, { failures: failedBy('') }],
  ['a failed `apply`', false, { failures: failedBy('digest') }],
  ['an interrupted `apply`', false, { change: 'digest', failures: failedBy('') }],
  ['a change that has passed', false, undefined],
])('after %s, `nodes update` with nothing to do repeats the test: %s', async (_, isRepeated, record) => {
  const annotations = { 'bootstrap/smoke-test': JSON.stringify(record) };
  expect(await hasFailedUpdateTest({ get: async () => ({ metadata: { annotations } }) as never })).toBe(isRepeated);
});
