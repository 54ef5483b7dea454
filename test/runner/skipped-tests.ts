import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Reporter, TestModule } from 'vitest/node';
import { LEFT_OUT } from '../support/tools.ts';
import { secondsOf } from './selection.ts';

/** For `onConsoleLog`: whether to print this immediately. The reasons for skipped tests are printed once, at the end. */
export const isSeenAtOnce = (text: string): boolean => !text.startsWith(LEFT_OUT);

const TESTS = fileURLToPath(new URL('..', import.meta.url));

/** The files that `npm test` does not load: Vitest would run their top level, only to skip all their tests. */
export const slowFiles = (
  process.argv.includes('!slow') ? readdirSync(TESTS, { recursive: true, encoding: 'utf8' }) : []
)
  .filter((path) => path.endsWith('.test.ts') && secondsOf(join(TESTS, path)))
  .map((path) => `test/${path}`);

/** Set by .ci/run: a file with the tests that passed in its first run, which the second run skips. */
const PROVEN = process.env['PROVEN'] ?? '';

interface Proven {
  /** Test files in which all tests passed. */
  readonly files: readonly string[];
  /** Tests that passed in other files: file → names. */
  readonly tests: Readonly<Record<string, readonly string[]>>;
}

const before: Proven = existsSync(PROVEN)
  ? (JSON.parse(readFileSync(PROVEN, 'utf8')) as Proven)
  : { files: [], tests: {} };

export const provenBefore = before.files;

/** Whether this test passed in the previous run. */
export const isProvenBefore = (file: string, name: string): boolean => before.tests[file]?.includes(name) ?? false;

/** Lists the skipped tests at the end of a run, and how to run them. */
export function leftOutReporter(): Reporter {
  const reasons = new Set<string>();
  return {
    onUserConsoleLog({ content }) {
      for (const line of content.split('\n')) if (line.startsWith(LEFT_OUT)) reasons.add(line.slice(LEFT_OUT.length));
    },
    onTestRunEnd(modules) {
      const slow = modules.flatMap(slowTestsLeftOut).length;
      const lines = [...reasons].sort();
      if (slowFiles.length)
        lines.push(`npm run test:all for ${slowFiles.length} slow files and ${slow} other slow tests`);
      if (provenBefore.length) lines.push(`${provenBefore.length} files whose tests all passed in \`npm test\``);
      if (lines.length) console.log(['Skipped:', ...lines].join('\n  '), '\n');
      if (PROVEN) writeFileSync(PROVEN, JSON.stringify(provenBy(modules)));
    },
  };
}

const slowTestsLeftOut = (module: TestModule) =>
  [...module.children.allTests('skipped')].filter(({ tags }) => tags.includes('slow'));

function provenBy(modules: readonly TestModule[]): Proven {
  const [whole, part] = [true, false].map((is) => modules.filter((module) => isProven(module) === is));
  const passed = (module: TestModule) => [...module.children.allTests('passed')].map(({ fullName }) => fullName);
  return {
    files: [...before.files, ...(whole ?? []).map(pathOf)],
    tests: Object.fromEntries((part ?? []).map((module) => [pathOf(module), passed(module)])),
  };
}

const isProven = (module: TestModule): boolean =>
  module.ok() && module.children.allTests('skipped').next().done === true;

const pathOf = (module: TestModule): string => relative(module.project.config.root, module.moduleId);
