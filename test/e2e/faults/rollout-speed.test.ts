import { setTimeout } from 'node:timers/promises';
import { beforeAll, describe, expect, test } from 'vitest';
import { median } from '../../bench/measure.ts';
import { bootstrap, earlierRelease } from '../support/bootstrap.ts';
import { must } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import {
  APPLY,
  incrementField,
  keepClusterFile,
  probeAllNodes,
  useRolloutCluster,
} from '../support/rollout-cluster.ts';

const SCENARIO = 'rollout speed';
/** The previous release. */
const RELEASE = '4ed19357';

async function timeChange(program: typeof bootstrap, field: string): Promise<number> {
  incrementField(field);
  const { seconds, stderr } = must(await program(...APPLY));
  expect(stderr).toMatch(/revision \d+ is healthy/);
  keepClusterFile();
  return seconds;
}

/** Clients of a restarted API server back off longer each time, until they have had two quiet minutes (client-go, reflector.go). */
const BACK_OFF_RESET_MS = 120_000;
let backOffReset = Promise.resolve();

/** @returns seconds, by the title of each change */
async function timeChanges(program: typeof bootstrap): Promise<ReadonlyMap<string, number>> {
  // files that differ between the versions are not part of the change
  must(await program(...APPLY));
  await backOffReset;
  const apiServers = await timeChange(program, 'spec.apiServer.extraArgs.max-mutating-requests-inflight');
  backOffReset = setTimeout(BACK_OFF_RESET_MS);
  const began = performance.now();
  expect(await probeAllNodes()).toBe('');
  return new Map([
    ['three API servers', apiServers],
    ['the same, until the probe has passed', apiServers + (performance.now() - began) / 1000],
    ['three schedulers', await timeChange(program, 'spec.scheduler.extraArgs.kube-api-burst')],
    ['the kubelets of two workers', await timeChange(program, 'spec.nodeGroups.workers.kubelet.config.registryBurst')],
  ]);
}

async function timeIdleCommand(program: typeof bootstrap, args: readonly string[]): Promise<number> {
  must(await program(...APPLY));
  const times: number[] = [];
  for (let i = 0; i < 3; i++) times.push(must(await program(...args)).seconds);
  return median(times);
}

describe(`a running cluster, in pairs with release ${RELEASE}`, { tags: ['speed'] }, () => {
  let earlier: typeof bootstrap;
  beforeAll(() => {
    // otherwise, each switch would restart kube-vip and flannel
    earlier = earlierRelease(RELEASE, 'src/kubernetes/versions.json');
  });
  useRolloutCluster();

  test.each([[['status']], [['apply', '--yes']]])('runs %j with nothing to do', async (args) => {
    for (let pair = 0; pair < 3; pair++) {
      const [before, now] = [await timeIdleCommand(earlier, args), await timeIdleCommand(bootstrap, args)];
      figure(SCENARIO, `${args[0]}: this version`, now.toFixed(2), 's');
      figure(SCENARIO, `${args[0]}: this version ÷ ${RELEASE}`, (now / before).toFixed(2), '×');
    }
    must(await bootstrap('plan'));
  });

  test.each(['first', 'last'])('restarts components, with this version %s', { timeout: 30 * 60_000 }, async (place) => {
    const programs: [string, typeof bootstrap][] = [
      ['this version', bootstrap],
      [RELEASE, earlier],
      ['--skip-work-checks', (...args) => bootstrap(...args, '--skip-work-checks')],
    ];
    for (const [name, program] of place === 'first' ? programs : programs.toReversed())
      for (const [title, seconds] of await timeChanges(program)) figure(SCENARIO, `${title}: ${name}`, seconds, 's');
  });
});
