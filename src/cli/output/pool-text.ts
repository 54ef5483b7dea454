import { leftBehindTexts, type PoolStatus, poolAdvice, poolText } from '../../health/checks/status/pools.ts';
import { listed } from '../../util/text.ts';
import type { TextOptions } from '../io.ts';
import { wrap } from './format.ts';

/** Formats the state of pools: groups of workers that boot from shared user-data, and are replaced instead of updated. */

/** A line for each pool, and then what to do about them. */
export function poolLines(pools: readonly PoolStatus[], io: TextOptions): readonly string[] {
  return [...pools.map(poolText), ...pools.flatMap(poolAdvice)].flatMap((text) => wrap(text, io, 'pool  ', 2));
}

/**
 * The pools whose workers are outdated after a change, because `apply` does not update them, with the command that replaces them.
 */
export function leftBehindLines(
  pools: readonly PoolStatus[] = [],
  io: TextOptions,
  label = 'pool  ',
): readonly string[] {
  return leftBehindTexts(pools).flatMap((text) => wrap(text, io, label));
}

/** For the last line of a plan, which `--quiet` prints too; '' if no pool is outdated. */
export function outdatedPoolsText(pools: readonly PoolStatus[] = []): string {
  const names = pools.filter(({ outdated }) => outdated.length).map(({ name }) => name);
  return names.length ? `; \`apply\` does not update the outdated workers of ${listed(names)}` : '';
}

/**
 * Pool workers that still use an old API endpoint. Their replacements get the current one, so no SSH commands are printed for
 * them.
 */
export const workersWithOldEndpoint = (pools: readonly PoolStatus[] = []): readonly string[] =>
  pools.flatMap(({ outdated, reasons }) => (reasons.includes('endpoint') ? outdated.map(({ name }) => name) : []));
