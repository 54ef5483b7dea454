/**
 * Parses, compares and formats quantities like Kubernetes: `250m`, `512Mi`, `1e3` (apimachinery, pkg/api/resource/quantity.go).
 * All functions also accept numbers, because YAML allows quantities without quotes; any other value is not a quantity.
 */

const BINARY = ['', 'Ki', 'Mi', 'Gi', 'Ti', 'Pi', 'Ei'];
const DECIMAL = ['n', 'u', 'm', '', 'k', 'M', 'G', 'T', 'P', 'E'];

/** The power of ten of a decimal suffix: 3 for `k`, -3 for `m`. */
const powerOf = (suffix: string): number => 3 * (DECIMAL.indexOf(suffix) - DECIMAL.indexOf(''));

const QUANTITY = /^([+-]?)(?=\.?\d)(\d*)\.?(\d*)(?:([KMGTPE]i|[numkMGTPE])|[eE]([+-]?\d{1,3}))?$/;

/** Longer than any useful quantity; limits the size of the numbers below. */
const MAX_LENGTH = 64;

/** Quantities have a resolution of one billionth. */
const ONE = 1_000_000_000n;

/** The maximum; larger binary quantities are reduced to it. */
const MAX_BILLIONTHS = (2n ** 63n - 1n) * ONE;

interface Quantity {
  readonly billionths: bigint;
  /** The format of the suffix, which determines the suffix in the output. */
  readonly format: 'binary' | 'decimal' | 'exponent';
}

function parse(value: unknown): Quantity | undefined {
  const text = typeof value === 'number' ? String(value) : value;
  const found = typeof text === 'string' && text.length <= MAX_LENGTH ? QUANTITY.exec(text) : null;
  if (!found) return undefined;

  const [, sign, integer = '', fraction = '', suffix = '', exponent] = found;
  const digits = BigInt(integer + fraction);
  const toBillionths = 9 - fraction.length;
  const signed = (size: bigint) => (sign === '-' ? -size : size);

  if (suffix.endsWith('i')) {
    const size = timesPowerOfTen(digits * 1024n ** BigInt(BINARY.indexOf(suffix)), toBillionths);
    return { billionths: signed(size > MAX_BILLIONTHS ? MAX_BILLIONTHS : size), format: 'binary' };
  }

  const power = exponent === undefined ? powerOf(suffix) : Number(exponent);
  return {
    billionths: signed(timesPowerOfTen(digits, power + toBillionths)),
    format: exponent === undefined ? 'decimal' : 'exponent',
  };
}

/** Rounds away from zero. */
function timesPowerOfTen(value: bigint, power: number): bigint {
  if (power >= 0) return value * 10n ** BigInt(power);
  const divisor = 10n ** BigInt(-power);
  return (value + divisor - 1n) / divisor;
}

export function isQuantity(value: unknown): boolean {
  return parse(value) !== undefined;
}

/** Whether the text is a suffix without a number, such as `Gi`. */
export const isOnlyUnit = (text: string): boolean => text !== '' && [...BINARY, ...DECIMAL].includes(text);

/** -1, 0 or 1 if `a` is less than, equal to or greater than `b`; undefined if either is not a quantity. */
export function compareQuantities(a: unknown, b: unknown): number | undefined {
  const one = parse(a)?.billionths;
  const other = parse(b)?.billionths;
  if (one === undefined || other === undefined) return undefined;
  return one < other ? -1 : Number(one > other);
}

/** In thousandths, rounded up like Quantity.MilliValue; 0 if it is not a quantity. */
export const thousandthsOf = (value: unknown): number => Number(timesPowerOfTen(parse(value)?.billionths ?? 0n, -6));

/** The sum as a canonical quantity; undefined if any value is not a quantity. */
export function sumOfQuantities(values: readonly unknown[]): string | undefined {
  const all = values.flatMap((value) => parse(value) ?? []);
  if (all.length < values.length) return undefined;

  const total = all.reduce((sum, { billionths }) => sum + billionths, 0n);
  const kibi = 1024n * ONE;
  return canonicalQuantity(total % kibi === 0n ? `${total / kibi}Ki` : `${total}n`);
}

/** Whether Quantity.AsInt64 can convert it: `1500M`, but neither `1.5Gi` nor `1500m`. */
export function isWholeQuantity(value: string): boolean {
  const found = QUANTITY.exec(value);
  if (!found) return false;

  const [, , , fraction = '', suffix = '', exponent] = found;
  if (suffix.endsWith('i')) return fraction === '';
  return fraction.length <= (exponent === undefined ? powerOf(suffix) : Number(exponent));
}

/** `0.5` → `500m`, `1024Mi` → `1Gi`, as the API returns it (Quantity.CanonicalizeBytes); undefined if it is not a quantity. */
export function canonicalQuantity(value: unknown): string | undefined {
  const quantity = parse(value);
  if (!quantity) return undefined;
  const { billionths, format } = quantity;
  if (billionths === 0n) return '0';

  const sign = billionths < 0n ? '-' : '';
  const size = billionths < 0n ? -billionths : billionths;
  const isBinary = format === 'binary' && size >= 1024n * ONE && size % ONE === 0n;
  const [amount, steps] = isBinary ? shortened(size / ONE, 1024n) : shortened(size, 1000n);
  // three divisions by 1000 turn billionths into whole units
  const exponent = steps === 3 ? '' : `e${3 * (steps - 3)}`;
  if (format === 'exponent') return `${sign}${amount}${exponent}`;

  const suffixes = isBinary ? BINARY : DECIMAL;
  return `${sign}${amount}${suffixes[steps] ?? exponent}`;
}

/** Divides a number as often as possible. Returns the remaining number, and the number of divisions. */
function shortened(value: bigint, by: bigint): readonly [bigint, number] {
  let rest = value;
  let steps = 0;
  while (rest % by === 0n) {
    rest /= by;
    steps++;
  }
  return [rest, steps];
}
