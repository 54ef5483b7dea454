import crypto, { KeyObject } from 'node:crypto';
import { syncBuiltinESMExports } from 'node:module';

/**
 * Lets OpenSSL decode and encode each key only once. That takes a millisecond, and the commands of a seed read the same keys thousands of times.
 * @returns a function that ends this
 */
export function cacheKeys(): () => void {
  const { createPrivateKey, createPublicKey } = crypto;
  const results = new Map<unknown, unknown>();
  const once = <T>(id: unknown, compute: () => T, cache = results): T => {
    if (!cache.has(id)) cache.set(id, compute());
    return cache.get(id) as T;
  };

  const withCachedExport = (key: KeyObject): KeyObject => {
    const exported = new Map<unknown, unknown>();
    const original = key.export.bind(key);
    const cached = (options: never) => once(JSON.stringify(options), () => original(options), exported);
    return Object.defineProperty(key, 'export', { value: cached });
  };

  crypto.createPrivateKey = (input) => once(JSON.stringify(input), () => withCachedExport(createPrivateKey(input)));
  crypto.createPublicKey = (input) =>
    once(input instanceof KeyObject ? input : `public ${JSON.stringify(input)}`, () =>
      withCachedExport(createPublicKey(input)),
    );
  syncBuiltinESMExports();

  return () => {
    Object.assign(crypto, { createPrivateKey, createPublicKey });
    syncBuiltinESMExports();
  };
}
