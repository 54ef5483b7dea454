/**
 * Parses, compares and formats quantities like Kubernetes: `250m`, `512Mi`, `1e3` (apimachinery, pkg/api/resource/quantity.go).
 * All functions also accept numbers, because YAML allows quantities without quotes; any other value is not a quantity.
 */

const BINARY = ['', 'Ki', 'Mi', 'Gi', 'Ti', 'Pi', 'Ei'];
const DECIMAL = ['n', 'u', 'm', '', 'k', 'M', 'G', 'T', 'P', 'E'];

const QUANTITY = /^([+-]?)(?=\.?\d)(\d*)\.?(\d*)(?:([KMGTPE]i|[numkMGTPE])|[eE]([+-]?\d{1,3}))?$/;

/** Longer than any useful quantity; limits the size of the numbers below. */
const MAX_LENGTH = 64;

/** Quantities have a resolution of one billionth. */
const ONE = 1_000_000_000n;

/** The maximum; larger binary quantities are reduced to it. */
const MOST = (2n ** 63n - 1n) * ONE;

interface Quantity {
  readonly billionths: bigint;
  /** The format of the suffix, which determines the suffix in the output. */
  readonly format: 'binary' | 'decimal' | 'exponent';
}

function parse(value: unknown): Quantity | undefined {
  const text = typeof value === 'number' ? String(value) : value;
  const found = typeof text === 'string' && text.length <= MAX_LENGTH ? QUANTITY.exec(text) : null;
  if (!found) return undefined;

  const [, sign, whole = '', fraction = '', suffix = '', exponent] = found;
  const isBinary = suffix.endsWith('i');
  const factor = isBinary ? 1024n ** BigInt(BINARY.indexOf(suffix)) : 1n;
  const power = isBinary ? 0 : exponent === undefined ? 3 * (DECIMAL.indexOf(suffix) - 3) : Number(exponent);
  const given = timesPowerOfTen(BigInt(whole + fraction) * factor, power + 9 - fraction.length);
  const size = isBinary && given > MOST ? MOST : given;
  return {
    billionths: sign === '-' ? -size : size,
    format: isBinary ? 'binary' : exponent === undefined ? 'decimal' : 'exponent',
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
  const total = all.reduce((sum, { billionths }) => sum + billionths, 0n);
  const kibibytes = total % (1024n * ONE) === 0n ? `${total / (1024n * ONE)}Ki` : `${total}n`;
  return all.length === values.length ? canonicalQuantity(kibibytes) : undefined;
}

/** Whether Quantity.AsInt64 can convert it: `1500M`, but neither `1.5Gi` nor `1500m`. */
export function isWholeQuantity(value: string): boolean {
  const [, , , fraction = '', suffix = '', exponent = ''] = QUANTITY.exec(value) ?? [undefined, '', '', '0'];
  return !suffix.endsWith('i') && exponent === ''
    ? fraction.length <= 3 * (DECIMAL.indexOf(suffix) - 3)
    : fraction.length <= Number(exponent);
}

/** `0.5` → `500m`, `1024Mi` → `1Gi`, as the API returns it (Quantity.CanonicalizeBytes); undefined if it is not a quantity. */
export function canonicalQuantity(value: unknown): string | undefined {
  const quantity = parse(value);
  if (!quantity) return undefined;
  const { billionths, format } = quantity;
  if (billionths === 0n) return '0';

  const size = billionths < 0n ? -billionths : billionths;
  const isBinary = format === 'binary' && size >= 1024n * ONE && size % ONE === 0n;
  const [amount, steps] = isBinary ? shortened(size / ONE, 1024n) : shortened(size, 1000n);
  const exponent = steps === 3 ? '' : `e${3 * (steps - 3)}`;
  const suffix = (isBinary ? BINARY : format === 'exponent' ? [] : DECIMAL)[steps] ?? exponent;
  return `${billionths < 0n ? '-' : ''}${amount}${suffix}`;
}

/** How often a number is divisible, and the remaining number. */
function shortened(value: bigint, by: bigint): readonly [bigint, number] {
  let rest = value;
  let steps = 0;
  while (rest % by === 0n) [rest, steps] = [rest / by, steps + 1];
  return [rest, steps];
}
