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

/** How requests, logins and commands on nodes report a timeout. Checks pass these messages on as text. */
const TIMED_OUT = /no (answer|TLS handshake|login) within|(took longer|received for more) than \d+ s|banner exchange/;

/** Whether a message reports that a request or a command on a node timed out. */
export const reportsTimeout = (message: string): boolean => TIMED_OUT.test(message);

/** What to do after a timeout. */
export function slowHint(): string {
  const longer = Math.min(timeoutFactor() * 5, LARGEST_FACTOR);
  return `if the machine is slow or busy, set ${FACTOR_VARIABLE}=${longer} for longer timeouts`;
}

/** The hint for a problem, extended by `slowHint` if the message reports a timeout. */
export function withSlowHint(message: string, hint = ''): string {
  if (!reportsTimeout(message) || `${message} ${hint}`.includes(FACTOR_VARIABLE)) return hint;
  return hint ? `${hint}; ${slowHint()}` : slowHint();
}
