/** Converts the options of a command into the time limits and the parallelism of a rollout. */

import { existsSync } from 'node:fs';
import type { MaxUnavailable } from '../rollout/workers/plan.ts';
import { BootstrapError } from '../util/errors.ts';
import { scaled } from '../util/timeouts.ts';
import type { RolloutTimes } from './run.ts';
import { parseTime } from './time-option.ts';

export type TimeOptions = Partial<
  Readonly<Record<'timeout' | 'confirmTimeout' | 'gate' | 'maxUnavailable', string | undefined>>
>;

/** Seconds to read the logs of a failing container and roll back, before the node rolls back automatically. */
const MARGIN_SECONDS = 60;

/** Default timeout for a new cluster, in seconds. */
const BOOT_SECONDS = 15 * 60;

/**
 * `--timeout` limits the wait for a node to become healthy. A node rolls its new files back automatically unless bootstrap
 * confirms them within `--confirm-timeout`. `--gate` is a program of the user that checks the rollout.
 * @throws BootstrapError `usage` if a time is invalid, or the node would roll back before bootstrap can confirm
 */
export function rolloutTimes(options: TimeOptions): RolloutTimes {
  const { timeout = `${scaled(5)}m`, confirmTimeout = `${scaled(10)}m` } = options;
  if (options.gate?.includes('/') && !existsSync(options.gate))
    throw new BootstrapError('usage', `--gate ${options.gate}: file not found`);

  const readySeconds = Math.ceil(parseTime('--timeout', timeout) / 1000);
  const confirmSeconds = Math.ceil(parseTime('--confirm-timeout', confirmTimeout) / 1000);
  if (readySeconds < 1) throw new BootstrapError('usage', `--timeout ${timeout}: must be at least 1s`);
  if (confirmSeconds < readySeconds + MARGIN_SECONDS) {
    const what = `--confirm-timeout ${confirmTimeout} must be at least ${MARGIN_SECONDS} s longer than --timeout (${timeout})`;
    throw new BootstrapError('usage', what, {
      hint: 'otherwise a node would roll back while its new revision is still being checked',
    });
  }

  return {
    readySeconds,
    bootSeconds: bootSeconds(options),
    confirmSeconds,
    maxUnavailable: maxUnavailable(options.maxUnavailable),
    gate: options.gate,
  };
}

/** Parses `--max-unavailable`: a number such as `5`, or a share of the workers to update, such as `20%`. */
export function maxUnavailable(text: string | undefined): MaxUnavailable | undefined {
  if (text === undefined) return undefined;
  const [, digits = '', percent] = /^([1-9]\d{0,3})(%?)$/.exec(text) ?? [];
  const value = Number(digits);
  if (value && !percent) return { nodes: value };
  if (value && value <= 100) return { percent: value };
  throw new BootstrapError('usage', `--max-unavailable ${text}: must be a number or a percentage of workers`, {
    hint: 'for example 5, or 20%',
  });
}

/**
 * How many seconds to wait for control-plane nodes that start together, or that boot from user-data.
 * @throws BootstrapError `usage`
 */
export function bootSeconds({ timeout }: Pick<TimeOptions, 'timeout'>): number {
  return timeout === undefined ? scaled(BOOT_SECONDS) : Math.ceil(parseTime('--timeout', timeout) / 1000);
}
