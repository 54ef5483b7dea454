/** The polling loop for everything that a command waits for. */

import { pause } from './concurrency.ts';
import { BootstrapError, type ErrorCode } from './errors.ts';
import { errorCheck, type FailedCheck, type Pending, pendingText, waitingText } from './failed-check.ts';
import { log, recordSpan } from './log.ts';

/** The result of a check: successful, pending, or permanently failed. */
export type CheckResult<T extends Pending = string> =
  | { readonly kind: 'good' }
  | NotYet<T>
  /** Waiting longer does not help. */
  | { readonly kind: 'failed'; readonly pending: readonly T[] };

interface NotYet<T> {
  readonly kind: 'pending';
  readonly pending: readonly T[];
}

/** Successful if nothing is pending. */
export const checkResult = <T extends Pending = string>(pending: readonly T[]): CheckResult<T> =>
  pending.length ? { kind: 'pending', pending } : { kind: 'good' };

/**
 * Starts to report changes, until the signal is aborted.
 * @returns a function that returns whether the watch currently works
 */
export type Watch = (onChange: () => void, signal: AbortSignal) => () => boolean;

export interface WaitOptions {
  readonly seconds: number;
  /** The longest pause between two checks in milliseconds. Default: 1000, or `WATCHED_PAUSE_MS` while a watch works. */
  readonly pauseMs?: number | undefined;
  /** Each change repeats the check at once. Also set `pauseMs` if the check depends on something that is not watched. */
  readonly watch?: Watch | undefined;
  readonly signal: AbortSignal;
  /** Called when the texts of the pending items change. */
  readonly onPending?: ((texts: readonly string[], pending: readonly Pending[]) => void) | undefined;
}

/** The first pause after the result of a check has changed, in milliseconds: the next change often follows soon. */
const FIRST_PAUSE_MS = 200;
/** The pause while a watch works. A connection can break unnoticed, so the check is still repeated. */
const WATCHED_PAUSE_MS = 5000;
/** The shortest pause: changes often come in bursts. */
const SHORTEST_PAUSE_MS = 50;

/**
 * Repeats a check until it succeeds, fails permanently, or times out. It always runs at least once.
 * @returns the items that are still pending; empty on success
 * @throws BootstrapError `failed` if it was interrupted, and errors of `check`
 */
export async function waitFor<T extends Pending = string>(
  check: () => Promise<CheckResult<T>>,
  options: WaitOptions,
): Promise<readonly T[]> {
  const { pauseMs, signal, watch } = options;
  const deadline = performance.now() + options.seconds * 1000;

  const progress = trackProgress(deadline, options);

  const stopWatch = new AbortController();
  let isWatching: (() => boolean) | undefined;
  // aborting it ends the pause early, on a change or an interruption; it is renewed before each check, so that no change is missed
  let wakeUp = new AbortController();
  const wake = () => wakeUp.abort();
  signal.addEventListener('abort', wake);

  try {
    for (;;) {
      if (signal.aborted) throw new BootstrapError('failed', 'interrupted');

      wakeUp = new AbortController();
      const checkStart = performance.now();
      const checked = await check();
      if (checked.kind === 'good') return [];

      progress.report(checked.pending);
      const checkEnd = performance.now();
      if (checked.kind === 'failed' || checkEnd >= deadline) return checked.pending;

      isWatching ??= watch?.(wake, stopWatch.signal);
      const pollingMs = pollingPause(checkEnd - progress.lastChange(), pauseMs);
      const reliesOnWatch = pauseMs === undefined && isWatching?.();
      await pause(Math.min(reliesOnWatch ? WATCHED_PAUSE_MS : pollingMs, deadline - checkEnd), wakeUp.signal);

      // after an early wake-up, still pause about as long as the check took, so that many changes cannot keep the cluster busy with checks
      const cooldownMs =
        Math.min(pollingMs, Math.max(SHORTEST_PAUSE_MS, checkEnd - checkStart)) - (performance.now() - checkEnd);
      if (wakeUp.signal.aborted && cooldownMs > 0) await pause(cooldownMs, signal);
    }
  } finally {
    progress.endSpan();
    stopWatch.abort();
    signal.removeEventListener('abort', wake);
  }
}

/** The pause grows with the time since the result of the check last changed. */
const pollingPause = (unchangedMs: number, longestMs = 1000): number =>
  Math.min(longestMs, Math.max(FIRST_PAUSE_MS, unchangedMs / 3));

/** Reports the pending items when they change, and adds each state to the timeline. */
function trackProgress(deadline: number, options: WaitOptions) {
  let reported = '';
  let spanName = '';
  let since = performance.now();

  function endSpan(): void {
    if (reported) recordSpan(spanName, since);
  }

  function report(pending: readonly Pending[]): void {
    const texts = pending.map(pendingText);
    const text = texts.join('\n');
    if (text === reported) return;

    const left = Number.isFinite(deadline) ? `, ${Math.round((deadline - performance.now()) / 1000)} s left` : '';
    log('debug', `waiting${left}: ${texts.join('; ')}`);
    options.onPending?.(texts, pending);

    endSpan();
    reported = text;
    spanName = waitingText(pending, `waiting for ${text}`);
    since = performance.now();
  }

  return { report, endSpan, lastChange: () => since };
}

/** Runs a check on a node; a temporary error makes it pending. */
export async function retryable<T>(
  node: string,
  act: () => Promise<T>,
  temporaryCodes: readonly ErrorCode[],
): Promise<T | NotYet<FailedCheck>> {
  try {
    return await act();
  } catch (error) {
    if (!(error instanceof BootstrapError) || !temporaryCodes.includes(error.code)) throw error;
    return { kind: 'pending', pending: [errorCheck(node, error)] };
  }
}
