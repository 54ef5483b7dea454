import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import type { TaskInput } from '../input.ts';
import { alwaysRun, isApiTask, type PlannedTask, type Task } from '../task.ts';

/**
 * The `onPlanError` of `apply`. A task cannot plan itself if the API rejects its dry run, for example because a webhook is down.
 * Such a task is replaced with one that fails only when it runs. The nodes are repaired before that, which may bring the webhook
 * back.
 * @throws BootstrapError `failed` if there is nothing to repair, or if settings change too; `error` if it has another cause
 */
export async function deferRejectedWriteError(input: TaskInput, task: Task, error: unknown): Promise<PlannedTask> {
  const isOfApi = isApiTask(task) || (await isErrorOfObjectDiff(input, error));
  if (!isOfApi || !(error instanceof BootstrapError) || error.code !== 'failed') throw error;

  const problems = await input.read.problems();
  const rejection = problems.find(({ code, severity }) => code === 'admission' && severity === 'error');
  if (!rejection) throw error;

  const message = `the API objects cannot be compared: ${rejection.message}`;
  const hasRepairs = input.changing.length > 0 || (await input.read.repairs()).length > 0;
  // with `recorded`, a node only gets the files of its current revision back
  const changesSettings = input.changing.some(({ plan }) => !plan.recorded);
  if (!hasRepairs || changesSettings)
    throw new BootstrapError('failed', message, { hint: rejection.hint, cause: error });

  const hint = `the repairs of the nodes may have fixed that: run ${suggest('bootstrap apply')} again. Otherwise, ${rejection.hint}`;
  return {
    objects: 'unknown',
    when: alwaysRun,
    run: () => Promise.reject(new BootstrapError('failed', message, { hint })),
  };
}

/** The API objects are compared only once, so all tasks that use the result fail with the same error. */
async function isErrorOfObjectDiff({ read }: TaskInput, error: unknown): Promise<boolean> {
  try {
    await read.objectDiff();
    return false;
  } catch (diffError) {
    return diffError === error;
  }
}
