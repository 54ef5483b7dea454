/** A cache is emptied at this size, so that it cannot grow without limit while `bootstrap serve` runs for months. */
const MAX_ENTRIES = 1000;

/** A cache for results that depend only on their key and are never changed. Errors are not kept. */
export function newCache<T>(): (key: string, make: () => T) => T {
  const all = new Map<string, T>();
  return (key, make) => {
    if (all.size >= MAX_ENTRIES) all.clear();
    return all.getOrInsertComputed(key, make);
  };
}

/** Calls `create` only the first time, and then returns the same value. */
export function once<T>(create: () => T): () => T {
  let result: { readonly value: T } | undefined;
  return () => {
    result ??= { value: create() };
    return result.value;
  };
}
