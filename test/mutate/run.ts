import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parse } from 'yaml';

/**
 * `npm run mutate [-- FILE…]`: lets Stryker change the decisions about data, quorum, members, gates, locks, repairs and rollbacks, one place at a time, and runs
 * their quick tests. Fails if a change passes them and has no reason in survivors.yaml, or if that file lists a change that is now caught.
 */
const DECISIONS: Readonly<Record<string, string>> = {
  'src/health/etcd/data/compare.ts':
    'test/health/etcd/data/verdict.test.ts test/workflows/recovery/choose-data.test.ts',
  'src/health/etcd/data/verdict.ts': 'test/health/etcd/data/verdict.test.ts',
  'src/health/etcd/quorum.ts':
    'test/health/etcd/etcd-view.test.ts test/health/etcd/probe-quorum.test.ts test/health/etcd/works-as.test.ts',
  'src/health/readiness/kubelet.ts': 'test/health/readiness/verdicts.test.ts',
  'src/health/readiness/node.ts': 'test/health/readiness/verdicts.test.ts',
  'src/session/object-lock.ts': 'test/session/object-lock.test.ts',
  'src/rollout/addons/release-state.ts': 'test/rollout/addons/release-state.test.ts',
  'src/rollout/control-plane/gates.ts': 'test/rollout/control-plane/gates.test.ts',
  'src/rollout/control-plane/members.ts': 'test/rollout/control-plane/members.test.ts',
  'src/rollout/plan/mode.ts': 'test/rollout/plan/mode.test.ts',
  'src/workflows/apply/repair/table.ts': 'test/workflows/apply/repair-table.test.ts',
  'src/workflows/apply/rollback/decide.ts': 'test/workflows/apply/rollback.test.ts',
  'src/workflows/recovery/choose-data.ts': 'test/workflows/recovery/choose-data.test.ts',
  'src/workflows/recovery/data-state.ts': 'test/workflows/recovery/data-state.test.ts',
  'src/workflows/recovery/decide.ts': 'test/workflows/recovery/decide.test.ts',
  'src/workflows/smoke-test/check-key.ts': 'test/workflows/smoke-test/check-key.test.ts',
  'src/workflows/smoke-test/earlier-runs.ts': 'test/workflows/smoke-test/earlier-runs.test.ts',
  'src/workflows/smoke-test/verdict.ts': 'test/workflows/smoke-test/verdict.test.ts',
};

/** Stryker is installed on first use, so that `npm ci` does not need its 170 packages. */
const VERSION = '10.3.0';
const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const HOME = join(ROOT, `node_modules/.cache/stryker-${VERSION}`);
const PACKAGES = join(HOME, 'node_modules/@stryker-mutator');
const REPORT = join(HOME, 'report.json');

interface Place {
  readonly line: number;
  readonly column: number;
}

interface Mutant {
  readonly status: string;
  readonly replacement: string;
  readonly location: { readonly start: Place; readonly end: Place };
}

function mutate(file: string): { readonly source: string; readonly mutants: readonly Mutant[] } {
  const tests = DECISIONS[file];
  if (!tests) throw new Error(`${file} is not one of ${Object.keys(DECISIONS).join(', ')}`);
  const run = (program: string, ...args: readonly string[]) =>
    execFileSync(program, args, { cwd: ROOT, stdio: 'inherit', env: { ...process.env, MUTATE_TESTS: tests } });
  const packages = ['core', 'vitest-runner'].map((name) => `@stryker-mutator/${name}@${VERSION}`);
  // the runner uses the vitest of this project
  if (!existsSync(join(PACKAGES, 'vitest-runner')))
    run(
      'npm',
      'install',
      '--prefix',
      HOME,
      '--legacy-peer-deps',
      '--ignore-scripts',
      '--no-audit',
      '--no-fund',
      ...packages,
    );
  const config = {
    mutate: [file],
    plugins: [join(PACKAGES, 'vitest-runner/dist/src/index.js')],
    testRunner: 'vitest',
    vitest: { configFile: 'test/mutate/vitest.config.ts', related: false },
    // most are the words of messages, and the compiler checks the others
    mutator: { excludedMutations: ['StringLiteral'] },
    // Stryker would read it with the API of TypeScript 5
    tsconfigFile: 'none',
    disableTypeChecks: false,
    ignorePatterns: ['/.builds', '/dist', '/release', '/test/support/bin'],
    tempDirName: '.stryker',
    cleanTempDir: 'always',
    concurrency: '100%',
    // a timeout counts as caught, so a busy machine must not cause one
    timeoutMS: 60_000,
    reporters: ['json'],
    logLevel: 'warn',
    jsonReporter: { fileName: REPORT },
  };
  writeFileSync(join(HOME, 'config.json'), JSON.stringify(config));
  run(process.execPath, join(PACKAGES, 'core/bin/stryker.js'), 'run', join(HOME, 'config.json'));
  return JSON.parse(readFileSync(REPORT, 'utf8')).files[file];
}

/** `original => replacement`, each on one line and shortened. */
function changeOf(source: string, { location: { start, end }, replacement }: Mutant): string {
  const offset = ({ line, column }: Place) =>
    source.split('\n', line - 1).reduce((sum, text) => sum + text.length + 1, column - 1);
  const short = (text: string) => text.replace(/\s+/g, ' ').slice(0, 70).trim();
  return `${short(source.slice(offset(start), offset(end)))} => ${short(replacement)}`;
}

const chosen = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(DECISIONS);
/** File → reason → changes. */
const reasons: Record<string, Record<string, readonly string[]>> = parse(
  readFileSync(new URL('survivors.yaml', import.meta.url), 'utf8'),
) ?? {};
const totals = { all: 0, survived: 0 };
for (const file of chosen) {
  const { source, mutants } = mutate(file);
  const tested = mutants.filter(({ status }) => status !== 'Ignored');
  const survivors = tested.filter(({ status }) => status === 'Survived' || status === 'NoCoverage');
  const explained = Object.values(reasons[file] ?? {}).flat();
  const changes = survivors.map((each) => changeOf(source, each));
  const problems = [
    ...survivors.flatMap(({ location }, i) =>
      explained.includes(changes[i] ?? '') ? [] : `${location.start.line}: survives: ${changes[i]}`,
    ),
    ...explained.filter((change) => !changes.includes(change)).map((change) => `no longer needs a reason: ${change}`),
  ];
  const timeouts = tested.filter(({ status }) => status === 'Timeout');
  const summary = `${file}: ${tested.length - survivors.length} of ${tested.length} caught, ${timeouts.length} by a timeout`;
  console.log([summary, ...problems].join('\n  '));
  totals.all += tested.length;
  totals.survived += survivors.length;
  if (problems.length) process.exitCode = 1;
}
console.log(`mutation score: ${(100 * (1 - totals.survived / totals.all)).toFixed(1)} % of ${totals.all} mutants`);
