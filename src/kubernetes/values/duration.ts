/** Go's time.Duration, in which Kubernetes, etcd and the cluster file give times: `8760h`, `6m30s`, `-1.5h`, `0`. */

const NANOSECONDS: Readonly<Record<string, bigint>> = {
  ns: 1n,
  us: 1_000n,
  // the micro sign and the Greek letter mu look the same; Go accepts both
  µs: 1_000n,
  μs: 1_000n,
  ms: 1_000_000n,
  s: 1_000_000_000n,
  m: 60_000_000_000n,
  h: 3_600_000_000_000n,
};

const DURATION = /^[+-]?(?:0|(?:(?:\d+(?:\.\d*)?|\.\d+)(?:ns|us|\u00b5s|\u03bcs|ms|s|m|h))+)$/;
const PART = /(\d*)\.?(\d*)(ns|us|\u00b5s|\u03bcs|ms|s|m|h)/g;

/** Go counts nanoseconds in 64 bits: about 292 years. */
const MAX_NANOSECONDS = 2n ** 63n - 1n;

/** time.ParseDuration. */
function nanosecondsIn(text: string): bigint | undefined {
  if (!DURATION.test(text)) return undefined;

  let total = 0n;
  for (const [, integer = '', fraction = '', unit = ''] of text.matchAll(PART)) {
    const factor = NANOSECONDS[unit] ?? 0n;
    total += BigInt(integer) * factor + (BigInt(fraction) * factor) / 10n ** BigInt(fraction.length);
  }

  if (total > MAX_NANOSECONDS) return undefined;
  return text.startsWith('-') ? -total : total;
}

/** In milliseconds; undefined if Go cannot parse the duration, or if it is longer than about 292 years. */
export function parseDuration(text: string): number | undefined {
  const nanoseconds = nanosecondsIn(text);
  return nanoseconds === undefined ? undefined : Number(nanoseconds) / 1e6;
}

/** `60s` → `1m0s`, like time.Duration.String; undefined for an invalid duration. */
export function canonicalDuration(text: string): string | undefined {
  const nanoseconds = nanosecondsIn(text);
  if (nanoseconds === undefined) return undefined;
  return nanoseconds < 0n ? `-${durationText(-nanoseconds)}` : durationText(nanoseconds);
}

function durationText(total: bigint): string {
  const second = 1_000_000_000n;
  if (total === 0n) return '0s';
  if (total < 1_000n) return `${total}ns`;
  if (total < 1_000_000n) return `${decimal(total, 3)}µs`;
  if (total < second) return `${decimal(total, 6)}ms`;

  const minutes = total / (60n * second);
  const seconds = `${decimal(total % (60n * second), 9)}s`;
  if (minutes === 0n) return seconds;
  return minutes < 60n ? `${minutes}m${seconds}` : `${minutes / 60n}h${minutes % 60n}m${seconds}`;
}

function decimal(value: bigint, places: number): string {
  const text = value.toString().padStart(places + 1, '0');
  const fraction = text.slice(-places).replace(/0+$/, '');
  return fraction ? `${text.slice(0, -places)}.${fraction}` : text.slice(0, -places);
}
