/** The two kinds of waiting in a rotation: until checks pass, and until a fixed time. */

import { pause } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { anyTimedOut, type Pending, pendingText } from '../../util/failed-check.ts';
import type { WaitOptions } from '../../util/wait.ts';
import type { RotationRun } from './context.ts';

/** Waits and shows the progress. Fails if something is still pending at the end. */
export async function awaitPhaseChecks(
  run: RotationRun,
  wait: (options: WaitOptions) => Promise<readonly Pending[]>,
): Promise<void> {
  const onPending = ([first = '', ...more]: readonly string[]) => {
    const others = more.length ? ` (+${more.length})` : '';
    run.waiting(`waiting for: ${first}${others}`);
  };

  const pending = await wait({ seconds: run.settings.times.readySeconds, signal: run.signal, onPending });
  run.waiting('');
  if (!pending.length) return;

  const message = [
    'the control-plane nodes have the files of this phase, but checks still fail:',
    ...pending.map(pendingText),
  ];
  const hint = 'fix this, then run the same command again: it continues with these checks';
  throw new BootstrapError('failed', message.join('\n  '), { hint, timedOut: anyTimedOut(pending) });
}

/** Shorter waits show only their progress. */
const NOTED_WAIT_MS = 2000;

/**
 * Waits until a fixed time, and shows a countdown.
 * @param end milliseconds since 1970
 * @param why the reason for the wait
 */
export async function waitUntil(run: RotationRun, end: number, why: string): Promise<void> {
  if (end <= Date.now()) return;

  if (end - Date.now() > NOTED_WAIT_MS) {
    const timeOfDay = new Date(end).toISOString().slice(11, 19);
    run.note(`waiting until ${timeOfDay} UTC: ${why}`);
  }

  while (Date.now() < end) {
    if (run.signal.aborted) throw new BootstrapError('failed', 'interrupted');
    run.waiting(`${Math.ceil((end - Date.now()) / 1000)} s left: ${why}`);
    await pause(Math.min(1000, end - Date.now()), run.signal);
  }
  run.waiting('');
}
