/**
 * Sorts items by the position of their name in a list, usually the nodes of the cluster file. Case is ignored, because
 * the API has node names in lower case. Items whose name is not listed come last, in their current order.
 */
export function inOrderOf<T>(names: Iterable<string>, items: Iterable<T>, nameOf: (item: T) => string): readonly T[] {
  const positions = new Map([...names].map((name, i) => [name.toLowerCase(), i]));
  const position = (item: T) => positions.get(nameOf(item).toLowerCase()) ?? Number.MAX_SAFE_INTEGER;
  return [...items].sort((a, b) => position(a) - position(b));
}

/** Like `inOrderOf`, for the keys of a map. A map that is filled by concurrent work has the order of completion. */
export const mapInOrderOf = <V>(names: Iterable<string>, entries: Iterable<readonly [string, V]>): Map<string, V> =>
  new Map(inOrderOf(names, entries, ([name]) => name));
