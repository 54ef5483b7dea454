import { createRequire } from 'node:module';
import type { KeyAlgorithm } from '../../src/config/cluster.ts';
import { type KeyPool, takeKey } from '../../src/pki/x509/keys.ts';

export const keyPool: KeyPool = createRequire(import.meta.url)('./key-pool.cjs');

/** Like that of the program, but RSA-2048 keys come from the pool. */
export const generateKey = (algorithm: KeyAlgorithm) => takeKey(keyPool, algorithm);
