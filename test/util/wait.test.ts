import { expect, onTestFinished, test, vi } from 'vitest';
import { checkResult, type Watch, waitFor } from '../../src/util/wait.ts';

test('a check is repeated soon after its result has changed, and rarely while it stays the same', async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] });
  onTestFinished(() => void vi.useRealTimers());
  const began = performance.now();
  const times: number[] = [];
  const check = async () => {
    const now = performance.now() - began;
    times.push(now);
    return checkResult(now < 30_000 ? ['connection refused'] : now < 31_100 ? ['not ready'] : []);
  };
  const waiting = waitFor(check, { seconds: 60, signal: new AbortController().signal });
  await vi.runAllTimersAsync();
  expect(await waiting).toEqual([]);
  expect(times.filter((time) => time >= 10_000 && time < 30_000)).toHaveLength(20);
  expect(times.at(-1)).toBeLessThan(31_400);
});

/** Waits for something that is done after 30.3 s. @param events when the watch reports a change, in milliseconds */
async function checkTimes(events: readonly number[], isWatching: boolean) {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] });
  onTestFinished(() => void vi.useRealTimers());
  const began = performance.now();
  const times: number[] = [];
  const check = async () => {
    times.push(performance.now() - began);
    return checkResult(performance.now() - began < 30_300 ? ['not ready'] : []);
  };
  let watched: AbortSignal | undefined;
  const watch: Watch = (onChange, signal) => {
    watched = signal;
    for (const time of events) setTimeout(onChange, time);
    return () => isWatching;
  };
  const waiting = waitFor(check, { seconds: 60, signal: new AbortController().signal, watch });
  await vi.runAllTimersAsync();
  expect(await waiting).toEqual([]);
  expect(watched?.aborted).toBe(true);
  return times;
}

test('with a watch, a check is repeated at once after a change, and otherwise every five seconds', async () => {
  expect(await checkTimes([30_300], true)).toEqual([0, 5000, 10_000, 15_000, 20_000, 25_000, 30_000, 30_300]);
});

test('a burst of changes causes few checks', async () => {
  const burst = Array.from({ length: 1000 }, (_, i) => 1000 + i);
  expect((await checkTimes(burst, true)).filter((time) => time < 3000).length).toBeLessThan(25);
});

test('if the watch does not work, the check is repeated every second', async () => {
  expect((await checkTimes([], false)).filter((time) => time >= 10_000 && time < 30_000)).toHaveLength(20);
});
