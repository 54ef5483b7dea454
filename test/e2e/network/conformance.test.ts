import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import {
  type Group,
  listTests,
  prepareConformance,
  REPORTS,
  type Result,
  runTests,
  tableBySig,
} from '../support/conformance.ts';
import { figure } from '../support/figures.ts';
import { needNetworkImages } from '../support/network-images.ts';

const SCENARIO = 'conformance';

/** A regular expression that selects tests by name. */
const FOCUS = process.env['CONFORMANCE_FOCUS'] || '.';
/** Time limit for all tests together. */
const MINUTES = Number(process.env['CONFORMANCE_MINUTES'] || 120);

/** Tests that fail on the rig with any cluster, by a unique part of their name. Keep test/e2e/README.md in sync. */
const EXCLUDED: readonly { readonly test: string; readonly reason: string }[] = [];

/** The groups of a stage run at the same time. Slow tests mostly wait, so they start first instead of delaying the serial ones. */
const STAGES: readonly (readonly Group[])[] = [
  [
    { name: 'parallel', labels: '!Serial && !Slow', processes: 8 },
    { name: 'slow', labels: '!Serial && Slow', processes: 2 },
  ],
  [{ name: 'serial', labels: 'Serial', processes: 1 }],
];

describe('a cluster with flannel, kube-proxy and CoreDNS', () => {
  let selected: readonly string[] = [];

  beforeAll(async () => {
    if (!(MINUTES > 0)) throw new Error('CONFORMANCE_MINUTES: must be a positive number');
    needNetworkImages(['flannel', 'flannel-cni-plugin', 'kube-proxy', 'coredns']);
    prepareConformance();
    process.env['RIG_NO_CNI'] = '1';
    await newHosts();
    selected = await listTests(FOCUS);
    if (!selected.length) throw new Error(`CONFORMANCE_FOCUS: no conformance test matches ${FOCUS}`);
    edit({
      // the rig has routes for the default pod subnet, which would bypass flannel
      'spec.networking': { plugin: 'flannel', podSubnet: '10.245.0.0/16', serviceSubnet: '10.32.0.0/16' },
      // the tests need at least two nodes without taints
      ...Object.fromEntries(NAMES.map((_, i) => [`spec.nodes.${i}.taints`, []])),
    });
    must(await bootstrap('apply', '--yes'));
  });
  afterAll(() => {
    delete process.env['RIG_NO_CNI'];
  });

  test('passes the conformance tests of Kubernetes', { timeout: (MINUTES + 10) * 60_000 }, async () => {
    const end = performance.now() + MINUTES * 60_000;
    const skip = EXCLUDED.map((entry) => entry.test);
    const run = async (group: Group) => {
      const began = performance.now();
      const results = await runTests(group, { focus: FOCUS, skip, seconds: (end - began) / 1000 });
      figure(SCENARIO, `${results.length} ${group.name} tests`, (performance.now() - began) / 60_000, 'min');
      return results;
    };
    const finished: Result[] = [];
    for (const stage of STAGES) finished.push(...(await Promise.all(stage.map(run))).flat());

    const rest = selected.filter((name) => !finished.some((result) => result.name === name)).map(withoutResult);
    const results = [...finished, ...rest];
    const others = results.filter(({ outcome }) => outcome !== 'passed');
    const summary = [tableBySig(results), ...others.map(describeResult)].join('\n\n');
    writeFileSync(join(REPORTS, 'summary.md'), `${summary}\n`);
    process.stdout.write(`\n${summary}\n\nlogs and reports: ${REPORTS}\n`);
    figure(SCENARIO, 'passed', `${results.length - others.length} of ${selected.length}`);
    expect(others.filter(({ outcome }) => outcome !== 'excluded').map(({ name }) => name)).toEqual([]);
  });

  test('is healthy and unchanged after the conformance tests', async () => {
    await waitUntilHealthy();
    expect((await bootstrap('plan')).stdout).toContain('nothing to do');
  });
});

function withoutResult(name: string): Result {
  const excluded = EXCLUDED.find((entry) => name.includes(entry.test));
  return excluded ? { name, outcome: 'excluded', message: excluded.reason } : { name, outcome: 'unfinished' };
}

function describeResult({ name, outcome, message }: Result): string {
  return `${outcome}: ${name}${message ? `\n  ${message.split('\n')[0]}` : ''}`;
}
