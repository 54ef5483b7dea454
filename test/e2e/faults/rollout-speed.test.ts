import { beforeAll, describe, expect, test } from 'vitest';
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
/** The last release without a smoke test. */
const RELEASE = '9c30d526';

async function timeChange(program: typeof bootstrap, field: string): Promise<number> {
  // files that differ between the versions are not part of the change
  must(await program(...APPLY));
  incrementField(field);
  const { seconds, stderr } = must(await program(...APPLY));
  expect(stderr).toMatch(/revision \d+ is healthy/);
  keepClusterFile();
  return seconds;
}

describe(`a rolling change, in pairs with release ${RELEASE}`, { tags: ['speed'] }, () => {
  let earlier: typeof bootstrap;
  beforeAll(() => {
    // otherwise, each switch would restart kube-vip and flannel
    earlier = earlierRelease(RELEASE, 'src/kubernetes/versions.json');
  });
  useRolloutCluster();

  test.each([
    ['three API servers', 'spec.apiServer.extraArgs.max-mutating-requests-inflight'],
    ['three schedulers', 'spec.scheduler.extraArgs.kube-api-burst'],
    ['the kubelets of two workers', 'spec.nodeGroups.workers.kubelet.config.registryBurst'],
  ])('restarts %s', async (title, field) => {
    // each version is the first one of a pair
    for (const pair of [
      [bootstrap, earlier],
      [earlier, bootstrap],
    ]) {
      let difference = 0;
      for (const program of pair) {
        const seconds = await timeChange(program, field);
        figure(SCENARIO, `${title}: ${program === earlier ? RELEASE : 'this version'}`, seconds, 's');
        difference += program === earlier ? -seconds : seconds;
      }
      figure(SCENARIO, `${title}: slower by`, difference, 's');
    }
    expect(await probeAllNodes()).toBe('');
  });
});
