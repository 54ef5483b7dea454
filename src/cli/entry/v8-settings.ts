import { setFlagsFromString } from 'node:v8';

/**
 * Most commands end before V8's optimized code has saved as much time as compiling it took: a sixth of their CPU time. So V8 optimizes
 * less during the first second of a command. The library never changes these settings, because the process is its caller's.
 */

/**
 * The V8 of Node.js 26. Other versions are left alone: they may have other defaults than `FLAGS`, which could not be restored.
 */
export const V8_VERSION = '14.6.';

/** The default of each flag, and its value for the start. */
const FLAGS = [
  ['--invocation-count-for-maglev=400', '--invocation-count-for-maglev=30000'],
  ['--regexp-peephole-optimization', '--no-regexp-peephole-optimization'],
  // fewer collections of young objects
  ['--semi-space-growth-factor=2', '--semi-space-growth-factor=16'],
] as const;

const START_MS = 1000;

let isDelayed = false;

function setDelayed(delayed: boolean): void {
  if (delayed !== isDelayed)
    setFlagsFromString(FLAGS.map(([usual, forStart]) => (delayed ? forStart : usual)).join(' '));
  isDelayed = delayed;
}

export function delayOptimization(): void {
  if (!process.versions.v8.startsWith(V8_VERSION)) return;
  // The log uses `performance`, whose module Node.js loads at the first use. Load it now, while V8 still accepts its compiled
  // code.
  performance.now();
  setDelayed(true);
  setTimeout(() => setDelayed(false), START_MS).unref();
}

/**
 * Runs `work` with V8's default flags. Use it to load or save compiled code, also that of Node's own modules, because V8 rejects
 * code that was saved with other flags.
 */
export function withDefaultSettings<T>(work: () => T): T {
  const wasDelayed = isDelayed;
  setDelayed(false);
  try {
    return work();
  } finally {
    setDelayed(wasDelayed);
  }
}
