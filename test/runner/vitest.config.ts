import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { configDefaults, defineConfig } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';
import { filesOfPart, secondsOf } from './selection.ts';
import { isSeenAtOnce, leftOutReporter, provenBefore, slowFiles } from './skipped-tests.ts';
import { scratchDir } from './temp-dir.ts';

/** Set by .ci/run. */
const PART = process.env['TEST_PART'];
const SCOPE = process.env['TEST_SCOPE'] === 'default' ? 'default' : 'all';

/** Starts the slowest files first, so that all cores are busy until the end. */
class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const seconds = new Map(files.map(({ moduleId }) => [moduleId, secondsOf(moduleId)]));
    const of = ({ moduleId }: TestSpecification): number => seconds.get(moduleId) ?? 0;
    return (await super.sort(files)).sort((a, b) => of(b) - of(a));
  }
}

export default defineConfig({
  test: {
    root: join(import.meta.dirname, '../..'),
    include: PART ? [...filesOfPart(PART, SCOPE)] : ['test/**/*.test.ts'],
    globalSetup: ['test/runner/global-setup.ts'],
    // needs the rig: npm run e2e
    exclude: [
      ...configDefaults.exclude,
      'test/e2e/**',
      // needs the history of the repository: npm run compat
      ...(process.env['COMPAT'] ? [] : ['test/compat.test.ts', 'test/compat/{directories,effects,manual}.test.ts']),
      // needs charts that are not in the repository
      ...(process.env['CHARTS'] ? [] : ['test/integration/published-charts.test.ts']),
      ...provenBefore,
      ...slowFiles,
    ],
    // set for a file, `// @module-tag slow: 40 s`, or for one test: { tags: ['slow'] }
    tags: [{ name: 'slow', description: 'takes more than 5 s of work; left out by `npm test`' }],
    reporters: ['default', leftOutReporter()],
    onConsoleLog: isSeenAtOnce,
    sequence: { sequencer: LongestFirst },
    // three workers use about 90 % of two cores; four were not faster
    maxWorkers: Math.max(3, availableParallelism() - 1),
    env: {
      TMPDIR: scratchDir(),
      // so that suggested commands start with `bootstrap`, as for users
      PATH: `${join(import.meta.dirname, '../support/bin')}:${process.env['PATH']}`,
      // the home directory is left alone; the build's own cache is still used
      BOOTSTRAP_CACHE_DIR: 'off',
      // reading all CAs of the machine would take 60 ms at each start of Node, and no test needs them
      NODE_EXTRA_CA_CERTS: '',
      // fewer garbage collections in kube-apiserver, Helm and other programs in Go
      GOGC: '300',
      // tests that install the dependencies find them in the cache of `npm ci`
      npm_config_prefer_offline: 'true',
    },
    // tests do not change modules, and restore what they change in the process (umask, environment). Loading all modules only once
    // saves half a minute for every hundred files
    isolate: false,
    setupFiles: ['test/runner/setup.ts'],
    // it also limits a single call, which can take seconds on a busy machine
    expect: { poll: { timeout: 30_000 } },
    testTimeout: 60_000,
    hookTimeout: 60_000,
  },
});
