import { fileURLToPath } from 'node:url';
import { defineConfig } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';

/** Sorts by file name: each scenario continues with the cluster of the previous one if it is healthy. */
class ByName extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    return [...files].sort((a, b) => a.moduleId.localeCompare(b.moduleId, 'en'));
  }
}

const excludeUnlessNamed = (name: RegExp, files: string) => (process.argv.some((arg) => name.test(arg)) ? [] : [files]);

export default defineConfig({
  test: {
    root: fileURLToPath(new URL('../..', import.meta.url)),
    include: ['test/e2e/**/*.test.ts'],
    exclude: [
      // each can take an hour
      ...excludeUnlessNamed(/virtual|laptop/, '**/{virtual-machine,laptop}.test.ts'),
      // it only measures
      ...excludeUnlessNamed(/speed/, '**/rollout-speed.test.ts'),
    ],
    setupFiles: ['test/e2e/support/keep-evidence.ts'],
    env: {
      // contains `bootstrap`, as if it were installed, so that its messages suggest commands that users can run
      PATH: `${fileURLToPath(new URL('../support/bin', import.meta.url))}:${process.env['PATH']}`,
      // the home directory is left alone; the build's own cache is still used
      BOOTSTRAP_CACHE_DIR: 'off',
    },
    tags: [{ name: 'speed', description: 'measures the table in docs/reference/figures.md' }],
    fileParallelism: false,
    sequence: { sequencer: ByName },
    // it also limits a single call, which can take seconds on a busy machine
    expect: { poll: { timeout: 30_000 } },
    testTimeout: 15 * 60_000,
    hookTimeout: 15 * 60_000,
    reporters: ['verbose'],
  },
});
