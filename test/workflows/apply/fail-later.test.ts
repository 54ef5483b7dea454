import { expect, test, vi } from 'vitest';
import { BootstrapError } from '../../../src/util/errors.ts';
import { createChangeProgress } from '../../../src/workflows/apply/change.ts';
import { failIfPostponed, failLater } from '../../../src/workflows/apply/fail-later.ts';
import { VERIFY_PHASE } from '../../../src/workflows/apply/verify/phase.ts';

test('a run ends with its first postponed error, reports the others, and does not affect another run', async () => {
  const task = await failIfPostponed({} as never);
  const run = { warn: vi.fn() };
  const change = createChangeProgress();
  const first = new BootstrapError('failed', 'first');
  failLater(change, first);
  failLater(change, new BootstrapError('failed', 'second', { hint: 'fix it' }));

  await expect(task?.run?.({ run, change } as never)).rejects.toBe(first);
  expect(run.warn.mock.calls).toEqual([['second', 'fix it']]);
  await expect(task?.run?.({ run, change: createChangeProgress() } as never)).resolves.toBeUndefined();
});

test('apply reports postponed errors even if its plan changes nothing', async () => {
  expect(VERIFY_PHASE.tasks).toContain(failIfPostponed);
  expect((await failIfPostponed({} as never))?.when?.({} as never)).toBe(true);
});
