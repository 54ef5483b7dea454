import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

const ROOT = join(import.meta.dirname, '../..');

/** `.ci/run` or `.ci/run all`. */
export type Scope = 'default' | 'all';

/** Only `.ci/run all` runs files whose tag has at least this duration. It keeps `.ci/run` under 40 minutes. */
export const LONGEST_SECONDS = 60;

/** What only the first part runs: the checks, the files without a tag, and in `all` Helm 3. Measured like the tags. */
const QUICK_SECONDS: Readonly<Record<Scope, number>> = { default: 800, all: 1100 };

/** All test files that need no rig, such as `test/ci.test.ts`. */
export const testFiles = (): readonly string[] =>
  readdirSync(join(ROOT, 'test'), { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.test.ts') && !path.startsWith('e2e/'))
    .map((path) => `test/${path}`)
    .sort();

/** The duration in the tag of a slow file; 0 for other files. */
export const secondsOf = (path: string): number =>
  Number(/@module-tag slow: (\d+) s/.exec(readFileSync(path, 'utf8'))?.[1] ?? 0);

/** The files that only `.ci/run all` runs. The comparison with the last release always runs, however long it takes. */
export const longestFiles = (): readonly string[] =>
  testFiles().filter((path) => secondsOf(join(ROOT, path)) >= LONGEST_SECONDS && !/^test\/compat[./]/.test(path));

/** The last output of `.ci/run`: the tests that it left out, and how to run them. */
export const leftToAll = (): string =>
  [
    `Left out: the tests with Helm 3, and these files, which take ${LONGEST_SECONDS} s or more:`,
    ...longestFiles().map((path) => `  ${path} (${secondsOf(join(ROOT, path))} s)`),
    'Run those that your change affects with `npm run vitest -- FILE`, or everything with `.ci/run all`.',
  ].join('\n');

/**
 * Splits the files into parts that take about the same time. The first one has all quick files.
 * @param part such as `2/4`
 */
export function filesOfPart(part: string, scope: Scope): readonly string[] {
  const [, number = 0, count = 0] = /^(\d+)\/(\d+)$/.exec(part)?.map(Number) ?? [];
  if (number < 1 || number > count) throw new Error(`"${part}" is not a part of the tests; use a value such as 2/4`);

  const leftOut = scope === 'all' ? [] : longestFiles();
  const files = testFiles()
    .filter((path) => !leftOut.includes(path))
    .map((path) => ({ path, seconds: secondsOf(join(ROOT, path)) }));
  const totals = Array.from({ length: count }, (_, index): number => (index === 0 ? QUICK_SECONDS[scope] : 0));
  const chosen: string[] = [];
  for (const { path, seconds } of files.sort((a, b) => b.seconds - a.seconds)) {
    const index = seconds ? totals.indexOf(Math.min(...totals)) : 0;
    totals[index] = (totals[index] ?? 0) + seconds;
    if (index === number - 1) chosen.push(path);
  }
  return chosen;
}

/** The quick files that use neither `dist/` nor `child_process`, also not through their helpers. */
export function unitFiles(): readonly string[] {
  const known = new Map<string, boolean>();

  function needsProcess(file: string): boolean {
    const answer = known.get(file);
    if (answer !== undefined) return answer;
    // ends a cycle of imports
    known.set(file, false);

    const source = readFileSync(file, 'utf8');
    const helpers = [...source.matchAll(/^import (?!type )[^;]*?'(\.[^']+\.ts)';/gm)]
      .map(([, path = '']) => join(dirname(file), path))
      .filter((path) => path.startsWith(join(ROOT, 'test/')) && existsSync(path));
    const needs = /from 'node:child_process'|\bdist\//.test(source) || helpers.some(needsProcess);
    known.set(file, needs);
    return needs;
  }

  return testFiles().filter((path) => !secondsOf(join(ROOT, path)) && !needsProcess(join(ROOT, path)));
}
