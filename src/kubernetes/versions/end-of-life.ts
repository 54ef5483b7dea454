import { DAY_MS } from '../../util/time-units.ts';
import { VERSIONS } from './default-versions.ts';
import { releaseOf } from './version.ts';

/** Enough time to plan an upgrade; upstream's maintenance mode covers the last two months. */
const NOTICE_MS = 90 * DAY_MS;

/** The last day on which the minor version of `v1.36.2` gets fixes; undefined for an unsupported version. */
export function endOfLife(version: string): string | undefined {
  return VERSIONS.kubernetes[`1.${releaseOf(version)?.minor}`]?.endOfLife;
}

/** @param now milliseconds since the epoch */
export const isNearOrPast = (day: string, now: number): boolean => Date.parse(day) - now <= NOTICE_MS;

/**
 * Advice for a version that is near or past its end of life; otherwise undefined. It depends on the date, so it must not affect rendered
 * files or an exit status.
 */
export function endOfLifeNote(version: string, now: number): string | undefined {
  const day = endOfLife(version);
  if (day === undefined || !isNearOrPast(day, now)) return undefined;

  const state =
    now < Date.parse(day) + DAY_MS
      ? `reaches its end of life on ${day}, and then gets no more security fixes`
      : `reached its end of life on ${day}, and gets no more security fixes`;
  const [later] = Object.entries(VERSIONS.kubernetes).find(([, each]) => !isNearOrPast(each.endOfLife, now)) ?? [];
  const advice = later ? `use ${later} or later` : 'update bootstrap to get a newer version';
  return `Kubernetes 1.${releaseOf(version)?.minor} ${state}; ${advice}`;
}
