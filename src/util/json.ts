/** A JSON object. It can inherit names such as `constructor`, so use `below` to read a key that comes from a user. */
export type JsonMap = { readonly [key: string]: Json };

export function isMap(value: Json | undefined): value is JsonMap {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

export function isList(value: Json | undefined): value is readonly Json[] {
  return Array.isArray(value);
}

/** Every key becomes an own property, including `__proto__`. */
export function mapOf(entries: Iterable<readonly [string, Json]>): JsonMap {
  return Object.fromEntries(entries);
}

/** Copies a map with some entries set; `undefined` removes an entry. */
export function withEntries(map: JsonMap, changes: Readonly<Record<string, Json | undefined>>): JsonMap {
  const all = { ...map, ...changes };
  if (!Object.values(changes).includes(undefined)) return all as JsonMap;
  return mapOf(Object.entries(all).filter((entry): entry is [string, Json] => entry[1] !== undefined));
}

/** The value at `keys`; undefined if it does not exist. */
export function below(value: Json | undefined, ...keys: readonly (string | number)[]): Json | undefined {
  let found = value;
  for (const key of keys) {
    if (typeof key === 'number') found = isList(found) ? found[key] : undefined;
    else found = isMap(found) && Object.hasOwn(found, key) ? found[key] : undefined;
  }
  return found;
}

/** Looks up a name from a user in a table. Unlike `table[name]`, it does not find inherited members such as `constructor`. */
export function entryOf<T>(table: Readonly<Record<string, T>> | undefined, name: string): T | undefined {
  return table && Object.hasOwn(table, name) ? table[name] : undefined;
}

/** The string at `keys`; '' if it does not exist, which means the same in Kubernetes. */
export function textAt(value: Json | undefined, ...keys: readonly (string | number)[]): string {
  const found = below(value, ...keys);
  return typeof found === 'string' ? found : '';
}

/** The number at `keys`; 0 if it does not exist. */
export function numberAt(value: Json | undefined, ...keys: readonly (string | number)[]): number {
  const found = below(value, ...keys);
  return typeof found === 'number' ? found : 0;
}

/** The items of the list at `keys`. */
export function listAt(value: Json | undefined, ...keys: readonly (string | number)[]): readonly Json[] {
  const found = below(value, ...keys);
  return isList(found) ? found : [];
}

/** The string entries of the map at `keys`, such as labels or annotations. */
export function textsAt(
  value: Json | undefined,
  ...keys: readonly (string | number)[]
): Readonly<Record<string, string>> {
  const found = below(value, ...keys);
  if (!isMap(found)) return {};
  return Object.fromEntries(
    Object.entries(found).filter((entry): entry is [string, string] => typeof entry[1] === 'string'),
  );
}

// not `isDeepStrictEqual`: -0 must equal 0, because JSON stores it as 0
export function sameJson(a: Json | undefined, b: Json | undefined): boolean {
  if (a === b) return true;
  if (isList(a) && isList(b)) return a.length === b.length && a.every((item, i) => sameJson(item, b[i]));
  if (!isMap(a) || !isMap(b)) return false;

  const keys = Object.keys(a);
  return (
    keys.length === Object.keys(b).length && keys.every((key) => Object.hasOwn(b, key) && sameJson(a[key], b[key]))
  );
}

/** Matches integers that may be too long for a JavaScript number. It also matches strings, so that digits within them can be skipped. */
const LONG_INTEGERS = /"[^"\\]*(?:\\.[^"\\]*)*"|(?<![\d.])-?\d{16,}(?![\d.eE])/g;

/** Writes long integers in JSON as strings that start with U+0000. */
function quoteLongIntegers(json: string): string {
  if (!/\d{16}/.test(json)) return json;
  return json.replace(LONG_INTEGERS, (token) => (token.startsWith('"') ? token : `"\\u0000${token}"`));
}

/** Parses JSON, and keeps all digits of long integers. Undefined if the text is not JSON. */
export function parseJson(text: string): Json | undefined {
  const quoted = quoteLongIntegers(text);
  const restored = (_: string, value: Json) =>
    typeof value === 'string' && /^\0-?\d+$/.test(value) ? exactInteger(BigInt(value.slice(1))) : value;

  try {
    return JSON.parse(quoted, quoted === text ? undefined : restored) as Json;
  } catch {
    return undefined;
  }
}

/** Converts to a number if that is exact; otherwise keeps the bigint. */
export function exactInteger(value: bigint): number | bigint {
  return BigInt(Number(value)) === value && Number.isSafeInteger(Number(value)) ? Number(value) : value;
}

/** Formats a value as JSON, with all digits of long integers. */
export function jsonText(value: unknown): string {
  // JSON.stringify rejects a bigint, so it is written as a marked string, and then unquoted
  const marked = JSON.stringify(value, (_, each: unknown) => (typeof each === 'bigint' ? `\0${each}` : each));
  return marked.replace(/"\\u0000(-?\d+)"/g, '$1');
}

/** `bigint` is for integers that a number cannot represent; use `parseJson` and `jsonText` for them. */
export type Json = bigint | string | number | boolean | null | readonly Json[] | { readonly [key: string]: Json };
