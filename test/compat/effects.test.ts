// @module-tag slow: 100 s
import { execFile, execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, describe, expect, test } from 'vitest';
import { buildCommit } from '../support/build-commit.ts';
import { BOOTSTRAP, emptyDir, HA_OPTIONS } from '../support/cli.ts';
import { ROOT, read } from '../support/manual.ts';
import { needTool } from '../support/tools.ts';
import { CLUSTERS } from './clusters.ts';
import { differencesOf } from './effects.ts';
import { missingQuotes, patternsFor, RELEASES, unlisted, unused } from './known-differences.ts';
import type { Observed } from './observe.ts';

/** The earlier version, set by `npm run compat -- COMMIT`. */
const COMMIT = process.env['COMPAT'] ?? '';

const hashOf = (commit: string) => execFileSync('git', ['rev-parse', `${commit}^{commit}`], { cwd: ROOT }).toString();
const contains = (commit: string) =>
  spawnSync('git', ['merge-base', '--is-ancestor', commit, COMMIT], { cwd: ROOT }).status === 0;

/** A commit that was not released has no known differences. */
const RELEASE = RELEASES.find((each) => hashOf(each) === hashOf(COMMIT)) ?? COMMIT;

const READABLE = Object.entries(CLUSTERS).flatMap(([name, { since }]) => (!since || contains(since) ? name : []));

/** Runs both programs in a network namespace, in which the addresses of the cluster file are those of the recording API server. */
async function compare(cluster: string, earlier: string, later: string): Promise<readonly string[]> {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-compat-'));
  const observe = [process.execPath, '--import', 'tsx', 'test/compat/observe.ts', cluster, dir, earlier, later];
  try {
    const { stdout } = await promisify(execFile)('unshare', ['-rn', ...observe], { cwd: ROOT, maxBuffer: 2 ** 26 });
    const { before, after }: Observed = JSON.parse(stdout);
    return differencesOf(before, after).map((difference) => `${cluster}: ${difference}`);
  } finally {
    rmSync(dir, { recursive: true, force: true });
  }
}

const hasTools = needTool('unshare') && needTool('ip') && needTool('openssl');
const hasHelm = needTool('helm');

describe.runIf(hasTools)(`the effects of commit ${COMMIT} and this one`, { timeout: 900_000 }, () => {
  const found = new Map<string, Promise<readonly string[]>>();
  const differencesIn = (cluster: string) => {
    const differences = found.get(cluster) ?? compare(cluster, buildCommit(COMMIT), BOOTSTRAP);
    found.set(cluster, differences);
    return differences;
  };
  const canRun = (cluster: string) => hasHelm || !CLUSTERS[cluster]?.charts;
  beforeAll(() => void buildCommit(COMMIT), 900_000);

  test.concurrent.for(Object.keys(CLUSTERS))('differ only as listed for %s', async (cluster, { expect, skip }) => {
    skip(!READABLE.includes(cluster), 'that version cannot read this cluster file');
    skip(!canRun(cluster), 'needs Helm');
    const differences = unlisted(await differencesIn(cluster), patternsFor(RELEASE));
    expect(differences, 'fix these, or add them to CHANGELOG.md and test/compat/known-differences.yaml').toEqual([]);
  });

  test.runIf(READABLE.every(canRun))('have all differences that are listed', async () => {
    const differences = (await Promise.all(READABLE.map(differencesIn))).flat();
    expect(unused(differences, patternsFor(RELEASE))).toEqual([]);
  });

  test.runIf(contains('4ed19357'))('keep the default user-data within the limit of AWS after gzip', () => {
    const options = { cwd: emptyDir(), stdio: 'pipe' } as const;
    execFileSync(process.execPath, [buildCommit(COMMIT), 'init', ...HA_OPTIONS, '--install-packages'], options);
    const printed = execFileSync(process.execPath, [BOOTSTRAP, 'user-data', '-o', 'json'], options);
    const [{ file, leftOut }] = JSON.parse(String(printed)).nodes;
    expect(leftOut).toEqual([]);
    expect(execFileSync('gzip', ['-nc', file], options).length).toBeLessThanOrEqual(16_384);
  });

  test('are listed with words of the changelog', () => {
    expect(missingQuotes(read('CHANGELOG.md'))).toEqual([]);
  });
});

describe.runIf(hasTools && hasHelm && RELEASE === '564c1ee7')(
  'the regressions of 564c1ee7',
  { timeout: 900_000 },
  () => {
    const LOST_PACKAGES = 'user-data/aws/cp1/etc/bootstrap/packages.sh: removed';
    beforeAll(() => void ['c781eeff', COMMIT].map(buildCommit), 900_000);

    test.concurrent.for([
      ['aws-merge', LOST_PACKAGES],
      ['aws-small-encrypted', LOST_PACKAGES],
      ['chart-values', 'update/values/db appendonly: "yes" → true', 'update/values/db mode: 750 → 488'],
    ])('are found in its effects for %s, and not listed', async ([cluster = '', ...regressions], { expect }) => {
      const differences = await compare(cluster, buildCommit('c781eeff'), buildCommit(COMMIT));
      expect(unlisted(differences, RELEASES.flatMap(patternsFor))).toEqual(
        expect.arrayContaining(regressions.map((each) => `${cluster}: ${each}`)),
      );
    });
  },
);
