import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { edit, must } from '../support/cluster.ts';
import { kubectl } from '../support/kube.ts';
import { CLUSTER, KUBE_BIN, VERSION } from '../support/places.ts';
import {
  bootWorkers,
  clusterForPool,
  expectNoFailedRequests,
  generateTemplate,
  listWorkers,
  machineProgram,
  POOL,
  programCalls,
  startShop,
} from '../support/pool.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'faults during the replacement of a pool';
const replace = (program: string) => ['nodes', 'replace', '--group', POOL, '--with', program, '--yes'];

/** `NAME MAXPODS` of each worker, and its taints. */
const summary = async () =>
  (await listWorkers()).map(({ metadata, spec, status }) =>
    [metadata?.name, status?.capacity?.['pods'], ...(spec?.taints ?? []).map(({ key }) => key)].join(' '),
  );

async function killWhen(args: readonly string[], what: string, hasHappened: () => Promise<unknown>): Promise<void> {
  const running = startBootstrap(...args);
  await until(what, async () => running.isOver() || (await hasHappened()) || undefined, 400);
  running.kill();
  const { status, stderr } = await running.ended;
  expect(status, stderr).toBeNull();
}

describe(SCENARIO, { timeout: 30 * 60_000 }, () => {
  let shop = '';

  beforeAll(async () => {
    const stop = await clusterForPool(VERSION);
    await generateTemplate();
    await bootWorkers(['w1', 'w2', 'w3']);
    shop = await startShop();
    edit({ [`spec.nodeGroups.${POOL}`]: { kubelet: { config: { maxPods: 42 } } } });
    return stop;
  }, 20 * 60_000);

  const withoutFailedRequests = (what: string, action: () => Promise<unknown>) =>
    expectNoFailedRequests(SCENARIO, shop, what, action);

  test('a failing program stops it, and the other workers stay in service', () =>
    withoutFailedRequests('failing program', async () => {
      const { status, stderr } = await bootstrap(...replace(machineProgram('delete $1; echo out of quota; exit 3')));
      expect([status, programCalls()], stderr).toEqual([1, ['w1']]);
      expect(stderr).toContain('out of quota');
      expect(await summary()).toEqual(['w2 110', 'w3 110']);
    }));

  test('an old template stops it after one machine', () =>
    withoutFailedRequests('old template', async () => {
      const { status, stderr } = await bootstrap(...replace(machineProgram('create $1')));
      expect([status, programCalls()], stderr).toEqual([1, ['w1']]);
      expect(stderr).toContain('is outdated too');
      await until('w1 is ready', async () => `${await summary()}` === 'w1 110,w2 110,w3 110' || undefined);
    }));

  test('it resumes after a kill at each step, and replaces no machine twice', () =>
    withoutFailedRequests('kills', async () => {
      await generateTemplate();
      const stuck = replace(machineProgram('sleep 600'));
      await killWhen(stuck, 'w1 is cordoned', async () => (await listWorkers())[0]?.spec?.unschedulable);
      await killWhen(stuck, 'the program runs', async () => programCalls().length);

      const args = replace(machineProgram('create $1'));
      const record = () => kubectl('get', 'configmap', `bootstrap-pool-${POOL}`, '-n', 'kube-system', '-o', 'yaml');
      await killWhen([...args, '--retry'], 'the program has ended', async () => (await record()).includes('"ran"'));
      const podsOfW1 = () => kubectl('get', 'pods', '-A', '--field-selector=spec.nodeName=w1', '-o', 'name');
      await killWhen(args, 'the new worker is tested', async () => (await podsOfW1()).includes('bootstrap'));
      await killWhen(args, 'w2 is cordoned', async () => (await listWorkers())[1]?.spec?.unschedulable);
      expect(programCalls()).toEqual(['w1']);
      expect((await summary())[0]).toBe('w1 42');
    }));

  test('it ends although an autoscaler removes an outdated worker, and adds two new ones', async () => {
    const asAdmin = `${KUBE_BIN}/kubectl --kubeconfig ${CLUSTER}/admin.conf`;
    const scale = `${asAdmin} drain w3 --ignore-daemonsets; delete w3; ${asAdmin} delete node w3; create w4; create w5`;
    await withoutFailedRequests('autoscaler', async () => {
      must(await bootstrap(...replace(machineProgram(`delete $1; ${scale}; create w6`))));
    });
    expect(programCalls()).toEqual(['w2']);
    await until('all are ready', async () => `${await summary()}` === 'w1 42,w4 42,w5 42,w6 42' || undefined);
    expect(must(await bootstrap(...replace(machineProgram('exit 1')))).stdout).toContain('nothing to do');
    must(await bootstrap('status'));
  });
});
