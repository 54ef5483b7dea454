import type { Io } from '../io.ts';

const printed = new WeakMap<Io, Set<string>>();

/**
 * Whether to print a message: only the first time, or always with `--verbose`. Commands such as `recover` and the rotations render and plan
 * several times, and find the same warnings each time.
 * @param key identifies the message: its text, and any context in which the same text should be printed again
 */
export function isNews(io: Io, key: string): boolean {
  const keys = printed.get(io) ?? new Set<string>();
  if (keys.has(key) && !io.verbose) return false;

  printed.set(io, keys.add(key));
  return true;
}
