import type { ObjectApi } from '../../../clients/api-retry.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import { annotateRecord, recordAnnotation } from '../../../health/state/bootstrap-config-map.ts';
import { anyApi } from '../../../session/connections.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { runProgram } from '../../../util/run-program.ts';
import { isoSeconds } from '../../../util/text.ts';
import type { ApiTaskContext } from '../context.ts';
import type { ApiTaskInput } from '../input.ts';
import { alwaysRun, defineApiTask, type PlannedTask, type Task } from '../task.ts';

/** For `apply --frozen` in a pipeline: records the applied git commit in the API, and rejects an older one. */

/** Hash and committer date in seconds, as in the output of `git log --format='%H %ct'`. */
const GIT_LOG_LINE_PATTERN = /^([0-9a-f]{40,64}) (\d{1,12})$/;

interface Commit {
  /** As it is recorded in the API. */
  readonly line: string;
  readonly hash: string;
  readonly seconds: number;
}

function parseCommit(line: string): Commit | undefined {
  const [, hash, seconds] = GIT_LOG_LINE_PATTERN.exec(line) ?? [];
  return hash ? { line, hash, seconds: Number(seconds) } : undefined;
}

const git = (dir: string, ...words: readonly string[]) => runProgram(['git', '-C', dir, ...words]);

/**
 * For `--frozen`: rejects a commit that is older than the last applied one, for example because an old CI job was run again.
 * @param options.allowOlder accepts an older commit, and only records it
 * @returns two tasks that record the commit in the API: one before the first node changes, and one at the end, for a cluster that
 *   had no API at first
 */
export function createGitCommitTasks(options: { readonly allowOlder: boolean }): readonly [before: Task, after: Task] {
  let planned: PlannedTask<ApiTaskContext> | undefined;
  const before = defineApiTask(async (input) => {
    planned = await planGitCommitCheck(input, options);
    return planned;
  });
  // runs the same planned task again, without repeating its warnings
  const after = defineApiTask(() => ({ ...planned, warnings: [] }));
  return [before, after];
}

async function planGitCommitCheck(
  input: ApiTaskInput,
  { allowOlder }: { readonly allowOlder: boolean },
): Promise<PlannedTask<ApiTaskContext>> {
  const { dir } = input.workspace;
  const { stdout, stderr } = await git(dir, 'log', '-1', '--format=%H %ct');
  const head = parseCommit(stdout.toString().trim());
  if (!head) {
    const why = stderr.toString().trim().split('\n')[0];
    return { warnings: [`the git commit is unknown, so applying an older one later is not detected: ${why}`] };
  }

  /** Undefined if the API does not work, which may be what this run fixes. */
  const inApi = async <T>(act: (api: ObjectApi) => Promise<T>) => {
    const api = input.access === 'ssh' ? await anyApi(input.connections) : input.api;
    return api && act(api).catch(ignoreProbeError);
  };

  const recorded = await inApi((api) => recordAnnotation(api, 'commit'));
  const lastApplied = parseCommit(recorded ?? '');
  if (lastApplied && !allowOlder && (await isHeadOlder(dir, head, lastApplied)))
    throw buildOlderCommitError(head, lastApplied);

  // both tasks run `record`; the second one has work only if the first one could not reach the API
  let isRecorded = false;
  const record = async () => {
    if (isRecorded) return;
    const result = await inApi((api) => annotateRecord(api, 'commit', head.line));
    isRecorded = result !== undefined;
  };
  return { when: alwaysRun, run: record };
}

/**
 * The git history decides if one commit is an ancestor of the other. Otherwise, as in a shallow clone, the dates decide. They
 * come second because the clocks of committers may differ.
 */
async function isHeadOlder(dir: string, head: Commit, lastApplied: Commit): Promise<boolean> {
  if (head.hash === lastApplied.hash) return false;

  const isAncestor = async (a: string, b: string) => (await git(dir, 'merge-base', '--is-ancestor', a, b)).status === 0;
  if (head.seconds < lastApplied.seconds) return !(await isAncestor(lastApplied.hash, 'HEAD'));
  return isAncestor('HEAD', lastApplied.hash);
}

function buildOlderCommitError(head: Commit, lastApplied: Commit): BootstrapError {
  const describe = ({ hash, seconds }: Commit) => `${hash.slice(0, 12)} of ${isoSeconds(seconds * 1000)}`;
  const message = `commit ${describe(head)} is older than ${describe(lastApplied)}, which was applied last`;
  return new BootstrapError('refused', message, {
    hint: 'to undo newer changes, commit the result of `git revert`, or add --allow-older',
  });
}
