/**
 * Ends a function that opens several resources for its caller, who then closes them with `await using`.
 * @param resources also closes them if that function fails before this call
 */
export function withResources<T extends object>(value: T, resources: AsyncDisposableStack): T & AsyncDisposable {
  const owned = resources.move();
  return { ...value, [Symbol.asyncDispose]: () => owned.disposeAsync() };
}
