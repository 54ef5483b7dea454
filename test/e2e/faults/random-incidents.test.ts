import { afterAll, beforeEach, describe, expect, test } from 'vitest';
import { seededRandom } from '../../support/random.ts';
import { bootstrap, earlierRelease } from '../support/bootstrap.ts';
import { drawBreakages } from '../support/breakages.ts';
import { NAMES, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { KEEP } from '../support/places.ts';
import { flannelCluster, probeCluster } from '../support/probe.ts';
import { rig } from '../support/rig.ts';

const SCENARIO = 'random incidents';
const DRAWS = drawBreakages(25, seededRandom());

/** Its `status` is scored too. */
const EARLIER = '564c1ee7';

/** So that each node has the bridge and the route for its pods. */
async function startPods(): Promise<void> {
  for (const node of NAMES) {
    const overrides = `--overrides=${JSON.stringify({ spec: { nodeName: node } })}`;
    await kubectl('run', `web-${node}`, '--image=nginx', '--image-pull-policy=IfNotPresent', overrides);
  }
  await kubectl('wait', 'pod', '--all', '--for=condition=Ready', '--timeout=120s');
}

describe('`status` in a cluster in which one thing is broken', { timeout: 10 * 60_000 }, () => {
  const programs = [
    { name: 'this version', run: bootstrap, found: 0, named: 0 },
    { name: EARLIER, run: earlierRelease(EARLIER), found: 0, named: 0 },
  ];
  let broken = 0;
  let isUsable = false;
  beforeEach(async () => {
    if (isUsable) return;
    await flannelCluster();
    await startPods();
    expect(await probeCluster()).toBe('');
    await waitUntilHealthy();
    for (const { run } of programs) expect((await run('status')).status).toBe(0);
  });
  afterAll(async () => {
    for (const { name, found, named } of programs)
      figure(SCENARIO, name, `of ${broken} that fail the probe, ${found} exit with 2, and ${named} are named first`);
    if (!KEEP) await rig('down');
  });

  test.each(DRAWS.map((each, i) => [i + 1, each.title, each] as const))(
    'exits with 2 if the probe fails: draw %i, %s',
    async (_, title, { cause, named }) => {
      isUsable = false;
      const undo = await cause();
      const results: { status: number | null; first: string }[] = [];
      const error = await probeCluster(async () => {
        for (const { run } of programs) {
          const { status, stdout } = await run('status', '-o', 'json');
          results.push({ status, first: JSON.parse(stdout).problems[0]?.what ?? '' });
        }
      });
      broken += Number(error !== '');
      for (const [i, program] of error ? programs.entries() : []) {
        program.found += Number(results[i]?.status === 2);
        program.named += Number(named.test(results[i]?.first ?? ''));
      }
      figure(
        SCENARIO,
        title,
        `the probe ${error ? 'fails' : 'passes'}; ${results[0]?.first.slice(0, 150) || 'no problem'}`,
      );
      if (error) expect.soft(results[0]?.status, error).toBe(2);
      await undo();
      await waitUntilHealthy();
      isUsable = true;
    },
  );
});
