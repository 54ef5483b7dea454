// @module-tag slow: 160 s

import { execFile, execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, describe, expect, test } from 'vitest';
import { buildCommit } from '../support/build-commit.ts';
import { BOOTSTRAP, emptyDir, HA_OPTIONS } from '../support/cli.ts';
import { ROOT } from '../support/manual.ts';
import { needTool } from '../support/tools.ts';
import { CLUSTERS } from './clusters.ts';
import { COMMIT, contains, IS_LAST_RELEASE } from './earlier.ts';
import { differencesOf } from './effects.ts';
import { PATTERNS, unlisted, unused } from './known-differences.ts';
import type { Observed } from './observe.ts';

const READABLE = Object.entries(CLUSTERS).flatMap(([name, { since }]) => (!since || contains(since) ? name : []));

interface Comparison extends Pick<Observed, 'replaced' | 'migration'> {
  readonly differences: readonly string[];
}

/** Runs both programs in a network namespace, in which the addresses of the cluster file are those of the recording API server. */
async function compare(cluster: string, earlier: string, later: string, ...options: string[]): Promise<Comparison> {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-compat-'));
  const observe = [process.execPath, 'test/compat/observe.ts', cluster, dir, earlier, later, ...options];
  try {
    const { stdout } = await promisify(execFile)('unshare', ['-rn', ...observe], { cwd: ROOT, maxBuffer: 2 ** 26 });
    const { before, after, ...rest }: Observed = JSON.parse(stdout);
    return { ...rest, differences: differencesOf(before, after).map((difference) => `${cluster}: ${difference}`) };
  } finally {
    rmSync(dir, { recursive: true, force: true });
  }
}

const hasTools = needTool('unshare') && needTool('ip') && needTool('openssl');
const hasHelm = needTool('helm');

describe.runIf(hasTools)(`the clusters of commit ${COMMIT}`, { timeout: 900_000 }, () => {
  const found = new Map<string, Promise<Comparison>>();
  const comparisonOf = (cluster: string) => {
    const comparison = found.get(cluster) ?? compare(cluster, buildCommit(COMMIT), BOOTSTRAP, '--migrate');
    found.set(cluster, comparison);
    return comparison;
  };
  const canRun = (cluster: string) => hasHelm || !CLUSTERS[cluster]?.charts;
  beforeAll(() => void buildCommit(COMMIT), 900_000);

  test.concurrent.for(READABLE)(
    'keep their keys, and their API records open: %s',
    async (cluster, { expect, skip }) => {
      skip(!canRun(cluster), 'needs Helm');
      expect((await comparisonOf(cluster)).replaced).toEqual([]);
    },
  );

  test.concurrent.for(READABLE)(
    'keep their bytes, modes and comments in `config migrate`: %s',
    async (cluster, { expect, skip }) => {
      skip(!canRun(cluster), 'needs Helm');
      const { before = '', after = '', differences } = (await comparisonOf(cluster)).migration ?? {};
      expect(after).toContain('bootstrap/v1beta1');
      expect(differences).toEqual([]);
      expect(before.match(/# .*/g)).toHaveLength(4);
      expect(after.match(/# .*/g)).toEqual(before.match(/# .*/g));
    },
  );

  test.runIf(IS_LAST_RELEASE && READABLE.every(canRun))('differ exactly as listed', async () => {
    const differences = (await Promise.all(READABLE.map(comparisonOf))).flatMap((each) => each.differences);
    const advice = 'fix these, or add them to CHANGELOG.md and test/compat/known-differences.yaml';
    expect(unlisted(differences, PATTERNS.effects), advice).toEqual([]);
    expect(unused(differences, PATTERNS.effects)).toEqual([]);
  });

  test.runIf(contains('4ed19357'))('keep their complete user-data within the limit of AWS', () => {
    const options = { cwd: emptyDir(), stdio: 'pipe' } as const;
    execFileSync(process.execPath, [buildCommit(COMMIT), 'init', ...HA_OPTIONS, '--install-packages'], options);
    const generate = (program: string) => {
      const args = [program, 'user-data', '--provider', 'aws', '-o', 'json'];
      return JSON.parse(String(execFileSync(process.execPath, args, options))).nodes[0];
    };
    // since 0.9.0, `init` turns on timers that only fit if they are sent through the API
    const expected = contains('eac4ec40') ? generate(buildCommit(COMMIT)).upkeep : 'included';
    const { bytes, upkeep } = generate(BOOTSTRAP);
    expect(upkeep).toBe(expected);
    expect(bytes).toBeLessThanOrEqual(16_384);
  });
});

describe.runIf(hasTools && hasHelm && COMMIT.startsWith('564c1ee7'))(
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
      const { differences } = await compare(cluster, buildCommit('c781eeff'), buildCommit(COMMIT));
      expect(unlisted(differences, PATTERNS.effects)).toEqual(
        expect.arrayContaining(regressions.map((each) => `${cluster}: ${each}`)),
      );
    });
  },
);
