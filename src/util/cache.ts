/** A cache is emptied at this size, so that it cannot grow without limit while `bootstrap serve` runs for months. */
const MAX_ENTRIES = 1000;

/** A cache for results that depend only on their key and are never changed. Errors are not kept. */
export function newCache<T>(): (key: string, make: () => T) => T {
  const all = new Map<string, T>();
  return (key, make) => {
    if (all.size >= MAX_ENTRIES) all.clear();
    if (!all.has(key)) all.set(key, make());
    return all.get(key) as T;
  };
}

/** The value of a key; it is created and stored if the map has none. */
export function getOrCreate<K, V>(map: Map<K, V>, key: K, create: () => V): V {
  const found = map.get(key) ?? create();
  map.set(key, found);
  return found;
}

/** Calls `create` only the first time, and then returns the same value. */
export function once<T>(create: () => T): () => T {
  let result: { readonly value: T } | undefined;
  return () => {
    result ??= { value: create() };
    return result.value;
  };
}
