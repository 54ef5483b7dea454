import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('..', import.meta.url));

/** What only the first part runs: the checks, the files without a tag, and the tests with Helm 3. Measured like the tags. */
const QUICK_SECONDS = 1100;

/** All test files that need no rig, such as `test/ci.test.ts`. */
export const testFiles = (): readonly string[] =>
  readdirSync(join(ROOT, 'test'), { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.test.ts') && !path.startsWith('e2e/'))
    .map((path) => `test/${path}`)
    .sort();

/** The duration in the tag of a slow file; 0 for other files. */
export const secondsOf = (path: string): number =>
  Number(/@module-tag slow: (\d+) s/.exec(readFileSync(path, 'utf8'))?.[1] ?? 0);

/**
 * Splits the files into parts that take about the same time. The first one has all quick files.
 * @param part such as `2/4`
 */
export function filesOfPart(part: string): readonly string[] {
  const [, number = 0, count = 0] = /^(\d+)\/(\d+)$/.exec(part)?.map(Number) ?? [];
  if (number < 1 || number > count) throw new Error(`"${part}" is not a part of the tests; use a value such as 2/4`);

  const files = testFiles().map((path) => ({ path, seconds: secondsOf(join(ROOT, path)) }));
  const totals = Array.from({ length: count }, (_, index): number => (index === 0 ? QUICK_SECONDS : 0));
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
