/** Lets the user lengthen all built-in timeouts with one environment variable. */

import { BootstrapError } from './errors.ts';

/** Multiplies the built-in timeouts, for slow machines. Scripts on nodes get it under the same name. */
export const FACTOR_VARIABLE = 'BOOTSTRAP_TIMEOUT_FACTOR';

const LARGEST_FACTOR = 100;

/** Undefined if the value is invalid. Only whole numbers, because shell scripts calculate with it. */
function givenFactor(): number | undefined {
  const text = process.env[FACTOR_VARIABLE] || '1';
  return /^[1-9]\d*$/.test(text) && Number(text) <= LARGEST_FACTOR ? Number(text) : undefined;
}

/** 1 unless the user has set a valid factor. */
export const timeoutFactor = (): number => givenFactor() ?? 1;

/** @throws BootstrapError `usage` if the user has set an invalid factor */
export function checkTimeoutFactor(): void {
  if (givenFactor() !== undefined) return;

  const given = `${FACTOR_VARIABLE}=${JSON.stringify(process.env[FACTOR_VARIABLE])}`;
  throw new BootstrapError('usage', `${given}: must be a whole number from 1 to ${LARGEST_FACTOR}`, {
    hint: 'for example, 5 makes all timeouts five times as long',
  });
}

/**
 * A built-in timeout, multiplied by the user's factor. The HTTP client and the transports do this for each request and command, so
 * their callers must not. Times that the user has given are never multiplied.
 */
export const scaled = (timeout: number): number => timeout * timeoutFactor();

/** What to do after a timeout. */
export function slowHint(): string {
  const longer = Math.min(timeoutFactor() * 5, LARGEST_FACTOR);
  return `if the machine is slow or busy, set ${FACTOR_VARIABLE}=${longer} for longer timeouts`;
}

/** A hint or a reason, followed by `slowHint` after a timeout. */
export function withSlowHint(timedOut: boolean, text = ''): string {
  if (!timedOut) return text;
  return text ? `${text}; ${slowHint()}` : slowHint();
}
