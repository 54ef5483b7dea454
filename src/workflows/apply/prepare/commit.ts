import type { ObjectApi } from '../../../clients/api-retry.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import { annotateRecord, recordAnnotation } from '../../../health/state/generations.ts';
import { runProgram } from '../../../machines/run-program.ts';
import { anyApi } from '../../../operation/connections.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { isoSeconds } from '../../../util/text.ts';
import type { ApiTaskContext } from '../context.ts';
import type { ApiTaskInput } from '../input.ts';
import { alwaysRun, defineApiTask, type PlannedTask, type Task } from '../task.ts';

/** Hash and committer date in seconds, as in the output of `git log --format='%H %ct'`. */
const GIT_LOG_LINE_PATTERN = /^([0-9a-f]{40,64}) (\d{1,12})$/;

/**
 * For `--frozen`: rejects a commit that is older than the last applied one, for example because an old CI job was run again.
 * @param options.allowOlder only records it
 * @returns tasks that record this commit in the API: before the first node changes, and at the end for a new cluster
 */
export function createGitCommitTasks(options: { readonly allowOlder: boolean }): readonly [before: Task, after: Task] {
  let planned: PlannedTask<ApiTaskContext> | undefined;
  const before = defineApiTask(async (input) => {
    planned = await planGitCommitCheck(input, options);
    return planned;
  });
  return [before, defineApiTask(() => ({ ...planned, warnings: [] }))];
}

async function planGitCommitCheck(
  input: ApiTaskInput,
  { allowOlder }: { readonly allowOlder: boolean },
): Promise<PlannedTask<ApiTaskContext>> {
  const { space } = input;
  const git = (...words: readonly string[]) => runProgram(['git', '-C', space.dir, ...words]);
  const { stdout, stderr } = await git('log', '-1', '--format=%H %ct');
  const own = GIT_LOG_LINE_PATTERN.exec(stdout.toString().trim());
  if (!own) {
    const why = stderr.toString().trim().split('\n')[0];
    return { warnings: [`the git commit is unknown, so applying an older one later is not detected: ${why}`] };
  }

  /** Undefined if the API does not work, which may be what this run fixes. */
  const inApi = async <T>(act: (api: ObjectApi) => Promise<T>) => {
    const api = input.access === 'ssh' ? await anyApi(input.connections) : input.api;
    return api && act(api).catch(ignoreProbeError);
  };

  const last = GIT_LOG_LINE_PATTERN.exec((await inApi((api) => recordAnnotation(api, 'commit'))) ?? '');
  if (last && !allowOlder && last[1] !== own[1]) {
    const isAncestor = async (a = '', b = '') => (await git('merge-base', '--is-ancestor', a, b)).status === 0;
    // the dates decide only if the history does not, because the clocks of committers may differ
    const isOlder =
      Number(last[2]) > Number(own[2]) ? !(await isAncestor(last[1], 'HEAD')) : await isAncestor('HEAD', last[1]);
    if (isOlder) throw buildOlderCommitError(own, last);
  }

  let isRecorded = false;
  const record = async () => {
    if (isRecorded) return;
    isRecorded = (await inApi((api) => annotateRecord(api, 'commit', own[0]))) !== undefined;
  };
  return { when: alwaysRun, run: record };
}

function buildOlderCommitError(own: RegExpExecArray, last: RegExpExecArray): BootstrapError {
  const [mine, theirs] = [own, last].map(
    ([, hash, time]) => `${hash?.slice(0, 12)} of ${isoSeconds(Number(time) * 1000)}`,
  );
  return new BootstrapError('refused', `commit ${mine} is older than ${theirs}, which was applied last`, {
    hint: 'to undo newer changes, commit the result of `git revert`, or add --allow-older',
  });
}
