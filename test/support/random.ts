/** Tests make the same choices in every run. `BOOTSTRAP_SEED=4711` tries different ones. */
export const SEED = Number(process.env['BOOTSTRAP_SEED'] ?? 1);

/** Returns a generator of numbers from 0 to 1, which depend only on the seed (mulberry32). */
export function seededRandom(seed = SEED): () => number {
  let state = seed;
  return () => {
    state = (state + 0x6d2b79f5) | 0;
    let mixed = Math.imul(state ^ (state >>> 15), 1 | state);
    mixed = (mixed + Math.imul(mixed ^ (mixed >>> 7), 61 | mixed)) ^ mixed;
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
  };
}

/** An integer from 0 to `limit - 1`. It depends only on the seed, not on the tests that ran before. */
export const seededOffset = (limit: number): number => Math.floor(seededRandom()() * limit);
