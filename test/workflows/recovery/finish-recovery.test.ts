import { expect, test } from 'vitest';
import type { Run } from '../../../src/session/run.ts';
import type { ApplyClusterRequest } from '../../../src/workflows/apply/apply.ts';
import { rejectBlockedPlan } from '../../../src/workflows/apply/blockers.ts';
import { APPLY } from '../../../src/workflows/apply/phases.ts';
import { finishRecovery } from '../../../src/workflows/recovery/finish-recovery.ts';

test('a resumed recovery that continues after an error does not claim that nothing was changed', async () => {
  const warnings: string[] = [];
  const run = {
    signal: new AbortController().signal,
    step: async () => rejectBlockedPlan([{ blockers: ['a package is missing'] }]),
    warn: (text: string) => warnings.push(text),
  } as unknown as Run;
  const request = { config: {}, tasks: APPLY } as ApplyClusterRequest;

  await expect(finishRecovery(run, request)).rejects.toThrow('a package is missing');
  expect(warnings).toEqual([expect.stringContaining('no further changes were made')]);
});
