import { fileURLToPath } from 'node:url';
import { defineConfig } from 'vitest/config';

/** The quick tests of the decisions in run.ts. They start no program, and each runs for hundreds of mutants. */
export default defineConfig({
  test: {
    root: fileURLToPath(new URL('../..', import.meta.url)),
    include: [
      'test/health/etcd-data/verdict.test.ts',
      'test/health/{probe-quorum,works-as}.test.ts',
      'test/rollout/control-plane/{gates,members}.test.ts',
      'test/workflows/etcd/{choose-data,data-state}.test.ts',
    ],
    isolate: false,
    testTimeout: 120_000,
  },
});
