import { afterAll, describe, expect, test } from 'vitest';
import { deployWeb, expectTraffic } from '../kinds/traffic.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { whyCiliumIsMissing, withCilium } from '../support/cilium.ts';
import { edit, must, waitUntilHealthy } from '../support/cluster.ts';
import { bootWith, OUT } from '../support/first-boot.ts';
import { OLDER, VERSION } from '../support/places.ts';
import {
  bootWorkers,
  clusterForPool,
  followAdvice,
  generateTemplate,
  listWorkers,
  machineProgram,
  POOL,
} from '../support/pool.ts';
import { rig } from '../support/rig.ts';

const REPLACE = 'delete $1; case $1 in w1) create w2;; *) create w1;; esac';

const nodes = async () => ['cp1', ...(await listWorkers()).map(({ metadata }) => metadata?.name ?? '')];

describe('Cilium with kube-proxy and a pool', { timeout: 30 * 60_000 }, () => {
  let stop = async () => {};
  afterAll(() => stop());

  function step(title: string, act: () => Promise<unknown>) {
    test(title, async ({ skip }) => {
      const reason = whyCiliumIsMissing();
      if (reason) skip(reason);

      await act();
      await waitUntilHealthy();
      await expectTraffic(await nodes(), ['IPv4']);
    });
  }

  step('is created from user-data', async () => {
    stop = await clusterForPool(OLDER, {}, async () => {
      edit(withCilium());
      must(await bootstrap('user-data', '--provider', 'nocloud', '--out', OUT));
      await bootWith(['cp1'], ['no-kubelet']);
      must(await bootstrap('apply', '--objects', '--yes'));
    });
    await generateTemplate();
    await bootWorkers(['w1']);
    await deployWeb();
  });

  step('replaces a worker', async () => {
    must(await bootstrap('nodes', 'replace', 'w1', '--group', POOL, '--with', machineProgram(REPLACE), '--yes'));
    expect(await nodes()).toEqual(['cp1', 'w2']);
  });

  step('starts again after a power failure', async () => {
    await rig('kill', 'cp1', 'w2');
    await rig('start', 'cp1', 'w2');
  });

  step('gets the next minor version', async () => {
    must(await bootstrap('upgrade', '--to', VERSION, '--yes'));
    const { stdout, stderr } = must(await bootstrap('upgrade', '--finish', '--yes'));
    await followAdvice(stdout + stderr, machineProgram(REPLACE));
    expect((await listWorkers()).map(({ status }) => status?.nodeInfo?.kubeletVersion)).toEqual([VERSION]);
  });
});
