import { fileURLToPath } from 'node:url';
import { defineConfig } from 'vitest/config';

/** For the tests of one decision, which run.ts names. */
export default defineConfig({
  test: {
    root: fileURLToPath(new URL('../..', import.meta.url)),
    include: (process.env['MUTATE_TESTS'] ?? '').split(' '),
    isolate: false,
    testTimeout: 120_000,
  },
});
