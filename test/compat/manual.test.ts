// @module-tag slow: 40 s
import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { BOOTSTRAP, bootstrap, emptyDir } from '../support/cli.ts';
import { problemsIn, problemsInPage } from '../support/commands-in-text.ts';
import { problemsOfExample, yamlExamplesOf } from '../support/examples.ts';
import { blocksIn, read } from '../support/manual.ts';
import { needTool } from '../support/tools.ts';
import { COMMIT, earlierFiles, IS_LAST_RELEASE, readEarlier } from './earlier.ts';
import { PATTERNS, unlisted, unused } from './known-differences.ts';

const PAGES = earlierFiles('README.md', 'docs').filter((path) => path.endsWith('.md'));
const [CLI, FIELDS] = ['docs/reference/cli.md', 'docs/reference/fields.md'];

const commandsInPages = () => PAGES.flatMap((page) => problemsInPage(page, readEarlier(page)));

const commandsInPipelines = () =>
  earlierFiles('docs/deploy')
    .filter((path) => /\.(?:ya?ml|sh)$/.test(path))
    .flatMap((path) => problemsIn(path, readEarlier(path), /(?:^ *|- |run: |\$\(|\| )bootstrap ([a-z].*)/gm, false));

/** Each option in the table of a command. */
function options() {
  const commands = [...readEarlier(CLI).matchAll(/^### ([a-z].*)\n((?:(?!^#).*\n)*)/gm)].flatMap(
    ([, name, text = '']) =>
      [...text.matchAll(/^\| `(?:-\w, )?(--[\w-]+)/gm)].map(([, option]) => `bootstrap ${name} ${option}`),
  );
  expect(commands.length).toBeGreaterThan(150);
  return problemsIn(CLI, commands.join('\n'), /^bootstrap (.*)/gm, false);
}

function fields() {
  const namesIn = (text: string) => [...text.matchAll(/^\| `([^`]+)`/gm)].map(([, name]) => name);
  const [before, now] = [namesIn(readEarlier(FIELDS)), namesIn(read(FIELDS))];
  expect(before.length).toBeGreaterThan(150);
  return before.filter((name) => !now.includes(name)).map((name) => `${FIELDS}: ${name} is removed`);
}

async function yamlExamples() {
  const examples = PAGES.flatMap((page) => yamlExamplesOf(readEarlier(page)).map((each) => ({ page, ...each })));
  expect(examples.length).toBeGreaterThan(40);
  const problems: string[] = [];
  for (const example of examples)
    for (const problem of await problemsOfExample(example)) problems.push(`${example.page}: ${problem}`);
  return problems;
}

/** Runs the blocks of the README that need no machine. Their addresses are made up, so they get no network. */
function readme() {
  // up to 0.9.0, these blocks call the program in the clone
  const call = /(?:node dist\/bootstrap\.cjs|^bootstrap)(?= .*--dir demo)/gm;
  const blocks = blocksIn(readEarlier('README.md'), 'sh').filter((block) => block.match(call));
  expect(blocks.length).toBeGreaterThan(3);
  const cwd = emptyDir();
  return blocks.flatMap((block) => {
    const script = block.replace(/^npm ci && (?:npm install .*\n)?/, '').replaceAll(call, '"$0" "$1"');
    const { status, stderr } = spawnSync('unshare', ['-rn', 'sh', '-ec', script, process.execPath, BOOTSTRAP], { cwd });
    return status === 0 ? [] : `README.md: ${block.split('\n')[0]}: exit status ${status}: ${stderr}`;
  });
}

function exampleRepository() {
  const dir = emptyDir();
  const files = earlierFiles('docs/examples');
  for (const path of files) {
    mkdirSync(dirname(join(dir, path)), { recursive: true });
    writeFileSync(join(dir, path), readEarlier(path));
  }
  const clusters = files.filter((path) => path.endsWith('/cluster.yaml')).map(dirname);
  expect(clusters.length).toBeGreaterThan(2);
  return clusters.flatMap((cluster) => {
    const init = (label: string) => {
      const { status, stderr } = bootstrap(dir, 'init', '--dir', cluster, '--trust-cluster-file');
      return status === 0 ? [] : [`${label}: exit status ${status}: ${stderr.trim().replaceAll('\n', ' ')}`];
    };
    const problems = init(cluster);
    if (!problems.length) return [];

    // the step of the CHANGELOG must be enough
    const path = `${cluster}/cluster.yaml`;
    writeFileSync(join(dir, path), readEarlier(path).replace('bootstrap/v1alpha1', 'bootstrap/v1beta1'));
    return [...problems, ...init(`${cluster} with bootstrap/v1beta1`)];
  });
}

describe.runIf(IS_LAST_RELEASE && needTool('unshare'))(`the manual of commit ${COMMIT}`, { timeout: 600_000 }, () => {
  test('works, except as listed', async () => {
    const checks = [commandsInPages, commandsInPipelines, options, fields, yamlExamples, readme, exampleRepository];
    const differences: string[] = [];
    for (const check of checks) for (const problem of await check()) differences.push(`manual: ${problem}`);

    const advice = 'fix these, or add them to CHANGELOG.md and test/compat/known-differences.yaml';
    expect(unlisted(differences, PATTERNS.manual), advice).toEqual([]);
    expect(unused(differences, PATTERNS.manual)).toEqual([]);
  });
});
