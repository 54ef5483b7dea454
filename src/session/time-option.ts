import { parseDuration } from '../kubernetes/values/duration.ts';
import { BootstrapError } from '../util/errors.ts';
import { DAY_MS } from '../util/time-units.ts';

/**
 * Parses a time option: `10m`, `720h` or `30d`.
 * @returns milliseconds.
 * @throws BootstrapError `usage`
 */
export function parseTime(option: string, text: string): number {
  const days = /^(\d{1,5})d$/.exec(text)?.[1];
  const ms = days === undefined ? parseDuration(text) : Number(days) * DAY_MS;
  if (ms !== undefined && ms >= 0) return ms;
  throw new BootstrapError('usage', `${option} ${text}: not a time such as 10m, 720h or 30d`);
}
