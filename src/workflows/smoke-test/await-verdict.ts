/** Repeats checks until their result is certain. Many checks fail for a moment after a restart, so a single failure does not count. */

import type { Run } from '../../session/run.ts';
import { placedMessage } from '../../util/errors.ts';
import type { Problem } from '../../util/problem.ts';
import { oneLine } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { STEP_TITLES } from './steps/steps.ts';
import {
  type CheckFacts,
  type CheckOutcome,
  judgeCheck,
  markBlockedIfAllPeersFailed,
  type Verdict,
} from './verdict.ts';

/** Seconds for which a check must keep failing before that counts. An election takes 15 s, and a failed node is marked after 50 s. */
export const FAILURE_GRACE_SECONDS = scaled(60);

/** Milliseconds between two reports of what is awaited. */
const PROGRESS_INTERVAL_MS = 15_000;

export interface VerdictOptions {
  readonly run: Pick<Run, 'signal' | 'onEvent'>;
  /** Seconds for which a check may fail, unless it has its own limit. */
  readonly limitFor: (check: CheckOutcome) => number;
  /** The facts about a check that `judgeCheck` needs, such as whether it worked before the change. */
  readonly describe: (check: CheckOutcome) => Omit<CheckFacts, 'state' | 'hasLasted'>;
  /** The nodes that have failed independently of the change. Slow, so only called before a failed connection causes a rollback. */
  readonly readFailedPeers?: () => Promise<ReadonlySet<string>>;
}

export type CheckWithVerdict = CheckOutcome & { readonly verdict: Verdict };

/** Checks with the verdict `roll-back` or `fail`. */
export type Failures = readonly CheckWithVerdict[];

export const isFailure = ({ verdict }: CheckWithVerdict): boolean => verdict === 'roll-back' || verdict === 'fail';

export function problemOfCheck({ node, step, waitsFor = step, text, problem }: CheckOutcome): Problem {
  if (!waitsFor) return problem ?? { message: text };
  return { node, message: [STEP_TITLES[waitsFor], text].filter(Boolean).join(': ') };
}

/** `w1: start of a new pod: its container is not running`. */
export const describeCheck = (check: CheckOutcome): string => placedMessage(problemOfCheck(check));

export const describeChecks = (checks: readonly CheckOutcome[]): readonly string[] => [
  ...new Set(checks.map(describeCheck)),
];

/**
 * Repeats checks until one of them calls for a rollback, or none is worth waiting for.
 * @throws only if interrupted, or errors of `read`
 */
export async function awaitVerdicts(options: VerdictOptions, read: () => Promise<readonly CheckOutcome[]>) {
  const judged = await pollChecksUntilVerdict(options, read);
  const failedConnections = judged.filter(({ verdict, peers }) => verdict === 'roll-back' && peers?.length);
  if (!failedConnections.length || !options.readFailedPeers) return judged;

  // If all these connections lead to nodes that have failed, the change is not to blame, and the remaining checks decide.
  const failedPeers = await options.readFailedPeers();
  const excuse = (check: CheckOutcome) => markBlockedIfAllPeersFailed(check, failedPeers);
  if (failedConnections.some((check) => excuse(check).state !== 'blocked')) return judged;
  return pollChecksUntilVerdict(options, async () => (await read()).map(excuse));
}

async function pollChecksUntilVerdict(
  { run, limitFor, describe }: VerdictOptions,
  read: () => Promise<readonly CheckOutcome[]>,
): Promise<readonly CheckWithVerdict[]> {
  /** By check: since when it has been in each state. */
  const stateStartsByCheck = new Map<string, Map<string, number>>();
  let judged: readonly CheckWithVerdict[] = [];

  const judge = (check: CheckOutcome): CheckWithVerdict => {
    const { key, state, waitsFor } = check;
    // Only two passes in a row reset the timers: a container also runs for a moment between two crashes.
    const hasPassedTwice = state === 'passed' && judged.some((last) => last.key === key && last.state === 'passed');
    if (hasPassedTwice) stateStartsByCheck.delete(key);

    const now = performance.now();
    const stateStarts = stateStartsByCheck.getOrInsertComputed(key, () => new Map<string, number>());
    const since = stateStarts.getOrInsert(`${state} ${waitsFor}`, now);
    const hasLasted = now - since >= (check.seconds ?? limitFor(check)) * 1000;
    return { ...check, verdict: judgeCheck({ ...describe(check), state, hasLasted }) };
  };

  let reportedAt = performance.now();
  const poll = async () => {
    judged = (await read()).map(judge);
    // An empty result ends the wait.
    if (judged.some(({ verdict }) => verdict === 'roll-back')) return checkResult([]);

    const pending = describeChecks(judged.filter(({ verdict }) => verdict === 'wait'));
    if (pending.length && performance.now() - reportedAt > PROGRESS_INTERVAL_MS) {
      reportedAt = performance.now();
      run.onEvent({ kind: 'progress', text: `not working yet: ${oneLine(pending[0] ?? '')}` });
    }
    return checkResult(pending);
  };
  await waitFor(poll, { seconds: Infinity, signal: run.signal, pauseMs: 2000 });
  return judged;
}
