import type { BootstrapError } from '../../util/errors.ts';
import { type ChangeProgress, defineTaskState } from './change.ts';
import { alwaysRun, defineApiTask } from './task.ts';

const postponedErrors = defineTaskState((): BootstrapError[] => []);

/** For a failure that must not keep later tasks from making their changes: the run fails only after them. */
export function failLater(change: ChangeProgress, error: BootstrapError): void {
  postponedErrors(change).push(error);
}

/** Throws the first error of `failLater`, and reports the others as warnings. */
export const failIfPostponed = defineApiTask(() => ({
  when: alwaysRun,
  run: async ({ run, change }) => {
    const [first, ...others] = postponedErrors(change);
    for (const { message, hint } of others) run.warn(message, hint);
    if (first) throw first;
  },
}));
